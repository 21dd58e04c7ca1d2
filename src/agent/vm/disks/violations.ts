/** Tells the errors in a disk's definition from those of its pool. */
import { RoostError, type Violation } from "../../../base/errors.ts";

/** Returns a violation if the user must fix the definition; null for pool errors and transient ones. */
export function toViolation(field: string, error: unknown): Violation | null {
  if (!(error instanceof RoostError)) return null;
  switch (error.fault.kind) {
    case "invalid":
      return {
        field: error.fault.violations[0]?.field === "sizeBytes" ? `${field.replace(/\.source$/, "")}.size` : field,
        message: error.fault.violations.map((v) => v.message).join("; "),
      };
    case "precondition":
      return error.fault.code === "volume-damaged" ? { field, message: error.message } : null;
    case "not-found":
    case "denied":
      return { field, message: error.message };
    default:
      return null;
  }
}

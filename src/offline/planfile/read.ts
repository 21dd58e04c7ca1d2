/** Parses and validates plan files. Each error has a line and column. */
import { asRoostError, RoostError } from "../../base/errors.ts";
import { createJsonLocator, locateInText } from "./error-position.ts";
import { parsePlanCluster, parsePlanRequest, type PlanCluster, type PlanFileRequest } from "./schema.ts";
import { isJson, parseClusterText, parseRequestText } from "./text-format.ts";

/** Locating each error takes a search, and more would not help the reader. */
const MAX_VIOLATIONS = 100;

export function readCluster(text: string): PlanCluster {
  const parsed = parseClusterText(text);
  return withPositions(text, () => parsePlanCluster(parsed));
}

export function readRequest(text: string): PlanFileRequest {
  const parsed = parseRequestText(text);
  return withPositions(text, () => parsePlanRequest(parsed));
}

function withPositions<T>(text: string, check: () => T): T {
  try {
    return check();
  } catch (thrown) {
    const { fault, hint } = asRoostError(thrown);
    if (fault.kind !== "invalid") throw thrown;
    const more = fault.violations.length - MAX_VIOLATIONS;
    const locate = isJson(text) ? createJsonLocator(text) : (field: string) => locateInText(text, field);
    const violations = fault.violations.slice(0, MAX_VIOLATIONS).map(({ field, message }) => {
      const { line, column } = locate(field);
      return { field: `${line}:${column} ${field}`.trimEnd(), message };
    });
    if (more > 0) violations.push({ field: "", message: `and ${more} more` });
    throw new RoostError({ kind: "invalid", violations }, hint, { cause: thrown });
  }
}

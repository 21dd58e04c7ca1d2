/** The kind alone determines the gRPC status and whether an error is retryable, so callers never parse messages. */
export type ErrorInfo =
  | { kind: "invalid"; violations: Violation[] }
  | { kind: "not-found"; what: string; name: string }
  | { kind: "exists"; what: string; name: string }
  /** `elsewhere`: only this node cannot do it; another one may. */
  | { kind: "precondition"; reason: string; legal?: string[]; elsewhere?: true }
  | { kind: "exhausted"; reason: string }
  | { kind: "unavailable"; reason: string }
  | { kind: "timeout"; what: string; afterMs: number; setting?: string }
  | { kind: "conflict"; reason: string }
  | { kind: "denied"; reason: string }
  | { kind: "unsupported"; what: string }
  /** The request will not be executed again, because its outcome is forgotten. */
  | { kind: "expired"; what: string }
  | { kind: "damaged"; what: string }
  | { kind: "internal"; reason: string };

/** One wrong field of a user's input: where it is, what is wrong, and what was expected. */
export interface Violation {
  /** Path in the input, `disks[0].size`. */
  field: string;
  message: string;
}

export class RoostError extends Error {
  readonly fault: ErrorInfo;
  /** What the reader can do about it. The CLI prints it on a line of its own. */
  readonly hint: string | undefined;

  constructor(fault: ErrorInfo, hint?: string, options?: ErrorOptions) {
    super(describeError(fault), options);
    this.name = "RoostError";
    this.fault = fault;
    this.hint = hint;
  }
}

/** True if the same call may succeed later without being changed. */
export function isRetryable(fault: ErrorInfo): boolean {
  return fault.kind === "unavailable" || fault.kind === "timeout" || fault.kind === "conflict";
}

/** True if another node may be able to serve the same call. */
export function canTryOtherNode(fault: ErrorInfo): boolean {
  return fault.kind === "unavailable" || (fault.kind === "precondition" && fault.elsewhere === true);
}

/** One line for people. */
export function describeError(fault: ErrorInfo): string {
  switch (fault.kind) {
    case "invalid":
      return fault.violations.map((v) => (v.field === "" ? v.message : `${v.field}: ${v.message}`)).join("; ");
    case "not-found":
      return `no ${fault.what} is named ${JSON.stringify(fault.name)}`;
    case "exists":
      return `${/^[aeio]/.test(fault.what) ? "an" : "a"} ${fault.what} named ${JSON.stringify(fault.name)} exists already`;
    case "precondition":
      return fault.legal === undefined ? fault.reason : `${fault.reason}; legal now: ${fault.legal.join(", ") || "nothing"}`;
    case "timeout":
      return `${fault.what} took longer than ${fault.afterMs} ms${fault.setting === undefined ? "" : ` (setting ${fault.setting})`}`;
    case "unsupported":
      return `${fault.what} is not supported`;
    case "expired":
      return `${fault.what} has expired`;
    case "damaged":
      return `${fault.what} is damaged`;
    case "exhausted":
    case "unavailable":
    case "conflict":
    case "denied":
    case "internal":
      return fault.reason;
  }
}

/** The error for one wrong field. */
export function invalid(field: string, message: string, hint?: string): RoostError {
  return new RoostError({ kind: "invalid", violations: [{ field, message }] }, hint);
}

/** The error for a request that the current state does not allow. */
export function precondition(reason: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "precondition", reason }, hint, options);
}

export function denied(reason: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "denied", reason }, hint, options);
}

export function unavailable(reason: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "unavailable", reason }, hint, options);
}

export function notFound(what: string, name: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "not-found", what, name }, hint, options);
}

/** Anything thrown, as a RoostError; unknown things become `internal` with the original as cause. */
export function asRoostError(thrown: unknown): RoostError {
  if (thrown instanceof RoostError) return thrown;
  // A RoostError from another thread arrives as a plain Error, without its class.
  if (thrown instanceof Error && thrown.name === "RoostError" && "fault" in thrown)
    return new RoostError(thrown.fault as ErrorInfo, "hint" in thrown ? (thrown.hint as string) : undefined, { cause: thrown });
  const reason = thrown instanceof Error ? thrown.message : String(thrown);
  return new RoostError({ kind: "internal", reason }, undefined, { cause: thrown });
}

/** Resolves to null if the file that the operation needs does not exist. */
export function nullIfMissing<T>(operation: Promise<T>): Promise<T | null> {
  return operation.catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return null;
    throw error;
  });
}

/** For bugs only. A broken invariant stops the process, because going on could break a promise made to other nodes. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

export class AssertionError extends Error {
  constructor(message: string) {
    super(`assertion failed: ${message}`);
    this.name = "AssertionError";
  }
}

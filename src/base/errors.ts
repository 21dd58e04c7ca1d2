import { formatDurationExact } from "./units.ts";

/**
 * The kind alone determines the gRPC status and whether an error is retryable. A `code` tells the errors of one kind apart, so callers never parse
 * messages. It is a literal in kebab case, and part of the API: never rename one (docs/reference/error-codes.md).
 */
export type ErrorInfo =
  | { kind: "invalid"; violations: Violation[] }
  | { kind: "not-found"; what: string; name: string }
  | { kind: "exists"; what: string; name: string }
  /** The caller cannot see what has the name. */
  | { kind: "exists"; code: "name-taken"; what: string; name: string }
  /** `elsewhere`: the failure is specific to this node, so another one may succeed. `acceptLoss`: the token that accepts the data loss in `reason`. */
  | { kind: "precondition"; code: string; reason: string; legal?: string[]; elsewhere?: true; acceptLoss?: string }
  | { kind: "exhausted"; code: string; reason: string }
  | { kind: "unavailable"; code: string; reason: string }
  | { kind: "timeout"; what: string; afterMs: number; setting?: string }
  | { kind: "conflict"; code: string; reason: string }
  | { kind: "denied"; code: string; reason: string }
  | { kind: "unsupported"; what: string }
  /** The request is too old to deduplicate, so it will not be executed. */
  | { kind: "expired"; what: string }
  | { kind: "damaged"; what: string }
  | { kind: "internal"; reason: string };

/** A validation error in one field of the user's input. */
export interface Violation {
  /** Path in the input, `disks[0].size`. */
  field: string;
  message: string;
}

export class RoostError extends Error {
  readonly fault: ErrorInfo;
  /** What the user can do about it. The CLI prints it on its own line. */
  readonly hint: string | undefined;

  constructor(info: ErrorInfo, hint?: string, options?: ErrorOptions) {
    super(describeError(info), options);
    this.name = "RoostError";
    this.fault = info;
    this.hint = hint;
  }
}

/** The generic errors are data already, so their kind is their code. */
export function getErrorCode(info: ErrorInfo): string {
  return "code" in info ? info.code : info.kind;
}

/** True if the same call may succeed later without being changed. */
export function isRetryable(info: ErrorInfo): boolean {
  return info.kind === "unavailable" || info.kind === "timeout" || info.kind === "conflict";
}

/** True if another node may be able to serve the same call. */
export function canTryOtherNode(info: ErrorInfo): boolean {
  return info.kind === "unavailable" || (info.kind === "precondition" && info.elsewhere === true);
}

/** Formats the error as a one-line message. */
export function describeError(info: ErrorInfo): string {
  switch (info.kind) {
    case "invalid":
      return info.violations.map((v) => (v.field === "" ? v.message : `${v.field}: ${v.message}`)).join("; ");
    case "not-found":
      return `${formatObject(info)} not found`;
    case "exists":
      return "code" in info
        ? `the ${formatNoun(info.what)} name ${JSON.stringify(info.name)} is taken by another vdc`
        : `${formatObject(info)} already exists`;
    case "precondition":
      return info.legal === undefined ? info.reason : `${info.reason} (allowed actions: ${info.legal.join(", ") || "none"})`;
    case "timeout":
      return `${info.what} timed out after ${formatDurationExact(Math.round(info.afterMs))}${info.setting === undefined ? "" : ` (setting ${info.setting})`}`;
    case "unsupported":
      return formatClause(info.what, "is not supported");
    case "expired":
      return formatClause(info.what, "has expired");
    case "damaged":
      return formatClause(info.what, "is damaged");
    case "exhausted":
    case "unavailable":
    case "conflict":
    case "denied":
    case "internal":
      return info.reason;
  }
}

/** An object kind as it is written in a sentence. Names and paths that follow it stay as they are. */
export function formatNoun(kind: string): string {
  return kind.replace(/["(]| in |\bvm\b/, (first) => (first === "vm" ? "VM" : first));
}

/** Puts the name right after the noun: `VM "web1"`, `volume "a.img" in pool fast`. */
function formatObject({ what, name }: { what: string; name: string }): string {
  return formatNoun(what).replace(/(?= (?:of |in |on |\()|$)/, () => ` ${JSON.stringify(name)}`);
}

/** Keeps a remark in parentheses at the end: `backup b1 is damaged (invalid header at byte 0)`. */
function formatClause(subject: string, predicate: string): string {
  return subject.replace(/(?= \([^()]*\)$|$)/, ` ${predicate}`);
}

/** A validation error for one field. */
export function invalid(field: string, message: string, hint?: string): RoostError {
  return new RoostError({ kind: "invalid", violations: [{ field, message }] }, hint);
}

/** @throws RoostError `invalid` with all the violations, unless there are none. */
export function throwIfInvalid(violations: Violation[], hint?: string): void {
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations }, hint);
}

/** A violation can cost far more than the bytes that cause it, and no quota counts a refused request. */
const MAX_VIOLATIONS = 50;

/** Collects a violation. @throws RoostError `invalid` with all of them once there are many, which ends the validation */
export function addViolation(violations: Violation[], violation: Violation): void {
  violations.push(violation);
  if (violations.length >= MAX_VIOLATIONS) throwIfInvalid(violations, "fix these first; the rest was not checked");
}

function errorOfKind(kind: Extract<ErrorInfo, { code: string; reason: string }>["kind"]) {
  return (code: string, reason: string, hint?: string, options?: ErrorOptions): RoostError =>
    new RoostError({ kind, code, reason }, hint, options);
}

/** The error for a request that the current state does not allow. */
export const precondition = errorOfKind("precondition");
export const conflict = errorOfKind("conflict");
export const denied = errorOfKind("denied");
export const exhausted = errorOfKind("exhausted");
export const unavailable = errorOfKind("unavailable");

export function notFound(what: string, name: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "not-found", what, name }, hint, options);
}

export function alreadyExists(what: string, name: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "exists", what, name }, hint, options);
}

export function damaged(what: string, hint?: string, options?: ErrorOptions): RoostError {
  return new RoostError({ kind: "damaged", what }, hint, options);
}

/** The error for a request that only another node can serve. */
export function wrongNode(code: string, reason: string, hint?: string): RoostError {
  return new RoostError({ kind: "precondition", code, reason, elsewhere: true }, hint);
}

export function isWrongNode(thrown: unknown): boolean {
  return thrown instanceof RoostError && thrown.fault.kind === "precondition" && thrown.fault.elsewhere === true;
}

/** Converts any thrown value. Unknown errors become `internal`, with the original as the cause. */
export function asRoostError(thrown: unknown): RoostError {
  if (thrown instanceof RoostError) return thrown;
  // A block and the cleanup of its `using` have both failed. As with `finally`, the later error counts.
  if (thrown instanceof Error && thrown.name === "SuppressedError" && "error" in thrown) return asRoostError(thrown.error);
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

/** Resolves to null if the process whose entry in /proc the operation reads has exited. */
export function nullIfGone<T>(operation: Promise<T>): Promise<T | null> {
  return operation.catch((error: unknown) => {
    if (isGone(error)) return null;
    throw error;
  });
}

/** True if a system call has failed because the file or process does not exist. Any other error proves nothing. */
export function isGone(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return code === "ENOENT" || code === "ESRCH";
}

/** For bugs only. A broken invariant stops the process, because continuing could violate guarantees that other nodes rely on. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

export class AssertionError extends Error {
  constructor(message: string) {
    super(`assertion failed: ${message}`);
    this.name = "AssertionError";
  }
}

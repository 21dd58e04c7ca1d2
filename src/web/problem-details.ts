/** Errors as problem documents (RFC 9457). The members after `detail` are the same as in gRPC's ErrorDetail. */
import { describeError, type ErrorInfo, RoostError } from "../base/errors.ts";
import { toDetail } from "../base/rpc/error-details.ts";

const HTTP_STATUS: Record<ErrorInfo["kind"], number> = {
  invalid: 400,
  "not-found": 404,
  exists: 409,
  precondition: 409,
  exhausted: 429,
  unavailable: 503,
  timeout: 504,
  conflict: 409,
  denied: 403,
  unsupported: 501,
  expired: 410,
  damaged: 500,
  internal: 500,
};

const TITLES: Record<ErrorInfo["kind"], string> = {
  invalid: "Invalid request",
  "not-found": "Not found",
  exists: "Already exists",
  precondition: "Not possible in the current state",
  exhausted: "Limit reached",
  unavailable: "Cluster unavailable",
  timeout: "Timed out",
  conflict: "Conflicting change",
  denied: "Access denied",
  unsupported: "Not supported",
  expired: "Request expired",
  damaged: "Corrupt data",
  internal: "Internal error",
};

/** An error for which a protocol requires a different HTTP status than its kind implies. */
export class HttpError extends RoostError {
  readonly status: number;

  constructor(status: number, { fault, hint }: RoostError) {
    super(fault, hint);
    this.status = status;
  }
}

/** The path exists, but not for this HTTP method. */
export class MethodNotAllowedError extends HttpError {
  /** The value of the Allow header, such as `GET, POST`. */
  readonly allow: string;

  constructor(verb: string | undefined, pathname: string, allow: string) {
    super(405, new RoostError({ kind: "unsupported", what: `${verb} ${pathname}` }, `use ${allow}`));
    this.allow = allow;
  }
}

export interface ProblemDetails {
  title: string;
  status: number;
  detail: string;
  [member: string]: unknown;
}

/** @param isKnown false if the caller is unauthenticated, so that logging in may help */
export function toProblemDetails(error: RoostError, isKnown: boolean): ProblemDetails {
  const { fault, hint } = error;
  const { message: _message, ...all } = toDetail(fault, hint);
  const members = Object.fromEntries(Object.entries(all).filter(([, value]) => value !== "" && value !== 0));
  const status = error instanceof HttpError ? error.status : fault.kind === "denied" && !isKnown ? 401 : HTTP_STATUS[fault.kind];
  return { title: TITLES[fault.kind], status, detail: describeError(fault), ...members };
}

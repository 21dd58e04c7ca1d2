/** The REST client. The web UI uses no other API (docs/reference/rest.md). */
import { RoostError } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { fetchWithSession } from "./session-key.ts";
import { noteStartedRun, noteStartedTasks } from "./started-tasks.ts";
import { asksForOnePage, completeList } from "../../base/pagination.ts";
import { noteLostProtection } from "./lost-protection.ts";
import { askForLogin } from "./recent-login.ts";
import { noteSuggestions, SUGGESTIONS_HEADER } from "./suggestions.ts";

const BASE = "/v1";

/** A failed request, with the server's message, its hint, and the validation errors of individual fields. */
export class ApiError extends Error {
  override readonly name = "ApiError";
  readonly status: number;
  /** The machine-readable kind, such as `CONFLICT`. */
  readonly reason: string;
  readonly hint: string;
  readonly fields: readonly { field: string; message: string }[];
  /** The code that accepts the data loss that the message names. Empty for other errors. */
  readonly acceptLoss: string;
  /** The session is too old for this request. */
  readonly needsLogin: boolean;

  constructor(status: number, message: string, { reason = "", code, hint = "", violations = [], acceptLoss = "" }: Problem) {
    super(message);
    this.status = status;
    this.hint = hint;
    this.reason = reason;
    this.fields = violations;
    this.acceptLoss = acceptLoss;
    this.needsLogin = code === "recent-login-required";
  }

  /** The node did not respond, or is temporarily unable to serve the request. */
  get isTransient(): boolean {
    return [0, 503, 504].includes(this.status);
  }
}

/** Gives what a form has refused itself the shape of the API's errors. Anything else is a bug, which the user must see too. */
export function toApiError(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  if (error instanceof RoostError) return new ApiError(400, error.message, error.fault.kind === "invalid" ? error.fault : {});
  reportError(error);
  return new ApiError(500, `The web UI failed unexpectedly (${String(error)}).`, { hint: "Reload the page, and try again." });
}

interface Problem {
  reason?: string;
  code?: string;
  detail?: string;
  hint?: string;
  acceptLoss?: string;
  violations?: { field: string; message: string }[];
}

/** These endpoints reject the `consistency` parameter: they query the nodes directly, or always read the latest state. */
const WITHOUT_CONSISTENCY: ReadonlySet<string> = new Set([
  "/firewalls/*/hits",
  "/services/*/explain",
  "/nodes/*/discovery",
  "/pool-sources",
  "/identity-provider",
  "/clouds/*/inventory",
  "/images/*/download",
  "/caller",
  "/doctor",
  "/files",
  "/usage",
  "/usage/history",
  "/users",
  "/settings",
  "/audit/entries",
]);

/** Replaces a resource's name with `*`. */
function toRoute(path: string): string {
  return (path.split("?", 1)[0] ?? "").replace(/^(\/[^/]+\/)[^/]+\//, "$1*/");
}

/**
 * Reads from the serving node's copy of the state, so the web UI keeps working without a quorum.
 * It returns all pages of a list, unless the query has a `pageSize` or a `pageToken`.
 */
export async function read<T>(path: string, query: Record<string, string> = {}, signal: AbortSignal | null = null): Promise<T> {
  const first = await readPage<T>(path, query, signal);
  if (asksForOnePage({ ...Object.fromEntries(new URLSearchParams(path.split("?")[1])), ...query })) return first;
  return await completeList(first, (pageToken) => readPage<T>(path, { ...query, pageToken }, signal));
}

function readPage<T>(path: string, query: Record<string, string>, signal: AbortSignal | null): Promise<T> {
  const all = new URLSearchParams({
    ...(WITHOUT_CONSISTENCY.has(toRoute(path)) ? {} : { consistency: "stale" }),
    ...query,
  }).toString();
  return send<T>("GET", all === "" ? path : `${path}${path.includes("?") ? "&" : "?"}${all}`, undefined, signal);
}

/**
 * A change asks for a login if it needs one, and the task panel follows every task that it starts. A read or a dry run does neither.
 * @throws ApiError with status 0 if the node does not respond
 */
export async function send<T>(method: string, path: string, body?: object, signal: AbortSignal | null = null, acceptLoss = ""): Promise<T> {
  const headers = {
    ...SUGGESTIONS_HEADER,
    // The generated types, and the code that is shared with the CLI, know no null in an optional field.
    "roost-omit-unset": "true",
    ...(body !== undefined && { "content-type": "application/json" }),
    ...(acceptLoss !== "" && { "roost-accept-loss": acceptLoss }),
  };
  const isChange = method !== "GET" && !isDryRun(path, body);
  const call = (): Promise<Response> => request(path, { method, signal, headers, body: body === undefined ? null : JSON.stringify(body) });
  const answer = await (isChange ? withRecentLogin(call) : call());
  const response = (await answer.json().catch(throwUnreachable)) as T;
  noteSuggestions(response);
  if (!isChange) return response;
  noteStartedTasks(response);
  noteStartedRun(path, response);
  noteLostProtection(response);
  return response;
}

/** If the session is too old for the call, asks the user to log in, and repeats it. */
export async function withRecentLogin<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    if (error instanceof ApiError && error.needsLogin && (await askForLogin())) return await call();
    throw error;
  }
}

function isDryRun(path: string, { dryRun, validateOnly }: { dryRun?: boolean; validateOnly?: boolean } = {}): boolean {
  return path.startsWith("/dry-run/") || dryRun === true || validateOnly === true;
}

/** For bodies that are not JSON. Throws like `send`. */
export async function request(path: string, content: RequestInit): Promise<Response> {
  const answer = await fetchWithSession(BASE + path, content).catch(throwUnreachable);
  // The last response of an upload names the task that imports the file.
  noteStartedTasks({ task: answer.headers.get("roost-task") });
  if (answer.ok) return answer;
  const { detail = `The server responded with status ${answer.status}.`, ...more } = ((await settled(answer.json())) ?? {}) as Problem;
  noteSuggestions(more);
  throw new ApiError(answer.status, detail, more);
}

function throwUnreachable(): never {
  throw new ApiError(0, "The node that serves the web UI is not responding.", { hint: "Try again, or open the web UI on another node." });
}

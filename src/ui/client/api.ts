/** The REST API, which is all that the page uses (docs/reference/rest.md). */

const BASE = "/v1";

/** Why the API did not do what was asked: in words, with the way out, and with the faults of single fields. */
export class ApiError extends Error {
  readonly status: number;
  /** For programs: `CONFLICT`. */
  readonly reason: string;
  readonly hint: string;
  readonly fields: readonly { field: string; message: string }[];

  constructor(status: number, message: string, { reason = "", hint = "", violations = [] }: Problem) {
    super(message);
    this.status = status;
    this.hint = hint;
    this.reason = reason;
    this.fields = violations;
  }

  /** There was no answer, or one of a node that cannot do it now. */
  get isTransient(): boolean {
    return [0, 503, 504].includes(this.status);
  }
}

interface Problem {
  reason?: string;
  detail?: string;
  hint?: string;
  violations?: { field: string; message: string }[];
}

/** What has no consistency to choose: the caller is who he is, and the doctor and the measurements ask the nodes themselves, users and settings are always the newest. */
const WITHOUT_CONSISTENCY: ReadonlySet<string> = new Set([
  "/caller",
  "/doctor",
  "/usage",
  "/usage/history",
  "/users",
  "/settings",
  "/audit/entries",
]);

/** Reads from the answering node's copy of the state. So the page also works where there is no majority. */
export function read<T>(path: string, query: Record<string, string> = {}, signal: AbortSignal | null = null): Promise<T> {
  const all = new URLSearchParams({
    ...(WITHOUT_CONSISTENCY.has(path.split("?", 1)[0] ?? "") ? {} : { consistency: "stale" }),
    ...query,
  }).toString();
  return send<T>("GET", all === "" ? path : `${path}${path.includes("?") ? "&" : "?"}${all}`, undefined, signal);
}

/** @throws Refusal also when no node answers (status 0) */
export async function send<T>(method: string, path: string, body?: object, signal: AbortSignal | null = null): Promise<T> {
  const content = body === undefined ? {} : { body: JSON.stringify(body), headers: { "content-type": "application/json" } };
  const answer = await request(path, { method, signal, ...content });
  return (await answer.json().catch(throwUnreachable)) as T;
}

/** For what is no JSON. Throws as `send` does. */
export async function request(path: string, content: RequestInit): Promise<Response> {
  const answer = await fetch(BASE + path, content).catch(throwUnreachable);
  if (answer.ok) return answer;
  const { detail = `The answer has status ${answer.status}.`, ...more } = (await answer.json().catch(() => ({}))) as Problem;
  throw new ApiError(answer.status, detail, more);
}

function throwUnreachable(): never {
  throw new ApiError(0, "The node that serves this page does not answer.", { hint: "Open the page on another node." });
}

/** The session cookie works only with a key from this origin's storage, which no other port can read (src/web/session-key.ts). */
import { SESSION_KEY_HEADER, SESSION_KEY_PROTOCOL } from "../../model/access/session-key.ts";
import { inDatacenter } from "./datacenter.ts";

/** Read each time, because a login in another tab replaces it. */
function readKey(): string {
  return localStorage.getItem(SESSION_KEY_HEADER) ?? "";
}

/** Every call of the API goes through here. */
export async function fetchWithSession(path: string, content: RequestInit): Promise<Response> {
  const headers = new Headers(content.headers);
  headers.set(SESSION_KEY_HEADER, readKey());
  const answer = await fetch(inDatacenter(path), { ...content, headers });
  const key = answer.headers.get(SESSION_KEY_HEADER);
  if (key !== null) localStorage.setItem(SESSION_KEY_HEADER, key);
  return answer;
}

export function openConsoleSocket(ticket: string): WebSocket {
  const origin = location.origin.replace(/^http/, "ws");
  return new WebSocket(inDatacenter(`${origin}/v1/console?ticket=${ticket}`), SESSION_KEY_PROTOCOL + readKey());
}

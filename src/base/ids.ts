/** Ids are UUIDs, generated outside the replicated state and carried in commands. Users may type a unique prefix. */
import { createHash, randomBytes, randomUUID } from "node:crypto";
import { formatNoun, notFound } from "./errors.ts";

/** A new random UUID (RFC 9562, version 4), lower case. */
export function newId(): string {
  return randomUUID();
}

/** A new request id: a UUID that contains its time (RFC 9562, version 7), as proposals need it. `nowMs` is wall clock. */
export function newRequestId(nowMs: number): string {
  const time = Math.floor(nowMs).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}

/** Fresh random bytes from the system, for secrets. */
export function newSecret(bytes: number): Uint8Array {
  return new Uint8Array(randomBytes(bytes));
}

/** The SHA-256 of a token's secret, in hex, which is all that the state stores. A plain hash is enough for 256 random bits. */
export function hashSecret(secret: string): string {
  return createHash("sha256").update(secret).digest("hex");
}

/** Shortest accepted id prefix. With fewer characters, typos would often match something. */
export const MIN_ID_PREFIX = 4;

export function isIdPrefix(text: string): boolean {
  return text.length >= MIN_ID_PREFIX && /^[0-9a-f-]+$/.test(text);
}

/** Shortest id prefix for destructive commands, since four characters could be a misspelled name. */
export const MIN_DESTRUCTIVE_PREFIX = 8;

/** Rejects a short id prefix in a destructive command. */
export function rejectShortPrefix(what: string, text: string, { id, name }: { id: string; name: string }): void {
  if (text === name || text === id || text.length >= MIN_DESTRUCTIVE_PREFIX) return;
  throw notFound(
    what,
    text,
    `this is a prefix of the ID of ${formatNoun(what)} ${name}; use its name, or at least ${MIN_DESTRUCTIVE_PREFIX} characters of its ID`,
  );
}

export type LookupResult<T> = { kind: "one"; row: T } | { kind: "none" } | { kind: "many"; ids: string[] };

/** Finds a row by exact name, then id, then unique id prefix, so a name wins over an id that happens to start with it. */
export function findRow<T>(rows: ReadonlyMap<string, T>, idByName: ReadonlyMap<string, string>, text: string): LookupResult<T> {
  const named = idByName.get(text);
  const exact = rows.get(named ?? text);
  if (exact !== undefined) return { kind: "one", row: exact };
  if (!isIdPrefix(text)) return { kind: "none" };
  const ids: string[] = [];
  for (const id of rows.keys()) if (id.startsWith(text)) ids.push(id);
  if (ids.length === 0) return { kind: "none" };
  if (ids.length > 1) return { kind: "many", ids };
  return { kind: "one", row: rows.get(ids[0] ?? "") as T };
}

/** Hashes a request, so that only an identical retry gets the cached result. */
import { createHash } from "node:crypto";

/** Only the names of these fields are hashed: the hash is logged, and a short password could be brute-forced from it. */
const SECRET_FIELD_PATTERN = /secret|password/i;

/** @param request the decoded request. Map entries may arrive in any order, even on a retry. */
export function requestFingerprint(actor: string, path: string, request: unknown): string {
  return createHash("sha256")
    .update(JSON.stringify([actor, path, canonicalize(request)]))
    .digest("base64url")
    .slice(0, 22);
}

function canonicalize(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Uint8Array) return Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64");
  if (Array.isArray(value)) return value.map(canonicalize);
  return Object.entries(value)
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, one]) => [key, SECRET_FIELD_PATTERN.test(key) ? redactValues(one) : canonicalize(one)]);
}

function redactValues(secret: unknown): unknown {
  return typeof secret === "object" && secret !== null ? Object.keys(secret).toSorted() : null;
}

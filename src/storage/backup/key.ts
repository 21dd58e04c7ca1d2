/** The key of an encrypted store, as text that a user can keep in a password manager. */
import { randomBytes } from "node:crypto";

const PREFIX = "roost-backup-key-";
const KEY_BYTES = 32;

export function generateStoreKey(): string {
  return PREFIX + randomBytes(KEY_BYTES).toString("hex");
}

/** Null if `generateStoreKey` cannot have returned this text. Surrounding white space is ignored. */
export function parseStoreKey(text: string): Buffer | null {
  const hex = new RegExp(`^${PREFIX}([0-9a-f]{${2 * KEY_BYTES}})$`).exec(text.trim())?.[1];
  return hex === undefined ? null : Buffer.from(hex, "hex");
}

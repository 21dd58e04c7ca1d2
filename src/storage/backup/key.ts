/** The key of an encrypted store is one line of text, so that a user can keep it in a password manager. */
import { randomBytes } from "node:crypto";

/** A key is not stretched, so it must be too long to guess. */
export const MIN_KEY_LENGTH = 32;

export function generateStoreKey(): string {
  return `roost-backup-key-${randomBytes(32).toString("hex")}`;
}

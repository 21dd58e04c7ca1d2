/** The agent runs as root, so it runs only programs that nobody else can change. */
import type { Stats } from "node:fs";

/** Why a file that the host's owner has provided is not run, for people; null: it may be. */
export function checkTrustedFile({ mode, uid }: Stats): string | null {
  if ((mode & 0o022) !== 0) return "other users may write to it, so it is not run (chmod go-w)";
  return uid === 0 || uid === process.getuid?.() ? null : `belongs to user ${uid}: not run`;
}

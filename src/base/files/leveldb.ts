/** LevelDB details that the `level` package does not expose. It wraps LevelDB's error as the cause of its own. */

/** LevelDB's code, such as `LEVEL_CORRUPTION`, `LEVEL_IO_ERROR` or `LEVEL_LOCKED`; empty if the error has none. */
export function levelErrorCode(error: unknown): string {
  if (!(error instanceof Error)) return "";
  const cause = levelErrorCode(error.cause);
  return cause !== "" ? cause : "code" in error && typeof error.code === "string" ? error.code : "";
}

export function levelErrorMessage(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? levelErrorMessage(error.cause) : error.message;
}

/** Picks the journals among the file names of a database, oldest first. LevelDB writes to the last one. */
export function listJournals(names: readonly string[]): string[] {
  return names.filter((name) => /^\d+\.log$/.test(name)).toSorted((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10));
}

/**
 * Number of compactions needed to purge all deleted or overwritten data, each after deleting the first and last possible keys. LevelDB may flush
 * its memtable to a level that the first compaction does not rewrite. On the second pass, a file above it overlaps its whole range.
 */
export const COMPACTION_PASSES = 2;

/** Compacts all files between two keys. The package supports this, although its types do not declare it. */
export async function compactFiles<Key>(db: object, first: Key, last: Key): Promise<void> {
  await (db as { compactRange(start: Key, end: Key): Promise<void> }).compactRange(first, last);
}

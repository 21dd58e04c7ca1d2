/** What the package `level` does not tell about LevelDB. LevelDB's own error is the cause of the errors that `level` throws. */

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
 * How often a database must be compacted until nothing is left of what was deleted or overwritten, each time after a deletion of the first and the
 * last possible key. LevelDB may put what it had in memory into a file on a level that a compaction does not rewrite. The second time there is
 * something above that file that overlaps with all of it.
 */
export const COMPACTION_PASSES = 2;

/** Compacts all files between two keys. The package can do it, though its type does not say so. */
export async function compactFiles<Key>(db: object, first: Key, last: Key): Promise<void> {
  await (db as { compactRange(start: Key, end: Key): Promise<void> }).compactRange(first, last);
}

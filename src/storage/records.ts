/**
 * The contract of the place where a pool keeps its records (model/recovery/records.ts). To a driver, each is a short text with a name of letters,
 * digits, `_`, `+`, `.` and `-`. Every implementation passes test/contract/pool-records.ts.
 */
export interface PoolRecords {
  list(): Promise<string[]>;
  /** Leaves out those that do not exist. One that cannot be read as a short text is empty. */
  read(names: readonly string[]): Promise<Map<string, string>>;
  /** Durably replaces each, or with null removes it. Each is atomic by itself. Throws `exhausted`, but never for removals alone. */
  write(texts: ReadonlyMap<string, string | null>): Promise<void>;
}

export const MAX_RECORD_BYTES = 2 ** 19;

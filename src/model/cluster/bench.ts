/** Rows of roost.v1.BenchService: a key-value store for measuring and for tests of consistency, nothing else. */
export interface BenchRow {
  value: Uint8Array;
  /** Index of the command that wrote it. */
  index: number;
}

export const BENCH_LIMITS = { keyBytes: 256, valueBytes: 2 ** 20 } as const;

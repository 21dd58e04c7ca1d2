/** Rows of roost.v1.BenchService, a key-value store used only for benchmarks and consistency tests. */
export interface BenchRow {
  value: Uint8Array;
  /** Index of the command that wrote it. */
  index: number;
}

export const BENCH_LIMITS = { keyBytes: 256, valueBytes: 2 ** 20 } as const;

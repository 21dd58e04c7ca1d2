/** A bandwidth limit that all transfer threads of a node share. */

const BYTES_PER_SECOND = 0;
/** When the bytes that were sent so far are paid for, on the process's monotonic clock. */
const FREE_AT_NS = 1;
/** Credit for time not used, so that late timers do not lower the rate. */
const BURST_NS = 20_000_000n;

export class SharedLimiter {
  readonly memory: SharedArrayBuffer;
  readonly #cells: BigInt64Array;

  constructor(memory = new SharedArrayBuffer(2 * BigInt64Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#cells = new BigInt64Array(memory);
  }

  /** 0 removes the limit. Transfers in progress follow at once. */
  setRate(mibPerSecond: number): void {
    Atomics.store(this.#cells, BYTES_PER_SECOND, BigInt(Math.ceil(mibPerSecond * 2 ** 20)));
  }

  /** Counts bytes as sent, and returns how many ms to wait before sending more. */
  charge(bytes: number): number {
    const rate = Atomics.load(this.#cells, BYTES_PER_SECOND);
    if (rate === 0n) return 0;
    const nowNs = process.hrtime.bigint();
    for (;;) {
      const before = Atomics.load(this.#cells, FREE_AT_NS);
      const after = (before > nowNs - BURST_NS ? before : nowNs - BURST_NS) + (BigInt(bytes) * 1_000_000_000n) / rate;
      if (Atomics.compareExchange(this.#cells, FREE_AT_NS, before, after) === before) return Math.max(0, Number(after - nowNs) / 1e6);
    }
  }
}

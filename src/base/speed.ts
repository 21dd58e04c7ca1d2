/** How fast bytes arrive, and how long the rest will take, from what was seen so far. */

/** Earlier nothing can be said. */
const MIN_SAMPLE_MS = 1_000;

export class TransferRate {
  #firstSample = { done: 0, atMs: Infinity };

  /** Null as long as it is not known. Bytes of a file that begins again do not count. */
  estimate({ done, total }: { done: number; total: number }, nowMs: number): { bytesPerSecond: number; leftMs: number } | null {
    if (this.#firstSample.atMs === Infinity || done < this.#firstSample.done) this.#firstSample = { done, atMs: nowMs };
    const tookMs = nowMs - this.#firstSample.atMs;
    const bytes = done - this.#firstSample.done;
    if (tookMs < MIN_SAMPLE_MS || bytes === 0) return null;
    return { bytesPerSecond: Math.round((bytes * 1_000) / tookMs), leftMs: (Math.max(0, total - done) * tookMs) / bytes };
  }
}

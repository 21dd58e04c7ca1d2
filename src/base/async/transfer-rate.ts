/** Limits and measures the rate of a transfer. */
import type { Clock } from "../clock.ts";

// Limits the speed at which bytes are sent.

export class BandwidthLimiter {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #freeMs = -Infinity;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** The delay before these bytes may be sent, or 0 to send them now. They count as sent after that delay. */
  waitMs(bytes: number, mbps: number): number {
    const nowMs = this.#clock.monotonicMs();
    const waitMs = this.#freeMs - nowMs;
    this.#freeMs = Math.max(nowMs, this.#freeMs) + (bytes * 8) / (mbps * 1_000);
    // Timers have a resolution of 1 ms.
    return waitMs >= 1 ? waitMs : 0;
  }
}

/** Shorter samples are too noisy for an estimate. */
const MIN_SAMPLE_MS = 1_000;

export class TransferRate {
  #firstSample = { done: 0, atMs: Infinity };

  /** Null until there is enough data. Bytes of a restarted transfer do not count. */
  estimate({ done, total }: { done: number; total: number }, nowMs: number): { bytesPerSecond: number; leftMs: number } | null {
    if (this.#firstSample.atMs === Infinity || done < this.#firstSample.done) this.#firstSample = { done, atMs: nowMs };
    const tookMs = nowMs - this.#firstSample.atMs;
    const bytes = done - this.#firstSample.done;
    if (tookMs < MIN_SAMPLE_MS || bytes === 0) return null;
    return { bytesPerSecond: Math.round((bytes * 1_000) / tookMs), leftMs: (Math.max(0, total - done) * tookMs) / bytes };
  }
}

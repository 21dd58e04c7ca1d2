/** Limits the speed at which bytes are sent. */
import type { Clock } from "./clock.ts";

export class BandwidthLimiter {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #freeMs = -Infinity;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** How long to wait before sending these bytes, ms; 0 if they may go now. They count as sent after that time. */
  waitMs(bytes: number, mbps: number): number {
    const nowMs = this.#clock.monotonicMs();
    const waitMs = this.#freeMs - nowMs;
    this.#freeMs = Math.max(nowMs, this.#freeMs) + (bytes * 8) / (mbps * 1_000);
    // Timers are not finer than 1 ms.
    return waitMs >= 1 ? waitMs : 0;
  }
}

/** An injectable clock. Measure durations with the monotonic clock; wall time is only for display. */
export interface Clock {
  /** Monotonic ms, the same in every thread of a process. Never compare it between machines. */
  monotonicMs(): number;
  /** Wall clock, ms since 1970. */
  wallMs(): number;
  /** Calls `run` once after the delay; returns a function that cancels it. */
  after(delayMs: number, run: () => void): () => void;
}

export const systemClock: Clock = {
  // hrtime has the same origin in all threads; performance.now() does not.
  monotonicMs: () => Number(process.hrtime.bigint() / 1000n) / 1000,
  wallMs: () => Date.now(),
  after: (delayMs, run) => {
    const timer = setTimeout(run, delayMs);
    return () => clearTimeout(timer);
  },
};

/** Resolves after `delayMs` on this clock, or as soon as the signal aborts. Never rejects. */
export function delay(clock: Pick<Clock, "after">, delayMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = (): void => {
      cancel();
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const cancel = clock.after(signal?.aborted ? 0 : Math.max(0, delayMs), wake);
    signal?.addEventListener("abort", wake);
  });
}

/** Multiples of a period are not exact in floating point. */
const ROUNDING_MS = 0.01;

/**
 * Calls `run` at multiples of a period, counted from `rhythmMs`. Timers with the same origin fire together, so an idle
 * thread wakes up only once. `periodMs` is re-read each time. A late run does not delay the next one, and missed runs
 * are skipped. Returns a stop function.
 */
export function runEvery(
  clock: Pick<Clock, "monotonicMs" | "after">,
  { rhythmMs, periodMs }: { rhythmMs: number; periodMs: () => number },
  run: () => void,
): () => void {
  let dueMs = clock.monotonicMs();
  let cancel = (): void => {};
  const next = (): void => {
    const nowMs = clock.monotonicMs();
    const period = periodMs();
    // Count from the last due time, not from now, because a timer may fire a little early.
    const periods = Math.floor((Math.max(nowMs, dueMs) + ROUNDING_MS - rhythmMs) / period) + 1;
    dueMs = rhythmMs + periods * period;
    cancel = clock.after(dueMs - nowMs, () => {
      next();
      run();
    });
  };
  next();
  return () => cancel();
}

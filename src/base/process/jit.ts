/** Controls V8's optimizing compilers, whose background threads compete with this and other processes for cores. */
import { setFlagsFromString } from "node:v8";
import type { Clock } from "../clock.ts";

let cancel = (): void => {};

/**
 * Suspends optimization for `ms` in all threads; calling it again restarts the timer. Code that is already optimized
 * stays fast, and hot functions are optimized afterwards. V8 reads these flags at each decision, so they are safe to change.
 */
export function deferOptimization(clock: Pick<Clock, "after">, ms: number): void {
  cancel();
  // Disable Turbofan first. Without Maglev, all functions would go to Turbofan, which is more expensive.
  for (const flag of ["--no-turbofan", "--no-maglev"]) setFlagsFromString(flag);
  cancel = clock.after(ms, () => {
    for (const flag of ["--maglev", "--turbofan"]) setFlagsFromString(flag);
  });
}

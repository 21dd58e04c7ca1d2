/** Controls V8's optimizing compilers. They work in threads of their own and take cores from the program and from other processes. */
import { setFlagsFromString } from "node:v8";
import type { Clock } from "../clock.ts";

let cancel = (): void => {};

/**
 * Gives the compilers no new work for `ms`, in all threads of this process. Another call starts the time again.
 * Code that is compiled already stays fast. Functions that are called often meanwhile are compiled some calls
 * later. V8 reads these options at each decision, so they may change at any time.
 */
export function deferOptimization(clock: Pick<Clock, "after">, ms: number): void {
  cancel();
  // Switch Turbofan off first. Without Maglev all functions would go to Turbofan, which costs more.
  for (const flag of ["--no-turbofan", "--no-maglev"]) setFlagsFromString(flag);
  cancel = clock.after(ms, () => {
    for (const flag of ["--maglev", "--turbofan"]) setFlagsFromString(flag);
  });
}

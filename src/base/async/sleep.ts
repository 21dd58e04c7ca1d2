/** A delay that an abort cuts short. */
import { setTimeout } from "node:timers/promises";

/** Resolves after `delayMs`, or as soon as the signal aborts. Never rejects. */
export async function sleep(delayMs: number, signal?: AbortSignal): Promise<void> {
  await setTimeout(delayMs, undefined, { signal }).catch(() => {});
}

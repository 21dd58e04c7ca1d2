import { setTimeout as sleep } from "node:timers/promises";

export interface WaitOptions {
  /** The polling interval. Default 50 ms. */
  everyMs?: number;
  signal?: AbortSignal;
}

/** Thrown by a condition that can no longer come true: waitFor gives up at once. */
export class AbortWaitError extends Error {
  override readonly name = "Hopeless";
}

class CheckTimeoutError extends Error {}

/**
 * Polls until `condition` returns a truthy value, and returns that value. The condition can report what it observed through `saw`, and
 * the timeout error includes the last observation. An exception counts as "not yet", and as an observation.
 */
export async function waitFor<T>(
  what: string,
  condition: (saw: (value: unknown) => void) => T | Promise<T>,
  timeoutMs: number,
  options: WaitOptions = {},
): Promise<NonNullable<T>> {
  const endMs = performance.now() + timeoutMs;
  let seen: unknown;
  const saw = (value: unknown): void => {
    seen = value;
  };
  for (;;) {
    options.signal?.throwIfAborted();
    let answer: T | undefined;
    try {
      answer = await withLimit(condition(saw), endMs - performance.now());
    } catch (error) {
      if (error instanceof AbortWaitError) throw new Error(`stopped waiting for ${what}: ${error.message}`, { cause: error });
      // The last check is usually just cut short, and an earlier one says more.
      if (!(error instanceof CheckTimeoutError) || seen === undefined) seen = error;
    }
    if (answer) return answer;
    if (performance.now() >= endMs) throw new Error(`timed out after ${timeoutMs} ms waiting for ${what}; last seen: ${show(seen)}`);
    await sleep(options.everyMs ?? 50, undefined, options.signal === undefined ? {} : { signal: options.signal });
  }
}

/** A single poll can hang. It gets the remaining time plus a margin, so that its own timeout error takes precedence. */
async function withLimit<T>(look: T | Promise<T>, leftMs: number): Promise<T> {
  if (!(look instanceof Promise)) return look;
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new CheckTimeoutError("the last check did not return")), Math.max(leftMs, 0) + 500);
  });
  try {
    return await Promise.race([look, late]);
  } finally {
    clearTimeout(timer);
  }
}

function show(value: unknown): string {
  if (value instanceof Error) return value.message;
  if (value === undefined) return "nothing";
  return typeof value === "string" ? value : JSON.stringify(value);
}

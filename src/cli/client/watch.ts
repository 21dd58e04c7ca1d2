/** Follows streams for as long as the user waits, even if nodes go away or the leader changes. */
import { asRoostError } from "../../base/errors.ts";
import { sleep } from "../../base/async/sleep.ts";
import { EXIT, Exit } from "../exit.ts";
import type { Session } from "./session.ts";

const RETRY_MS = 500;

/** Returns what the streams of `open` contain, one after the other, until `deadlineMs` (`io.nowMs()`). Throws Exit if it is interrupted. */
export async function* watchWithRetry<T>(
  { io }: Session,
  deadlineMs: number,
  open: (limits: { signal: AbortSignal; timeoutMs: number }) => AsyncIterable<T>,
): AsyncGenerator<T> {
  while (io.nowMs() < deadlineMs) {
    try {
      yield* open({ signal: io.signal, timeoutMs: deadlineMs - io.nowMs() });
    } catch (error) {
      const { fault } = asRoostError(error);
      if (fault.kind !== "timeout" && fault.kind !== "unavailable") throw error;
      // The node that answered has gone, or there is no leader for a moment. Try again.
      if (fault.kind === "unavailable") await sleep(Math.min(RETRY_MS, Math.max(0, deadlineMs - io.nowMs())), io.signal);
    }
    if (io.signal.aborted) throw new Exit(EXIT.interrupted);
  }
}

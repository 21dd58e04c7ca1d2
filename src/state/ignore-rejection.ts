/** Optional steps in appliers. */
import { RoostError } from "../base/errors.ts";

/** Keeps a rejected step from rejecting the whole command. Nothing is undone, so the step must validate before it writes. */
export function ignoreRejection(change: () => unknown): void {
  try {
    change();
  } catch (error) {
    if (!(error instanceof RoostError)) throw error;
  }
}

/** The live dry run of a form. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { settled } from "../../../base/failures.ts";
import { loginCount } from "../../client/recent-login.ts";

const DEBOUNCE_MS = 250;

/**
 * Calls `run` whenever `inputs` have changed or the user has logged in again, and shows the result unless it is outdated by then.
 * `run` is null while there is nothing to try.
 * @returns a wrapper for the form's real request. A dry run that overlapped with it would be refused because of what it has just changed.
 */
export function useDryRun<T>(run: ((outdated: AbortSignal) => Promise<T>) | null, show: (result: T) => void, inputs: readonly unknown[]) {
  const latest = useRef<AbortController>(null);
  const submission = useRef<Promise<unknown>>(null);
  // A plain effect runs a frame later, when the form may already have been submitted.
  useLayoutEffect(() => {
    const delayMs = latest.current === null ? 0 : DEBOUNCE_MS;
    const outdated = new AbortController();
    latest.current = outdated;
    const attempt = async (): Promise<void> => {
      await submission.current;
      if (run === null || outdated.signal.aborted) return;
      const result = await run(outdated.signal);
      if (!outdated.signal.aborted) show(result);
    };
    setTimeout(() => void attempt(), delayMs);
    return () => outdated.abort();
  }, [...inputs, loginCount.value]);
  return <R>(request: Promise<R>): Promise<R> => {
    latest.current?.abort();
    submission.current = settled(request);
    return request;
  };
}

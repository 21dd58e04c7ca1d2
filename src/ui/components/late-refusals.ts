/** A request can be refused after its dialog has closed or its page was left. The task panel then shows the error. */
import { signal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { ApiError } from "../client/api.ts";

export interface Refusal {
  /** `Could not restore web1.` */
  what: string;
  error: ApiError;
}

export const lateRefusals = signal<readonly Refusal[]>([]);

export function reportRefusal(refusal: Refusal): void {
  lateRefusals.value = [...lateRefusals.peek(), refusal];
}

/** Returns a function that tells whether the component has been removed. */
export function useIsGone(): () => boolean {
  const isGone = useRef(false);
  useLayoutEffect(() => () => void (isGone.current = true), []);
  return () => isGone.current;
}

/** Returns a function to call with each refusal. It does nothing while the component is mounted, and can show the error itself. */
export function useLateRefusals(): (refusal: Refusal) => void {
  const isGone = useIsGone();
  return (refusal) => {
    if (isGone()) reportRefusal(refusal);
  };
}

/** A calculation that yields wherever it can be interrupted. It stays pure; the caller decides whether to pause. */
export type Steps<T> = Generator<void, T>;

/** Runs the calculation without pauses. */
export function finishSteps<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

/** A calculation that yields wherever it can be interrupted. It stays pure; the caller decides whether to pause. */
export type Steps<T> = Generator<void, T>;

/** Runs the calculation without pauses. */
export function finishSteps<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

/** Like `Array.map`, with one step for each item. */
export function* mapSteps<Item, T>(items: Iterable<Item>, convert: (item: Item) => T): Steps<T[]> {
  const results: T[] = [];
  for (const item of items) {
    results.push(convert(item));
    yield;
  }
  return results;
}

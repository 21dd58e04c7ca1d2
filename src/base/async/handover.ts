/** Shares one iterator among consecutive readers. Each resumes where the previous one was aborted, so no item is lost. */
export class SharedIterator<T> {
  readonly #source: AsyncIterator<T>;
  /** A read started by a reader that has since been aborted. */
  #pending: Promise<IteratorResult<T>> | null = null;

  constructor(sent: AsyncIterable<T>) {
    this.#source = sent[Symbol.asyncIterator]();
  }

  /** Stops when the source ends or the signal aborts. */
  async *readUntil(signal: AbortSignal): AsyncGenerator<T> {
    while (!signal.aborted) {
      this.#pending ??= this.#source.next();
      const next = await raceAbort(signal, this.#pending);
      if (next === null) return;
      this.#pending = null;
      if (next.done === true) {
        this.#pending = Promise.resolve(next);
        return;
      }
      yield next.value;
    }
  }
}

/** Null if the signal aborts first. */
async function raceAbort<T>(signal: AbortSignal, work: Promise<T>): Promise<T | null> {
  let stop = (): void => {};
  const stopped = new Promise<null>((resolve) => {
    stop = () => resolve(null);
    signal.addEventListener("abort", stop, { once: true });
  });
  try {
    return await Promise.race([work, stopped]);
  } finally {
    signal.removeEventListener("abort", stop);
  }
}

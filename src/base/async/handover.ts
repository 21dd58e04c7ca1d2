/** What one sender sends, for several readers after one another: each takes over where the one before was stopped, and nothing is lost between. */
export class SharedIterator<T> {
  readonly #source: AsyncIterator<T>;
  /** Asked for by a reader that was stopped meanwhile. */
  #pending: Promise<IteratorResult<T>> | null = null;

  constructor(sent: AsyncIterable<T>) {
    this.#source = sent[Symbol.asyncIterator]();
  }

  /** Ends when the sender has ended, or the signal is given. */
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

/** Null if the signal is given first. */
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

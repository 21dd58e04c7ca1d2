/** Checks whether the last writes of ended domains have ended. If a server does not answer, this must not use up all threads. */
import { withTimeout } from "../../base/async/timeout.ts";
import { waitForWrites } from "../../base/files/pending-writes.ts";

/** How many calls may hang at the same time. The keeper has four threads (agent/keeper/process.ts), and needs the others to look at processes. */
const MAX_CONCURRENT = 2;

export class WriteBarrier {
  readonly #probe: (path: string) => Promise<void>;
  /** Questions that are under way, by path. While one hangs, no second one takes a thread. */
  readonly #inFlight = new Map<string, Promise<void>>();
  readonly #waiting: (() => void)[] = [];
  #running = 0;

  /** @param look replaced in tests */
  constructor(look = waitForWrites) {
    this.#probe = look;
  }

  /** Resolves when no write to the file is under way. Throws `timeout` if that is not known in time. */
  async wait(path: string, limitMs: number): Promise<void> {
    await withTimeout(this.#enqueueProbe(path), limitMs, `waiting for pending writes to ${path}`);
  }

  /** An earlier answer says nothing about writes that were made since. */
  async #enqueueProbe(path: string): Promise<void> {
    for (let other = this.#inFlight.get(path); other !== undefined; other = this.#inFlight.get(path)) await other.catch(() => {});
    const answer = this.#runProbe(path).finally(() => this.#inFlight.delete(path));
    this.#inFlight.set(path, answer);
    await answer;
  }

  async #runProbe(path: string): Promise<void> {
    if (this.#running >= MAX_CONCURRENT) await new Promise<void>((resolve) => this.#waiting.push(resolve));
    this.#running += 1;
    try {
      await this.#probe(path);
    } finally {
      this.#running -= 1;
      this.#waiting.shift()?.();
    }
  }
}

/** Pending linearizable reads. Reads from the same turn of the event loop share one quorum round. */
import { ChurnMap } from "../base/churn-map.ts";
import type { RoostError } from "../base/errors.ts";
import type { View } from "../model/view.ts";

interface PendingRead {
  deadlineMs: number;
  resolve(view: View): void;
  reject(error: RoostError): void;
}

interface Round {
  /** Index that the state must reach; null until a quorum has answered. */
  index: number | null;
  waiting: PendingRead[];
}

export class PendingReads {
  readonly #requestIndex: (round: number) => void;
  readonly #rounds = new ChurnMap<number, Round>();
  /** The round that was not asked yet. New reads join it. */
  #open: Round | null = null;
  #last = 0;
  size = 0;

  /** @param ask asks the consensus thread for a round's index. */
  constructor(ask: (round: number) => void) {
    this.#requestIndex = ask;
  }

  join(deadlineMs: number): Promise<View> {
    this.#open ??= { index: null, waiting: [] };
    const { waiting } = this.#open;
    this.size += 1;
    return new Promise((resolve, reject) => waiting.push({ deadlineMs, resolve, reject }));
  }

  /** Closes the open round and asks the quorum. */
  flush(): void {
    if (this.#open === null) return;
    const id = ++this.#last;
    this.#rounds.set(id, this.#open);
    this.#open = null;
    this.#requestIndex(id);
  }

  /** A quorum has answered: the round's reads must see `index`. */
  onReadIndex(id: number, index: number): void {
    const round = this.#rounds.get(id);
    if (round !== undefined) round.index = index;
  }

  /** Answers the rounds that the state has reached. */
  wake(view: View): void {
    for (const [id, round] of this.#rounds) {
      if (round.index === null || round.index > view.index) continue;
      this.#rounds.delete(id);
      this.size -= round.waiting.length;
      for (const waiting of round.waiting) waiting.resolve(view);
    }
  }

  /** Fails reads that have waited too long. */
  sweep(nowMs: number, tooLate: () => RoostError): void {
    for (const round of [...this.#rounds.values(), ...(this.#open === null ? [] : [this.#open])]) {
      if (round.waiting.every(({ deadlineMs }) => nowMs < deadlineMs)) continue;
      const late = round.waiting.filter(({ deadlineMs }) => nowMs >= deadlineMs);
      round.waiting = round.waiting.filter(({ deadlineMs }) => nowMs < deadlineMs);
      this.size -= late.length;
      for (const waiting of late) waiting.reject(tooLate());
    }
    for (const [id, round] of this.#rounds) if (round.waiting.length === 0) this.#rounds.delete(id);
  }

  fail(error: RoostError): void {
    this.sweep(Infinity, () => error);
  }
}

// Requests to the consensus thread and their responses, matched by ID.

export class PendingRequests<Answer> {
  readonly #pending = new ChurnMap<number, (answer: Answer) => void>();
  #lastId = 0;

  /** @param post sends the request with its ID. */
  send(post: (id: number) => void): Promise<Answer> {
    const id = ++this.#lastId;
    return new Promise((resolve) => {
      this.#pending.set(id, resolve);
      post(id);
    });
  }

  resolve(id: number, answer: Answer): void {
    this.#pending.get(id)?.(answer);
    this.#pending.delete(id);
  }
}

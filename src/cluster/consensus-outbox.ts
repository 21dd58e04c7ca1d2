/** Batches messages to the consensus thread per event loop iteration, because each message wakes that thread. */
import type { Clock } from "../base/clock.ts";
import type { ToConsensus } from "./consensus/thread/protocol.ts";
import { splitProposals } from "./pending-proposals.ts";

/** The consensus thread hears of applied batches with the next proposals, or after this time. */
const APPLIED_DELAY_MS = 20;

export interface OutboxEffects {
  clock: Clock;
  post: (message: ToConsensus) => void;
  /** Runs something at the end of this turn of the event loop; absent: at once. */
  soon: ((run: () => void) => void) | undefined;
  /** How many callers wait for an answer. */
  pendingCount: () => number;
  /** Called after the proposals of each flush. */
  onFlush: () => void;
}

export class ConsensusOutbox {
  readonly #effects: OutboxEffects;
  #proposals: Uint8Array[] = [];
  #flushing = false;
  /** Several callers waited at the last flush. */
  #hasConcurrency = false;
  /** The newest applied batch that the consensus thread has not heard of; 0: none. */
  #unreportedBatch = 0;
  #appliedTimer = false;
  #closed = false;

  constructor(effects: OutboxEffects) {
    this.#effects = effects;
  }

  /** A proposal; `flushSoon` sends it. */
  add(proposal: Uint8Array): void {
    this.#proposals.push(proposal);
  }

  flushSoon(): void {
    if (this.#flushing) return;
    this.#flushing = true;
    const { soon, pendingCount } = this.#effects;
    // One caller waiting: send at once. Several now or at the last flush: gather until this turn of the event loop ends.
    if (soon === undefined || (pendingCount() <= 1 && !this.#hasConcurrency)) this.#flush();
    else soon(() => this.#flush());
  }

  /** A batch of entries is applied. */
  applied(batch: number, atOnce: boolean): void {
    this.#unreportedBatch = Math.max(this.#unreportedBatch, batch);
    if (atOnce) return this.#reportApplied();
    if (this.#appliedTimer) return;
    this.#appliedTimer = true;
    this.#effects.clock.after(APPLIED_DELAY_MS, () => {
      this.#appliedTimer = false;
      this.#reportApplied();
    });
  }

  /** The consensus thread is gone. */
  close(): void {
    this.#closed = true;
  }

  #flush(): void {
    this.#flushing = false;
    const proposals = this.#proposals;
    this.#proposals = [];
    this.#hasConcurrency = this.#effects.pendingCount() > 1;
    if (this.#closed) return;
    for (const data of splitProposals(proposals)) {
      this.#effects.post({ kind: "propose", data, applied: this.#unreportedBatch });
      this.#unreportedBatch = 0;
    }
    this.#effects.onFlush();
  }

  #reportApplied(): void {
    if (this.#unreportedBatch === 0 || this.#closed) return;
    this.#effects.post({ kind: "applied", batch: this.#unreportedBatch });
    this.#unreportedBatch = 0;
  }
}

/**
 * Delivers committed entries to the main thread in ordered batches, and tracks when they are applied. It also has the main thread install
 * checkpoints, which replace everything before them, and knows the state's position and membership.
 */
import { assert } from "../../../base/errors.ts";
import { ChurnMap } from "../../../base/churn-map.ts";
import type { Membership } from "../../../model/cluster/membership.ts";
import type { Checkpoint, Entry, EntryId } from "../../../raft/core/types.ts";
import { confStateAfter } from "../../../raft/core/membership.ts";
import type { Position } from "../../../state/state.ts";
import type { CommittedEntry, FromConsensus } from "../thread/protocol.ts";

interface Batch {
  last: { index: number; term: number } | null;
  done: () => void;
}

export class ApplyPipeline {
  readonly #post: (message: FromConsensus) => void;
  readonly #batches = new ChurnMap<number, Batch>();
  #batch = 0;
  #installed: (() => void) | null = null;
  #installing: Promise<void> = Promise.resolve();
  /** Last entry that the state has applied. */
  appliedIndex: number;
  appliedTerm: number;
  /** Last entry that was handed to the main thread, which may not have applied it yet, and the membership as of that entry. */
  handed: EntryId;
  membership: Membership;
  /** Where the membership last changed, if it did since the start. */
  membershipIndex: EntryId | null = null;
  /** Index of the last checkpoint that was installed; 0: none. It contains all entries up to there. */
  installedIndex = 0;

  /** @param position where the main thread's state is at the start. */
  constructor(position: Position, post: (message: FromConsensus) => void) {
    this.#post = post;
    this.appliedIndex = position.index;
    this.appliedTerm = position.term;
    this.handed = { index: position.index, term: position.term };
    this.membership = position.membership;
  }

  /** Hands entries to the main thread. `done` is called when the state has applied them all. */
  deliver(entries: CommittedEntry[], done: () => void): void {
    for (const { index, term, membership } of entries) {
      this.handed = { index, term };
      if (membership === null) continue;
      this.membership = membership;
      this.membershipIndex = this.handed;
    }
    const batch = ++this.#batch;
    this.#batches.set(batch, { last: entries.at(-1) ?? null, done });
    this.#post({ kind: "apply", batch, entries });
  }

  /** The main thread has applied this batch and all before it. */
  onApplied(last: number): void {
    assert(last <= this.#batch, `batch ${last} was never handed out`);
    for (const [id, batch] of this.#batches) {
      if (id > last) break;
      this.#batches.delete(id);
      if (batch.last !== null && batch.last.index > this.appliedIndex) {
        this.appliedIndex = batch.last.index;
        this.appliedTerm = batch.last.term;
      }
      batch.done();
    }
  }

  /** Resolves when the state has been replaced with the checkpoint's, durably. The checkpoint's data is the path of its file. */
  install(checkpoint: Checkpoint): Promise<void> {
    this.#installing = this.#install(checkpoint);
    return this.#installing;
  }

  /** Resolves when no checkpoint is being installed. */
  waitForInstall(): Promise<void> {
    return this.#installing;
  }

  get position(): Position {
    return { ...this.handed, membership: this.membership };
  }

  async #install(checkpoint: Checkpoint): Promise<void> {
    const { index, term, confState, data } = checkpoint;
    const path = new TextDecoder().decode(data);
    await new Promise<void>((resolve) => {
      this.#installed = resolve;
      this.#post({ kind: "install", index, term, membership: confState, path });
    });
    this.#installed = null;
    this.installedIndex = index;
    this.handed = { index, term };
    this.membership = confState;
    this.membershipIndex = null;
    this.appliedIndex = index;
    this.appliedTerm = term;
  }

  /** The main thread has installed the checkpoint. */
  onInstalled(index: number): void {
    this.appliedIndex = index;
    this.#installed?.();
  }
}

/** For a reader of the log that has no Raft core to track the membership. @param membership in effect before the first entry */
export function* toCommittedEntries(entries: readonly Entry[], membership: Membership): Generator<CommittedEntry> {
  for (const entry of entries) {
    const { index, term, kind, data } = entry;
    const isChange = kind === "conf" || kind === "conf-v1";
    if (isChange) membership = confStateAfter(membership, entry);
    yield { index, term, data: kind === "normal" ? data : null, membership: isChange ? membership : null };
  }
}

/** The Raft core's view of the durable log, applied position, membership and available checkpoint. Also bounds the log's length. */
import {
  type Checkpoint,
  type ConfState,
  type Entry,
  type HardState,
  type LogError,
  type LogReader,
  NONE,
} from "../../../raft/core/types.ts";
import type { LevelLog } from "../../../raft/storage/leveldb.ts";
import type { Position } from "../../../state/state.ts";
import type { CheckpointSource } from "../checkpoints/source.ts";
import type { LogLimits } from "../thread/effects.ts";
import type { FromConsensus } from "../thread/protocol.ts";

export const LOG_LIMITS: LogLimits = {
  maxEntries: 20_000,
  keepEntries: 5_000,
  maxBytes: 32 << 20,
  keepBytes: 8 << 20,
  holdBytes: 96 << 20,
  cutEntries: 20_000,
};

export class LogView implements LogReader {
  readonly #log: LevelLog;
  readonly #position: Position;
  readonly #source: CheckpointSource;
  readonly #post: (message: FromConsensus) => void;
  readonly #limits: LogLimits;
  /** Index of the last change of membership that took effect. */
  membershipIndex = 0;
  #syncRequested = false;

  /** @param position where the main thread's state was at the start. */
  constructor(
    log: LevelLog,
    position: Position,
    effects: { source: CheckpointSource; post: (message: FromConsensus) => void; limits?: Partial<LogLimits> },
  ) {
    this.#log = log;
    this.#position = position;
    this.#source = effects.source;
    this.#post = effects.post;
    this.#limits = { ...LOG_LIMITS, ...effects.limits };
  }

  /**
   * The log's commit index is written without fsync, so the state may be ahead of it; whatever is applied was committed. If the state comes
   * from a checkpoint that the log does not know yet, the term is at least the checkpoint's, with no vote in it.
   */
  initialState(): { hardState: HardState; confState: ConfState } {
    const { hardState } = this.#log.initialState();
    const { index, term, membership } = this.#position;
    const known = hardState.term >= term ? hardState : { term, vote: NONE, commit: hardState.commit };
    return { hardState: { ...known, commit: Math.max(known.commit, index) }, confState: membership };
  }

  firstIndex(): number {
    return this.#log.firstIndex();
  }

  lastIndex(): number {
    return this.#log.lastIndex();
  }

  term(index: number): number | LogError {
    return this.#log.term(index);
  }

  entries(from: number, to: number, maxBytes: number): readonly Entry[] | LogError {
    return this.#log.entries(from, to, maxBytes);
  }

  /** The checkpoint for a peer, with its ID as data. Null while the main thread is creating one; the core asks again. */
  checkpoint(): Checkpoint | null {
    // A new peer must find itself in the checkpoint's membership, so the checkpoint must have the newest one.
    const made = this.#source.newest(Math.max(this.membershipIndex, this.#log.firstIndex() - 1));
    if (made === null) return null;
    return { index: made.index, term: made.term, confState: made.membership, data: new TextEncoder().encode(made.id) };
  }

  /** Asks the main thread to make its state durable once the log has grown too long. */
  maybeCompact(appliedIndex: number): void {
    const applied = appliedIndex - this.#log.firstIndex();
    if (this.#syncRequested || (applied < this.#limits.maxEntries && this.#log.bytes < this.#limits.maxBytes)) return;
    // The log is pinned for a checkpoint's receiver, so compaction could remove nothing.
    const held = this.#source.retainedIndex();
    if (held !== null && held <= this.#log.firstIndex() && this.#log.bytes < this.#limits.holdBytes) return;
    this.#syncRequested = true;
    this.#post({ kind: "need-durable" });
  }

  /**
   * The state at this position survives a power cut, so the log up to there may go. Entries after `applied` stay: that is how far the core
   * knows that entries are applied, and before it campaigns it looks through the later ones for changes of membership.
   */
  async compact({ index, term, membership }: Position, applied: number): Promise<void> {
    try {
      // The state has just installed a checkpoint, and the log will soon restart there. Whatever the log has at this index now belongs to
      // another branch.
      if (this.#log.term(index) !== term) return;
      await this.#log.saveCheckpoint(index, membership);
      const { keepEntries, keepBytes, holdBytes, cutEntries } = this.#limits;
      const held = this.#log.bytes < holdBytes ? this.#source.retainedIndex() : null;
      const first = this.#log.firstIndex();
      const spared = Math.min(held ?? index, Math.max(index - keepEntries, this.#log.indexBefore(keepBytes)), first + cutEntries - 1);
      const upTo = Math.min(index, applied, spared);
      if (upTo >= first) await this.#log.compact(upTo);
    } finally {
      this.#syncRequested = false;
    }
  }
}

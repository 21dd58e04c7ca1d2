/**
 * Writes Raft's log to disk, in order. Writes that wait together share one fsync. Messages that promise what was written are sent only
 * after it, and a checkpoint is recorded only after the state has it.
 */
import { runInBackground } from "../../../base/failures.ts";
import { type Checkpoint, type Message, NONE } from "../../../raft/core/types.ts";
import type { LevelLog } from "../../../raft/storage/leveldb.ts";
import type { DiskMonitor } from "./disk-stall.ts";

/**
 * Limit of the writes that are under way or wait. Beyond it a peer takes no more appends from its leader, which sends them again later.
 * Without the limit, a follower whose disk hangs would keep every append that its leader repeats, one per heartbeat.
 */
const MAX_WRITES = 1_000;

export interface LogWriterEffects {
  raftLog: Pick<LevelLog, "append" | "initialState">;
  disk: DiskMonitor;
  /** Resolves when the state has been replaced with the checkpoint's. */
  install: (checkpoint: Checkpoint) => Promise<void>;
  /** The write is durable: messages that promise it may be sent. */
  onWritten: (responses: readonly Message[]) => void;
  onError: (thrown: unknown) => void;
  isStopped: () => boolean;
}

export class LogWriter {
  readonly #effects: LogWriterEffects;
  #queue: { message: Message; sync: boolean }[] = [];
  #running = false;
  #inFlight = 0;
  #term: number;

  constructor(effects: LogWriterEffects) {
    this.#effects = effects;
    this.#term = effects.raftLog.initialState().hardState.term;
  }

  /** The term that is on disk, together with this peer's vote in it. */
  get term(): number {
    return this.#term;
  }

  /** An fsync is under way or waits. */
  get busy(): boolean {
    return this.#inFlight > 0 || this.#queue.length > 0;
  }

  /**
   * @param message a `storage-append`.
   * @param soon runs the write after the messages to other peers have left; absent: writes at once.
   */
  add(message: Message, sync: boolean, soon?: (run: () => void) => void): void {
    this.#queue.push({ message, sync });
    if (this.#running) return;
    this.#running = true;
    if (soon === undefined) runInBackground("writing the log", this.#run());
    else soon(() => runInBackground("writing the log", this.#run()));
  }

  get full(): boolean {
    return this.#queue.length + this.#effects.disk.inFlight >= MAX_WRITES;
  }

  async #run(): Promise<void> {
    const { raftLog, disk, install, onWritten, onError, isStopped } = this.#effects;
    try {
      for (let next = this.#queue.shift(); next !== undefined && !isStopped(); next = this.#queue.shift()) {
        const { message, sync } = next;
        if (message.checkpoint !== null) await install(message.checkpoint);
        const { term, vote, commit, entries, checkpoint } = message;
        const hardState = term === 0 && vote === NONE && commit === 0 ? null : { term, vote, commit };
        const mustSync = sync || checkpoint !== null;
        if (mustSync) this.#inFlight += 1;
        disk.onWriteStart();
        raftLog.append({ entries, hardState, checkpoint }, mustSync).then(() => {
          disk.onWriteEnd();
          if (mustSync) this.#inFlight -= 1;
          if (hardState !== null && mustSync) this.#term = term;
          onWritten(message.responses);
        }, onError);
      }
    } catch (thrown) {
      onError(thrown);
    } finally {
      this.#running = false;
    }
  }
}

/** The consensus thread's injected dependencies: clock, links, log, randomness, and the channel to the main thread. */
import { type Clock, runEvery } from "../../../base/clock.ts";
import type { Logger } from "../../../base/log.ts";
import type { Acknowledgement, Heartbeat } from "../../../model/ha/heartbeat.ts";
import type { LevelLog } from "../../../raft/storage/leveldb.ts";
import type { CheckpointInbox, LinkEvents, PeerLinks } from "../../../raft/transport/links.ts";
import type { FromConsensus } from "./protocol.ts";

/**
 * The log is compacted when it holds `maxEntries` applied entries or `maxBytes`. The last `keepEntries` or `keepBytes` are retained for
 * slightly lagging peers. During a checkpoint transfer, the log also retains everything after the checkpoint so that the receiver can
 * continue, but only up to `holdBytes`; a slower receiver must start over. The whole log is also in memory. Each compaction removes at most
 * `cutEntries`, because commits wait for its write.
 */
export interface LogLimits {
  maxEntries: number;
  keepEntries: number;
  maxBytes: number;
  keepBytes: number;
  holdBytes: number;
  cutEntries: number;
}

/** The keeper, as the heartbeats need it. The keeper's client implements it. */
export interface KeeperLink {
  /** Makes the next heartbeat. Rejects if the keeper does not answer in time. */
  beat(): Promise<Heartbeat>;
  ack(ack: Acknowledgement): Promise<void>;
}

export interface DriverEffects {
  log: Logger;
  clock: Clock;
  raftLog: LevelLog;
  /** Shorter limits for tests. */
  logLimits?: Partial<LogLimits>;
  openLinks(events: LinkEvents): Promise<PeerLinks>;
  inbox: CheckpointInbox;
  keeper: KeeperLink | null;
  isSignedByCa(text: string, signature: string, casPem: string): boolean;
  /** Uniform integer in [0, limit). */
  random(limit: number): number;
  post(message: FromConsensus): void;
  /** Runs something after the messages that were sent so far have left this process. */
  soon(run: () => void): void;
  /** Collects this thread's garbage, which blocks it. Absent where the consensus code has no thread of its own. */
  collectGarbage?(): void;
  /** The leader is gone, so this process should briefly prioritize the election. Absent where no other work can be deferred. */
  onLeaderLost?(): void;
  /** The disk or the code violated an invariant that Raft relies on. The process must exit. */
  fatal(error: unknown): void;
}

/** Timers that end together: none of them runs after `stop`. */
export class TimerGroup {
  readonly #clock: Clock;
  readonly #cancels = new Set<() => void>();
  /** Monotonic origin of all periodic work, ms. Aligning the timers to it wakes an idle thread once for all of them. */
  readonly rhythmMs: number;
  stopped = false;

  constructor(clock: Clock, rhythmMs = clock.monotonicMs()) {
    this.#clock = clock;
    this.rhythmMs = rhythmMs;
  }

  /** The returned function cancels it. */
  after(delayMs: number, run: () => void): () => void {
    if (this.stopped) return () => {};
    const cancel = this.#clock.after(delayMs, () => {
      this.#cancels.delete(cancel);
      if (!this.stopped) run();
    });
    this.#cancels.add(cancel);
    return () => {
      this.#cancels.delete(cancel);
      cancel();
    };
  }

  /** The first run is a period from now at the latest. */
  every(periodMs: number | (() => number), run: () => void): void {
    const clock = { monotonicMs: () => this.#clock.monotonicMs(), after: (delayMs: number, then: () => void) => this.after(delayMs, then) };
    runEvery(clock, { rhythmMs: this.rhythmMs, periodMs: typeof periodMs === "number" ? () => periodMs : periodMs }, run);
  }

  stop(): void {
    this.stopped = true;
    for (const cancel of this.#cancels) cancel();
    this.#cancels.clear();
  }
}

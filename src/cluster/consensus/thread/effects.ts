/** What is passed into the consensus thread from outside: clock, links, log, randomness, and the way to the main thread. */
import { type Clock, runEvery } from "../../../base/clock.ts";
import type { Logger } from "../../../base/log.ts";
import type { Acknowledgement, Heartbeat } from "../../../model/ha/heartbeat.ts";
import type { LevelLog } from "../../../raft/storage/leveldb.ts";
import type { CheckpointInbox, LinkEvents, PeerLinks } from "../../../raft/transport/links.ts";
import type { FromConsensus } from "./protocol.ts";

/**
 * The log is cut when it holds `maxEntries` applied entries or `maxBytes`. The last `keepEntries` or `keepBytes` stay, for peers that lag a
 * little. While a checkpoint is being sent, the log also keeps everything after it, so that the receiver can go on from there; but only up
 * to `holdBytes`, and a slower receiver must begin again with a fresh checkpoint. The whole log is in memory as well. One cut removes
 * `cutEntries` at most, because commits wait for its write; the next cuts remove the rest.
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
  /** The leader is gone. For a moment this process should do nothing but find a new one. Absent where no other work can be put off. */
  onLeaderLost?(): void;
  /** Disk or code broke a promise that Raft relies on: the process must end. */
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

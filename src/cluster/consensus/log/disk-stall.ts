/**
 * Watches for a disk that does not answer (hashicorp/raft 503 and 612). Heartbeats need no disk, so a leader whose writes hang would lead
 * on for ever and commit nothing of its own. Raft's core knows nothing of disks; this file tells the peer around it what to do.
 */

/**
 * What the peer must do. `wait`: it is a follower, or no other voter can lead. `hand-over`: transfer the leadership. `silence`: the
 * transfer took too long, so stop talking to the others.
 */
export type DiskAction = "work" | "wait" | "hand-over" | "silence";

/** A hand-over takes two messages. If it has not succeeded after this part of the limit, the others must elect a leader by themselves. */
const TRANSFER_RATIO = 0.5;

/**
 * A write may always take this long, however short elections are. A disk that others use as well is late now and then without being stuck,
 * and the next leader's disk would be no better.
 */
const MIN_TIMEOUT_MS = 500;

/**
 * If more than this part of an election time (two ticks) has passed since the last tick, this process stood still. It cannot know whether
 * the disk stood still as well, so the rest of that time does not count.
 */
const MAX_TICK_GAP_RATIO = 0.2;

export class DiskMonitor {
  readonly #nowMs: () => number;
  readonly #timeoutMs: number;
  readonly #awakeMaxMs: number;
  /** How long this process has been awake, as of the last tick. */
  #awakeMs = 0;
  #tickMs: number;
  /** Start of each write under way, on the clock of `#awakeMs`, oldest first. They end in this order. */
  readonly #writeStarts: number[] = [];

  /** A write may take an election time, and at least `MIN_TIMEOUT_MS`. */
  constructor(nowMs: () => number, electionMs: number) {
    this.#nowMs = nowMs;
    this.#timeoutMs = Math.max(electionMs, MIN_TIMEOUT_MS);
    this.#awakeMaxMs = electionMs * MAX_TICK_GAP_RATIO;
    this.#tickMs = nowMs();
  }

  /** To be called with each tick. */
  tick(): void {
    this.#awakeMs = this.#nowAwakeMs();
    this.#tickMs = this.#nowMs();
  }

  #nowAwakeMs(): number {
    return this.#awakeMs + Math.min(this.#nowMs() - this.#tickMs, this.#awakeMaxMs);
  }

  onWriteStart(): void {
    this.#writeStarts.push(this.#nowAwakeMs());
  }

  onWriteEnd(): void {
    this.#writeStarts.shift();
  }

  get inFlight(): number {
    return this.#writeStarts.length;
  }

  /** How long the oldest write has taken so far; 0: none is under way. */
  get waitedMs(): number {
    const oldest = this.#writeStarts[0];
    return oldest === undefined ? 0 : this.#nowAwakeMs() - oldest;
  }

  get stuck(): boolean {
    return this.waitedMs > this.#timeoutMs;
  }

  /** @param leads this peer leads, and another voter could take over. */
  step(leads: boolean): DiskAction {
    if (!this.stuck) return "work";
    if (!leads) return "wait";
    return this.waitedMs > this.#timeoutMs * (1 + TRANSFER_RATIO) ? "silence" : "hand-over";
  }
}

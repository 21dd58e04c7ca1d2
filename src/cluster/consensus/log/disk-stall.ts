/**
 * Detects a stalled disk (hashicorp/raft issues 503 and 612). Heartbeats need no disk, so a leader whose writes hang would lead forever
 * without committing anything. The Raft core knows nothing about disks, so this file tells the surrounding peer what to do.
 */

/**
 * What the peer must do. `wait`: it is a follower, or no other voter can lead. `hand-over`: transfer the leadership. `silence`: the
 * transfer took too long, so stop talking to the others.
 */
export type DiskAction = "work" | "wait" | "hand-over" | "silence";

/** A transfer takes two messages. If it has not succeeded after this fraction of the limit, the others must elect a leader on their own. */
const TRANSFER_RATIO = 0.5;

/**
 * A write may always take this long, however short elections are. A shared disk is occasionally slow without being stuck, and the next
 * leader's disk would be no better.
 */
const MIN_TIMEOUT_MS = 500;

/**
 * A gap between ticks longer than this fraction of an election timeout (two ticks) means that this process stalled. The disk may have been
 * fine, so the excess is not counted.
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

  /** Call this with each tick. */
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

/**
 * Hands the leadership over when the leader's main thread has stalled. Raft needs no main thread, so such a node would keep leading while its
 * controllers decide nothing, not even a failover (docs/design/consensus.md#stalled-main-threads).
 *
 * 1. The stalled leader sends `ask` to the voters, and keeps renewing claims.
 * 2. A voter pings its own main thread, and answers `ready` with the index that it has applied.
 * 3. If that is the end of the leader's log, the leader sends `begin` to all voters, and transfers the leadership.
 */
import type { Logger } from "../../base/log.ts";
import { flag, type Infer, tagged, wholeNumber } from "../../base/schema.ts";
import type { RaftNode } from "../../raft/core/node.ts";
import { NONE } from "../../raft/core/types.ts";
import type { FromConsensus } from "./thread/protocol.ts";

/** Longer than the worst garbage collection that was measured, which took 2.3 s. */
const STALL_MS = 3_000;
/** Whatever stalled one leader may stall the next, and an election is not free. */
export const HANDOVER_INTERVAL_MS = 60_000;
/** A transfer that has not led to a new term is tried again after this long. */
const RETRY_MS = 5_000;
/** A voter pings its main thread this often. An answer that takes longer does not make a voter ready. */
const PING_MS = 500;
/** The leader drops proposals for at most this long, so that a ready voter can reach the end of its log. Their senders repeat them. */
const HOLD_MS = 1_000;
const HOLD_INTERVAL_MS = 5_000;

export const HANDOVER_MESSAGE = tagged("step", {
  /** `isUrgent`: the leader cannot renew claims, so the limit of one handover in a minute does not apply. */
  ask: { term: wholeNumber, isUrgent: flag },
  ready: { term: wholeNumber, appliedIndex: wholeNumber },
  begin: { term: wholeNumber, to: wholeNumber },
});

export type HandoverMessage = Infer<typeof HANDOVER_MESSAGE>;

export interface HandoverEffects {
  peerId: number;
  tickMs: number;
  log: Logger;
  node: Pick<RaftNode, "soft" | "term" | "status">;
  nowMs: () => number;
  voters: () => readonly number[];
  /** False while this peer's disk is stalled. */
  canLead: () => boolean;
  /** False for a leader that was elected while its main thread was stalled. It cannot acknowledge heartbeats. */
  hasAppliedEarlierTerms: () => boolean;
  post: (message: FromConsensus) => void;
  send: (to: number, message: HandoverMessage) => void;
  transfer: (to: number) => void;
}

export class StallHandover {
  readonly #effects: HandoverEffects;
  /** Counted in ticks, so that a pause of the whole process is not taken for a stall of the main thread. */
  #sincePingMs = 0;
  #isPinging = false;
  /** The term of the leader that is waiting for this voter's answer; 0 if none is. */
  #askedInTerm = 0;
  #lastHandover = { term: 0, atMs: -Infinity };
  #holdingSinceMs = -Infinity;
  /** What this voter last answered. */
  #ready = { term: 0, appliedIndex: 0 };
  /** The leader that last handed over, which may still be stalled. */
  lastStalledPeerId = NONE;

  constructor(effects: HandoverEffects) {
    this.#effects = effects;
  }

  get isStalled(): boolean {
    return this.#isPinging && this.#sincePingMs >= STALL_MS;
  }

  get holdsProposals(): boolean {
    return this.#isLeading && this.#effects.nowMs() - this.#holdingSinceMs < HOLD_MS;
  }

  /** The index that the main thread had applied when this voter offered to follow the leader of the term before; null if it did not. */
  findReadyIndex(term: number): number | null {
    return this.#ready.term !== 0 && this.#ready.term + 1 === term ? this.#ready.appliedIndex : null;
  }

  tick(): void {
    this.#sincePingMs += this.#effects.tickMs;
    // Also as a follower, so that a stall is known by the time of an election.
    if (this.#sincePingMs >= PING_MS) this.#ping();
    if (this.#wantsHandover()) this.#broadcast({ step: "ask", term: this.#effects.node.term, isUrgent: this.#isUrgent });
  }

  /** The main thread has answered, and has sent the claim sets as of this index. */
  onPong(appliedIndex: number): void {
    const { node, send } = this.#effects;
    const term = this.#askedInTerm;
    this.#isPinging = false;
    this.#askedInTerm = 0;
    if (term !== node.term || node.soft.role !== "follower" || node.soft.lead === NONE || this.#sincePingMs > PING_MS) return;
    this.#ready = { term, appliedIndex };
    send(node.soft.lead, { step: "ready", term, appliedIndex });
  }

  onMessage(from: number, message: HandoverMessage): void {
    const { node, voters } = this.#effects;
    if (message.term !== node.term || !voters().includes(from)) return;
    if (message.step === "ready") return this.#onReady(from, message.appliedIndex);
    if (from !== node.soft.lead) return;
    if (message.step === "begin") return this.#onBegin(from, message.to);
    if (!this.#isAllowed(message.isUrgent)) return;
    this.#askedInTerm = message.term;
    this.#ping();
  }

  #onReady(from: number, appliedIndex: number): void {
    const { log, node, nowMs, transfer } = this.#effects;
    if (!this.#wantsHandover()) return;
    const { lastIndex, transferee } = node.status();
    if (transferee !== NONE) return;
    if (appliedIndex !== lastIndex) {
      if (nowMs() - this.#holdingSinceMs >= HOLD_INTERVAL_MS) this.#holdingSinceMs = nowMs();
      return;
    }
    log.warn("the main thread has stalled; transferring leadership", { stalledMs: this.#sincePingMs, to: from });
    this.#lastHandover = { term: node.term, atMs: nowMs() };
    this.#broadcast({ step: "begin", term: node.term, to: from });
    transfer(from);
  }

  /** Every voter notes the time, so that the limit holds whichever of them leads next. */
  #onBegin(from: number, to: number): void {
    const { node, nowMs, peerId, post } = this.#effects;
    if (to === peerId) post({ kind: "taking-over", from });
    this.#lastHandover = { term: node.term, atMs: nowMs() };
    this.lastStalledPeerId = from;
  }

  get #isLeading(): boolean {
    return this.#effects.node.soft.role === "leader";
  }

  get #isUrgent(): boolean {
    return !this.#effects.hasAppliedEarlierTerms();
  }

  #wantsHandover(): boolean {
    return this.#isLeading && this.isStalled && this.#isAllowed(this.#isUrgent);
  }

  #isAllowed(isUrgent: boolean): boolean {
    const { canLead, node, nowMs } = this.#effects;
    const { term, atMs } = this.#lastHandover;
    const intervalMs = isUrgent ? 0 : term === node.term ? RETRY_MS : HANDOVER_INTERVAL_MS;
    return canLead() && nowMs() - atMs >= intervalMs;
  }

  #ping(): void {
    if (this.#isPinging) return;
    this.#isPinging = true;
    this.#sincePingMs = 0;
    this.#effects.post({ kind: "ping" });
  }

  #broadcast(message: HandoverMessage): void {
    const { peerId, send, voters } = this.#effects;
    for (const voter of voters()) if (voter !== peerId) send(voter, message);
  }
}

/**
 * A peer that hears no leader asks other nodes. Their answers tell it which of its own entries are committed, and whether it was taken out
 * of the membership meanwhile, which nobody would tell it unasked. A peer also asks when a node that it does not know as a peer sends it
 * Raft messages. docs/design/006-who-follows.md.
 */
import type { Clock } from "../../base/clock.ts";
import { isPeer } from "../../model/membership.ts";
import { type EntryId, type Message, NONE } from "../../raft/core/types.ts";
import type { Peer } from "../../raft/transport/links.ts";
import type { Applying } from "./applying.ts";
import type { Hint } from "./follow-frames.ts";
import type { VoterTrust } from "./voter-trust.ts";

/** In election times without a leader: when a peer begins to ask. */
const ASKS_AFTER = 2;
/** How many nodes outside the own membership are asked at once. */
const OTHERS_MAX = 8;

export interface LeaderDiscoveryEffects {
  peerId: number;
  electionMs: number;
  clock: Clock;
  applying: Pick<Applying, "membership" | "appliedIndex">;
  trust: VoterTrust;
  peers: () => Iterable<Peer>;
  ask: (peerId: number) => void;
  learnCommitted: (id: EntryId) => void;
  /** Another node has a later membership, of `index` or before, that does not have this peer. */
  out: (index: number) => void;
}

export class LeaderDiscovery {
  readonly #effects: LeaderDiscoveryEffects;
  #aloneSinceMs: number | null = null;
  #askedMs = -Infinity;
  #turn = 0;

  constructor(effects: LeaderDiscoveryEffects) {
    this.#effects = effects;
  }

  /**
   * To be called with each tick.
   *
   * @param heardMs when the leader was last heard, monotonic ms. `lead` is not enough: a learner never campaigns, so its core keeps its
   *   last leader for ever, even if a newer leader has removed the learner and no longer talks to it.
   */
  look(lead: number, heardMs: number | null): void {
    const { clock, electionMs, peerId } = this.#effects;
    const nowMs = clock.monotonicMs();
    if (lead === peerId || (lead !== NONE && heardMs !== null && nowMs - heardMs <= electionMs)) {
      this.#aloneSinceMs = null;
      return;
    }
    this.#aloneSinceMs ??= nowMs;
    if (nowMs - this.#aloneSinceMs >= ASKS_AFTER * electionMs && nowMs - this.#askedMs >= electionMs) this.#ask(nowMs);
  }

  /**
   * Whether to accept a Raft message. Only voters may append, offer checkpoints and take part in elections; a learner may only answer its
   * leader. A refused sender may have become a voter while this peer was away, so this peer asks around.
   */
  accepts(from: Peer, { type }: Message): boolean {
    const { applying, clock, electionMs, trust } = this.#effects;
    if (trust.isVoter(from.peerId)) return true;
    if ((type === "append-reply" || type === "heartbeat-reply") && isPeer(applying.membership, from.peerId)) return true;
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#askedMs >= electionMs) this.#ask(nowMs);
    if (this.#aloneSinceMs === null || nowMs - this.#aloneSinceMs < ASKS_AFTER * electionMs) return false;
    // In a large cluster the rotation in `#ask` would take long to reach the sender, which is the node most likely to have a proof.
    this.#effects.ask(from.peerId);
    trust.warnUnproven(from);
    return false;
  }

  #ask(nowMs: number): void {
    const { applying, peerId, peers, ask } = this.#effects;
    this.#askedMs = nowMs;
    const all = [...peers()].filter((peer) => peer.peerId !== peerId);
    const own = all.filter((peer) => isPeer(applying.membership, peer.peerId));
    const others = all.filter((peer) => !isPeer(applying.membership, peer.peerId));
    const begin = (this.#turn++ * OTHERS_MAX) % Math.max(1, others.length);
    for (const peer of [...own, ...others.slice(begin, begin + OTHERS_MAX)]) ask(peer.peerId);
  }

  onHint(from: Peer, hint: Hint): void {
    const { applying, peerId, learnCommitted, out, trust } = this.#effects;
    if (this.#aloneSinceMs === null || !trust.isVoter(from.peerId)) return;
    for (const id of [hint.changedAt, hint.committed]) if (id !== null) learnCommitted(id);
    if (hint.committed.index > applying.appliedIndex && hint.membership.voters.length > 0 && !isPeer(hint.membership, peerId))
      out(hint.committed.index);
  }
}

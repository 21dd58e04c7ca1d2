/**
 * Tells a new leader how late an earlier one can have renewed a claim (docs/design/never-twice.md, rule 7a). Pure: times are this node's
 * monotonic ms.
 *
 * Every renewal needed a quorum round that began after its heartbeat was created. That quorum shares a voter with any majority, so the heartbeat is
 * older than the last time at which a voter of that majority led, or answered a leader.
 */
import { type Infer, nullable, object, wholeNumber } from "../../../base/schema.ts";
import type { Membership } from "../../../model/cluster/membership.ts";

/** How long ago the sender last supported a leader of a term before `term`. Without an age, it is the question. */
export type SupportAge = Infer<typeof SUPPORT_AGE>;
export const SUPPORT_AGE = object({ term: wholeNumber, ageMs: nullable(wholeNumber) });

export class LastRenewal {
  readonly #peerId: number;
  /** The latest term in which this peer has led or answered a leader, when it last did, and when it last did so in an earlier term. */
  #support: { term: number; lastMs: number; earlierMs: number };
  #membership: Membership;
  #changedMs: number;
  /** While this peer leads: when each voter that has answered last supported an earlier leader, at the latest. */
  #answers = { term: 0, byPeerId: new Map<number, number>() };

  /** A peer does not remember its earlier runs, so it counts from its start. */
  constructor(peerId: number, membership: Membership, startMs: number) {
    this.#peerId = peerId;
    this.#support = { term: 0, lastMs: startMs, earlierMs: startMs };
    this.#membership = membership;
    this.#changedMs = startMs;
  }

  /** Call this whenever this peer may count for a quorum round: when it answers a leader's heartbeat, and while it leads. */
  onSupport(term: number, nowMs: number): void {
    const support = this.#support;
    if (term > support.term) this.#support = { term, lastMs: nowMs, earlierMs: support.lastMs };
    else support.lastMs = nowMs;
  }

  /** Quorums of memberships that are two changes apart need not share a voter. Rounds of the older one began before the last change. */
  onMembership(membership: Membership, nowMs: number): void {
    if (membership === this.#membership) return;
    this.#membership = membership;
    this.#changedMs = nowMs;
  }

  /**
   * Null if this peer cannot tell.
   * @param durableTerm the term on this peer's disk. After a restart with an earlier one, it could answer an earlier leader again.
   */
  getAge(term: number, durableTerm: number, nowMs: number): number | null {
    const support = this.#support;
    if (durableTerm < term || support.term > term) return null;
    return Math.floor(nowMs - (support.term < term ? support.lastMs : support.earlierMs));
  }

  /** The age is subtracted from the answer's arrival, so a delay only makes the result later. */
  onAge(peerId: number, term: number, ageMs: number, nowMs: number): void {
    if (term !== this.#answers.term) this.#answers = { term, byPeerId: new Map() };
    this.#answers.byPeerId.getOrInsert(peerId, nowMs - ageMs);
  }

  /** The voters, this peer included, that have not answered the leader of `term`. */
  listUnanswered(term: number): number[] {
    const { voters, outgoing } = this.#membership;
    const answered = this.#answers.term === term ? this.#answers.byPeerId : null;
    return [...new Set([this.#peerId, ...voters, ...outgoing])].filter((id) => answered?.has(id) !== true);
  }

  /**
   * No leader before `term` has acknowledged a heartbeat that was created after this time. Null until a majority has answered.
   * Call it only once all entries of earlier terms are applied, so that no leader has had a later membership.
   */
  findBound(term: number): number | null {
    if (this.#answers.term !== term) return null;
    const { voters, outgoing } = this.#membership;
    const boundMs = Math.max(
      this.#changedMs,
      this.findMajorityTime(voters),
      outgoing.length > 0 ? this.findMajorityTime(outgoing) : -Infinity,
    );
    return boundMs === Infinity ? null : boundMs;
  }

  /** The earliest time after which a majority of these voters has supported no earlier leader. */
  findMajorityTime(voters: readonly number[]): number {
    const times = voters.map((id) => this.#answers.byPeerId.get(id) ?? Infinity).toSorted((a, b) => (a < b ? -1 : 1));
    return times[Math.floor(voters.length / 2)] ?? Infinity;
  }
}

/** Which peers vote, at one index. It has the shape of Raft's configuration state, and is stored with the tables of that index. */
export interface Membership {
  readonly voters: readonly number[];
  /** Non-empty only while the membership is in a joint configuration. */
  readonly outgoing: readonly number[];
  readonly learners: readonly number[];
  readonly learnersNext: readonly number[];
  readonly autoLeave: boolean;
}

/** The membership of the very first node, which founds the cluster alone. */
export function initialMembership(peerId: number): Membership {
  return { voters: [peerId], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
}

export const EMPTY_MEMBERSHIP: Membership = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };

/** True for voters of either half of a joint membership, and for learners. */
export function isPeer(membership: Membership, peerId: number): boolean {
  const { voters, outgoing, learners, learnersNext } = membership;
  return [voters, outgoing, learners, learnersNext].some((peers) => peers.includes(peerId));
}

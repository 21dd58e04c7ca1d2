/**
 * Decides which nodes this node treats as voters. Every node has a certificate, so a certificate alone grants nothing, no matter how long
 * the cluster has been without a leader. See docs/design/consensus.md.
 */
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { Peer } from "../../raft/transport/links.ts";
import type { ApplyPipeline } from "./log/applier.ts";
import type { LeaderHint, VoterProof } from "./non-voters/messages.ts";

const WARN_INTERVAL_MS = 60_000;
/** A sender's proofs are ignored for this long after a forged one, so that it cannot keep the thread busy with signature checks. */
const FORGERY_PENALTY_MS = 1_000;

/** The text that the CA signs. It includes node ids and addresses, so that a relay cannot redirect a peer id. */
export function voterStatement(generation: number, { index, voters }: Omit<VoterProof, "signature">): string {
  const nodes = voters.map(({ peerId, nodeId, address }) => [peerId, nodeId, address]);
  return `roost-voters ${JSON.stringify([generation, index, nodes])}`;
}

/** A relay may have added anything else, and this node would send that on. */
function pickSigned({ index, voters, signature }: VoterProof): VoterProof {
  return { index, voters: voters.map(({ peerId, nodeId, address }) => ({ peerId, nodeId, address })), signature };
}

export interface VoterTrustEffects {
  log: Logger;
  clock: Clock;
  generation: number;
  applying: Pick<ApplyPipeline, "membership" | "handed">;
  isSignedByCa: (text: string, signature: string) => boolean;
  /** Allows frames to and from nodes that the local state does not have yet. */
  addDiscovered: (peers: readonly Peer[]) => void;
}

export class VoterTrust {
  readonly #effects: VoterTrustEffects;
  /** The newest voters learned from other nodes. They count only until this node reaches `index`, so a replayed list grants nothing. */
  #learnedVoters: { index: number; voters: readonly number[] } = { index: 0, voters: [] };
  #proof: VoterProof | undefined;
  readonly #forgedMs = new Map<number, number>();
  #warnedMs = -Infinity;

  constructor(effects: VoterTrustEffects) {
    this.#effects = effects;
  }

  /** The newest valid proof seen. Any node may relay it. */
  get proof(): VoterProof | undefined {
    return this.#proof;
  }

  /** Whether `proof` names all voters of this node's own membership. */
  get hasCurrentProof(): boolean {
    const proven = this.#proof?.voters ?? [];
    return this.#effects.applying.membership.voters.every((id) => proven.some(({ peerId }) => peerId === id));
  }

  /** Learners do not count: they have neither a vote nor the cluster's secrets yet. */
  isVoter(peerId: number): boolean {
    const { membership, handed } = this.#effects.applying;
    // A node without a state is linked only to the voters that it was given when it joined.
    if (membership.voters.length === 0) return true;
    if (membership.voters.includes(peerId) || membership.outgoing.includes(peerId)) return true;
    return this.#learnedVoters.index > handed.index && this.#learnedVoters.voters.includes(peerId);
  }

  /** Learns from the hint's proof, whoever sent it, and from the rest of the hint if a voter sent it. */
  onHint(from: Peer, { proof, committed, membership, leader, voters }: LeaderHint): void {
    if (proof !== undefined && proof.index > (this.#proof?.index ?? 0) && this.#verify(from, proof)) this.addProof(pickSigned(proof));
    if (!this.isVoter(from.peerId)) return;
    const leaders = leader === null ? [] : [leader];
    const peerIds = [...membership.voters, ...membership.outgoing, ...leaders.map(({ peerId }) => peerId)];
    this.#learn(committed.index, peerIds, [...voters, ...leaders]);
  }

  /** @param proof verified, or signed by this node. */
  addProof(proof: VoterProof): void {
    const { index, voters } = proof;
    if (index >= (this.#proof?.index ?? 0)) this.#proof = proof;
    const peerIds = voters.map(({ peerId }) => peerId);
    this.#learn(index, peerIds, voters);
  }

  /** Tells the operator that a node keeps acting as a voter without proof, while this node has no leader. */
  warnUnproven(from: Peer): void {
    const { clock, log } = this.#effects;
    if (clock.monotonicMs() - this.#warnedMs < WARN_INTERVAL_MS) return;
    this.#warnedMs = clock.monotonicMs();
    log.warn("ignoring a node that acts as a voter but has not proved that it is one", {
      node: from.nodeId,
      hint:
        "Check its role with `roost node list` on another node. If it is a voter and this node still has no leader, " +
        "run `roost cluster recovery-key use` on a voter, so that it can sign a proof. If it was never a voter, it may be compromised: " +
        "remove it with `roost node delete NAME --dead`.",
    });
  }

  #learn(index: number, voters: readonly number[], peers: readonly Peer[]): void {
    const { applying, addDiscovered } = this.#effects;
    if (index <= applying.handed.index || index < this.#learnedVoters.index) return;
    this.#learnedVoters = { index, voters };
    addDiscovered(peers);
  }

  #verify(from: Peer, proof: VoterProof): boolean {
    const { clock, generation, isSignedByCa } = this.#effects;
    if (clock.monotonicMs() - (this.#forgedMs.get(from.peerId) ?? -Infinity) < FORGERY_PENALTY_MS) return false;
    if (isSignedByCa(voterStatement(generation, proof), proof.signature)) return true;
    this.#forgedMs.set(from.peerId, clock.monotonicMs());
    return false;
  }
}

/**
 * Decides which nodes should vote: a pure function from nodes, zones and Raft membership to the next step. The number of voters is odd,
 * because two voters lose quorum when either fails. All other nodes are non-voters, not peers. See docs/design/consensus.md.
 */
import type { Membership } from "../model/cluster/membership.ts";
import type { Node } from "../model/node/node.ts";
import type { MembershipChange } from "./consensus/thread/protocol.ts";

export interface MembershipInput {
  nodes: readonly Pick<Node, "peerId" | "state" | "role" | "zone" | "witness" | "nonVoter" | "removing" | "leftOut">[];
  membership: Membership;
  /** Peer id of this node, the leader. */
  self: number;
  /** Learners whose logs have caught up. */
  caughtUp: readonly number[];
  /** How long the leader has not heard a peer, ms. A peer that is missing here counts as heard. */
  silentMs: ReadonlyMap<number, number>;
  /** Reachable voters that can decrypt the cluster's secrets. */
  keyHolders: readonly number[];
  /** The settings `raft.voters` and `raft.replaceVoterMs`. */
  votersMax: number;
  replaceAfterMs: number;
}

/** One step at a time, and none during a joint configuration. `hand-over`: a leader cannot remove itself, so one of `to` must lead. */
export type MembershipStep = { kind: "none" } | { kind: "change"; changes: MembershipChange[] } | { kind: "hand-over"; to: number[] };

/** A voter that has been unreachable for longer does not count when a change needs its vote. */
const ALIVE_MS = 3_000;

const NO_STEP: MembershipStep = { kind: "none" };

export function nextMembershipStep(input: MembershipInput): MembershipStep {
  const { membership, caughtUp, self, keyHolders } = input;
  if (membership.outgoing.length > 0) return NO_STEP;
  const wanted = desiredVoters(input);
  const newcomers = wanted.filter((id) => !membership.voters.includes(id));
  const leaving = membership.voters.filter((id) => !wanted.includes(id));

  const stray = membership.learners.filter((id) => !newcomers.includes(id));
  if (stray.length > 0) return changeStep(stray.map((peerId) => ({ kind: "remove", peerId })));
  const unknown = newcomers.filter((id) => !membership.learners.includes(id));
  if (unknown.length > 0) return changeStep(unknown.map((peerId) => ({ kind: "learner", peerId })));

  let ready = newcomers.filter((id) => caughtUp.includes(id));
  if (ready.length < newcomers.length) {
    // A learner that lags does not hold up the others, as long as the number of voters stays odd and no voter leaves.
    if (leaving.length > 0) return NO_STEP;
    const { length } = membership.voters;
    ready = ready.slice(0, Math.max(0, largestOdd(length + ready.length) - length));
  }
  if (ready.length === 0 && leaving.length === 0) return NO_STEP;
  if (!hasLiveQuorum(input, membership.voters) || !hasLiveQuorum(input, wanted)) return NO_STEP;
  const promotions = ready.map((peerId): MembershipChange => ({ kind: "voter", peerId }));
  // Only a voter gets the key of the secrets, and only from another. So the last ones that have it stay until they have passed it on.
  if (keyHolders.length > 0 && keyHolders.every((id) => leaving.includes(id))) return changeStep(promotions);
  if (leaving.includes(self)) {
    const to = membership.voters.filter((id) => wanted.includes(id) && isAlive(input, id));
    // No present voter stays: the new ones must vote before this leader goes.
    return to.length > 0 ? { kind: "hand-over", to } : changeStep(promotions);
  }
  return changeStep([...promotions, ...leaving.map((peerId): MembershipChange => ({ kind: "remove", peerId }))]);
}

function changeStep(changes: MembershipChange[]): MembershipStep {
  return changes.length === 0 ? NO_STEP : { kind: "change", changes };
}

type Candidate = MembershipInput["nodes"][number];

/** The target set of voters. */
function desiredVoters(input: MembershipInput): number[] {
  const { nodes, membership, votersMax, replaceAfterMs, silentMs } = input;
  const votes = (node: Candidate): boolean => membership.voters.includes(node.peerId);
  const stays = nodes.filter(
    (node) => node.role !== "none" && node.state !== "removed" && node.removing === undefined && node.nonVoter !== true,
  );
  const healthy = (node: Candidate): boolean =>
    (node.state === "ready" || node.state === "not-ready" || node.state === "disabled") && (silentMs.get(node.peerId) ?? 0) <= ALIVE_MS;
  const dead = (node: Candidate): boolean => votes(node) && (silentMs.get(node.peerId) ?? 0) > replaceAfterMs;

  const present = stays.filter(votes);
  // An excluded node must not lead before its hello (docs/design/never-twice.md, rule 7a).
  const others = stays.filter((node) => !votes(node) && healthy(node) && node.leftOut === undefined);
  // A failure never lowers the number of voters: a failed voter that cannot be replaced stays one.
  const target = largestOdd(Math.min(votersMax, present.length + others.length));
  const alive = present.filter((node) => !dead(node));
  const missing = present.filter(dead).slice(0, Math.max(0, target - alive.length - others.length));
  const keep = [...alive, ...missing];
  const minimal = selectVoters(keep, others, target, { votes, healthy });
  if (!keep.every(healthy)) return peerIds(minimal);
  const best = selectVoters([], [...keep, ...others], target, { votes, healthy });
  return peerIds(zoneImbalance(best) < zoneImbalance(minimal) ? best : minimal);
}

/** Cuts `kept` down to `target` nodes, or fills it up from `others`. Each next node is of the zone that has fewest so far. */
function selectVoters(
  kept: readonly Candidate[],
  others: readonly Candidate[],
  target: number,
  { votes, healthy }: Record<"votes" | "healthy", (node: Candidate) => boolean>,
): Candidate[] {
  const chosen: Candidate[] = [];
  const take = (from: readonly Candidate[]): void => {
    const left = new Set(from);
    while (chosen.length < target && left.size > 0) {
      const [next] = [...left].toSorted(
        (a, b) =>
          // If there are too many voters, drop an unreachable one first, because it could not agree to the change.
          Number(healthy(b)) - Number(healthy(a)) ||
          countInZone(chosen, a) - countInZone(chosen, b) ||
          Number(b.witness === true) - Number(a.witness === true) ||
          Number(votes(b)) - Number(votes(a)) ||
          a.peerId - b.peerId,
      );
      left.delete(next!);
      chosen.push(next!);
    }
  };
  take(kept);
  take(others);
  return chosen;
}

function countInZone(nodes: readonly Candidate[], node: Candidate): number {
  return nodes.filter((other) => other.zone === node.zone).length;
}

/** Sum of squares of the voters per zone. It is smaller if they are spread more evenly and over more zones. */
function zoneImbalance(nodes: readonly Candidate[]): number {
  return nodes.reduce((sum, node) => sum + countInZone(nodes, node), 0);
}

function peerIds(nodes: readonly Candidate[]): number[] {
  return nodes.map((node) => node.peerId).toSorted((a, b) => a - b);
}

function isAlive({ silentMs }: MembershipInput, peerId: number): boolean {
  return (silentMs.get(peerId) ?? 0) <= ALIVE_MS;
}

function hasLiveQuorum(input: MembershipInput, peers: readonly number[]): boolean {
  return peers.filter((id) => isAlive(input, id)).length * 2 > peers.length;
}

/** The largest odd number up to `limit`, at least 1. */
function largestOdd(limit: number): number {
  return Math.max(1, limit % 2 === 1 ? limit : limit - 1);
}

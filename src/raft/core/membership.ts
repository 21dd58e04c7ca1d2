/** The membership in force: taken from a ConfState at start and with a checkpoint, changed when a change is applied. */
import { assert, AssertionError } from "../../base/errors.ts";
import { changeMembership, restoreMembership } from "./confchange.ts";
import type { Raft } from "./raft.ts";
import { broadcastAppend, broadcastUpdates } from "./replicate.ts";
import { type Membership, Tracker } from "./tracker.ts";
import { decodeConfChange } from "./confdata.ts";
import { type ConfChange, type ConfState, type Entry, NONE } from "./types.ts";

/** Replaces the membership by the one described. */
export function restoreConfState(raft: Raft, state: ConfState): void {
  raft.tracker = new Tracker(raft.settings.maxInflightMessages, raft.settings.maxInflightBytes);
  const restored = switchToMembership(raft, restoreMembership(raft.tracker, raft.log.lastIndex(), state));
  assert(isSameConfState(restored, state), `membership ${JSON.stringify(state)} was restored as ${JSON.stringify(restored)}`);
}

/**
 * Applies a committed change.
 * @throws AssertionError if the present configuration does not allow it. Such a change must not have been logged, so the peer stops.
 */
export function applyConfChange(raft: Raft, change: ConfChange): ConfState {
  const membership = changeMembership(raft.tracker, raft.log.lastIndex(), change);
  if (typeof membership === "string") {
    throw new AssertionError(`cannot apply membership change ${JSON.stringify(change.changes)}: ${membership}`);
  }
  return switchToMembership(raft, membership);
}

/** Returns the membership after a committed `conf` or `conf-v1` entry, for a node that follows the log without being a peer. */
export function confStateAfter(before: ConfState, entry: Entry): ConfState {
  const tracker = new Tracker(1, 1);
  tracker.adopt(restoreMembership(tracker, 0, before));
  const after = changeMembership(tracker, 0, decodeConfChange(entry));
  if (typeof after === "string") throw new AssertionError(`cannot follow the membership change at ${entry.index}: ${after}`);
  tracker.adopt(after);
  return tracker.confState();
}

function switchToMembership(raft: Raft, membership: Membership): ConfState {
  raft.tracker.adopt(membership);
  const state = raft.tracker.confState();
  const self = raft.tracker.progress.get(raft.id);
  if (raft.role !== "leader") return state;
  if (self === undefined || self.isLearner) {
    // This leader was removed from the voters. It may keep leading until another peer takes over (paper section 6), or step down at once.
    if (raft.settings.stepDownOnRemoval) raft.becomeFollower(raft.term, NONE);
    return state;
  }
  if (state.voters.length === 0) return state;
  // A smaller quorum may have more entries committed already. A new peer should be probed at once.
  if (raft.maybeCommit()) broadcastAppend(raft);
  else broadcastUpdates(raft);
  if (raft.transferee !== NONE && !raft.tracker.isVoter(raft.transferee)) raft.transferee = NONE;
  return state;
}

function isSameConfState(a: ConfState, b: ConfState): boolean {
  const same = (x: readonly number[], y: readonly number[]): boolean => {
    const left = x.toSorted((p, q) => p - q);
    const right = y.toSorted((p, q) => p - q);
    return left.length === right.length && left.every((id, i) => id === right[i]);
  };
  return (
    same(a.voters, b.voters) &&
    same(a.outgoing, b.outgoing) &&
    same(a.learners, b.learners) &&
    same(a.learnersNext, b.learnersNext) &&
    a.autoLeave === b.autoLeave
  );
}

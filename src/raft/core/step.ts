/** Processes one message: first the rules about terms that hold in every role, votes and storage acknowledgements, then those of the present role. */
import { assert } from "../../base/errors.ts";
import { maybeCampaign, voteReplyType, TRANSFER_CONTEXT } from "./election.ts";
import { newMessage, NO_DATA } from "./message.ts";
import type { Raft } from "./raft.ts";
import { stepCandidate } from "./roles/candidate.ts";
import { stepFollower } from "./roles/follower.ts";
import { stepLeader } from "./roles/leader.ts";
import { entriesSize, payloadSize } from "./sizes.ts";
import { type Message, NONE, type StepError } from "./types.ts";

/**
 * Processes one message. A refused message changes nothing, with one exception, as in etcd: after a membership change that was dropped for
 * its size, the next one is refused, too.
 */
export function step(raft: Raft, m: Message): StepError | null {
  if (m.term > raft.term) {
    if (!handleHigherTerm(raft, m)) return null;
  } else if (m.term !== 0 && m.term < raft.term) {
    handleLowerTerm(raft, m);
    return null;
  }

  switch (m.type) {
    case "campaign":
      maybeCampaign(raft, raft.settings.preVote ? "pre-vote" : "vote");
      return null;
    case "storage-append-reply":
      if (m.index !== 0) raft.log.unstable.stableTo({ term: m.logTerm, index: m.index });
      if (m.checkpoint !== null) onCheckpointApplied(raft, m.checkpoint.index);
      return null;
    case "storage-apply-reply": {
      const last = m.entries.at(-1);
      if (last !== undefined) {
        appliedTo(raft, last.index, entriesSize(m.entries));
        raft.shrinkUncommitted(payloadSize(m.entries));
      }
      return null;
    }
    case "vote":
    case "pre-vote":
      handleVoteRequest(raft, m, m.type);
      return null;
    default:
  }
  switch (raft.role) {
    case "follower":
      return stepFollower(raft, m);
    case "candidate":
    case "pre-candidate":
      return stepCandidate(raft, m);
    case "leader":
      return stepLeader(raft, m);
  }
}

/** One unit of the driver's clock. */
export function tick(raft: Raft): void {
  raft.electionElapsed++;
  if (raft.role === "leader") tickLeader(raft);
  else if (raft.promotable() && raft.pastElectionTime()) {
    raft.electionElapsed = 0;
    step(raft, newMessage("campaign", NONE, raft.id));
  }
}

function tickLeader(raft: Raft): void {
  raft.heartbeatElapsed++;
  if (raft.electionElapsed >= raft.settings.electionTicks) {
    raft.electionElapsed = 0;
    if (raft.settings.checkQuorum) step(raft, newMessage("check-quorum", NONE, raft.id));
    // Thesis 3.10: a transfer that takes longer than an election is given up, so that clients are served again.
    if (raft.role === "leader") raft.transferee = NONE;
  }
  if (raft.role !== "leader" || raft.heartbeatElapsed < raft.settings.heartbeatTicks) return;
  raft.heartbeatElapsed = 0;
  step(raft, newMessage("beat", NONE, raft.id));
}

/** Follows a higher term (paper section 5.1). Returns false if the message must be ignored instead. */
function handleHigherTerm(raft: Raft, m: Message): boolean {
  // While we hear a leader, candidates do not disturb us, unless that leader asked them to campaign (thesis 4.2.3).
  const leaderIsLive = raft.settings.checkQuorum && raft.lead !== NONE && raft.electionElapsed < raft.settings.electionTicks;
  if ((m.type === "vote" || m.type === "pre-vote") && leaderIsLive && m.context !== TRANSFER_CONTEXT) return false;
  // A pre-vote only asks about a future term, and if it is granted, the reply carries that term. No peer is in that term yet.
  if (m.type === "pre-vote" || (m.type === "pre-vote-reply" && !m.reject)) return true;
  const fromLeader = m.type === "append" || m.type === "heartbeat" || m.type === "checkpoint";
  raft.becomeFollower(m.term, fromLeader ? m.from : NONE);
  return true;
}

function handleLowerTerm(raft: Raft, m: Message): void {
  const { checkQuorum, preVote } = raft.settings;
  if ((checkQuorum || preVote) && (m.type === "heartbeat" || m.type === "append")) {
    // The sender is the leader of an older term. Because of PreVote, or because the others still follow it, our campaigns may never tell it
    // about our higher term. So tell it here, or the two of us would block each other permanently.
    raft.send(newMessage("append-reply", m.from));
  } else if (m.type === "pre-vote") {
    const reply = newMessage("pre-vote-reply", m.from);
    // A candidate with a longer log but a lower term must learn our term. Otherwise no candidate wins.
    reply.term = raft.term;
    reply.reject = true;
    raft.send(reply);
  } else if (m.type === "storage-append-reply" && m.checkpoint !== null) {
    // The entries of an old term may have been replaced since (the ABA problem); a checkpoint cannot be.
    onCheckpointApplied(raft, m.checkpoint.index);
  }
}

function handleVoteRequest(raft: Raft, m: Message, type: "vote" | "pre-vote"): void {
  const mayVote = raft.vote === m.from || (raft.vote === NONE && raft.lead === NONE) || (type === "pre-vote" && m.term > raft.term);
  // Learners vote too: they may be voters already without knowing it (thesis 4.1).
  const granted = mayVote && raft.log.isUpToDate({ term: m.logTerm, index: m.index });
  const reply = newMessage(voteReplyType(type), m.from);
  // A granted pre-vote carries the term that was asked for. The candidate would ignore our own term as old.
  reply.term = granted ? m.term : raft.term;
  reply.reject = !granted;
  raft.send(reply);
  if (granted && type === "vote") {
    raft.electionElapsed = 0;
    raft.vote = m.from;
  }
}

function appliedTo(raft: Raft, index: number, size: number): void {
  const applied = Math.max(index, raft.log.applied);
  raft.log.appliedTo(applied, size);
  if (raft.tracker.sets.autoLeave && applied >= raft.pendingConfIndex && raft.role === "leader") {
    // Everything up to the change that made the configuration joint is applied: leave it now. The entry has no data, so that no quota
    // refuses it. If it is dropped because a transfer is under way, the next applied entry tries again.
    const m = newMessage("propose");
    m.entries = [{ term: 0, index: 0, kind: "conf", data: NO_DATA }];
    const refused = step(raft, m);
    raft.logEvent("info", refused === null ? "leaving the joint configuration" : "cannot leave the joint configuration yet");
  }
}

function onCheckpointApplied(raft: Raft, index: number): void {
  assert(index <= raft.log.committed, `checkpoint ${index} is beyond the commit index`);
  raft.log.unstable.stableCheckpointTo(index);
  appliedTo(raft, index, 0);
}

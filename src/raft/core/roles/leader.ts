import { assert } from "../../../base/errors.ts";
import { decodeConfChange } from "../confdata.ts";
import { newMessage, NO_DATA } from "../message.ts";
import type { Progress } from "../progress.ts";
import type { Raft } from "../raft.ts";
import { broadcastAppend, broadcastHeartbeat, sendAppend, sendTimeoutNow } from "../replicate.ts";
import { type Entry, type Message, NONE, type StepError } from "../types.ts";

export function stepLeader(raft: Raft, m: Message): StepError | null {
  switch (m.type) {
    case "beat":
      broadcastHeartbeat(raft);
      return null;
    case "check-quorum":
      checkQuorum(raft);
      return null;
    case "propose":
      return propose(raft, m);
    case "read-index":
      handleReadIndex(raft, m);
      return null;
    default:
  }
  const progress = raft.tracker.progress.get(m.from);
  if (progress === undefined) return null;
  switch (m.type) {
    case "append-reply":
      progress.recentActive = true;
      if (m.reject) handleAppendRejected(raft, m, progress);
      else handleAppendAccepted(raft, m, progress);
      return null;
    case "heartbeat-reply":
      handleHeartbeatReply(raft, m, progress);
      return null;
    case "checkpoint-status":
      if (progress.state !== "checkpoint") return null;
      // The checkpoint failed: continue from the peer's old position, not from the checkpoint's.
      if (m.reject) progress.pendingCheckpoint = 0;
      progress.becomeProbe();
      // If the checkpoint arrived, the peer's append-reply is on its way. If it failed, do not send it again at once. In both cases wait
      // for a message from the peer.
      progress.flowPaused = true;
      return null;
    case "unreachable":
      // Appends that were sent without waiting for answers are probably lost.
      if (progress.state === "replicate") progress.becomeProbe();
      return null;
    case "transfer-leader":
      startTransfer(raft, m, progress);
      return null;
    default:
      return null;
  }
}

/** A leader that does not hear a quorum steps down, so that its clients look for another (thesis 6.2). */
function checkQuorum(raft: Raft): void {
  if (!raft.tracker.quorumActive()) {
    raft.logEvent("warn", "no contact with a quorum for an election timeout; stepping down");
    raft.becomeFollower(raft.term, NONE);
  }
  for (const [id, progress] of raft.tracker.progress) if (id !== raft.id) progress.recentActive = false;
}

function propose(raft: Raft, m: Message): StepError | null {
  assert(m.entries.length > 0, "a proposal without entries");
  // This leader was removed from the membership: its own copy of an entry would not count.
  if (!raft.tracker.progress.has(raft.id)) return "proposal-dropped";
  // During a transfer, take no proposals: the next leader first has to catch up with this log.
  if (raft.transferee !== NONE) return "proposal-dropped";
  const entries = m.entries.map((entry, i) => checkMembershipChange(raft, entry, raft.log.lastIndex() + i + 1));
  if (!raft.appendEntries(entries)) return "proposal-dropped";
  broadcastAppend(raft);
  return null;
}

/** Returns the entry itself, or a `refused` one in its place if it is a membership change that must not be made now (thesis 4.1). */
function checkMembershipChange(raft: Raft, entry: Entry, index: number): Entry {
  if (entry.kind !== "conf" && entry.kind !== "conf-v1") return entry;
  // An entry without changes leaves the joint configuration, whatever transition it names.
  const leaves = decodeConfChange(entry).changes.length === 0;
  const joint = raft.tracker.isJoint();
  let error: string | null = null;
  if (raft.pendingConfIndex > raft.log.applied)
    error = `the change at ${raft.pendingConfIndex} may still be pending (applied ${raft.log.applied})`;
  else if (joint && !leaves) error = "the joint configuration must be left first";
  else if (!joint && leaves) error = "not in a joint configuration";
  if (error !== null && !raft.settings.disableConfChangeValidation) {
    raft.logEvent("info", `membership change rejected: ${error}`);
    return { term: 0, index: 0, kind: "refused", data: NO_DATA };
  }
  raft.pendingConfIndex = index;
  return entry;
}

/** The peer refused an append: go back to where the logs may agree, and try again from there (paper section 5.3). */
function handleAppendRejected(raft: Raft, m: Message, progress: Progress): void {
  let hint = m.rejectHint;
  // The peer told its term at that index. Our own entries with a higher term cannot match either.
  if (m.logTerm > 0) hint = raft.log.findConflictByTerm(m.rejectHint, m.logTerm).index;
  if (!progress.maybeDecreaseTo(m.index, hint)) return;
  if (progress.state === "replicate") progress.becomeProbe();
  sendAppend(raft, m.from, true);
}

function handleAppendAccepted(raft: Raft, m: Message, progress: Progress): void {
  // A successful probe ends the probing, even if it confirms only what we knew already.
  if (!progress.maybeUpdate(m.index) && !(progress.match === m.index && progress.state === "probe")) return;
  if (progress.state === "probe") {
    progress.becomeReplicate();
  } else if (progress.state === "checkpoint") {
    // The peer's log meets ours again, whether through this checkpoint or not. Change to probe first, because that keeps `next`.
    if (progress.match + 1 >= raft.log.firstIndex()) {
      progress.becomeProbe();
      progress.becomeReplicate();
    }
  } else {
    progress.inflights.freeUpTo(m.index);
  }

  const toOther = m.from !== raft.id;
  if (raft.maybeCommit()) {
    releasePendingReads(raft);
    broadcastAppend(raft);
  } else if (toOther && progress.canBumpCommit(raft.log.committed)) {
    sendAppend(raft, m.from, true);
  }
  // The freed window may have room for several messages.
  if (toOther) while (sendAppend(raft, m.from, false));
  if (m.from === raft.transferee && progress.match === raft.log.lastIndex()) sendTimeoutNow(raft, m.from);
}

function handleHeartbeatReply(raft: Raft, m: Message, progress: Progress): void {
  progress.recentActive = true;
  progress.flowPaused = false;
  // Appends in flight may be lost; sending one now shows it. In probe state, send one even if the peer seems to have everything.
  if (progress.match < raft.log.lastIndex() || progress.state === "probe") sendAppend(raft, m.from, true);
  if (raft.settings.reads !== "safe" || m.context === 0) return;
  raft.reads.acknowledge(m.from, m.context);
  for (const { request, index } of raft.reads.takeConfirmed(raft.tracker.sets)) respondToRead(raft, request, index);
}

function startTransfer(raft: Raft, m: Message, progress: Progress): void {
  if (progress.isLearner) return;
  const to = m.from;
  if (raft.transferee === to) return;
  // A new transfer replaces the old one, even if it names this leader itself.
  raft.transferee = NONE;
  if (to === raft.id) return;
  raft.logEvent("info", `transferring leadership to ${to}`);
  // The transfer gets a whole election time.
  raft.electionElapsed = 0;
  raft.transferee = to;
  if (progress.match === raft.log.lastIndex()) sendTimeoutNow(raft, to);
  else sendAppend(raft, to, true);
}

function handleReadIndex(raft: Raft, m: Message): void {
  if (raft.tracker.isSingleton() && raft.settings.hastySingleReads) respondToRead(raft, m, raft.log.committed);
  // Until an entry of our own term is committed, our commit index may be lower than one that an earlier leader gave to a reader (thesis
  // 6.4).
  else if (!raft.hasCommittedInTerm()) raft.pendingReads.push(m);
  else startRead(raft, m);
}

function startRead(raft: Raft, m: Message): void {
  // The only voter is a quorum by itself, and gets no heartbeat-reply that could confirm the read.
  const alone = raft.tracker.isSingleton() && raft.tracker.isVoter(raft.id) && !raft.settings.hastySingleReads;
  if (alone || raft.settings.reads === "lease") {
    respondToRead(raft, m, raft.log.committed);
    return;
  }
  raft.reads.add(m, raft.log.committed);
  raft.reads.acknowledge(raft.id, raft.reads.position());
  broadcastHeartbeat(raft);
}

function releasePendingReads(raft: Raft): void {
  if (raft.pendingReads.length === 0 || !raft.hasCommittedInTerm()) return;
  const reads = raft.pendingReads;
  raft.pendingReads = [];
  for (const m of reads) startRead(raft, m);
}

function respondToRead(raft: Raft, request: Message, index: number): void {
  if (request.from === NONE || request.from === raft.id) {
    raft.readStates.push({ index, context: request.entries[0]?.data ?? NO_DATA });
    return;
  }
  const reply = newMessage("read-index-reply", request.from);
  reply.index = index;
  reply.entries = request.entries;
  raft.send(reply);
}

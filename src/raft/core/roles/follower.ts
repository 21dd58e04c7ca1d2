import { newMessage } from "../message.ts";
import { maybeCampaign } from "../election.ts";
import { restoreConfState } from "../membership.ts";
import type { Raft } from "../raft.ts";
import { type Checkpoint, type Message, NONE, type StepError } from "../types.ts";

export function stepFollower(raft: Raft, m: Message): StepError | null {
  switch (m.type) {
    case "propose":
      if (raft.lead === NONE || raft.settings.disableProposalForwarding) return "proposal-dropped";
      forward(raft, m);
      return null;
    case "append":
      recordLeaderContact(raft, m);
      handleAppend(raft, m);
      return null;
    case "heartbeat":
      recordLeaderContact(raft, m);
      handleHeartbeat(raft, m);
      return null;
    case "checkpoint":
      recordLeaderContact(raft, m);
      handleCheckpoint(raft, m);
      return null;
    case "transfer-leader":
    case "read-index":
      // Without a leader the message is dropped. The caller asks again, as for any lost message.
      if (raft.lead !== NONE) forward(raft, m);
      return null;
    case "forget-leader":
      // A leader's lease is only safe if its followers do not forget it.
      if (raft.settings.reads === "lease") raft.logEvent("warn", "cannot forget the leader while lease reads are enabled");
      else raft.lead = NONE;
      return null;
    case "timeout-now":
      // No pre-vote is needed, because the leader itself chose this peer.
      maybeCampaign(raft, "transfer");
      return null;
    case "read-index-reply": {
      const [request] = m.entries;
      if (request !== undefined && m.entries.length === 1) raft.readStates.push({ index: m.index, context: request.data });
      return null;
    }
    default:
      return null;
  }
}

/** Paper section 5.3, receiver of AppendEntries. */
export function handleAppend(raft: Raft, m: Message): void {
  const reply = newMessage("append-reply", m.from);
  if (m.index < raft.log.committed) {
    // An old message. Our committed entries certainly match the leader's log.
    reply.index = raft.log.committed;
    raft.send(reply);
    return;
  }
  const last = raft.log.maybeAppend({ term: m.logTerm, index: m.index }, m.entries, m.commit);
  if (last !== null) {
    reply.index = last;
    raft.send(reply);
    return;
  }
  // Help the leader to go back over whole terms at once: tell it our highest index whose term is not above the leader's term there.
  const hint = raft.log.findConflictByTerm(Math.min(m.index, raft.log.lastIndex()), m.logTerm);
  reply.index = m.index;
  reply.reject = true;
  reply.rejectHint = hint.index;
  reply.logTerm = hint.term;
  raft.send(reply);
}

export function handleHeartbeat(raft: Raft, m: Message): void {
  raft.log.commitTo(m.commit);
  const reply = newMessage("heartbeat-reply", m.from);
  reply.context = m.context;
  raft.send(reply);
}

/** Paper section 7, receiver of InstallSnapshot. */
export function handleCheckpoint(raft: Raft, m: Message): void {
  const restored = m.checkpoint !== null && restore(raft, m.checkpoint);
  const reply = newMessage("append-reply", m.from);
  reply.index = restored ? raft.log.lastIndex() : raft.log.committed;
  raft.send(reply);
}

function recordLeaderContact(raft: Raft, m: Message): void {
  raft.electionElapsed = 0;
  raft.lead = m.from;
}

function forward(raft: Raft, m: Message): void {
  raft.send({ ...m, to: raft.lead });
}

/** Replaces log and membership with the checkpoint. Returns false if it brings nothing new. */
function restore(raft: Raft, checkpoint: Checkpoint): boolean {
  if (checkpoint.index <= raft.log.committed) return false;
  if (raft.role !== "follower") {
    // This cannot happen: a peer that receives a checkpoint has become a follower before. If it ever does, having no leader is better than
    // having a wrong one.
    raft.logEvent("warn", "received a checkpoint while not a follower; stepping down");
    raft.becomeFollower(raft.term + 1, NONE);
    return false;
  }
  const { voters, outgoing, learners } = checkpoint.confState;
  if (!voters.includes(raft.id) && !outgoing.includes(raft.id) && !learners.includes(raft.id)) {
    raft.logEvent("warn", "ignoring a checkpoint whose membership does not include this peer");
    return false;
  }
  if (raft.log.matches(checkpoint.index, checkpoint.term)) {
    // We have the checkpoint's last entry already, so only the commit index is new. Our entries after it stay (paper figure 13, step 6).
    raft.log.commitTo(checkpoint.index);
    return false;
  }
  raft.log.restore(checkpoint);
  restoreConfState(raft, checkpoint.confState);
  raft.logEvent("info", `restoring the checkpoint at ${checkpoint.index}`);
  return true;
}

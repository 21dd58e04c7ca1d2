import { campaign } from "../election.ts";
import type { Raft } from "../raft.ts";
import { broadcastAppend } from "../replicate.ts";
import { type Message, NONE, type StepError } from "../types.ts";
import { handleAppend, handleCheckpoint, handleHeartbeat } from "./follower.ts";

/** Handles messages for pre-candidates and candidates, which differ only in the replies that they wait for. */
export function stepCandidate(raft: Raft, m: Message): StepError | null {
  switch (m.type) {
    case "propose":
      return "proposal-dropped";
    // A leader of our term exists: the election is over (paper section 5.2).
    case "append":
      raft.becomeFollower(m.term, m.from);
      handleAppend(raft, m);
      return null;
    case "heartbeat":
      raft.becomeFollower(m.term, m.from);
      handleHeartbeat(raft, m);
      return null;
    case "checkpoint":
      raft.becomeFollower(m.term, m.from);
      handleCheckpoint(raft, m);
      return null;
    case "vote-reply":
      if (raft.role === "candidate") handleVoteReply(raft, m);
      return null;
    case "pre-vote-reply":
      if (raft.role === "pre-candidate") handleVoteReply(raft, m);
      return null;
    default:
      return null;
  }
}

function handleVoteReply(raft: Raft, m: Message): void {
  const result = raft.tracker.recordVote(m.from, !m.reject);
  if (result === "lost") {
    // Use our own term, not `m.term`: after a lost pre-vote, that is the term of the election it asked for.
    raft.becomeFollower(raft.term, NONE);
  } else if (result === "won") {
    if (raft.role === "pre-candidate") {
      campaign(raft, "vote");
    } else {
      raft.becomeLeader();
      broadcastAppend(raft);
    }
  }
}

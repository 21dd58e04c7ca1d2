/** Campaigns (paper section 5.2, thesis 3.10 and 9.6). */
import { newMessage } from "./message.ts";
import type { Raft } from "./raft.ts";
import { type EntryId, NONE } from "./types.ts";

/** `transfer`: the leader asked for this campaign, so voters answer although they still hear a leader. */
export type CampaignKind = "pre-vote" | "vote" | "transfer";

/** Value of `context` in the vote requests of a transfer. */
export const TRANSFER_CONTEXT = 1;

/** Starts a campaign unless this peer may not: leader already, no voter, or a membership change that is committed but not applied. */
export function maybeCampaign(raft: Raft, kind: CampaignKind): void {
  if (raft.role === "leader") return;
  if (!raft.promotable()) {
    raft.logEvent("warn", "not eligible for election; not campaigning");
    return;
  }
  // Otherwise two leaders could count votes by configurations that do not overlap (etcd 7625, 12359).
  if (hasUnappliedConfChange(raft)) {
    raft.logEvent("warn", "not campaigning until a committed membership change is applied");
    return;
  }
  campaign(raft, kind);
}

export function campaign(raft: Raft, kind: CampaignKind): void {
  if (kind === "pre-vote") raft.becomePreCandidate();
  else raft.becomeCandidate();
  const type = kind === "pre-vote" ? "pre-vote" : "vote";
  const term = kind === "pre-vote" ? raft.term + 1 : raft.term;
  for (const id of raft.tracker.voters()) {
    if (id === raft.id) {
      // Our own vote counts once it is durable, like any other.
      const own = newMessage(voteReplyType(type), id);
      own.term = term;
      raft.send(own);
      continue;
    }
    const last = raft.log.lastEntryId();
    const m = newMessage(type, id);
    m.term = term;
    m.index = last.index;
    m.logTerm = last.term;
    m.context = kind === "transfer" ? TRANSFER_CONTEXT : 0;
    raft.send(m);
  }
}

export function voteReplyType(type: "vote" | "pre-vote"): "vote-reply" | "pre-vote-reply" {
  return type === "vote" ? "vote-reply" : "pre-vote-reply";
}

/**
 * Another node has applied the entry `id`, so the entry is committed. If our log has that very entry, it is committed here as well. If a
 * membership change is among the entries that we now know to be committed, our campaign ends: we would not have begun it, and the change
 * may remove this very peer.
 */
export function learnCommitted(raft: Raft, id: EntryId): void {
  const campaigns = raft.role === "candidate" || raft.role === "pre-candidate";
  if (raft.log.maybeCommit(id.index, id.term) && campaigns && hasUnappliedConfChange(raft)) raft.becomeFollower(raft.term, NONE);
}

function hasUnappliedConfChange(raft: Raft): boolean {
  const { applied, committed, maxApplyingSize } = raft.log;
  if (applied >= committed) return false;
  return raft.log.some(applied + 1, committed + 1, maxApplyingSize, ({ kind }) => kind === "conf" || kind === "conf-v1");
}

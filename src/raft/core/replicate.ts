/** What a leader sends to bring others up to date: appends, checkpoints, heartbeats. */
import { assert, AssertionError } from "../../base/errors.ts";
import { newMessage, NO_ENTRIES } from "./message.ts";
import type { Progress } from "./progress.ts";
import type { Raft } from "./raft.ts";
import { payloadSize } from "./sizes.ts";
import type { PeerId } from "./types.ts";

/**
 * Sends the peer an append with its next entries, or a checkpoint if the log does not reach back that far. Returns false if nothing was
 * sent.
 * @param evenIfEmpty sends an append without entries as well, which tells the commit index and probes the peer's log.
 */
export function sendAppend(raft: Raft, to: PeerId, evenIfEmpty: boolean): boolean {
  const progress = raft.tracker.progress.get(to);
  if (progress === undefined) throw new AssertionError(`append to untracked peer ${to}`);
  if (progress.paused) return false;

  const previous = progress.next - 1;
  const previousTerm = raft.log.term(previous);
  if (typeof previousTerm !== "number") return sendCheckpoint(raft, to, progress);

  // While the window is full, send only empty appends. They tell the commit index, and show whether messages were lost.
  const full = progress.state === "replicate" && progress.inflights.full;
  const entries = full ? NO_ENTRIES : raft.log.entries(progress.next, raft.settings.maxSizePerMessage);
  if (typeof entries === "string") return sendCheckpoint(raft, to, progress);
  if (entries.length === 0 && !evenIfEmpty) return false;

  const m = newMessage("append", to);
  m.index = previous;
  m.logTerm = previousTerm;
  m.entries = entries;
  m.commit = raft.log.committed;
  raft.send(m);
  progress.sentEntries(entries.length, payloadSize(entries));
  progress.sentCommit(raft.log.committed);
  return true;
}

/** Sends an append to everybody else, empty ones too. */
export function broadcastAppend(raft: Raft): void {
  for (const id of raft.tracker.peers()) if (id !== raft.id) sendAppend(raft, id, true);
}

/** Sends an append to every other peer that has something new to learn. */
export function broadcastUpdates(raft: Raft): void {
  for (const id of raft.tracker.peers()) if (id !== raft.id) sendAppend(raft, id, false);
}

/** Sends heartbeats to all other peers. If reads wait, the heartbeats carry the read round to confirm. */
export function broadcastHeartbeat(raft: Raft): void {
  const position = raft.reads.position();
  for (const id of raft.tracker.peers()) {
    if (id === raft.id) continue;
    const progress = raft.tracker.progress.get(id)!;
    const m = newMessage("heartbeat", id);
    // Do not send a commit index beyond the entries that the peer is known to have: the rest of its log may differ from ours.
    m.commit = Math.min(progress.match, raft.log.committed);
    m.context = position;
    raft.send(m);
    progress.sentCommit(m.commit);
  }
}

/** Tells a peer to campaign at once (thesis 3.10). */
export function sendTimeoutNow(raft: Raft, to: PeerId): void {
  raft.send(newMessage("timeout-now", to));
}

function sendCheckpoint(raft: Raft, to: PeerId, progress: Progress): boolean {
  // Send no checkpoint to a peer that may be gone: it is large.
  if (!progress.recentActive) return false;
  const checkpoint = raft.log.checkpoint();
  if (checkpoint === null) return false;
  assert(checkpoint.index > 0, "a peer needs compacted entries, but there is no checkpoint");
  raft.logEvent("info", `sending checkpoint at ${checkpoint.index} to ${to}, which is at ${progress.match}`);
  progress.becomeCheckpoint(checkpoint.index);
  const m = newMessage("checkpoint", to);
  m.checkpoint = checkpoint;
  raft.send(m);
  return true;
}

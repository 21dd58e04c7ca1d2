/** Builds what the driver receives: the Ready, and in asynchronous mode the messages with work for its storage threads. */
import { newMessage } from "./message.ts";
import type { Raft } from "./raft.ts";
import { APPEND_THREAD, APPLY_THREAD, type HardState, type Message, type Ready } from "./types.ts";

export const NO_HARD_STATE: HardState = { term: 0, vote: 0, commit: 0 };

/** Work for the append thread; null if this Ready has none. */
export function storageAppend(raft: Raft, ready: Ready): Message | null {
  if (ready.entries.length === 0 && ready.hard === null && ready.checkpoint === null && raft.messagesAfterAppend.length === 0) return null;
  const m = newMessage("storage-append", APPEND_THREAD, raft.id);
  m.entries = ready.entries;
  if (ready.hard !== null) {
    m.term = ready.hard.term;
    m.vote = ready.hard.vote;
    m.commit = ready.hard.commit;
  }
  m.checkpoint = ready.checkpoint;
  const reply = storageAppendReply(raft, ready);
  // Put our own append-reply before the storage's: then the terms of its entries are still in the unstable log.
  m.responses = reply === null ? raft.messagesAfterAppend : [...raft.messagesAfterAppend, reply];
  return m;
}

/**
 * The acknowledgement of a write. It names the last entry of the log and carries our term. If the term has changed when it comes back, it
 * is ignored. Otherwise entries that were replaced and then came back (A-B-A) could be taken for durable while the write of their
 * replacement is still under way. A valid acknowledgement always comes in the end: a new term always writes the hard state, and every write
 * while entries are unstable is acknowledged.
 */
export function storageAppendReply(raft: Raft, ready: Ready): Message | null {
  const unstable = raft.log.unstable.entries.length > 0;
  if (!unstable && ready.checkpoint === null) return null;
  const m = newMessage("storage-append-reply", raft.id, APPEND_THREAD);
  m.term = raft.term;
  if (unstable) {
    const last = raft.log.lastEntryId();
    m.index = last.index;
    m.logTerm = last.term;
  }
  m.checkpoint = ready.checkpoint;
  return m;
}

/** Work for the apply thread; null if nothing was committed. */
export function storageApply(raft: Raft, ready: Ready): Message | null {
  const reply = storageApplyReply(raft, ready);
  if (reply === null) return null;
  const m = newMessage("storage-apply", APPLY_THREAD, raft.id);
  m.entries = ready.committed;
  m.responses = [reply];
  return m;
}

/** The acknowledgement of applied entries. It carries no term, because committed entries stay committed. */
export function storageApplyReply(raft: Raft, ready: Ready): Message | null {
  if (ready.committed.length === 0) return null;
  const m = newMessage("storage-apply-reply", raft.id, APPLY_THREAD);
  m.entries = ready.committed;
  return m;
}

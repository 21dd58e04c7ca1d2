import { APPEND_THREAD, APPLY_THREAD, type Entry, type Message, type MessageType, NONE, type PeerId } from "./types.ts";

export const NO_DATA = new Uint8Array(0);
// Not frozen: V8 reads all arrays several times slower at places where some of them are frozen.
export const NO_ENTRIES: readonly Entry[] = [];
const NO_MESSAGES: readonly Message[] = [];

/** A message of the given type with every other field at its "unused" value. */
export function newMessage(type: MessageType, to: PeerId = NONE, from: PeerId = NONE): Message {
  return {
    type,
    to,
    from,
    term: 0,
    logTerm: 0,
    index: 0,
    entries: NO_ENTRIES,
    commit: 0,
    vote: NONE,
    checkpoint: null,
    reject: false,
    rejectHint: 0,
    context: 0,
    responses: NO_MESSAGES,
  };
}

/** Types that never come over the network. */
const LOCAL_TYPES: ReadonlySet<MessageType> = new Set<MessageType>([
  "campaign",
  "beat",
  "unreachable",
  "checkpoint-status",
  "check-quorum",
  "storage-append",
  "storage-append-reply",
  "storage-apply",
  "storage-apply-reply",
]);

/** Replies, which are accepted only from tracked peers. */
const REPLY_TYPES: ReadonlySet<MessageType> = new Set<MessageType>([
  "append-reply",
  "vote-reply",
  "heartbeat-reply",
  "unreachable",
  "read-index-reply",
  "pre-vote-reply",
  "storage-append-reply",
  "storage-apply-reply",
]);

export function isLocal(type: MessageType): boolean {
  return LOCAL_TYPES.has(type);
}

export function isReply(type: MessageType): boolean {
  return REPLY_TYPES.has(type);
}

/** True for the addresses of the local storage threads. */
export function isLocalThread(id: PeerId): boolean {
  return id === APPEND_THREAD || id === APPLY_THREAD;
}

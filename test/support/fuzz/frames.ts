/** Frames as nodes send them to each other, at random. */
import type { Random } from "../../../src/base/random.ts";
import { encodeFrame, type PeerFrame } from "../../../src/cluster/consensus/frames.ts";
import { newMessage } from "../../../src/raft/core/message.ts";
import type { ConfState, Entry, EntryKind, Message, MessageType } from "../../../src/raft/core/types.ts";
import { mutateValue } from "./values.ts";

const TYPES: MessageType[] = [
  "append",
  "append-reply",
  "heartbeat",
  "heartbeat-reply",
  "vote",
  "vote-reply",
  "pre-vote",
  "pre-vote-reply",
  "checkpoint",
  "timeout-now",
  "propose",
  "read-index",
  "read-index-reply",
  "transfer-leader",
];
const KINDS: EntryKind[] = ["normal", "empty", "refused", "conf-v1", "conf"];

/** Numbers near every boundary of the encoding. */
function someNumber(random: Random): number {
  const edges = [0, 1, 127, 128, 16383, 16384, 2 ** 31 - 1, 2 ** 31, 2 ** 32, 2 ** 35, 2 ** 49, Number.MAX_SAFE_INTEGER];
  return random.below(2) === 0 ? edges[random.below(edges.length)]! : random.below(1000);
}

function someBytes(random: Random): Uint8Array {
  return Uint8Array.from({ length: random.below(4) === 0 ? random.below(300) : random.below(8) }, () => random.below(256));
}

/** A message of Raft with any numbers. */
export function randomRaftMessage(random: Random): Message {
  const m = newMessage(TYPES[random.below(TYPES.length)]!, someNumber(random), someNumber(random));
  m.term = someNumber(random);
  m.logTerm = someNumber(random);
  m.index = someNumber(random);
  m.commit = someNumber(random);
  m.reject = random.below(2) === 0;
  m.rejectHint = someNumber(random);
  m.context = someNumber(random);
  const entries: Entry[] = [];
  const next = m.index < 2 ** 40 ? m.index + 1 : 1;
  for (let i = random.below(5); i > 0; i--) {
    entries.push({
      term: random.below(2) === 0 ? m.logTerm : someNumber(random),
      index: random.below(3) > 0 ? next + entries.length : someNumber(random),
      kind: KINDS[random.below(KINDS.length)]!,
      data: someBytes(random),
    });
  }
  m.entries = entries;
  if (random.below(4) === 0) {
    const ids = (): number[] =>
      Array.from({ length: random.below(4) }, () => 1 + someNumber(random)).map((id) => Math.min(id, 2 ** 53 - 1));
    const confState: ConfState = {
      voters: ids(),
      outgoing: ids(),
      learners: ids(),
      learnersNext: ids(),
      autoLeave: random.below(2) === 0,
    };
    m.checkpoint = { index: someNumber(random), term: someNumber(random), confState, data: someBytes(random) };
  }
  return m;
}

/** @param peers ids of who sends it and who gets it, which Raft's messages name */
export function randomFrame(random: Random, peers: { from: number; to: number }): Uint8Array {
  const extremes = [-1, 2 ** 32, Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER];
  const small = (): number => random.below(50);
  const any = (): number => (random.below(2) === 0 ? small() : extremes[random.below(extremes.length)]!);
  const addresses = ["127.0.0.1:99999", "127.0.0.1:0", "127.0.0.1:1/x", "x@127.0.0.1:1", "127.0.0.1:1\n", ""];
  const named = { peerId: any(), nodeId: "__proto__", address: addresses[random.below(addresses.length)]! };
  const id = { term: any(), index: any() };
  const own = { bootId: "boot", nonce: "n", seq: any(), claimRevision: any() };
  const leader = random.below(2) === 0 ? null : named;
  const committed = id;
  const changedAt = null;
  const membership = { voters: [peers.from], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const frames: readonly (() => PeerFrame)[] = [
    () => ({
      kind: "raft",
      message: { ...randomRaftMessage(random), ...peers, ...(random.below(2) === 0 ? { term: small(), index: small() } : {}) },
    }),
    () => ({ kind: "beat", beat: { ...own, heard: any() } }),
    () => ({ kind: "ack", ack: { ...own, grantedMs: 60_000, claims: null } }),
    () => ({ kind: "follow", follow: { session: any(), cursor: id } }),
    () => ({ kind: "feed", feed: { leader, term: any(), heardAgoMs: any(), session: any(), append: randomRaftMessage(random) } }),
    () => ({ kind: "ask" }),
    () => ({ kind: "hint", hint: { leader, term: small(), heardAgoMs: 1, refusal: null, committed, changedAt, membership, voters: [] } }),
  ];
  const frame = frames[random.below(2) === 0 ? 0 : random.below(frames.length)]!();
  const isOdd = frame.kind !== "raft" && frame.kind !== "feed" && frame.kind !== "ask" && random.below(3) === 0;
  return encodeFrame(isOdd ? ({ ...(mutateValue(frame, random) as PeerFrame), kind: frame.kind } as PeerFrame) : frame);
}

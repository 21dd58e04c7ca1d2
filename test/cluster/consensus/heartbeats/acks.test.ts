/** Which heartbeats are acknowledged, and when: rule 2 and 6 of docs/design/never-twice.md. */
import t from "tap";
import { AckTracker } from "../../../../src/cluster/consensus/heartbeats/acks.ts";
import type { Acknowledgement, Heartbeat } from "../../../../src/model/ha/heartbeat.ts";

function setUp() {
  const world = { nowMs: 1_000, may: true, term: 5 };
  const sent: { nodeId: string; ack: Acknowledgement }[] = [];
  /** Callers of rounds not begun yet, and of the round under way. */
  let waiting: (() => void)[] = [];
  let underWay: (() => void)[] = [];
  let minted = 0;
  const acks = new AckTracker({
    nowMs: () => world.nowMs,
    canAcknowledge: () => world.may,
    term: () => world.term,
    afterQuorumRound: (end) => void waiting.push(end),
    send: (nodeId, ack) => void sent.push({ nodeId, ack }),
  });
  return {
    world,
    acks,
    sent,
    beginRound: (): void => {
      underWay = waiting;
      waiting = [];
    },
    endRound: (): void => {
      for (const end of underWay) end();
      underWay = [];
    },
    askers: () => waiting.length,
    /** Of a node that has heard all it was sent, unless told otherwise. */
    beat: (nodeId: string, changes: Partial<Heartbeat> = {}): number => {
      const seq = changes.seq ?? ++minted;
      const heard = Math.max(0, ...sent.filter((one) => one.nodeId === nodeId).map(({ ack }) => ack.seq));
      acks.beat(nodeId, { bootId: "b", nonce: "x", claimRevision: 0, heard, ...changes, seq });
      return seq;
    },
  };
}

t.test("an acknowledgement is sent only after a quorum round that started after the heartbeat arrived", (t) => {
  const { world, sent, acks, beat, beginRound, endRound } = setUp();
  beat("n2", { bootId: "boot", nonce: "nonce", seq: 41 });
  t.same(sent, []);
  beginRound();
  beat("n3", { seq: 42 });
  world.nowMs = 1_080;
  endRound();
  t.same(
    sent,
    [{ nodeId: "n2", ack: { bootId: "boot", nonce: "nonce", seq: 41, grantedMs: 4_000, claimRevision: 0, claims: null } }],
    "n3 came later",
  );
  t.same(acks.beats(), [
    { nodeId: "n2", lastBeatMs: 1_000, lastAckedMs: 1_000, grantedMs: 4_000 },
    { nodeId: "n3", lastBeatMs: 1_000, lastAckedMs: null, grantedMs: 0 },
  ]);
  world.nowMs = 1_100;
  beginRound();
  endRound();
  t.equal(sent[1]?.ack.seq, 42);
  t.end();
});

t.test("a node that may not acknowledge records heartbeats, but sends no acknowledgement", (t) => {
  const { world, sent, acks, beat, askers, beginRound, endRound } = setUp();
  world.may = false;
  beat("n2");
  t.equal(askers(), 0, "not even a round");
  t.match(acks.beats(), [{ nodeId: "n2", lastBeatMs: 1_000, lastAckedMs: null }]);
  world.may = true;
  beat("n2");
  beginRound();
  world.may = false;
  endRound();
  t.same(sent, [], "a transfer or a step down came during the round");
  t.end();
});

t.test("a new term discards pending acknowledgements and the heartbeat history", (t) => {
  const { world, sent, acks, beat, beginRound, endRound } = setUp();
  beat("n2");
  beginRound();
  endRound();
  beat("n2");
  beginRound();
  t.same(acks.stop("n3", 5), { ok: true, lastAckedMs: null });
  world.term = 6;
  endRound();
  t.equal(sent.length, 1);
  t.same(acks.beats(), [], "nobody was seen in this term");
  beat("n3");
  beginRound();
  endRound();
  t.equal(sent[1]?.nodeId, "n3", "who was stopped in another term is not in this one");
  t.match(acks.beats(), [{ nodeId: "n3" }]);
  t.end();
});

t.test("stopping a node's acknowledgements drops pending ones, and returns the time of the last one", (t) => {
  const { world, sent, acks, beat, askers, beginRound, endRound } = setUp();
  beat("n2");
  beginRound();
  world.nowMs = 1_500;
  endRound();
  beat("n2");
  beat("n3");
  beginRound();
  world.nowMs = 2_000;
  t.same(acks.stop("n2", 5), { ok: true, lastAckedMs: 1_000 }, "when the heartbeat arrived: the claims count from before that");
  endRound();
  t.same(
    sent.map((one) => one.nodeId),
    ["n2", "n3"],
  );
  beat("n2");
  t.equal(askers(), 0);
  t.match(acks.beats()[0], { nodeId: "n2", lastBeatMs: 2_000, lastAckedMs: 1_000 }, "it is still heard of");
  t.same(acks.stop("n2", 4), { ok: false }, "asked in another term");
  t.same(acks.stop("n2", 6), { ok: false });

  acks.resume("n2");
  beat("n2");
  beginRound();
  endRound();
  t.equal(sent.at(-1)?.nodeId, "n2");
  t.end();
});

t.test("an acknowledgement carries the granted time, and the claim set if the node's is outdated", (t) => {
  const { sent, acks, beat, beginRound, endRound } = setUp();
  const items = [{ vmId: "v", generation: 9 }];
  acks.updateClaims([{ nodeId: "n2", set: { revision: 40, items } }], { heartbeatMs: 500, claimMs: 6_000, checkpointMbps: 400 });
  const answer = (nodeId: string, claimRevision: number): Acknowledgement | undefined => {
    beat(nodeId, { claimRevision });
    beginRound();
    endRound();
    return sent.at(-1)?.ack;
  };
  t.match(answer("n2", 39), { grantedMs: 6_000, claimRevision: 40, claims: items }, "an older set: the whole new one");
  t.match(answer("n2", 40), { claimRevision: 40, claims: null }, "it has it");
  t.match(answer("n3", 0), { claimRevision: 0, claims: null }, "of a node without claims nothing is known");
  t.equal(acks.claimRevision("n2"), 40);

  // The longest grant of this term is what an expiry must wait for (rule 7).
  acks.updateClaims([], { heartbeatMs: 500, claimMs: 2_000, checkpointMbps: 400 });
  t.match(answer("n2", 40), { grantedMs: 2_000 });
  t.match(
    acks.beats().find((one) => one.nodeId === "n2"),
    { grantedMs: 6_000 },
  );

  // Claims that change while a round is under way are those of its end.
  beat("n2", { claimRevision: 40 });
  beginRound();
  acks.updateClaims([{ nodeId: "n2", set: { revision: 50, items: [] } }], { heartbeatMs: 500, claimMs: 2_000, checkpointMbps: 400 });
  endRound();
  t.match(sent.at(-1)?.ack, { claimRevision: 50, claims: [] });
  t.end();
});

t.test("an earlier, longer grant counts until it has certainly run out", (t) => {
  const { world, acks, beat, beginRound, endRound } = setUp();
  const settings = { heartbeatMs: 500, checkpointMbps: 400 };
  const grantedAt = (nowMs: number): number | undefined => {
    world.nowMs = nowMs;
    beat("n2");
    beginRound();
    endRound();
    return acks.beats()[0]?.grantedMs;
  };
  acks.updateClaims([], { ...settings, claimMs: 4_000 });
  t.equal(grantedAt(1_000), 4_000);
  t.equal(grantedAt(1_500), 4_000);
  acks.updateClaims([], { ...settings, claimMs: 1_800 });
  t.equal(grantedAt(2_000), 4_000, "the one of 1,500 is in force");
  t.equal(grantedAt(9_499), 4_000);
  t.equal(grantedAt(9_500), 1_800, "8,000 ms later not any more, by any clock");
  acks.updateClaims([], { ...settings, claimMs: 3_000 });
  t.equal(grantedAt(9_600), 3_000, "longer ones count at once");
  t.end();
});

/** A node whose heartbeats come, for which each round ends at once. */
function hearing(heartbeatMs = 500) {
  const all = setUp();
  const { world, acks, sent, beat, beginRound, endRound } = all;
  acks.updateClaims([], { heartbeatMs, claimMs: 4_000, checkpointMbps: 400 });
  return {
    ...all,
    /** What is granted for a heartbeat at that time. */
    at: (nowMs: number, changes: Partial<Heartbeat>): number | undefined => {
      world.nowMs = nowMs;
      const before = sent.length;
      const seq = beat("n2", changes);
      beginRound();
      endRound();
      const ack = sent.length > before ? sent.at(-1)?.ack : undefined;
      if (ack !== undefined && ack.seq !== seq) throw new Error(`answers ${ack.seq}`);
      return ack?.grantedMs;
    },
    seen: () => acks.beats()[0],
  };
}

t.test("a node that misses acknowledgements is granted no time, so its expiry is not postponed", (t) => {
  const { at, seen, acks, world, sent } = hearing();
  t.equal(at(1_000, { seq: 1, heard: 0 }), 4_000);
  t.equal(at(1_500, { seq: 2, heard: 1 }), 4_000);
  t.equal(at(2_000, { seq: 3, heard: 1 }), 0, "2 was answered a heartbeat ago");
  acks.updateClaims([{ nodeId: "n2", set: { revision: 7, items: [] } }], { heartbeatMs: 500, claimMs: 4_000, checkpointMbps: 400 });
  t.equal(at(2_500, { seq: 4, heard: 1 }), 0);
  t.match(sent.at(-1)?.ack, { claimRevision: 7, claims: [] }, "it is told all the same what is not its own any more");
  t.match(seen(), { lastBeatMs: 1_500, lastAckedMs: 1_500 }, "as if it were silent");
  t.match(acks.stop("n2", world.term), { lastAckedMs: 1_500 });
  t.equal(at(3_500, { seq: 6, heard: 1 }), undefined, "stopped is stopped");
  acks.resume("n2");
  t.equal(at(4_000, { seq: 7, heard: 1 }), 0);
  t.equal(at(4_010, { seq: 8, heard: 7 }), 4_000, "it hears again");
  t.match(seen(), { lastBeatMs: 4_010, lastAckedMs: 4_010 });
  t.end();
});

t.test("heartbeats that arrive in a burst after a pause are all acknowledged", (t) => {
  const { at } = hearing();
  t.equal(at(1_000, { seq: 1, heard: 0 }), 4_000);
  for (const seq of [2, 3, 4, 5]) t.equal(at(3_000 + seq, { seq, heard: 1 }), 4_000);
  t.equal(at(3_200, { seq: 6, heard: 3 }), 4_000, "it has heard some");
  t.equal(at(3_456, { seq: 7, heard: 3 }), 0, "but not the newest, 256 ms ago");
  t.equal(at(3_457, { seq: 8, heard: 6 }), 4_000);
  t.end();
});

t.test("a node has half a heartbeat interval to confirm an acknowledgement", (t) => {
  const { at } = hearing(250);
  t.equal(at(1_000, { seq: 1, heard: 0 }), 4_000);
  t.equal(at(1_125, { seq: 2, heard: 0 }), 4_000);
  t.equal(at(1_126, { seq: 3, heard: 0 }), 0);
  t.end();
});

t.test("a node that misses acknowledgements gets no time by restarting, but a new leader starts afresh", (t) => {
  const { at, world } = hearing();
  t.equal(at(1_000, { seq: 1, heard: 0 }), 4_000);
  t.equal(at(1_500, { seq: 2, heard: 1 }), 4_000);
  t.equal(at(1_600, { nonce: "y", seq: 1, heard: 0 }), 4_000, "100 ms after the last answer");
  t.equal(at(2_100, { nonce: "y", seq: 2, heard: 0 }), 0);
  t.equal(at(9_000, { bootId: "c", nonce: "z", seq: 1, heard: 0 }), 0, "not by a reboot either");
  t.equal(at(9_500, { bootId: "c", nonce: "z", seq: 2, heard: 0 }), 0);
  t.equal(at(9_510, { bootId: "c", nonce: "z", seq: 3, heard: 1 }), 4_000);
  t.equal(at(9_900, { bootId: "d", nonce: "u", seq: 1, heard: 0 }), 0);
  world.term++;
  t.equal(at(9_910, { bootId: "d", nonce: "u", seq: 2, heard: 0 }), 4_000);
  t.end();
});

t.test("on a slow link, claims are renewed whenever a heartbeat confirms an acknowledgement", (t) => {
  // 300 ms each way: what is answered at 300 is heard at 600, and said to be heard at 900 by a heartbeat that this prompts.
  const { at } = hearing();
  t.equal(at(300, { seq: 1, heard: 0 }), 4_000);
  t.equal(at(800, { seq: 2, heard: 0 }), 0, "the regular one of 500");
  t.equal(at(900, { seq: 3, heard: 1 }), 4_000, "prompted at 600");
  t.equal(at(1_300, { seq: 4, heard: 1 }), 0, "the regular one of 1,000");
  t.equal(at(1_500, { seq: 5, heard: 3 }), 4_000, "prompted at 1,200");
  t.end();
});

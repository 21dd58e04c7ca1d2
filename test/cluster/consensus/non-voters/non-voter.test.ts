/** Nodes that are not Raft peers, and their promotion and demotion (docs/design/consensus.md). */
// @slow
import t from "tap";
import { decodeFrame } from "../../../../src/cluster/consensus/frames.ts";
import type { ToConsensus } from "../../../../src/cluster/consensus/thread/protocol.ts";
import { voterStatement } from "../../../../src/cluster/consensus/voter-trust.ts";
import { newMessage } from "../../../../src/raft/core/message.ts";
import { envelope, Group, type GroupPeer, until } from "../group.ts";

const VOTERS = 3;

async function groupOf(test: Pick<typeof t, "teardown">, nonVoters: number): Promise<Group> {
  const group = await Group.create(VOTERS, nonVoters);
  test.teardown(() => group.close());
  await until(() => group.peers.every((peer) => peer.status?.leaderPeerId === leaderOf(group).peer.peerId), "all know the leader");
  const hasAllVoters = ({ membership }: GroupPeer): boolean => membership.voters.length === VOTERS && membership.outgoing.length === 0;
  await until(() => group.peers.every(hasAllVoters), "all have the membership, which may follow the news of the leader");
  return group;
}

function leaderOf(group: Group): GroupPeer {
  const found = group.leader();
  if (found === undefined) throw new Error("no leader");
  return found;
}

function has(peers: readonly GroupPeer[], id: string): () => boolean {
  return () => peers.every((peer) => peer.applied.includes(id));
}

/** Whom the non-voter says where it is. */
function sourcesOf(group: Group, nonVoter: GroupPeer): () => string | undefined {
  let last: string | undefined;
  group.drop = (from, to, payload) => {
    if (from === nonVoter && decodeFrame(payload).kind === "follow") last = to.peer.nodeId;
    return false;
  };
  return () => last;
}

function whole(test: Pick<typeof t, "same">, group: Group): void {
  test.same(
    group.peers.flatMap((peer) => peer.fatal),
    [],
    "nothing broke",
  );
}

let reads = 1_000;
async function read(peer: GroupPeer): Promise<number> {
  const id = ++reads;
  peer.send({ kind: "read", id });
  const answer = (): number | undefined => {
    for (const post of peer.posted) if (post.kind === "read-ready" && post.id === id) return post.index;
    return undefined;
  };
  await until(() => answer() !== undefined, "a read");
  return answer()!;
}

t.test("non-voters apply, propose, read and get acknowledgements like voters", async (t) => {
  const group = await groupOf(t, 2);
  const nonVoters = group.peers.slice(VOTERS);
  for (const peer of nonVoters) {
    t.same(peer.membership.voters, [1, 2, 3]);
    t.same(peer.log.lastIndex(), 0, "it keeps no log");
    peer.propose(`by ${peer.peer.nodeId}`);
    await until(has(group.peers, `by ${peer.peer.nodeId}`), "applied everywhere");
    const { index } = leaderOf(group);
    t.ok((await read(peer)) >= index, "a linearizable read");
    peer.send({ kind: "claims", sets: [], settings: { heartbeatMs: 20, claimMs: 4_000, checkpointMbps: 400 } });
  }
  await until(() => nonVoters.every((peer) => peer.acks.length > 3), "acknowledgements from the leader");
  t.same([...new Set(nonVoters.map((peer) => peer.acks.at(-1)?.nonce))], ["n4", "n5"]);
  whole(t, group);
});

t.test("a non-voter can propose only in its own name", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  nonVoter.propose("forged", "n1");
  nonVoter.propose("honest");
  await until(has(group.peers, "honest"), "the honest one");
  t.notOk(leaderOf(group).applied.includes("forged"));
});

t.test("a non-voter switches to another source if its source is cut off from it or from the leader", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  const source = sourcesOf(group, nonVoter);
  await until(() => ![undefined, leaderOf(group).peer.nodeId].includes(source()), "not the leader, which has enough to do");
  const first = group.peers.find((peer) => peer.peer.nodeId === source())!;
  group.cut.add(`${first.peer.peerId}>4`);
  await until(() => source() !== first.peer.nodeId, "another source");
  leaderOf(group).propose("after the cut");
  await until(has([nonVoter], "after the cut"), "it goes on");
  group.cut.clear();

  const second = group.peers.find((peer) => peer.peer.nodeId === source())!;
  // It serves the non-voter still, but hears of nothing new.
  for (const other of group.peers.slice(0, VOTERS)) {
    if (other === second) continue;
    group.cut.add(`${other.peer.peerId}>${second.peer.peerId}`);
    group.cut.add(`${second.peer.peerId}>${other.peer.peerId}`);
  }
  await until(() => source() !== second.peer.nodeId, "a source that hears a leader");
  const rest = group.peers.filter((peer) => peer !== second);
  await until(() => rest.some((peer) => peer.status?.leading === true), "a leader among the rest");
  rest.find((peer) => peer.status?.leading === true)!.propose("without the stale one");
  await until(has([nonVoter], "without the stale one"), "it goes on");
  whole(t, group);
});

t.test("a non-voter rate-limits its requests when it can reach only a former voter", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  const source = sourcesOf(group, nonVoter);
  await until(() => ![undefined, leaderOf(group).peer.nodeId].includes(source()), "not the leader");
  const gone = group.peers.find((peer) => peer.peer.nodeId === source())!;
  group.isolate(nonVoter, true);
  await group.change([{ kind: "remove", peerId: gone.peer.peerId }]);
  await until(() => !gone.membership.voters.includes(gone.peer.peerId), "it knows; the non-voter does not");
  let asked = 0;
  group.drop = (from, _to, payload) => {
    if (from === nonVoter && decodeFrame(payload).kind === "follow") asked++;
    return false;
  };
  group.cut.delete(`4>${gone.peer.peerId}`);
  group.cut.delete(`${gone.peer.peerId}>4`);
  await until(() => asked > 0, "it asks");
  // One in 100 ms, in which it looks four times and asks twice at most each time.
  const told = (): number => leaderOf(group).posted.filter((post) => post.kind === "beats").length;
  const before = { asked, told: told() };
  await until(() => told() - before.told > 15, "time goes by");
  t.ok(asked - before.asked <= 8 * (told() - before.told + 1), `asked ${asked - before.asked} times`);
  group.isolate(nonVoter, false);
  leaderOf(group).propose("healed");
  await until(has([nonVoter, gone], "healed"), "both follow voters again");
  whole(t, group);
});

t.test("lost frames are requested again, and applied in order and once", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  let n = 0;
  group.drop = (_from, to, payload) => to === nonVoter && decodeFrame(payload).kind === "feed" && n++ % 3 === 0;
  for (let i = 0; i < 40; i++) {
    leaderOf(group).propose(`lossy-${i}`);
    await new Promise((resolve) => setImmediate(resolve));
  }
  await until(has(group.peers, "lossy-39"), "all of them");
  t.same(nonVoter.applied, leaderOf(group).applied);
  whole(t, group);
});

t.test("a non-voter behind the compacted log gets a checkpoint, and a stuck non-voter delays no other node", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  const voters = group.peers.slice(0, VOTERS);
  nonVoter.stalled = [];
  for (let i = 0; i < 50; i++) leaderOf(group).propose(`gap-${i}`);
  await until(has(voters, "gap-49"), "the voters go on");
  await nonVoter.driver.stop();
  for (const peer of voters) {
    await peer.log.saveCheckpoint(peer.index, peer.membership);
    await peer.log.compact(peer.index);
  }
  const before = nonVoter.installs;
  nonVoter.stalled = null;
  await nonVoter.open(false);
  await until(has([nonVoter], "gap-49"), "it has them");
  t.equal(nonVoter.installs, before + 1);
  nonVoter.propose("after");
  await until(has(group.peers, "after"), "and goes on");
  t.same(nonVoter.applied, leaderOf(group).applied);
  whole(t, group);
});

t.test("a non-voter stops if its history diverges from its source's", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  leaderOf(group).propose("one");
  await until(has(group.peers, "one"), "applied");
  await nonVoter.driver.stop();
  nonVoter.term += 1;
  await nonVoter.open(false);
  await until(() => nonVoter.fatal.length > 0, "it stops");
  t.match(nonVoter.fatal[0], { message: /diverges from node/, hint: /move the data directory aside/ });
});

t.test("a non-voter becomes a voter even if it is killed at any step", async (t) => {
  const group = await groupOf(t, 1);
  const [node] = group.peers.slice(VOTERS) as [GroupPeer];
  for (let i = 0; i < 20; i++) leaderOf(group).propose(`before-${i}`);
  await until(has(group.peers, "before-19"), "applied");
  const again = async (): Promise<void> => {
    await node.driver.stop();
    node.status = null;
    await node.open(false);
  };

  // Chosen, its state says so, and no log yet.
  const change = group.change([{ kind: "learner", peerId: 4 }]);
  await until(() => node.membership.learners.includes(4), "it knows");
  await again();
  await change;
  leaderOf(group).propose("as learner");
  await until(has([node], "as learner"), "it follows by Raft");
  t.ok(node.log.firstIndex() > 1, "its log begins with a checkpoint");
  await until(() => node.log.lastIndex() === leaderOf(group).log.lastIndex(), "all of the leader's log");
  await again();

  await group.change([
    { kind: "voter", peerId: 4 },
    { kind: "remove", peerId: nonVoterOf(group).peer.peerId },
  ]);
  await until(() => node.membership.voters.includes(4) && node.membership.outgoing.length === 0, "it votes");
  await again();
  const { hardState } = node.log.initialState();
  t.ok(hardState.term >= leaderOf(group).status!.term);
  leaderOf(group).propose("as voter");
  await until(has(group.peers, "as voter"), "all apply, the demoted one too");
  whole(t, group);
});

t.test("a demoted voter becomes a non-voter, keeps its log and vote, and can be promoted again", async (t) => {
  const group = await groupOf(t, 0);
  const gone = nonVoterOf(group);
  const { peerId } = gone.peer;
  await group.change([{ kind: "remove", peerId }]);
  await until(() => !gone.membership.voters.includes(peerId) && gone.membership.voters.length === 2, "it knows");
  for (let i = 0; i < 10; i++) leaderOf(group).propose(`without-${i}`);
  await until(has(group.peers, "without-9"), "it follows");
  const { hardState } = gone.log.initialState();
  t.ok(gone.log.lastIndex() < gone.index, "without a log of its own");
  await group.change([{ kind: "learner", peerId }]);
  await group.change([{ kind: "voter", peerId }]);
  await until(() => gone.membership.voters.includes(peerId) && gone.status?.leaderPeerId === leaderOf(group).peer.peerId, "it votes");
  gone.propose("back");
  await until(has(group.peers, "back"), "it is back");
  t.ok(gone.log.initialState().hardState.term >= hardState.term);
  whole(t, group);
});

t.test("pending reads are answered after a voter becomes a non-voter, or a non-voter becomes a voter", async (t) => {
  const group = await groupOf(t, 0);
  const moved = nonVoterOf(group);
  const { peerId } = moved.peer;
  const lead = leaderOf(group).peer.peerId;
  let asking = true;
  // Its question to the leader is lost for as long as it sits where it is.
  group.drop = (from, to, payload) => {
    const frame = decodeFrame(payload);
    return asking && from === moved && to.peer.peerId === lead && frame.kind === "raft" && frame.message.type === "read-index";
  };
  const left = read(moved);
  await group.change([{ kind: "remove", peerId }]);
  await until(() => !moved.membership.voters.includes(peerId), "it follows");
  asking = false;
  t.ok((await left) > 0, "asked again as a non-voter");

  asking = true;
  const joined = read(moved);
  await group.change([{ kind: "learner", peerId }]);
  await group.change([{ kind: "voter", peerId }]);
  await until(() => moved.membership.voters.includes(peerId), "it votes");
  asking = false;
  t.ok((await joined) > 0, "asked again as a voter");
  whole(t, group);
});

t.test("a non-voter that reaches no voter eventually forgets the leader", async (t) => {
  const group = await groupOf(t, 1);
  const [nonVoter] = group.peers.slice(VOTERS) as [GroupPeer];
  group.isolate(nonVoter, true);
  await until(() => nonVoter.status?.leaderPeerId === 0, "no leader any more");
  group.isolate(nonVoter, false);
  await until(() => nonVoter.status?.leaderPeerId === leaderOf(group).peer.peerId, "it is back");
  whole(t, group);
});

t.test("a node that is not a Raft peer cannot raise the term, vote or lead", async (t) => {
  const group = await groupOf(t, 1);
  const [stranger] = group.peers.slice(VOTERS) as [GroupPeer];
  const lead = leaderOf(group);
  const { term } = lead.status!;
  const types = ["append", "heartbeat", "vote", "append-reply", "heartbeat-reply", "vote-reply", "pre-vote-reply", "timeout-now"] as const;
  for (const to of group.peers.slice(0, VOTERS)) {
    for (const type of types) {
      const forged = {
        ...newMessage(type, to.peer.peerId, stranger.peer.peerId),
        term: term + 1_000,
        logTerm: term + 1_000,
        index: 1_000_000,
      };
      stranger.say(to, { kind: "raft", message: forged });
    }
  }
  lead.propose("after all that");
  await until(has(group.peers, "after all that"), "the group goes on");
  t.same(
    group.peers.map((peer) => peer.status?.term),
    [term, term, term, term],
  );
  t.equal(leaderOf(group), lead);
  whole(t, group);
});

t.test("a node that does not vote cannot pose as the leader to one that has lost its voters", async (t) => {
  const group = await groupOf(t, 2);
  const [bad, victim] = group.peers.slice(VOTERS) as [GroupPeer, GroupPeer];
  const term = victim.status!.term;
  let fed = 0;
  let beats = 0;
  group.drop = (from, to, payload) => {
    if (from !== victim || to !== bad) return false;
    const frame = decodeFrame(payload);
    if (frame.kind === "beat") beats += 1;
    if (frame.kind !== "follow") return true;
    const { session, cursor } = frame.follow;
    const append = { ...newMessage("append", 0, bad.peer.peerId), index: cursor.index, logTerm: cursor.term };
    append.entries = [{ term: 99, index: cursor.index + 1, kind: "normal", data: envelope("invented", bad.peer.nodeId) }];
    setImmediate(() => {
      bad.say(victim, { kind: "feed", feed: { leader: bad.peer, term: 99, heardAgoMs: 0, session, append } });
      fed += 1;
    });
    return true;
  };
  for (const { peer } of group.peers.slice(0, VOTERS)) for (const pair of [`${peer.peerId}>5`, `5>${peer.peerId}`]) group.cut.add(pair);
  await until(() => fed > 0, "it asks the one that it still reaches");
  // A long time without a leader must not make the non-voter less careful.
  victim.aheadMs += 60_000;
  const before = fed;
  await until(() => fed > before, "it asks again");
  t.same([victim.status!.term, beats, victim.applied.includes("invented")], [term, 0, false]);
  group.cut.clear();
  group.drop = null;
  leaderOf(group).propose("afterwards");
  await until(has([victim], "afterwards"), "it follows its voters again");
  whole(t, group);
});

t.test("a voter that missed the replacement of all other voters discovers the new leader", async (t) => {
  const group = await groupOf(t, 2);
  const late = nonVoterOf(group);
  const { peerId } = late.peer;
  group.isolate(late, true);
  for (const id of [4, 5]) await group.change([{ kind: "learner", peerId: id }]);
  await group.change([4, 5].map((id) => ({ kind: "voter" as const, peerId: id })));
  const joined = group.peers.slice(VOTERS);
  const settled = ({ membership, peer }: GroupPeer): boolean => membership.voters.includes(peer.peerId) && membership.outgoing.length === 0;
  await until(() => joined.every(settled), "they vote");
  let askedMs = -Infinity;
  await until(() => {
    const leader = group.leader();
    if ([4, 5].includes(leader?.peer.peerId ?? 0)) return true;
    // Given up if the new one has not caught up within an election time, which on a busy host it may not.
    if (performance.now() - askedMs > 300) {
      askedMs = performance.now();
      leader?.send({ kind: "transfer-leadership", among: [4, 5] });
    }
    return false;
  }, "one of the new ones leads");
  await group.change([1, 2, 3].filter((id) => id !== peerId).map((id) => ({ kind: "remove" as const, peerId: id })));
  group.isolate(late, false);
  leaderOf(group).propose("by a stranger");
  await until(has([late], "by a stranger"), "it follows the leader that it did not know");
  whole(t, group);
});

t.test("nodes that missed the replacement of every voter they knew return with a proof that a non-voter relays", async (t) => {
  const group = await groupOf(t, 3);
  const [successor, relay, nonVoter] = group.peers.slice(VOTERS) as [GroupPeer, GroupPeer, GroupPeer];
  const absent = [nonVoterOf(group), nonVoter];
  const retired = group.peers.slice(0, VOTERS).filter((peer) => !absent.includes(peer));
  for (const peer of absent) group.isolate(peer, true);
  await group.change([{ kind: "learner", peerId: 4 }]);
  await group.change([{ kind: "voter", peerId: 4 }]);
  await until(() => {
    if (group.leader() !== successor) group.leader()?.send({ kind: "transfer-leadership", among: [4] });
    return group.leader() === successor;
  }, "the successor leads");
  await group.change([1, 2, 3].map((peerId) => ({ kind: "remove" as const, peerId })));
  successor.propose("meanwhile");
  await until(has([successor, relay], "meanwhile"), "the relay follows the successor");

  const content = { index: successor.index, voters: [successor.peer] };
  successor.send({ kind: "voter-proof", proof: { ...content, signature: `signed ${voterStatement(1, content)}` } });
  for (const peer of absent) group.isolate(peer, false);
  for (const peer of retired) group.isolate(peer, true);
  // The absent nodes first reach only the relay.
  const links = absent.map(({ peer }) => `4>${peer.peerId}`);
  for (const link of links) group.cut.add(link);
  const informed = new Set<GroupPeer>();
  group.drop = (from, to, payload) => {
    const frame = decodeFrame(payload);
    if (frame.kind === "hint" && frame.hint.proof !== undefined && from === relay && absent.includes(to)) informed.add(to);
    return false;
  };
  await until(() => informed.size === absent.length, "the relay has passed the proof on");
  for (const link of links) group.cut.delete(link);
  await until(has(absent, "meanwhile"), "they follow the successor");
  whole(t, group);
});

t.test("a voter that was replaced during a partition finds out by asking its peers", async (t) => {
  const group = await groupOf(t, 1);
  const old = nonVoterOf(group);
  group.isolate(old, true);
  await group.change([{ kind: "learner", peerId: 4 }]);
  await group.change([
    { kind: "voter", peerId: 4 },
    { kind: "remove", peerId: old.peer.peerId },
  ]);
  leaderOf(group).propose("meanwhile");
  t.ok(old.membership.voters.includes(old.peer.peerId), "nobody told it");
  group.isolate(old, false);
  await until(has([old], "meanwhile"), "it follows");
  t.notOk(old.membership.voters.includes(old.peer.peerId));
  t.equal(leaderOf(group).status?.leading, true);
  whole(t, group);
});

t.test("a learner that was removed during a partition finds out by asking, although it never campaigns", async (t) => {
  const group = await groupOf(t, 1);
  const [learner] = group.peers.slice(VOTERS) as [GroupPeer];
  await group.change([{ kind: "learner", peerId: 4 }]);
  await until(() => learner.membership.learners.includes(4) && learner.log.lastIndex() > 0, "a peer");
  leaderOf(group).propose("as learner");
  await until(has([learner], "as learner"), "it has heard the leader");
  group.isolate(learner, true);
  await group.change([{ kind: "remove", peerId: 4 }]);
  leaderOf(group).propose("meanwhile");
  t.ok(learner.membership.learners.includes(4), "nobody told it");
  group.isolate(learner, false);
  await until(has([learner], "meanwhile"), "it follows");
  t.notOk(learner.membership.learners.includes(4));
  learner.propose("by a non-voter");
  await until(has(group.peers, "by a non-voter"), "and proposes");
  whole(t, group);
});

function nonVoterOf(group: Group): GroupPeer {
  return group.peers.slice(0, VOTERS).find((peer) => peer !== leaderOf(group))!;
}

t.test("a new learner opens its log only after a fresh sync of its state, and ignores an earlier one", async (t) => {
  const group = await Group.create(1, 1);
  t.teardown(() => group.close());
  const [leader, node] = group.peers as [GroupPeer, GroupPeer];
  leader.propose("one");
  await until(() => node.applied.includes("one"), "it follows");
  const before = { index: node.index, term: node.term, membership: node.membership };
  const answers: ToConsensus[] = [];
  const send = node.send.bind(node);
  node.send = (message) => void (message.kind === "durable" ? answers.push(message) : send(message));
  const changed = group.change([{ kind: "learner", peerId: 2 }]);
  await until(() => answers.length === 1, "it is chosen");
  // An answer to an earlier question, which a slow disk held up.
  send({ kind: "durable", ...before });
  await until(() => answers.length === 2, "asked again");
  t.equal(node.log.firstIndex(), 1, "no log yet");
  node.send = send;
  for (const answer of answers.slice(-1)) send(answer);
  await changed;
  leader.propose("two");
  await until(() => node.applied.includes("two"), "as a learner");
  t.ok(node.log.firstIndex() > 1);
  t.same(node.fatal, []);
});

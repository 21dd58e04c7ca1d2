/** Which nodes a peer that has lost its leader accepts as voters, and what it learns from their hints. */
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { LeaderHint, VoterProof } from "../../../src/cluster/consensus/non-voters/messages.ts";
import { LeaderDiscovery } from "../../../src/cluster/consensus/leader-discovery.ts";
import { VoterTrust, voterStatement } from "../../../src/cluster/consensus/voter-trust.ts";
import { EMPTY_MEMBERSHIP } from "../../../src/model/cluster/membership.ts";
import { newMessage } from "../../../src/raft/core/message.ts";
import { type Message, NONE } from "../../../src/raft/core/types.ts";
import type { Peer } from "../../../src/raft/transport/links.ts";

const peerOf = (peerId: number): Peer => ({ peerId, nodeId: `n${peerId}`, address: `n${peerId}:1` });
const LEARNER = 4;
const NON_VOTER = 7;

/** Peer 3 of voters 1 to 3. It has applied up to 325 and has been without a leader for an hour. */
class AbsentPeer {
  readonly met: number[] = [];
  readonly outAt: number[] = [];
  readonly warnings: string[] = [];
  readonly applying = {
    membership: { ...EMPTY_MEMBERSHIP, voters: [1, 2, 3], learners: [LEARNER] },
    appliedIndex: 325,
    handed: { index: 325, term: 5 },
  };
  nowMs = 0;
  readonly #clock = { monotonicMs: () => this.nowMs, wallMs: () => 0, after: () => () => {} };
  readonly #trust = new VoterTrust({
    log: { ...silentLogger, warn: (text) => void this.warnings.push(text) },
    clock: this.#clock,
    generation: 2,
    applying: this.applying,
    isSignedByCa: (text, signature) => signature === `signed ${text}`,
    addDiscovered: (peers) => void this.met.push(...peers.map(({ peerId }) => peerId)),
  });
  readonly #discovery = new LeaderDiscovery({
    peerId: 3,
    electionMs: 1_000,
    clock: this.#clock,
    applying: this.applying,
    trust: this.#trust,
    peers: () => [1, 2, 3].map(peerOf),
    query: () => {},
    learnCommitted: () => {},
    onRemoved: (index) => void this.outAt.push(index),
  });

  constructor() {
    this.#discovery.tick(NONE, null);
    this.nowMs += 3_600_000;
  }

  get proof(): VoterProof | undefined {
    return this.#trust.proof;
  }

  accepts(from: number, type: Message["type"] = "append"): boolean {
    return this.#discovery.accepts(peerOf(from), newMessage(type, 3, from));
  }

  /** Delivers a hint that says that 5 and 6 vote, 5 leads and 8 is a learner. */
  hint(from: number, index: number, proof?: VoterProof): void {
    const hint: LeaderHint = {
      leader: peerOf(5),
      term: 6,
      heardAgoMs: 0,
      refusal: null,
      committed: { index, term: 6 },
      changedAt: null,
      membership: { ...EMPTY_MEMBERSHIP, voters: [5, 6], learners: [8] },
      voters: [peerOf(6)],
      ...(proof === undefined ? {} : { proof }),
    };
    this.#trust.onHint(peerOf(from), hint);
    this.#discovery.onHint(peerOf(from), hint);
  }
}

function sign(index: number, peerIds: number[], generation = 2): VoterProof {
  const voters = peerIds.map(peerOf);
  return { index, voters, signature: `signed ${voterStatement(generation, { index, voters })}` };
}

t.test("a known voter vouches for later voters, but not for learners", (t) => {
  const peer = new AbsentPeer();
  t.notOk(peer.accepts(5));
  peer.hint(1, 376);
  t.same(peer.met, [6, 5]);
  t.same([peer.accepts(5), peer.accepts(6), peer.accepts(8)], [true, true, false]);
  t.same(peer.outAt, [376]);
  t.end();
});

t.test("non-voters and learners cannot lead, vote, vouch or unseat a voter, however long there is no leader", (t) => {
  const peer = new AbsentPeer();
  for (const from of [NON_VOTER, LEARNER]) {
    peer.hint(from, 376);
    for (const type of ["append", "heartbeat", "checkpoint", "vote", "pre-vote", "vote-reply", "timeout-now", "read-index-reply"] as const)
      t.notOk(peer.accepts(from, type), `${type} from ${from}`);
  }
  peer.hint(1, 325);
  t.same([peer.met, peer.outAt, peer.accepts(5)], [[], [], false]);
  t.same([peer.accepts(LEARNER, "append-reply"), peer.accepts(NON_VOTER, "append-reply")], [true, false]);
  t.equal(peer.warnings.length, 1, "the operator is warned once");
  t.end();
});

t.test("any node can relay a proof, which does not make the relay trusted", (t) => {
  const peer = new AbsentPeer();
  peer.hint(NON_VOTER, 376, sign(370, [5, 6]));
  t.same([peer.met, peer.outAt, peer.accepts(5), peer.accepts(NON_VOTER)], [[5, 6], [], true, false]);
  peer.hint(5, 376);
  t.same(peer.outAt, [376]);
  t.end();
});

t.test("only the signed fields of a proof are kept, because this node sends it on", (t) => {
  const peer = new AbsentPeer();
  const proof = sign(370, [5, 6]);
  const padded = { ...proof, padding: "x", voters: proof.voters.map((voter) => ({ ...voter, zone: "x" })) };
  peer.hint(NON_VOTER, 376, padded);
  t.strictSame(peer.proof, proof);
  t.end();
});

t.test("altered proofs and proofs of another generation are ignored", (t) => {
  const genuine = sign(370, [5]);
  const forgeries = [
    { ...genuine, voters: [peerOf(5), peerOf(NON_VOTER)] },
    { ...genuine, voters: [{ ...peerOf(NON_VOTER), peerId: 5 }] },
    { ...genuine, voters: [{ ...peerOf(5), address: "elsewhere:1" }] },
    { ...genuine, index: 999 },
    sign(370, [5], 1),
  ];
  for (const proof of forgeries) {
    const peer = new AbsentPeer();
    peer.hint(NON_VOTER, 376, proof);
    t.same([peer.met, peer.accepts(5), peer.accepts(NON_VOTER)], [[], false, false]);
  }
  t.end();
});

t.test("a demoted voter gains nothing by replaying its old proof", (t) => {
  const behindState = new AbsentPeer();
  behindState.hint(NON_VOTER, 376, sign(300, [NON_VOTER]));
  t.notOk(behindState.accepts(NON_VOTER), "the node's own state is newer");

  const superseded = new AbsentPeer();
  superseded.hint(1, 376);
  superseded.hint(NON_VOTER, 400, sign(350, [NON_VOTER]));
  t.notOk(superseded.accepts(NON_VOTER), "the node knows a newer list");

  const caughtUp = new AbsentPeer();
  caughtUp.hint(LEARNER, 376, sign(350, [NON_VOTER]));
  t.ok(caughtUp.accepts(NON_VOTER));
  caughtUp.applying.handed = { index: 376, term: 6 };
  t.notOk(caughtUp.accepts(NON_VOTER), "the node has caught up");
  t.end();
});

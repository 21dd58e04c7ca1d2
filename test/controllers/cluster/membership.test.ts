/** The leader undoes joins that nobody confirms, and promotes voters. */
import t from "tap";
import { precondition } from "../../../src/base/errors.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { initialMembership } from "../../../src/model/cluster/membership.ts";
import type { MembershipChange } from "../../../src/cluster/consensus/thread/protocol.ts";
import { JOIN_CONFIRM_MS, createMembershipController } from "../../../src/controllers/cluster/membership.ts";
import type { RaftStore } from "../../../src/cluster/raft-store.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { joining } from "../../state/log.ts";
import { createToken } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

const vault = { canRead: () => true };
const actor = { actor: "test" };
const token = (id: string) => createToken(id, { secretHash: "h", ttlMs: 600_000 });

async function founded(): Promise<MemoryStore> {
  const store = new MemoryStore("n1");
  await store.propose(
    { type: "cluster.init", level: PROGRAM_LEVEL, clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1") },
    actor,
  );
  return store;
}

t.test("a join that is not confirmed in time is rolled back, and its token works again", async (t) => {
  const store = await founded();
  const clock = new ManualClock();
  const changes: MembershipChange[][] = [];
  const raftStore = {
    view: () => store.view(),
    propose: store.propose.bind(store),
    nodeId: "n1",
    membership: () => initialMembership(1),
    peerContact: () => ({ caughtUp: [], lastHeardMs: [] }),
    changeMembership: (change: MembershipChange[]) => void changes.push(change),
  } as unknown as RaftStore;
  const service = createMembershipController(raftStore, vault, clock);
  for (const id of ["n2", "n3"]) {
    await store.propose(token(id), actor);
    await store.propose({ type: "node.join", tokenId: id, secretHash: "h", node: joining(id) }, actor);
  }
  await store.propose({ type: "node.join-confirm", nodeId: "n2" }, actor);
  await reconcileAll(service, 1);

  clock.advance(JOIN_CONFIRM_MS);
  await reconcileAll(service, 1);
  t.ok(store.view().nodes.has("n3"), "its time is not over");
  clock.advance(1);
  await reconcileAll(service, 1);
  t.notOk(store.view().nodes.has("n3"), "undone");
  t.equal(store.view().tokens.get("n3")?.usesLeft, 1, "and the token is good again");
  t.ok(store.view().nodes.has("n2"));

  await reconcileAll(service, 1);
  // Its time begins anew when it tries again.
  await store.propose({ type: "node.join", tokenId: "n3", secretHash: "h", node: joining("n3") }, actor);
  await reconcileAll(service, 1);
  clock.advance(JOIN_CONFIRM_MS);
  await reconcileAll(service, 1);
  t.ok(store.view().nodes.has("n3"));
  t.same(changes, [], "two nodes, and the third has not confirmed: one votes");
});

t.test("a node that a recovery excluded during its removal does not block the promotion of voters", async (t) => {
  const { store, nodeIds } = await testCluster(4);
  const [first = "", second = "", third = "", gone = ""] = nodeIds;
  await store.propose({ type: "node.delete", nodeId: gone, dead: false, proof: null }, actor);
  await store.propose({ type: "cluster.recover", generation: 2, keepNodeId: first, node: null, off: [], why: "recover" }, actor);
  for (const nodeId of [second, third]) {
    store.origin = first;
    await store.propose({ type: "node.join-confirm", nodeId }, actor);
    store.origin = nodeId;
    await store.propose(
      { type: "node.hello", nodeId, info: nodeInfo(), parkRevision: 0, apiAddress: `${nodeId}:1`, peerAddress: `${nodeId}:2` },
      actor,
    );
  }
  store.origin = first;
  const changes: MembershipChange[][] = [];
  const raftStore = {
    view: () => store.view(),
    propose: store.propose.bind(store),
    nodeId: first,
    membership: () => initialMembership(1),
    peerContact: () => ({ caughtUp: [], lastHeardMs: [] }),
    changeMembership: (change: MembershipChange[]) => void changes.push(change),
  } as unknown as RaftStore;
  await reconcileAll(createMembershipController(raftStore, vault, new ManualClock()), 1);
  t.match(changes, [
    [
      { kind: "learner", peerId: 2 },
      { kind: "learner", peerId: 3 },
    ],
  ]);
});

t.test("a removal that cannot finish does not block the promotion of voters", async (t) => {
  const { store, nodeIds } = await testCluster(4);
  await store.propose({ type: "node.delete", nodeId: nodeIds[3]!, dead: false, proof: null }, actor);
  const changes: MembershipChange[][] = [];
  const raftStore = {
    view: () => store.view(),
    propose: () => Promise.reject(precondition("node-has-edges", "it still holds an edge")),
    nodeId: nodeIds[0],
    membership: () => initialMembership(1),
    peerContact: () => ({ caughtUp: [], lastHeardMs: [] }),
    changeMembership: (change: MembershipChange[]) => void changes.push(change),
  } as unknown as RaftStore;
  await reconcileAll(createMembershipController(raftStore, vault, new ManualClock()), 1);
  t.equal(changes.length, 1);
});

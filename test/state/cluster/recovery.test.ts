/** Going on from one replica: what is kept, and what must not start before it is known what others run. */
import t from "tap";
import { reconcile } from "../../../src/agent/vm/reconcile.ts";
import { listDispatchedJobs } from "../../../src/agent/vm/pending-jobs.ts";
import { initialKeeperState, step } from "../../../src/agent/keeper/machine.ts";
import type { KeeperRequest, KeeperResponse } from "../../../src/agent/keeper/protocol.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { checkExpirable } from "../../../src/model/ha/proof.ts";
import type { KillRecipe } from "../../../src/hypervisor/driver.ts";
import { listExcludedNodes } from "../../../src/model/node/node.ts";
import { errorWith } from "../../support/messages.ts";
import { decodeMessage, encodeMessage } from "../../../src/raft/codec.ts";
import { newMessage } from "../../../src/raft/core/message.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { CommandLog, expiry, fencing } from "../log.ts";
import type { DispatchedJob } from "../../../src/agent/vm/plan.ts";
import { finish } from "../recovery/support.ts";

const G = 2 ** 32;

/** n1 and n2 each run an HA VM, one waits; then the cluster goes on from n1's state. */
function recovered(off: string[] = []): CommandLog {
  const log = CommandLog.withNodes(3);
  log.running("here", "n1");
  log.running("there", "n2");
  log.create("waits");
  const { position, peerId } = rebuild(
    log.state,
    { generation: 2, keepNodeId: "n1", node: null, off, why: "a test" },
    { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" },
  );
  t.same([position.term, position.membership.voters, peerId], [8, [1], 1], "a term above all, one voter");
  log.term = position.term;
  return log;
}

t.test("a hello that arrives before the join confirmation does not cost the node its role", (t) => {
  const log = recovered();
  log.hello("n3");
  t.match(log.state.nodes.get("n3"), { state: "ready", role: "none" });
  log.ok({ type: "node.join-confirm", nodeId: "n3" });
  t.equal(log.state.nodes.get("n3")?.role, "non-voter");
  t.end();
});

t.test("while nodes are excluded, their VMs keep their claims, nothing is placed, and no claim expires", (t) => {
  const log = recovered();
  t.equal(log.state.cluster?.generation, 2);
  t.same(
    listExcludedNodes(log.state).map(({ id }) => id),
    ["n2", "n3"],
  );
  t.match(log.state.nodes.get("n2"), { state: "unreachable", role: "none", leftOut: 2 });
  t.match([log.vm("here").state, log.vm("there").state, log.vm("waits").state], ["running", "unknown", "pending"]);
  t.equal(log.vm("there").claim?.nodeId, "n2", "its claim is not over");
  const placing = {
    type: "vm.place" as const,
    placements: [{ vmId: "waits", nodeId: "n1", generation: log.vm("waits").generation }],
    rejections: [],
  };
  t.match(log.refused(placing), { kind: "precondition", reason: "VMs cannot be placed until the cluster knows what is running on n2, n3" });
  t.match(log.refused(expiry("n2", log.term), { term: log.term }), {
    kind: "precondition",
    code: "node-excluded",
  });
  t.match(checkExpirable(log.state.nodes.get("n2")!), /excluded from a recovery/);

  log.suspect("n2");
  log.ok(fencing("n2"));
  t.match(log.vm("there"), { state: "recovering", claim: null }, "somebody's word ends its claims");
  t.match(log.refused(placing), { reason: /running on n3/ });
  // n3 begins anew: it is confirmed again, and says hello when nothing runs there that no claim covers.
  log.ok({ type: "node.join-confirm", nodeId: "n3" });
  t.equal(log.state.nodes.get("n3")?.role, "non-voter");
  t.match(log.refused(placing), { reason: /running on n3/ }, "a confirmation accounts for nothing");
  log.hello("n3");
  t.same(listExcludedNodes(log.state), []);
  finish(log).ok(placing);
  t.equal(log.vm("waits").claim?.generation, 2 * G + 1, "above all that a generation of before can have given");
  t.ok(log.expire("n3"), "time proves again");
  t.end();
});

t.test("a start that the old cluster may have continued is not repeated: its claim ends, and its disks are kept", (t) => {
  const log = CommandLog.withNodes(2);
  for (const id of ["configures", "starts"]) {
    log.create(id);
    log.place(id, "n2");
  }
  log.done("starts", "configure");
  log.send("starts");
  log.send("configures");
  const plans = (change: Partial<DispatchedJob> = {}): Record<string, string[]> => {
    const jobs = new Map([...listDispatchedJobs(log.state, "n2")].map(([vmId, job]) => [vmId, { ...job, ...change }]));
    const here = { domains: [], registered: new Map(), cache: new Map() };
    const found = reconcile({
      clusterId: "c",
      nodeId: "n2",
      run: "r",
      clusterGeneration: log.state.cluster!.generation,
      hasCurrentClaims: true,
      notReady: null,
      nowMs: 0,
      vms: log.state.vms,
      jobs,
      ...here,
    });
    return Object.fromEntries(found.map(({ vmId, actions }) => [vmId, actions.map(({ op }) => op)]));
  };
  t.match(plans().starts, ["prepare-disks", "register", "begin"]);
  t.same(plans({ undo: true }).configures, ["clean-made", "answer"]);
  const command = { generation: 2, keepNodeId: "n1", node: null, off: [], why: "a test" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  log.hello("n2");
  t.same(plans().starts, ["destroy", "undefine", "unregister", "report"]);
  t.same(plans().configures, ["destroy", "undefine", "unregister", "report"]);
  t.end();
});

t.test("revisions after a recovery are higher than any of the old cluster", (t) => {
  const log = CommandLog.withNodes(3);
  log.running("here", "n2");
  log.ok({ type: "node.join-confirm", nodeId: "n2" });
  const cutOff = log.state.index;
  const { position } = rebuild(
    log.state,
    { generation: 2, keepNodeId: "n1", node: null, off: [], why: "a test" },
    { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" },
  );
  // A majority behind the cut goes on, and gives n2 claim sets of a million revisions later.
  const theirs = cutOff + 1_000_000;
  t.ok(position.index > theirs, "so many revisions are kept free for them");
  const { claimRevision } = log.state.nodes.get("n2")!;
  t.ok(claimRevision > theirs, "the first acknowledgement here carries n2's claims as they are here");

  const granted = { bootId: "b", nonce: "n", grantedMs: 4_000 };
  let keeper = initialKeeperState({ bootId: "b", nonce: "n", killLeadMs: 500, feed: null });
  const ask = (request: KeeperRequest): KeeperResponse | null => {
    const { state, answer } = step(keeper, { kind: "request", request }, 1_000);
    keeper = state;
    return answer;
  };
  const recipe = { kind: "none" } as unknown as KillRecipe;
  ask({ op: "beat" });
  ask({ op: "ack", seq: 1, claimRevision: theirs, claims: [{ vmId: "behind", generation: G + 9 }], ...granted });
  t.ok(ask({ op: "register", vmId: "behind", generation: G + 9, revision: theirs, deadline: true, recipe })?.ok);
  const { generation } = log.vm("here");
  ask({ op: "ack", seq: 1, claimRevision, claims: [{ vmId: "here", generation }], ...granted });
  t.equal(keeper.vms.get("behind")?.phase, "dying", "what only those of before know is ended");
  t.ok(ask({ op: "register", vmId: "here", generation, revision: claimRevision, deadline: true, recipe })?.ok);
  t.end();
});

t.test("HA-protected VMs fail over from nodes that the operator declares off", (t) => {
  const log = recovered(["n2", "n3"]);
  t.same(listExcludedNodes(log.state), []);
  t.match(log.vm("there"), { state: "recovering", failover: { proof: { kind: "operator", user: "root" } } });
  finish(log).place("there", "n1");
  t.equal(log.vm("there").generation, 2 * G + 1);
  t.end();
});

t.test("a restore works on a new or an existing node, but never reuses a generation", (t) => {
  const node = (id: string, name: string) => ({
    id,
    name,
    zone: "",
    labels: {},
    apiAddress: "x:1",
    peerAddress: "x:2",
    level: PROGRAM_LEVEL,
  });
  const by = { lastTerm: 1, nowMs: 1, actor: "user:root" };
  const fresh = CommandLog.withNodes(2);
  t.throws(
    () => rebuild(fresh.state, { generation: 1, keepNodeId: "n1", node: null, off: [], why: "" }, by),
    errorWith("already-recovered", "1"),
  );
  t.throws(
    () => rebuild(fresh.state, { generation: 2, keepNodeId: "n9", node: node("n9", "n2"), off: [], why: "" }, by),
    /"n2" already exists/,
  );
  t.throws(
    () => rebuild(CommandLog.withNodes(1).state, { generation: 2 ** 17, keepNodeId: "n1", node: null, off: [], why: "" }, by),
    /at most 131071/,
  );
  t.equal(fresh.state.cluster?.generation, 1, "refused is unchanged");
  const last = CommandLog.withNodes(1);
  last.running("v", "n1");
  const { position } = rebuild(last.state, { generation: 2 ** 17 - 1, keepNodeId: "n1", node: null, off: [], why: "" }, by);
  t.ok(Number.isSafeInteger(position.index + 2 ** 35), "and there is room for many more entries");
  t.same(decodeMessage(encodeMessage({ ...newMessage("append", 1, 2), index: position.index })).index, position.index);
  const { peerId } = rebuild(fresh.state, { generation: 2, keepNodeId: "n9", node: node("n9", "new"), off: [], why: "" }, by);
  t.same([peerId, fresh.state.cluster?.nextPeerId], [3, 4], "a peer id is never given twice");
  t.same(
    listExcludedNodes(fresh.state).map(({ id }) => id),
    ["n1", "n2"],
  );

  const same = CommandLog.withNodes(2);
  same.running("v", "n1");
  t.equal(rebuild(same.state, { generation: 5, keepNodeId: "n1", node: node("n1", "n1"), off: ["n2"], why: "" }, by).peerId, 1);
  t.match(same.state.nodes.get("n1"), { apiAddress: "x:1", role: "voter" });
  t.match(same.vm("v"), { state: "running", claim: { nodeId: "n1" } });
  t.end();
});

t.test("a recovery records which revisions it may have lost", async (t) => {
  const log = CommandLog.withNodes(3);
  const after = log.state.index;
  const command = { generation: 2, keepNodeId: "n1", node: null, off: [], why: "a test" };
  const { position } = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" });
  t.same(log.state.cluster?.lostRevisions, [{ after, before: position.index }]);
});

t.test("a new VM does not get the number of one that the state has lost", async (t) => {
  const numbers = [null, 2, 3, 2 ** 17 - 1].map((generation) => {
    const log = CommandLog.withNodes(1);
    if (generation !== null) log.ok({ type: "cluster.recover", generation, keepNodeId: "n1", node: null, off: [], why: "restore" });
    log.create("new");
    return log.vm("new").number;
  });
  t.equal(new Set(numbers).size, numbers.length);
  t.ok(Math.max(...numbers) < 2 ** 31);
});

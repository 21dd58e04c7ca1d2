/** All hosts were off at once, and boot one after the other: VMs start where they ran. */
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import { getAwaitedHome, getBootIds } from "../../../src/model/cluster/shutdown.ts";
import { OUTAGE_TIMEOUT_MS, createOutageController } from "../../../src/controllers/cluster/outage.ts";
import { placementCluster } from "../../support/cluster/placing.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

/** `v1` ran on n1, and so on. Now the power is back, n1 leads, and no node has reported yet. */
async function powerIsBack(boot = "second", leftOut: string[] = []) {
  const cluster = await placementCluster(3);
  const { store, as, create, run, work, hello, vm } = cluster;
  const ids = ["n1", "n2", "n3"] as const;
  for (const id of ids) await hello(id, { bootId: "first" });
  for (const id of ["v1", "v2", "v3"]) {
    await create(id, { ha: { enabled: true, priority: 1, onQuorumLoss: "stop" } });
    await run();
    await work();
  }
  const homes = Object.fromEntries(["v1", "v2", "v3"].map((id) => [vm(id).claim?.nodeId, id]));
  for (const id of leftOut) store.state.write({ table: "nodes", key: id, row: { ...store.state.nodes.get(id)!, leftOut: 2 } });
  store.term++;
  store.leads = { ...store.leads, term: store.term };
  const time = { ms: 0 };
  const clock = { monotonicMs: () => time.ms, wallMs: () => store.nowMs, after: () => () => {} };
  const leader = createOutageController(
    store,
    { nodeId: "n1", bootId: boot, before: getBootIds(store.view()) },
    { clock, log: silentLogger },
  );
  /** The host is on, and its agent reports that its VM is gone. */
  const back = async (id: (typeof ids)[number]): Promise<void> => {
    const found = vm(homes[id] ?? "");
    if (found.claim?.nodeId === id) await cluster.gone(found.id, "crashed");
    await hello(id, { bootId: "second" });
  };
  const lost = async (id: string): Promise<void> => {
    await as("n1", { type: "node.suspect", nodeId: id, silentMs: 1_500 });
    const proof = { kind: "expiry" as const, nodeId: id, term: store.term, sinceAckMs: 4_250, grantedMs: 4_000, marginMs: 250 };
    const times = { lastHeartbeatMs: 0, leaderChanged: false, suspectMs: 0 };
    await store.propose({ type: "node.expire", nodeId: id, proof, ...times }, { actor: "leader", term: store.term });
  };
  const later = async (ms: number): Promise<void> => {
    time.ms += ms;
    await reconcileAll(leader, store.term);
    await run(ms);
    await reconcileAll(leader, store.term);
    await run();
  };
  const where = (): (string | undefined)[] => ids.map((id) => vm(homes[id] ?? "").claim?.nodeId);
  return { ...cluster, leader, back, lost, later, where, awaited: homes["n3"]! };
}

t.test("no VM waits for a node that was left out of a recovery", async (t) => {
  const { store, later, awaited, vm } = await powerIsBack("second", ["n3"]);
  await later(0);
  t.same(Object.keys(store.view().cluster!.outage!.boots), ["n1", "n2"]);
  t.equal(getAwaitedHome(store.view(), { ...vm(awaited), claim: null }), null);
});

t.test("each VM waits for the node on which it ran, and the first nodes do not get all of them", async (t) => {
  const { store, back, lost, later, where, vm, awaited } = await powerIsBack();
  await back("n1");
  await lost("n2");
  await lost("n3");
  await later(5_000);
  t.same(where(), ["n1", undefined, undefined]);
  t.match(vm(awaited).pendingReasons[0], {
    nodes: 2,
    detail: "n1: after the power outage, the VM is waiting for n3, where it last ran",
  });
  await back("n2");
  await back("n3");
  await later(1_000);
  t.same(where(), ["n1", "n2", "n3"]);
  t.equal(store.view().cluster?.outage, undefined, "from now on VMs wait for nobody");
});

t.test("the wait for a node that does not return ends at the limit, or when an operator ends it", async (t) => {
  for (const end of ["limit", "operator"] as const) {
    const { as, back, lost, later, where } = await powerIsBack();
    await back("n1");
    await back("n2");
    await lost("n3");
    await later(0);
    await later(OUTAGE_TIMEOUT_MS - 1);
    t.same(where(), ["n1", "n2", undefined]);
    if (end === "operator") await as("n1", { type: "cluster.start" });
    await later(end === "limit" ? 1 : 0);
    t.ok(where()[2], end);
  }
});

t.test("if only this host was off, another node's VMs are recovered at once", async (t) => {
  const { back, lost, later, where, hello } = await powerIsBack();
  await back("n1");
  // Its agent was never off: it reports the same boot.
  await hello("n2", { bootId: "first" });
  await lost("n3");
  await later(0);
  await later(10_000);
  t.ok(where()[2]);
});

t.test("a leader whose host stayed on waits for no node", async (t) => {
  const { store, lost, later, where } = await powerIsBack("first");
  t.equal(store.view().cluster?.outage, undefined);
  await lost("n3");
  await later(0);
  t.ok(where()[2]);
});

t.test("after a cluster shutdown, the timeout of the outage does not cut short the longer wait for the hosts", async (t) => {
  const { store, back, lost, later } = await powerIsBack();
  const shutdown = { phase: "off" as const, actor: "", beganMs: 0, limitMs: 0, vms: [], runs: {} };
  store.state.write({ table: "cluster", key: "self", row: { ...store.view().cluster!, shutdown } });
  await back("n1");
  await lost("n2");
  await lost("n3");
  await later(1_000);
  await later(OUTAGE_TIMEOUT_MS);
  t.equal(store.view().cluster?.shutdown?.phase, "off");
});

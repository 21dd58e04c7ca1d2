/** A rolling reboot over a store in memory. The test plays the hosts, and any leader continues where another was. */
import t from "tap";
import { createRebootController, SETTLE_MS } from "../../../src/controllers/cluster/reboot.ts";
import { planEdges } from "../../../src/controllers/edge/controller.ts";
import { createDrainController } from "../../../src/controllers/node/drain.ts";
import { checkStorageComplete } from "../../../src/model/ceph/safety.ts";
import { findRebootObstacle } from "../../../src/model/cluster/reboot.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import type { View } from "../../../src/model/view.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { VmObservation } from "../../../src/state/vm/commands.ts";
import { CommandLog, pool } from "../../state/log.ts";
import { createNetwork } from "../../support/cluster/commands.ts";
import { createBalancer } from "../../support/cluster/edges.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";

const LIMIT_MS = 600_000;

/** The VM `web` runs on n2 of three voters, and it is n2's turn. */
async function begin(info: Partial<NodeInfo> = {}) {
  const log = CommandLog.withNodes(3, { actions: ["migrate"], ...info });
  log.ok(pool("nas", true));
  log.running("web", "n2", { memoryMib: 64 });
  const store = new MemoryStore("n1", log.state);
  const getNode = (id: string) => log.state.nodes.get(id)!;
  for (const node of log.state.nodes.values()) {
    node.role = "voter";
    const pools = [...log.state.pools.keys()].map((poolId) => ({
      poolId,
      available: true,
      problem: "",
      totalBytes: 2 ** 40,
      freeBytes: 2 ** 40,
    }));
    node.info = { ...node.info!, pools };
  }
  let nowMs = 0;
  const clock = { monotonicMs: () => nowMs, wallMs: () => store.nowMs + nowMs, after: () => () => {} };
  const createLeader = () => [createDrainController(store, { clock, nodeId: "n1" }), createRebootController(store, { clock })];
  let leader = createLeader();
  const say = async (nodeId: string, command: Command): Promise<void> => {
    store.origin = nodeId;
    await store.propose(command, { actor: `node:${nodeId}` }).finally(() => (store.origin = "n1"));
  };
  const getReboot = () => log.state.cluster!.reboot!;
  const observe = (observed: VmObservation, { nodeId, generation } = log.vm("web").claim!): Promise<void> =>
    say(nodeId, { type: "vm.report", vmId: "web", nodeId, generation, observed });
  const cluster = {
    log,
    say,
    getNode,
    getReboot,
    /** Returns where the rolling reboot is afterward. */
    async run(laterMs = 0): Promise<string> {
      for (const ms of [0, 0, laterMs, 0]) {
        nowMs += ms;
        for (const controller of leader) await reconcileAll(controller, store.term);
      }
      const { state, nodeIds, position, step, problem } = getReboot();
      return state === "running" ? `${nodeIds[position]} ${step}` : `${state}${problem === undefined ? "" : `: ${problem}`}`;
    },
    electLeader: () => void (leader = createLeader()),
    async finishMigration(): Promise<void> {
      await observe({ kind: "handed-over", generation: log.vm("web").migration!.claim.generation });
      await observe({ kind: "running" });
    },
    async failMigration(): Promise<void> {
      const { claim } = log.vm("web").migration!;
      await observe({ kind: "not-migrated", detail: "cut" });
      await observe({ kind: "running" });
      await observe({ kind: "incoming-gone", detail: "" }, claim);
    },
    report: (nodeId: string, problem = "", { revision } = getReboot()) =>
      say(nodeId, { type: "node.reboot-report", nodeId, revision, problem }),
    hello(nodeId: string, changes: Partial<NodeInfo>): Promise<void> {
      const { info, parkRevision, apiAddress, peerAddress } = getNode(nodeId);
      return say(nodeId, { type: "node.hello", nodeId, info: { ...info!, ...changes }, parkRevision, apiAddress, peerAddress });
    },
    async reachUpdate(): Promise<string> {
      await cluster.run();
      await cluster.finishMigration();
      return await cluster.run();
    },
  };
  await say("n1", { type: "cluster.reboot", nodeIds: ["n2", "n3"], limitMs: LIMIT_MS, allowRestart: false });
  return cluster;
}

t.test("each step waits for its proof, whoever leads", async (t) => {
  const { log, run, reachUpdate, report, hello, electLeader, finishMigration, getNode } = await begin();
  t.equal(await reachUpdate(), "n2 update");
  await report("n3");
  t.equal(await run(SETTLE_MS), "n2 update", "another host cannot report for it");
  await report("n2");
  await report("n2");
  await hello("n2", {});
  electLeader();
  t.equal(await run(SETTLE_MS), "n2 reboot", "neither a report nor a new agent is a reboot");
  const { pools } = getNode("n2").info!;
  await hello("n2", { bootId: "new", pools: pools.map((one) => ({ ...one, available: false })) });
  t.equal(await run(2 * SETTLE_MS), "n2 recover", "its pools are missing");
  // It will never have this one again.
  const nas = log.state.pools.get("p-nas")!;
  log.state.write({ table: "pools", key: nas.id, row: { ...nas, nodeIds: ["n1", "n3"] } });
  await hello("n2", { pools: pools.filter(({ poolId }) => poolId !== nas.id) });
  t.equal(await run(SETTLE_MS - 1), "n2 recover");
  t.equal(await run(1), "n2 return");
  electLeader();
  t.equal(await run(), "n2 return");
  await finishMigration();
  t.equal(await run(), "n3 update");
  t.match([log.vm("web").claim, getNode("n2")], [{ nodeId: "n2" }, { state: "ready" }]);
  await report("n3");
  await hello("n3", { bootId: "new" });
  t.equal(await run(SETTLE_MS), "done");
});

t.test("a failed hook stops it, and a resume runs the hook again", async (t) => {
  const { run, reachUpdate, report, say, getReboot, getNode } = await begin();
  await reachUpdate();
  const before = getReboot();
  await report("n2", "no space");
  t.equal(await run(LIMIT_MS), "stopped: no space");
  await t.rejects(say("n1", { type: "cluster.reboot", nodeIds: ["n1"], limitMs: 1, allowRestart: false }), /has not finished/);
  await say("n1", { type: "cluster.reboot-resume" });
  await report("n2", "", before);
  t.equal(await run(), "n2 update", "a report of the first attempt does not count");
  t.match(await run(LIMIT_MS), "stopped: after 10m, the update hook of n2 has not finished");
  await say("n1", { type: "cluster.reboot-cancel" });
  t.same([await run(), getNode("n2").state], ["cancelled", "maintenance"]);
});

t.test("no host reboots while another voter is away, even one that is not listed", async (t) => {
  const { log, run, reachUpdate, report, say, getReboot, getNode } = await begin();
  await reachUpdate();
  await report("n2");
  t.equal(findRebootObstacle(log.state, getReboot(), getNode("n2")), null);
  await say("n1", { type: "node.park", nodeId: "n1", durationMs: 60_000 });
  t.match(findRebootObstacle(log.state, getReboot(), getNode("n2")), { reason: /only 1 of 3 voters/ });
  t.match(await run(SETTLE_MS), /^stopped: the cluster would lose quorum/);
});

t.test("a host that was returned to service is drained again", async (t) => {
  const { run, reachUpdate, say, getNode } = await begin();
  await reachUpdate();
  await say("n1", { type: "node.undrain", nodeId: "n2", why: "test" });
  t.equal(await run(SETTLE_MS), "stopped: someone has returned n2 to service");
  await say("n1", { type: "cluster.reboot-resume" });
  t.same([await run(), getNode("n2").state], ["n2 update", "maintenance"]);
});

t.test("a crash during the hook, a restored state and a failed migration back each stop it", async (t) => {
  const crashed = await begin();
  const restored = await begin();
  const returning = await begin();
  for (const { reachUpdate } of [crashed, restored, returning]) await reachUpdate();
  await crashed.hello("n2", { bootId: "new" });
  t.match(await crashed.run(SETTLE_MS), "stopped: n2 restarted before");
  restored.log.state.cluster!.generation++;
  t.match(await restored.run(SETTLE_MS), "stopped: the cluster was recovered");
  await returning.report("n2");
  await returning.hello("n2", { bootId: "new" });
  await returning.run(SETTLE_MS);
  await returning.failMigration();
  t.match(await returning.run(SETTLE_MS), "stopped: web would stay on another node, because it could not migrate back to n2");
});

t.test("no host reboots with a VM that roost does not manage, or while one of the last host's is down", async (t) => {
  const unmanaged = await begin();
  const down = await begin();
  for (const { reachUpdate } of [unmanaged, down]) await reachUpdate();
  await unmanaged.hello("n2", { foreign: [{ id: "x", name: "legacy", isRunning: true, memoryMib: 1, cpus: 1 }] });
  t.match(await unmanaged.run(SETTLE_MS), "stopped: legacy would stop with n2, because roost cannot move VMs that it does not manage");
  await down.report("n2");
  await down.hello("n2", { bootId: "new" });
  down.log.state.write({ table: "vms", key: "web", row: { ...down.log.vm("web"), state: "failed", claim: null } });
  await down.run(SETTLE_MS);
  t.match(await down.run(SETTLE_MS), "stopped: web would stay down, because it cannot start again");
});

t.test("a host that comes back without a CPU feature that a guest uses stops it, until that is accepted", async (t) => {
  const { run, reachUpdate, report, hello, say, getReboot } = await begin({ hardwareAccelerated: true, cpuFeatures: ["hle", "sse"] });
  await reachUpdate();
  await report("n2");
  await hello("n2", { bootId: "new", cpuFeatures: ["sse"] });
  t.match(await run(SETTLE_MS), /^stopped: web would need a restart to run on n2, .* without CPU feature hle .*--accept no-return/);
  await say("n1", { type: "cluster.reboot-resume", accepted: ["no-return"] });
  await run(SETTLE_MS);
  t.match(await run(), "n3 ");
  t.same(getReboot().strayVmIds, ["web"]);
});

t.test("a VM that its host can no longer take stops it, with the reason", async (t) => {
  const { run, reachUpdate, report, hello } = await begin();
  await reachUpdate();
  await report("n2");
  await hello("n2", { bootId: "new", memoryMib: 32 });
  await run(SETTLE_MS);
  t.match(await run(SETTLE_MS), /^stopped: web would stay on another node, .* n2: not enough memory/);
});

t.test("VMs and edges go to hosts that need no reboot any more", async (t) => {
  const { log, run, say } = await begin({ bridges: ["roost1"], edgeKinds: ["load-balancer"] });
  // n3 would be the better choice for both, because it is empty.
  log.running("other", "n1", { memoryMib: 2_048 });
  await say("n1", createNetwork({ id: "net", name: "net", base: "10.200.0.0", size: 20, prefix: 16, mtu: 1_450 }));
  for (const name of ["a", "b"]) await say("n1", createBalancer(name));
  await run();
  t.equal(log.vm("web").migration?.claim.nodeId, "n1");
  t.match(planEdges(log.state, 0), [{ nodeId: "n1" }, { nodeId: "n1" }]);
});

t.test("a self-test resets no host while the rolling reboot has one, even after it has stopped", async (t) => {
  const { run, reachUpdate, say } = await begin();
  const reset = () => say("n1", { type: "self-test.start", id: "0123abcd", network: null, store: null, disruptiveNodeId: "n2" });
  await reachUpdate();
  await t.rejects(reset(), /the rolling reboot would be disturbed, because it has n2 \(running the update hook\)/);
  t.match(await run(LIMIT_MS), "stopped: after 10m");
  await t.rejects(reset(), /stopped while running the update hook/);
});

t.test("cancelling a drain returns the node to service", async (t) => {
  const { run, say, getNode } = await begin();
  t.equal(await run(), "n2 drain");
  await say("n1", { type: "cluster.reboot-cancel" });
  t.equal(getNode("n2").state, "ready");
});

t.test("the cluster storage must be complete", async (t) => {
  const { log } = await begin();
  const healthy = { quorum: ["n2"], disks: [{ id: "d", isUp: true }], groups: { total: 8, clean: 8 } };
  const check = (changes: object): string | null =>
    checkStorageComplete({
      nodes: log.state.nodes,
      ceph: new Map([["self", { monitors: [{ nodeId: "n2" }], status: { ...healthy, ...changes } }]]),
      cephDisks: new Map([["d", { id: "d", nodeId: "n2", phase: "active" }]]),
    } as unknown as View);
  t.equal(check({}), null);
  for (const changes of [{ quorum: [] }, { disks: [] }, { groups: { total: 8, clean: 7 } }, { unsettled: true }, { problem: "timeout" }])
    t.type(check(changes), "string", JSON.stringify(changes));
});

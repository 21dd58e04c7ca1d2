/** The drain on the leader, over a store in memory: agents are played by the test, and any leader goes on where one was. */
import t from "tap";
import { openLocalGuests } from "../../../src/agent/vm/host-shutdown.ts";
import { ReconcileCache } from "../../../src/agent/vm/reconcile-cache.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { Controller } from "../../../src/cluster/controller.ts";
import { createDrainController } from "../../../src/controllers/node/drain.ts";
import { planWithReserve } from "../../../src/controllers/placement/admission.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { VmObservation } from "../../../src/state/vm/commands.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { CommandLog, diskIn, INFO, pool } from "../../state/log.ts";

/** VMs v0, v1, … run on n1 of three nodes. */
function cluster(vms: number) {
  const log = CommandLog.withNodes(3, { actions: ["migrate"] });
  log.ok(pool("local", false));
  for (let i = 0; i < vms; i++) log.running(`v${i}`, "n1", { memoryMib: 64 });
  const store = new MemoryStore("n1", log.state);
  const time = { ms: 0 };
  const clock = { monotonicMs: () => time.ms, wallMs: () => store.nowMs + time.ms, after: () => () => {} };
  const leader = (): Controller => createDrainController(store, { clock, nodeId: "n1" });
  const say = async (nodeId: string, command: Command): Promise<void> => {
    store.origin = nodeId;
    await store.propose(command, { actor: `node:${nodeId}` });
    store.origin = "n1";
  };
  const vm = (id: string) => log.vm(id);
  const report = (id: string, observed: VmObservation): Promise<void> => {
    const { claim } = vm(id);
    if (claim === null) throw new Error(`${id} has no claim`);
    return say(claim.nodeId, { type: "vm.report", vmId: id, nodeId: claim.nodeId, generation: claim.generation, observed });
  };
  const moves = async (id: string): Promise<void> => {
    await report(id, { kind: "handed-over", generation: vm(id).migration?.claim.generation ?? 0 });
    await report(id, { kind: "running" });
  };
  const fails = async (id: string): Promise<void> => {
    const claim = vm(id).migration?.claim;
    await report(id, { kind: "not-migrated", detail: "cut" });
    await report(id, { kind: "running" });
    const { nodeId, generation } = claim!;
    await say(nodeId, { type: "vm.report", vmId: id, nodeId, generation, observed: { kind: "incoming-gone", detail: "" } });
  };
  const drain = (wish: { limitMs?: number; allowRestart?: boolean } = {}): Promise<void> =>
    say("n1", { type: "node.drain", nodeId: "n1", limitMs: 0, allowRestart: false, parallel: 2, ...wish });
  const moving = (): string[] => [...log.state.vms.values()].filter((row) => row.migration !== undefined).map(({ id }) => id);
  return { log, store, time, leader, say, vm, report, moves, fails, drain, moving, node: () => log.state.nodes.get("n1")! };
}

t.test("VMs migrate off a host that is shutting down, a few at a time, without leaving it drained", async (t) => {
  const { leader, say, node, moving, moves } = cluster(5);
  const service = leader();
  await reconcileAll(service, 1);
  t.same(moving(), []);
  await say("n1", {
    type: "node.info",
    nodeId: "n1",
    info: { ...node().info!, notReady: { why: "the host is shutting down", blind: false, leaving: true } },
  });
  await reconcileAll(service, 1);
  t.equal(moving().length, 4);
  for (const id of moving()) await moves(id);
  await reconcileAll(service, 1);
  t.equal(moving().length, 1);
  t.equal(node().drain, undefined);
});

t.test("a full host that is shutting down follows its plan for a while", async (t) => {
  const { log, leader, say, node, moving, moves, vm } = cluster(64);
  const service = leader();
  // Only a plan reads a VM's disks, and this one is the last to migrate.
  let reads = 0;
  const definition = new Proxy(vm("v9").definition, { get: (target, field) => (field === "disks" && reads++, Reflect.get(target, field)) });
  log.state.write({ table: "vms", key: "v9", row: { ...vm("v9"), definition } });
  const notReady = { why: "the host is shutting down", blind: false, leaving: true } as const;
  await say("n1", { type: "node.info", nodeId: "n1", info: { ...node().info!, notReady } });
  await reconcileAll(service, 1);
  for (const id of moving()) await moves(id);
  reads = 0;
  await reconcileAll(service, 2);
  t.same([moving().length, reads], [4, 0]);
  for (let round = 0; round < 15; round++) {
    for (const id of moving()) await moves(id);
    await reconcileAll(service, 1);
  }
  t.equal(log.state.claimsByNode.get("n1")?.size ?? 0, 0);
});

t.test("a large drain follows its plan for a while, unless that has become impossible", async (t) => {
  const { log, leader, drain, say, moving, moves, vm } = cluster(48);
  const service = leader();
  // Only a plan reads a VM's disks, and this one is the last to migrate.
  let reads = 0;
  const definition = new Proxy(vm("v9").definition, { get: (target, field) => (field === "disks" && reads++, Reflect.get(target, field)) });
  log.state.write({ table: "vms", key: "v9", row: { ...vm("v9"), definition } });
  const finishMigrations = async (): Promise<void> => {
    for (const id of moving()) await moves(id);
    reads = 0;
    await reconcileAll(service, 1);
  };
  await drain();
  await reconcileAll(service, 1);
  await finishMigrations();
  t.same([moving().length, reads], [2, 0]);
  await say("n1", { type: "node.enable", nodeId: "n2", enabled: false });
  for (let round = 0; round < 22; round++) {
    await finishMigrations();
    t.same(
      moving().map((id) => vm(id).migration!.claim.nodeId),
      ["n3", "n3"],
    );
  }
  await finishMigrations();
  t.equal(log.state.nodes.get("n1")!.drain?.done, true);
});

t.test("a drain is not done before its last VM is running on the target", async (t) => {
  const { leader, drain, node, vm, report } = cluster(1);
  const service = leader();
  await drain();
  await reconcileAll(service, 1);
  await report("v0", { kind: "handed-over", generation: vm("v0").migration!.claim.generation });
  await reconcileAll(service, 1);
  t.equal(node().drain?.done, false);
  await report("v0", { kind: "running" });
  await reconcileAll(service, 1);
  t.equal(node().drain?.done, true);
});

t.test("a VM whose hypervisor does not respond blocks the drain, with a remedy", async (t) => {
  const { leader, drain, say, node } = cluster(1);
  await say("n1", {
    type: "node.info",
    nodeId: "n1",
    info: { ...node().info!, notReady: { why: "libvirtd does not answer", blind: true } },
  });
  await drain();
  await reconcileAll(leader(), 1);
  t.match(node().drain?.blocked, [{ name: "v0", reasons: [/^libvirtd does not answer, so .*roost node fence n1 --confirmed/] }]);
});

t.test("a drain keeps to its parallel limit across leader changes, until the node is empty", async (t) => {
  const { leader, moves, drain, moving, vm, node } = cluster(5);
  await drain();
  for (const expected of [2, 2, 1]) {
    await reconcileAll(leader(), 1);
    await reconcileAll(leader(), 1);
    const now = moving();
    t.equal(now.length, expected);
    t.ok(now.every((id) => vm(id).migration?.claim.nodeId !== "n1"));
    for (const id of now) await moves(id);
  }
  await reconcileAll(leader(), 1);
  t.match(node(), { state: "maintenance", drain: { done: true, blocked: [] } });
});

t.test("a migration that has throttled its guest in vain is not repeated, even by a new leader", async (t) => {
  for (const [throttlePercent, allowRestart] of [
    [99, false],
    [99, true],
    [20, false],
  ] as const) {
    const { log, leader, say, fails, drain, moving, node, vm } = cluster(1);
    await drain({ allowRestart });
    await reconcileAll(leader(), 1);
    const progress = { what: "memory", done: 1, total: 2, unit: "bytes", throttlePercent } as const;
    await say("n1", { type: "task.progress", taskId: log.head("v0").id, path: "0", attempt: 1, nodeId: "n1", steps: [], progress });
    await fails("v0");
    await reconcileAll(leader(), 1);
    t.same(moving(), throttlePercent === 20 ? ["v0"] : []);
    t.equal(vm("v0").desired.power, allowRestart ? "off" : "on");
    if (throttlePercent === 20 || allowRestart) continue;
    t.match(node().drain?.blocked, [{ name: "v0", reasons: [/was throttled; run `roost vm migrate v0`/, /--allow-restart/] }]);
  }
});

t.test("a failed migration is reported, and retried after a delay", async (t) => {
  const { leader, fails, moves, drain, moving, node, time } = cluster(1);
  const service = leader();
  await drain();
  await reconcileAll(service, 1);
  await fails("v0");
  await reconcileAll(service, 1);
  t.same(moving(), []);
  t.match(node().drain?.blocked, [{ name: "v0", reasons: [/migration to n[23] aborted: cut/] }]);
  time.ms = 2_001;
  await reconcileAll(service, 1);
  t.same(moving(), ["v0"]);
  t.same(node().drain?.blocked, []);
  await moves("v0");
  await reconcileAll(service, 1);
  t.equal(node().state, "maintenance");
});

t.test("blockers are named, and a VM that may restart elsewhere is recorded before it is shut down", async (t) => {
  const { log, leader, say, drain, moving, node, vm } = cluster(1);
  log.running("stuck", "n1", { disks: [{ ...diskIn("local"), readonly: true }] });
  for (const nodeId of ["n2", "n3"]) log.hello(nodeId, { actions: [] });
  await drain();
  await reconcileAll(leader(), 1);
  t.same(moving(), []);
  t.match(node().drain?.blocked, [
    { name: "stuck", reasons: [/read-only or shareable/, /roost vm move-disks stuck --pool/] },
    { name: "v0", reasons: [/does not support live migration/] },
  ]);
  await drain({ allowRestart: true });
  await reconcileAll(leader(), 1);
  t.same(node().drain?.restarting, ["v0"]);
  t.match(vm("v0").desired, { power: "off", how: "graceful" });
  t.match(node().drain?.blocked, [{ name: "stuck" }], "its disks are nowhere else");
  // The drain ends and the leader changes in the middle of it.
  await say("n1", { type: "node.undrain", nodeId: "n1", why: "" });
  log.done("v0", "wait-for-power-off");
  t.equal(vm("v0").state, "stopped");
  await reconcileAll(leader(), 1);
  t.match(vm("v0"), { state: "pending", desired: { power: "on" } });
  t.equal(node().restarting, undefined);
});

t.test("a VM that no other node can run is not shut down for a restart", async (t) => {
  const { log, leader, drain, node, vm } = cluster(1);
  for (const nodeId of ["n2", "n3"]) log.hello(nodeId, { memoryMib: 32 });
  await drain({ allowRestart: true });
  await reconcileAll(leader(), 1);
  t.match([node().drain?.blocked, vm("v0").desired.power], [[{ name: "v0" }], "on"]);
});

t.test("a drain that times out restores the node's state, and names the remaining VMs", async (t) => {
  const { log, leader, drain, node, time, store } = cluster(0);
  log.running("stuck", "n1", { disks: [{ ...diskIn("local"), readonly: true }] });
  await drain({ limitMs: 10_000 });
  const service = leader();
  await reconcileAll(service, 1);
  time.ms = 9_999;
  await reconcileAll(service, 1);
  t.ok(node().drain);
  time.ms = 10_000;
  await reconcileAll(service, 1);
  t.match(node(), {
    state: "ready",
    drain: undefined,
    stateWhy: { code: "quote", values: { text: /timed out after 10s; still on the node: stuck/ } },
  });
  t.ok(store.eventsSince(0).some((event) => event.kind === "node.drain"));
});

t.test("with clocks an hour apart, a leader counts a drain's timeout from when it learns of the drain", async (t) => {
  for (const offMs of [-3_600_000, 3_600_000]) {
    const { log, leader, drain, node, time, store } = cluster(0);
    log.running("stuck", "n1", { disks: [{ ...diskIn("local"), readonly: true }] });
    // Asked for on a node whose clock is so far off; the leader's own is right.
    store.nowMs += offMs;
    await drain({ limitMs: 10_000 });
    store.nowMs -= offMs;
    const first = leader();
    await reconcileAll(first, 1);
    time.ms = 8_000;
    await reconcileAll(first, 1);
    t.ok(node().drain, `${offMs}: not before its time`);
    const next = leader();
    store.term = 2;
    await reconcileAll(next, 2);
    time.ms = 17_999;
    await reconcileAll(next, 2);
    t.ok(node().drain, "a new leader gives it all of it once more");
    time.ms = 18_000;
    await reconcileAll(next, 2);
    t.equal(node().drain, undefined, `${offMs}: nor later`);
    // Drained again, it has its time again.
    await drain({ limitMs: 10_000 });
    await reconcileAll(next, 2);
    t.ok(node().drain);
    time.ms = 20_000;
    await drain({ limitMs: 1_000 });
    await reconcileAll(next, 2);
    t.equal(node().drain, undefined, "what it may take was made less, and is over");
  }
});

/** The VM `nvme` cannot be live-migrated. */
async function evictOne(prepare: (log: CommandLog) => void = () => {}) {
  const all = cluster(0);
  all.log.ok(pool("nas", true));
  for (const nodeId of ["n1", "n2", "n3"]) all.log.hello(nodeId, { actions: ["migrate"], pools: [{ ...INFO.pools[0]!, poolId: "p-nas" }] });
  all.log.running("nvme", "n1", { memoryMib: 64, disks: [{ ...diskIn("nas"), bus: "nvme" }] });
  prepare(all.log);
  await all.drain({ allowRestart: true });
  await reconcileAll(all.leader(), 1);
  return all;
}

t.test("a VM that its owner stops during its eviction stays stopped", async (t) => {
  const { log, leader, vm, say } = await evictOne();
  await say("n1", { type: "vm.desire", vmId: "nvme", action: "shutdown", nodeId: null });
  log.done("nvme", "wait-for-power-off");
  await reconcileAll(leader(), 1);
  t.equal(vm("nvme").state, "stopped");
});

t.test("a guest that ignores the shutdown blocks the drain, and starts again if it obeys later", async (t) => {
  const { log, leader, vm, node, report } = await evictOne();
  log.done("nvme", "shutdown");
  log.send("nvme");
  log.fails("nvme", "timeout");
  for (const _ of [1, 2]) await reconcileAll(leader(), 1);
  t.match(node().drain?.blocked, [{ reasons: { 1: /has ignored the request to shut down/ } }]);
  await report("nvme", { kind: "gone", cause: "shutdown", detail: "" });
  await reconcileAll(leader(), 1);
  t.equal(vm("nvme").state, "pending");
});

t.test("a guest that obeys its eviction only after it has migrated starts again", async (t) => {
  const all = cluster(1);
  const { log, leader, vm, say, report, moves } = all;
  await all.drain({ allowRestart: true });
  await say("n1", { type: "node.evict", nodeId: "n1", vmId: "v0" });
  log.done("v0", "shutdown");
  log.send("v0");
  log.fails("v0", "timeout");
  await reconcileAll(leader(), 1);
  await moves("v0");
  await reconcileAll(leader(), 1);
  await report("v0", { kind: "gone", cause: "shutdown", detail: "" });
  t.match(vm("v0"), { state: "pending", desired: { power: "on" } });
});

t.test("a guest that its host has asked to power off, and that does so after it has migrated, starts again", async (t) => {
  const { log, leader, vm, report } = cluster(2);
  log.hello("n1", { actions: ["migrate"], notReady: { why: "", blind: false, leaving: true } });
  await reconcileAll(leader(), 1);
  const cache = new ReconcileCache(systemClock);
  const hypervisor = { list: async () => [{ vmId: "v0", generation: 1, state: "running" }], withSession: async () => {} };
  await openLocalGuests(hypervisor as never, () => log.state, cache, silentLogger).stop("shutdown", ["v0"]);
  for (const vmId of ["v0", "v1"]) {
    const { generation } = vm(vmId).migration!.claim;
    await report(vmId, cache.complete({ vmId, generation: 1 }, { kind: "handed-over", generation }));
    await report(vmId, { kind: "running" });
    await report(vmId, { kind: "gone", cause: "shutdown", detail: "" });
  }
  t.same([vm("v0").state, vm("v1").state], ["pending", "stopped"], "the other one has powered off by its own decision");
});

t.test("no VM is evicted while another may still take its capacity, or while nothing would place it", async (t) => {
  const booting = await evictOne((log) => {
    log.create("late");
    log.place("late", "n1");
  });
  const unscheduled = await evictOne((log) => void log.ok({ type: "setting.set", key: "scheduler.enabled", value: "off" }));
  for (const { vm } of [booting, unscheduled]) t.equal(vm("nvme").desired.power, "on");
});

t.test("the failover reserve does not hold back a VM that roost itself has stopped", async (t) => {
  const reserve = (log: CommandLog): void => {
    log.hello("n3", { memoryMib: 32 });
    log.ok({ type: "setting.set", key: "ha.tolerate", value: 1 });
  };
  const { log, leader, say } = await evictOne(reserve);
  const desire = (action: "start" | "shutdown"): Promise<void> => say("n1", { type: "vm.desire", vmId: "nvme", action, nodeId: null });
  const isAdmitted = (): boolean =>
    planWithReserve(log.state, { vms: ["nvme"], mode: "batch", kind: "start", scoring: null }, "seed").plan.placements.length > 0;
  log.done("nvme", "wait-for-power-off");
  await reconcileAll(leader(), 1);
  t.ok(isAdmitted(), "for a drain");
  await say("n1", { type: "cluster.shutdown", limitMs: 1_000 });
  log.ok({ type: "vm.desire", vmId: "nvme", action: "shutdown", nodeId: null }, { actor: "leader:n1" });
  await say("n1", { type: "cluster.start" });
  await desire("start");
  await say("n1", { type: "cluster.started", vms: ["nvme"] });
  t.ok(isAdmitted(), "for a cluster shutdown");
  await desire("shutdown");
  await desire("start");
  t.notOk(isAdmitted(), "but it does after its owner has stopped it");
});

/** A VM that is to run again keeps the definition that last ran, and a place. */
import t from "tap";
import { computeUsage, nodeUsage } from "../../../src/model/placement/capacity.ts";
import type { VmAction } from "../../../src/model/vm/lifecycle.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, pool } from "../log.ts";

const DISK = { ...diskIn("shared"), sizeBytes: 4_096 };
const CRASH = { kind: "gone", cause: "crashed", detail: "" } as const;

/** Each node has 4,096 MiB. */
function setUp(nodes = 2): CommandLog {
  const log = CommandLog.withNodes(nodes);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  return log;
}

function set(log: CommandLog, vmId: string, changes: Partial<VmDefinition>): void {
  const { definition, nextDefinition = definition } = log.vm(vmId);
  log.ok({ type: "vm.set", vmId, definition: { ...nextDefinition, ...changes } });
}

const desire = (vmId: string, action: VmAction): Command => ({ type: "vm.desire", vmId, action, nodeId: null });
const drain = (nodeId: string): Command => ({ type: "node.drain", nodeId, limitMs: 0, allowRestart: true, accepted: [], parallel: 1 });

function fail(log: CommandLog, nodeId: string): void {
  log.suspect(nodeId);
  log.ok({ type: "node.fence", nodeId, proof: { kind: "operator", nodeId, user: "root" } });
}

function plan({ state }: CommandLog, ...vms: string[]): Record<string, string> {
  const { placements, rejections } = planPlacements(state, { vms, mode: "batch", kind: "start", scoring: null }, "seed");
  return Object.fromEntries([
    ...placements.map((one) => [one.vmId, one.nodeId]),
    ...rejections.map((one) => [one.vmId, one.reasons[0]!.detail]),
  ]);
}

const UNPLANNED: Record<string, (log: CommandLog) => void> = {
  "a failover": (log) => fail(log, "n1"),
  "a crash": (log) => log.report("v", CRASH),
  "the host's shutdown": (log) => log.report("v", { kind: "gone", cause: "host", detail: "" }),
  "a drain": (log) => {
    log.ok(drain("n1"));
    log.ok({ type: "node.evict", nodeId: "n1", vmId: "v" });
    log.done("v", "wait-for-power-off");
  },
  "a cluster shutdown": (log) => {
    log.ok({ type: "cluster.shutdown", limitMs: 1_000 });
    log.ok(desire("v", "shutdown"));
    log.done("v", "wait-for-power-off");
  },
};

for (const [name, end] of Object.entries(UNPLANNED))
  t.test(`${name} keeps a change pending`, async (t) => {
    const log = setUp();
    log.running("v", "n1", { disks: [DISK] });
    set(log, "v", { memoryMib: 2_048 });
    end(log);
    const kept = { claim: null, definition: { memoryMib: 1_024 }, nextDefinition: { memoryMib: 2_048 } };
    t.equal(log.vm("v").booking?.memoryMib, name === "a failover" ? undefined : 1_024, "a place is booked, but not on a failed node");
    t.match(log.vm("v"), kept);
    set(log, "v", { labels: { a: "b" } });
    t.match(log.vm("v"), kept, "a label changes nothing about that");
    for (const id of ["n1", "n2"]) t.same(nodeUsage(log.state.usage, id), nodeUsage(computeUsage(log.state), id));
    t.same(log.replayed(3), log.state);
  });

t.test("a VM that stays off takes its changes, and gives up its place", async (t) => {
  const ends: Record<string, (log: CommandLog) => void> = {
    "its guest": (log) => log.report("v", { kind: "gone", cause: "shutdown", detail: "" }),
    "a stop after a crash": (log) => (log.report("v", CRASH), log.ok(desire("v", "shutdown"))),
    "a stop after a drain": (log) => (UNPLANNED["a drain"]!(log), log.ok(desire("v", "shutdown"))),
  };
  for (const [name, end] of Object.entries(ends)) {
    const log = setUp();
    log.running("v", "n1", { disks: [DISK] });
    set(log, "v", { memoryMib: 2_048 });
    end(log);
    const { state, definition, nextDefinition, booking } = log.vm("v");
    t.same([state, definition.memoryMib, nextDefinition, booking], ["stopped", 2_048, undefined, undefined], name);
    t.same(
      ["n1", "n2"].map((id) => nodeUsage(log.state.usage, id).memoryMib),
      [0, 0],
    );
  }
});

t.test("a restart that fails with its changes goes back, and releases nothing until they have run", async (t) => {
  const log = setUp(1);
  log.running("v", "n1", { memoryMib: 4_096, disks: [DISK, { ...DISK, target: "sda", bus: "sata" }] });
  const { id } = log.volume("v", "sda");
  set(log, "v", { memoryMib: 1_024, disks: [DISK] });
  log.ok(desire("v", "force-restart"));
  log.report("v", CRASH);
  log.place("v", "n1");
  log.create("rival");
  t.match(plan(log, "rival"), { rival: /not enough memory/ }, "the memory of the previous definition is kept");
  const taskId = log.head("v").id;
  log.done("v", "configure");
  log.sent("v");
  log.fails("v", "broken", "QEMU refuses that");
  log.done("v", "configure");
  t.match(log.state.tasks.get(taskId), { state: "failed", error: { code: "change-failed" } });
  t.match(JSON.stringify(log.state.tasks.get(taskId)?.error), "QEMU refuses that");
  t.match(log.vm("v"), { state: "pending", failures: 0, definition: { memoryMib: 4_096 }, nextDefinition: { memoryMib: 1_024 } });
  t.same([log.state.volumes.get(id)?.vmId, plan(log, "v")], ["v", { v: "n1" }]);

  log.place("v", "n1");
  log.done("v", "power-on");
  log.ok(desire("v", "force-restart"));
  log.done("v", "power-off");
  log.place("v", "n1");
  log.done("v", "power-on");
  t.match(log.state.volumes.get(id), { vmId: null, removed: { vm: "v" } });
  t.same(plan(log, "rival"), { rival: "n1" });
  t.same(log.replayed(3), log.state);
});

t.test("a trial also ends with its node, and if no node takes it", async (t) => {
  const ends: Record<string, (log: CommandLog) => void> = {
    node: (log) => (log.place("v", "n1"), fail(log, "n1")),
    scheduler: (log) => {
      const reasons = [{ code: "memory", nodes: 1, detail: "n1: full" }];
      log.ok({ type: "vm.place", placements: [], rejections: [{ vmId: "v", generation: log.vm("v").generation, reasons }] });
    },
  };
  for (const [name, end] of Object.entries(ends)) {
    const log = setUp();
    log.running("v", "n1", { disks: [DISK] });
    set(log, "v", { cpus: 2 });
    log.ok(desire("v", "force-restart"));
    log.done("v", "power-off");
    end(log);
    t.match(log.vm("v"), { definition: { cpus: 1 }, nextDefinition: { cpus: 2 }, desired: { power: "on" } }, name);
    t.match([...log.state.tasks.values()].slice(-2), [{ state: "failed", error: { code: "change-failed" } }, { state: "waiting" }]);
  }
});

t.test("a pending VM cannot take the place of one that restarts", async (t) => {
  const log = setUp(1);
  for (const id of ["a", "b"]) log.running(id, "n1", { memoryMib: 2_048 });
  log.create("rival");
  for (const id of ["a", "b"]) log.report(id, CRASH);
  t.match(log.place("rival", "n1").refused, [{ code: "memory" }]);
  t.match(plan(log, "rival", "a", "b"), { rival: /not enough memory/, a: "n1", b: "n1" });
  const placements = ["a", "b"].map((vmId) => ({ vmId, nodeId: "n1", generation: log.vm(vmId).generation }));
  t.same(log.ok({ type: "vm.place", placements, rejections: [] }).ids, ["a", "b"], "one command places both on the full node");
});

t.test("a restart that has to move books the other node while its guest shuts down", async (t) => {
  const log = setUp();
  for (const id of ["v", "neighbor"]) log.running(id, "n1", { memoryMib: 2_048 });
  set(log, "v", { memoryMib: 4_096 });
  log.ok(desire("v", "restart"));
  log.create("rival");
  t.match(log.place("rival", "n2").refused, [{ code: "memory" }]);
  log.ok(desire("v", "force-shutdown"));
  t.same(log.place("rival", "n2").ids, ["rival"], "a stop ends the booking");
});

t.test("a drain books the place of a whole same-node group, until it is cancelled", async (t) => {
  const log = setUp();
  for (const id of ["a", "b"]) log.running(id, "n1", { memoryMib: 2_048, disks: [DISK] });
  const target = { kind: "vms", rule: "same-node" } as const;
  const row = { id: "p", name: "p", enabled: true, members: ["a", "b"], strength: "must" as const, weight: 0, target, revision: 1 };
  log.state.write({ table: "policies", key: "p", row });
  log.ok(drain("n1"));
  log.ok({ type: "node.evict", nodeId: "n1", vmId: "a" });
  t.same(
    ["a", "b"].map((id) => log.vm(id).booking?.nodeId),
    ["n2", "n2"],
  );
  const { placements } = planPlacements(log.state, { vms: ["b"], mode: "batch", kind: "migrate", scoring: null }, "seed");
  t.same(placements, [{ vmId: "b", nodeId: "n2" }], "its own booking is not in its way");
  log.ok({ type: "node.undrain", nodeId: "n1", why: "test" });
  t.equal(log.vm("b").booking, undefined);
});

t.test("a disabled node refuses only VMs that are new to it", async (t) => {
  const log = setUp(1);
  log.running("crashed", "n1", { disks: [DISK] });
  log.running("stopped", "n1", { disks: [diskIn("local")] });
  log.ok({ type: "node.enable", nodeId: "n1", enabled: false });
  log.report("crashed", CRASH);
  log.report("stopped", { kind: "gone", cause: "shutdown", detail: "" });
  log.ok(desire("stopped", "start"));
  log.create("new");
  t.match(plan(log, "new", "crashed", "stopped"), { new: /disabled/, crashed: /^n1$/, stopped: /^n1$/ });
});

t.test("the reason for a pending VM comes from the node that matters", async (t) => {
  const log = setUp(3);
  log.running("v", "n3", { disks: [diskIn("local")] });
  log.report("v", CRASH);
  log.create("new", { disks: [diskIn("local")] });
  log.state.write({ table: "pools", key: "p-local", row: { ...log.state.pools.get("p-local")!, nodeIds: ["n3"] } });
  log.hello("n3", { pools: [{ poolId: "p-local", available: false, problem: "no marker", totalBytes: 1, freeBytes: 1 }] });
  t.match(plan(log, "v", "new"), { v: /^n3: .*no marker/, new: /^n3: .*no marker/ });
  log.suspect("n1");
  t.match(plan(log, "v"), { v: /^n3: .*no marker/ });
});

t.test("a same-node group fails over whole or waits, unless a member could run nowhere else", async (t) => {
  const recover = (second: Partial<VmDefinition>, neighborMib: number): string[] => {
    const log = setUp();
    log.running("a", "n1", { memoryMib: 1_024, disks: [DISK] });
    log.running("between", "n1", { memoryMib: 512, disks: [DISK] });
    log.running("b", "n1", { memoryMib: 1_024, disks: [DISK], ...second });
    log.running("neighbor", "n2", { memoryMib: neighborMib });
    const target = { kind: "vms", rule: "same-node" } as const;
    const row = { id: "p", name: "p", enabled: true, members: ["a", "b"], strength: "must" as const, weight: 0, target, revision: 1 };
    log.state.write({ table: "policies", key: "p", row });
    fail(log, "n1");
    const { placements } = planPlacements(log.state, { vms: ["a", "between", "b"], mode: "batch", kind: "recover", scoring: null }, "seed");
    return placements.map(({ vmId }) => vmId).toSorted();
  };
  t.same(recover({}, 2_048), ["a", "b"]);
  t.same(recover({}, 2_560), ["between"]);
  t.same(recover({ disks: [diskIn("local")] }, 2_560), ["a", "between"]);
});

t.test("a node must be able to address a VM's maximum memory", async (t) => {
  const log = setUp();
  log.hello("n1", { addressBits: 39 });
  log.hello("n2", { addressBits: 46, memoryMib: 1_024 });
  for (const id of ["a", "b"]) log.create(id, { maxMemoryMib: 500 * 1_024 });
  log.create("small", { maxMemoryMib: 448 * 1_024 });
  t.match(plan(log, "a", "b", "small"), { a: /^n2$/, b: /^n1: .*39 address bits/, small: /^n1$/ });
});

t.test("a restart that removes the last local disk stays on its node until that is released", async (t) => {
  const log = setUp();
  log.running("v", "n1", { disks: [DISK, { ...diskIn("local"), target: "sda", bus: "sata" }] });
  set(log, "v", { disks: [DISK] });
  log.ok(desire("v", "force-restart"));
  log.report("v", CRASH);
  t.match(log.place("v", "n2").refused, [{ code: "home-node" }]);
});

t.test("a pending local volume keeps a crashed VM on its node, and a failover leaves it there", async (t) => {
  const setUpPending = (): CommandLog => {
    const log = setUp();
    log.running("v", "n1", { disks: [DISK] });
    log.ok({ type: "volume.create", id: "data", name: "data", vdc: "default", pool: "local", nodeId: "n1", sizeBytes: 512, format: "raw" });
    log.done("data", "create-volume");
    log.ok({ type: "volume.attach", volumeId: "data", vmId: "v", bus: "sata", readonly: false });
    set(log, "v", { cpus: 2 });
    return log;
  };
  const crashed = setUpPending();
  crashed.report("v", CRASH);
  t.match(crashed.place("v", "n2").refused, [{ code: "home-node" }]);
  const log = setUpPending();
  fail(log, "n1");
  log.place("v", "n2");
  t.match(log.vm("v"), { claim: { nodeId: "n2" }, nextDefinition: { cpus: 2, disks: { length: 1 } } });
  t.match(log.state.volumes.get("data"), { vmId: null, nodeId: "n1" });
  t.same(log.replayed(3), log.state);
});

t.test("bookings on a node that has shrunk do not keep each other from starting", async (t) => {
  const log = setUp(1);
  for (const id of ["a", "b"]) log.running(id, "n1", { memoryMib: 2_048 });
  for (const id of ["a", "b"]) log.report(id, CRASH);
  log.hello("n1", { memoryMib: 3_000 });
  const reasons = [{ code: "memory", nodes: 1, detail: "n1: full" }];
  log.ok({
    type: "vm.place",
    placements: [],
    rejections: ["a", "b"].map((vmId) => ({ vmId, generation: log.vm(vmId).generation, reasons })),
  });
  t.same(log.place("a", "n1").ids, ["a"]);
});

t.test("a guest that obeys a drain late keeps its change pending, and gets a place on another node", async (t) => {
  const log = setUp();
  log.running("v", "n1", { disks: [DISK] });
  set(log, "v", { memoryMib: 2_048 });
  log.ok(drain("n1"));
  log.ok({ type: "node.evict", nodeId: "n1", vmId: "v" });
  log.done("v", "shutdown");
  log.sent("v");
  log.fails("v", "timeout");
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  t.match(log.vm("v"), { definition: { memoryMib: 1_024 }, nextDefinition: { memoryMib: 2_048 }, booking: { nodeId: "n2" } });
});

t.test("a disabled node takes its VMs back after it was fenced", async (t) => {
  const log = setUp();
  for (const id of ["running", "crashed", "stopped"]) log.running(id, "n2", { disks: [DISK], requirements: 'name = "n2"' });
  log.ok({ type: "node.enable", nodeId: "n2", enabled: false });
  log.report("crashed", CRASH);
  log.report("stopped", { kind: "gone", cause: "shutdown", detail: "" });
  fail(log, "n2");
  log.hello("n2", { bootId: "second" });
  log.ok(desire("stopped", "start"));
  t.equal(log.state.nodes.get("n2")?.state, "disabled");
  t.match(plan(log, "running", "crashed", "stopped"), { running: /^n2$/, crashed: /^n2$/, stopped: /^n\d: / });
});

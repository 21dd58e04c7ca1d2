/** Changing a VM: what it takes at once, what waits for its next start, and what is refused. */
import t from "tap";
import { chooseMachineType, countSockets } from "../../../src/model/vm/machine-layout.ts";
import { listVmFirewalls } from "../../../src/model/network/firewall.ts";
import type { Node } from "../../../src/model/node/node.ts";
import { checkPlacement } from "../../../src/model/placement/constraints.ts";
import { sumHolds, nodeUsage, computeUsage } from "../../../src/model/placement/capacity.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { formatText } from "../../../src/model/messages/format.ts";
import { mentions } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, pool } from "../log.ts";
import { createFirewall, createNetwork, createVdc, deleteResource } from "../../support/cluster/commands.ts";
import { getGuest } from "../../../src/model/vm/guest.ts";

const lan = { id: "lan-id", name: "lan", base: "10.0.0.0", size: 250, prefix: 23, mtu: 1_450 };
const onLan = { network: "lan", bridge: "", mac: "", model: "virtio" } as const;
const GIB = 2 ** 30;

function cluster(): CommandLog {
  const log = CommandLog.withNodes(2, { bridges: ["roost1"] });
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  log.ok(createNetwork(lan));
  return log;
}

/** What the VM shall be: what it was asked to be so far, with these changes. */
function to(log: CommandLog, vmId: string, changes: Partial<VmDefinition>, revision?: number): Command<"vm.set"> {
  const { definition, nextDefinition = definition } = log.vm(vmId);
  return { type: "vm.set", vmId, definition: { ...nextDefinition, ...changes }, ...(revision === undefined ? {} : { revision }) };
}

t.test("a running VM is not given a machine that QEMU would refuse at its next start", async (t) => {
  const cases: [field: string, changes: Partial<VmDefinition>][] = [
    ["cpus", { cpus: 256 }],
    ["machine-type", { machineType: "pc-q35-2.4" }],
    ["max-memory", { maxMemoryMib: 2 ** 20 }],
  ];
  for (const [field, changes] of cases) {
    const log = cluster();
    log.running("v", "n1");
    t.match(log.apply(to(log, "v", changes)).outcome, { fault: { violations: [{ field }] } });
    log.ok(to(log, "v", { maxMemoryMib: 2 ** 20, cpu: { model: "host", features: [] } }));
  }
});

t.test("an update of a stopped VM applies at once", async (t) => {
  const log = cluster();
  log.create("v", {}, "off");
  log.ok(to(log, "v", { memoryMib: 2_048, name: "web", disks: [{ ...diskIn("local"), sizeBytes: GIB }] }));
  t.match(log.vm("v"), { definition: { memoryMib: 2_048, name: "web" }, underHa: false, warnings: [{ code: "unprotected-local-pool" }] });
  t.notOk("nextDefinition" in log.vm("v"));
  t.equal(log.state.vmIdByName.get("web"), "v");
  t.match(log.volume("v"), { state: "planned", pool: "local", vmId: "v" });
  log.ok(to(log, "v", { disks: [] }));
  t.equal(log.state.volumes.size, 0, "a disk that was never made can go");
  t.same(log.replayed(3), log.state);
});

t.test("a running VM applies live changes at once, and the rest at its next start", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  const { memoryMib } = log.vm("v").definition;
  log.ok(to(log, "v", { memoryMib: memoryMib + 512, labels: { env: "prod" } }));
  t.match(log.vm("v"), {
    state: "running",
    definition: { memoryMib, labels: { env: "prod" } },
    nextDefinition: { memoryMib: memoryMib + 512 },
  });
  t.match(log.events.at(-1), {
    kind: "vm.changed",
    message: { code: "vm-changed", values: { fields: ["memory", "labels"], pending: ["memory"] } },
  });
  // Both definitions change with what holds at once.
  log.ok({ type: "vm.protect", vmId: "v", protected: true });
  log.ok(to(log, "v", { labels: {} }));
  t.match(log.vm("v"), {
    definition: { protected: true, labels: {} },
    nextDefinition: { protected: true, labels: {}, memoryMib: memoryMib + 512 },
  });
  // A node that dies loses nothing of it: the change stays pending.
  log.suspect("n1");
  log.ok({ type: "node.fence", nodeId: "n1", proof: { kind: "operator", nodeId: "n1", user: "root" } });
  t.match(log.vm("v"), { state: "recovering", definition: { memoryMib, protected: true } });
  t.match(log.vm("v").nextDefinition, { memoryMib: memoryMib + 512 });
  t.same(log.replayed(3), log.state);
});

t.test("a renamed VM stays behind the firewalls that name it", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  log.ok(createFirewall({ name: "f", vms: ["a", "v"], allow: ["tcp/22"] }));
  log.ok(to(log, "v", { name: "web" }));
  t.equal(listVmFirewalls(log.state, log.vm("v").definition).length, 1);
  t.same(log.state.firewalls.get("f")?.vms, ["a", "web"]);
});

t.test("reverting a pending change leaves no restart pending", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  const { cpus } = log.vm("v").definition;
  log.ok(to(log, "v", { cpus: cpus + 1 }));
  t.equal(log.vm("v").nextDefinition?.cpus, cpus + 1);
  log.ok(to(log, "v", { cpus }));
  t.notOk("nextDefinition" in log.vm("v"));
});

t.test("a restart that is cancelled after the guest was asked still brings the VM back", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  log.ok(to(log, "v", { cpus: 2 }));
  log.ok({ type: "vm.desire", vmId: "v", action: "restart", nodeId: null });
  log.done("v", "shutdown");
  log.ok({ type: "task.cancel", taskId: log.head("v").id });
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  t.match(log.vm("v"), { state: "pending", desired: { power: "on" } });
});

t.test("a restart applies pending changes, however the guest shuts down", async (t) => {
  for (const end of ["answer", "report"] as const) {
    const log = cluster();
    log.running("v", "n1");
    log.ok(to(log, "v", { cpus: 2 }));
    log.ok({ type: "vm.desire", vmId: "v", action: "restart", nodeId: null });
    if (end === "report") log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
    else {
      log.done("v", "shutdown");
      log.done("v", "wait-for-power-off");
    }
    t.match(log.vm("v"), { state: "pending", claim: null, desired: { power: "on" }, definition: { cpus: 2 } }, end);
    t.notOk("restartsAfterStop" in log.vm("v"));
    t.match(log.state.tasks.get([...log.state.tasks.keys()].at(-1) ?? ""), { action: "deploy", state: "waiting" }, "it starts again");
    t.same(log.replayed(3), log.state);
  }
  const forced = cluster();
  forced.running("v", "n1");
  forced.ok(to(forced, "v", { cpus: 2 }));
  forced.ok({ type: "vm.desire", vmId: "v", action: "force-restart", nodeId: null });
  // Whoever wants it off meanwhile is obeyed.
  forced.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  forced.done("v", "power-off");
  t.match(forced.vm("v"), { state: "stopped", definition: { cpus: 2 } });
});

t.test("the second of two concurrent updates gets a conflict", async (t) => {
  const log = cluster();
  log.create("v", {}, "off");
  const { revision } = log.vm("v");
  const second = to(log, "v", { cpus: 3 }, revision);
  log.ok(to(log, "v", { memoryMib: 2_048 }, revision));
  t.match(log.refused(second), { kind: "conflict", code: "revision-mismatch", reason: mentions("v") });
  const seen = log.vm("v").revision;
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.ok(to(log, "v", { cpus: 3 }, seen));
  t.equal(log.vm("v").definition.cpus, 3, "a start meanwhile is no change of the definition");
  const before = log.vm("v").revision;
  log.ok({ type: "vm.protect", vmId: "v", protected: true });
  t.match(log.refused(to(log, "v", { protected: undefined } as object, before)), { kind: "conflict" });
});

const disk = { ...diskIn("shared"), sizeBytes: GIB };
const iso = {
  ...disk,
  source: "shared/a.iso",
  sizeBytes: null,
  clone: false,
  format: "raw",
  target: "sda",
  bus: "sata",
  device: "cdrom",
  readonly: true,
} as const;

/** The node does what it was asked to do to a running VM's devices. */
function plug(log: CommandLog, vmId: string, left: string[] = []): void {
  log.sent(vmId);
  const { id: taskId, jobs } = log.head(vmId);
  const nodeId = log.vm(vmId).claim?.nodeId ?? "";
  const key = { taskId, path: "0", attempt: jobs[0]?.attempt ?? 0, nodeId };
  log.ok({ type: "task.begin", ...key, run: "r1", afterRun: null }, { origin: nodeId });
  const { generation } = log.vm(vmId);
  log.ok({ type: "task.answer", ...key, generation, outcome: { ok: true }, steps: [], left }, { origin: nodeId });
}

t.test("disks are added to and removed from a running VM, and removed ones go to the trash", async (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [disk, iso] });
  t.match(log.refused(to(log, "v", { disks: [{ ...disk, source: "shared/x.raw" }] })), {
    violations: [{ field: "disks[0]", message: /^vda already exists/ }],
  });
  const more = { ...disk, target: "vdb" };
  const other = { ...iso, source: "shared/b.iso" };
  log.ok(to(log, "v", { disks: [disk, more, other] }));
  const { id, file, state } = log.volume("v", "vdb");
  t.equal(state, "planned");
  t.same(
    [log.state.volumes.find("byFile", "shared/a.iso").length, log.state.volumes.find("byFile", "shared/b.iso").length],
    [1, 1],
    "both are in use",
  );
  t.match(log.refused(deleteResource("pool", "p-shared")), { kind: "precondition" });
  plug(log, "v");
  t.match(log.vm("v"), { definition: { disks: [disk, more, other] } });
  t.match(log.content("v"), { vda: Number, vdb: Number });
  t.notOk("nextDefinition" in log.vm("v") || "plugging" in log.vm("v"));
  t.same([log.state.volumes.find("byFile", "shared/a.iso").length, log.state.volumes.find("byFile", "shared/b.iso").length], [0, 1]);

  log.ok(to(log, "v", { disks: [disk] }));
  plug(log, "v", ["vdb"]);
  t.match(log.vm("v"), { definition: { disks: [disk, more] }, nextDefinition: { disks: [disk] } }, "the guest did not let go of it");
  t.match(log.volume("v", "vdb"), { vmId: "v", state: "ready" });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const removed = { vmId: null, state: "ready", removed: { vm: "v", atMs: Number }, vdc: "default" };
  t.match(log.state.volumes.get(id), removed);
  t.notOk(Object.hasOwn(log.content("v"), "vdb"));
  t.equal(log.state.vdcUsage("default").diskBytes, 2 * GIB, "what is in the trash counts");

  // Its data are there for whoever wants them back, and then nothing deletes them.
  log.ok(to(log, "v", { disks: [disk, { ...more, target: "vdc", source: `shared/${file}`, sizeBytes: null, clone: false }] }));
  t.notOk("removed" in log.state.volumes.get(id)!);
  t.same(log.replayed(3), log.state);
});

t.test("an update cannot displace the disk whose pool stores the firmware settings", (t) => {
  const log = CommandLog.withNodes(1, { firmwares: ["uefi"] });
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  log.running("v", "n1", { disks: [disk], firmware: "uefi" });
  const more = { ...diskIn("local"), target: "vdb" };
  for (const disks of [[more, disk], [more]])
    t.match(log.refused(to(log, "v", { disks })), {
      violations: [{ field: "disks", message: /firmware or TPM state is stored in pool shared/ }],
    });
  log.ok(to(log, "v", { disks: [disk, more] }));
  t.end();
});

t.test("a running VM that gets a local disk has a warning, and waits for its node after a failure", (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [disk] });
  log.ok(to(log, "v", { disks: [disk, { ...diskIn("local"), target: "vdb" }] }));
  plug(log, "v");
  t.match(log.vm("v"), { underHa: true, warnings: [{ code: "unprotected-local-pool", values: { pools: ["local"] } }] });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  t.match(log.vm("v"), { underHa: false, homeNodeId: "n1" });
  t.end();
});

t.test("an interrupted device change releases nothing that the VM may still be using", async (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [disk], nics: [onLan] });
  log.ok(to(log, "v", { disks: [disk, { ...disk, target: "vdb" }], nics: [...log.vm("v").definition.nics, onLan] }));
  t.equal(log.sent("v"), "reconfigure");
  // Somebody has changed his mind meanwhile: a second task takes them away again.
  const { definition } = log.vm("v");
  log.ok(to(log, "v", { disks: definition.disks, nics: definition.nics }));
  t.equal(log.state.leases.size, 2);
  t.match(log.volume("v", "vdb"), { vmId: "v", state: "ready" });
  t.equal([...log.state.tasks.values()].filter(({ action, endedAtMs }) => action === "reconfigure" && endedAtMs === null).length, 2);
  log.suspect("n1");
  log.ok({ type: "node.fence", nodeId: "n1", proof: { kind: "operator", nodeId: "n1", user: "root" } });
  t.match(log.vm("v"), { state: "recovering", definition });
  t.notOk("plugging" in log.vm("v"));
  t.equal(log.state.leases.size, 1);
  t.match(
    [...log.state.volumes.values()].filter(({ vmId }) => vmId === null),
    [{ removed: { vm: "v" } }],
    "its node may have made it",
  );
  t.same(log.replayed(3), log.state);
});

t.test("a disk can grow, which counts at once, and never shrinks", async (t) => {
  const log = cluster();
  const disk = { ...diskIn("shared"), sizeBytes: 2 * GIB };
  const sized = (sizeBytes: number | null) => to(log, "v", { disks: [{ ...disk, sizeBytes }] });
  log.create("v", { disks: [disk] }, "off");
  log.ok(sized(GIB));
  t.equal(log.state.vdcUsage("default").diskBytes, GIB, "it was never made, so it can have any size");
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.running("v", "n1", { disks: [disk] });
  log.ok(sized(4 * GIB));
  t.match(log.vm("v"), { definition: { disks: [{ sizeBytes: 2 * GIB }] }, nextDefinition: { disks: [{ sizeBytes: 4 * GIB }] } });
  t.equal(log.state.vdcUsage("default").diskBytes, 4 * GIB);
  for (const less of [GIB, null])
    t.match(log.refused(sized(less)), { violations: [{ field: "disks[0].size", message: "expected 2GiB or more: a disk can only grow" }] });
  log.ok(sized(2 * GIB));
  t.equal(log.state.vdcUsage("default").diskBytes, 2 * GIB, "it had not grown yet");
});

t.test("a VM keeps its addresses, gets new ones at once, and releases old ones once they are unused", async (t) => {
  const log = cluster();
  log.running("v", "n1", { nics: [onLan] });
  const [first] = log.vm("v").definition.nics;
  log.ok(to(log, "v", { nics: [first!, onLan] }));
  t.match(log.vm("v").nextDefinition?.nics, [first, { ip: "10.0.0.2", mac: "02:00:0a:00:00:02", bridge: "roost1" }]);
  const second = log.vm("v").nextDefinition!.nics[1]!;
  log.ok(to(log, "v", { nics: [second] }));
  t.same([...log.state.leases.keys()].toSorted(), ["10.0.0.1", "10.0.0.2"], "the guest still uses the first");
  t.match(log.refused(to(log, "v", { nics: [second, second] })), { violations: [{ field: "nics[1].ip" }] });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  t.same([...log.state.leases.keys()], ["10.0.0.2"]);
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.done("v", "unconfigure");
  t.equal(log.state.leases.size, 0);
});

t.test("an update is refused if the VM could not start again, the name is taken, or a quota is exceeded", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  log.create("w", {}, "off");
  t.match(log.refused(to(log, "v", { memoryMib: 10_000_000 })), {
    kind: "precondition",
    code: "no-suitable-node",
    reason: mentions("v", "n1, n2: not enough memory (needs 9.5 TiB"),
  });
  t.match(log.refused(to(log, "v", { name: "w" })), { kind: "exists", name: "w" });
  t.match(log.refused(to(log, "v", { vdc: "shop" })), {
    violations: [{ field: "vdc", message: "VM v is in vdc default, not in shop" }],
  });
  log.ok(createVdc("shop", { cpus: 3 }));
  log.running("x", "n1", { vdc: "shop", cpus: 1 });
  t.match(log.refused(to(log, "x", { cpus: 4 })), { kind: "exhausted", reason: /CPUs: 3 requested, 1 of 3 used/ });
  log.ok(to(log, "x", { cpus: 3 }));
  t.equal(log.state.vdcUsage("shop").cpus, 3, "what it starts with next is kept for it");
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  t.match(log.refused(to(log, "v", { cpus: 2 })), { code: "vm-being-deleted", reason: mentions("v") });
});

t.test("a pending size counts from the restart on", (t) => {
  const log = cluster();
  log.running("v", "n1");
  const { memoryMib, cpus } = log.vm("v").definition;
  log.ok(to(log, "v", { memoryMib: memoryMib + 512, cpus: cpus + 1 }));
  t.match(nodeUsage(log.state.usage, "n1"), { memoryMib, cpus });
  log.ok({ type: "vm.desire", vmId: "v", action: "restart", nodeId: null });
  t.match(nodeUsage(log.state.usage, "n1"), { memoryMib: memoryMib + 512, cpus: cpus + 1 });
  t.match(sumHolds(log.state, "n1"), { memoryMib: memoryMib + 512, cpus: cpus + 1 });
  log.ok(to(log, "v", { memoryMib: memoryMib - 1, cpus }));
  t.match(nodeUsage(log.state.usage, "n1"), { memoryMib, cpus }, "a smaller one counts when it holds");
  t.same(log.state.usage, computeUsage(log.state));
  t.end();
});

/** The node's report about the devices of `v`. */
function devicesReport(log: CommandLog, changes: Partial<Command<"vm.devices">>): Command<"vm.devices"> {
  const { generation, revision } = log.vm("v");
  return { type: "vm.devices", vmId: "v", generation, revision, missing: [], ...changes };
}

t.test("a disk that the guest releases after its removal was cancelled is reattached", async (t) => {
  const log = cluster();
  const disks = [disk, { ...disk, target: "vdb" }];
  log.running("v", "n1", { disks });
  const { generation } = log.vm("v");
  log.ok(to(log, "v", { disks: [disk] }));
  log.ok({ type: "vm.unplugs", vmId: "v", generation, devices: ["vdb", "unknown"] }, { origin: "n1" });
  plug(log, "v", ["vdb"]);
  t.equal(log.volume("v", "vdb").removed, undefined, "QEMU still has it open");
  log.ok(to(log, "v", { disks }));
  t.same(getGuest(log.vm("v")).pendingUnplugs, ["vdb"]);
  log.refused(devicesReport(log, { missing: ["vdb"] }), { origin: "n2" });
  log.ok(devicesReport(log, { missing: ["vdb"], revision: 1 }), { origin: "n1" });
  t.equal(getGuest(log.vm("v")).detachedDevices, undefined, "a stale report is ignored");
  log.ok(devicesReport(log, { missing: ["vdb"] }), { origin: "n1" });
  t.same([getGuest(log.vm("v")).pendingUnplugs, getGuest(log.vm("v")).detachedDevices], [undefined, ["vdb"]]);
  t.ok(log.events.some(({ kind }) => kind === "vm.device-released"));
  t.match(log.refused({ type: "vm.migrate", vmId: "v", nodeId: "n2", generation, why: "" }), { reason: /has detached vdb/ });
  plug(log, "v");
  t.equal(getGuest(log.vm("v")).detachedDevices, undefined);
  t.equal(log.volume("v", "vdb").removed, undefined);
  t.same(log.replayed(3), log.state);
});

t.test("a VM keeps its machine type and its sockets", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  const layout = { machineType: "pc-i440fx-7.2", addresses: [{ device: "memballoon", address: "00:04.0" }] };
  log.refused(devicesReport(log, { layout: { ...layout, machineType: "pc,kernel=/etc/shadow" } }), { origin: "n1" });
  log.ok(devicesReport(log, { layout }), { origin: "n1" });
  const vm = log.vm("v");
  const node = (id: string, ...versions: string[]): Node => {
    const row = log.state.nodes.get(id)!;
    return { ...row, info: { ...row.info!, machineTypes: versions.map((version) => `pc-i440fx-${version}`) } };
  };
  t.match(checkPlacement(log.state, vm, node("n2", "7.1"), { usage: log.state.usage }), { detail: /machine type pc-i440fx-7\.2/ });
  const nodes = new Map([node("n1", "10.0", "10.1", "7.2"), node("n2", "10.0", "7.2")].map((one) => [one.id, one]));
  const next = (changes: Partial<VmDefinition>) =>
    chooseMachineType({ nodes }, { ...vm, claim: null, definition: { ...vm.definition, ...changes } });
  t.same([next({}), next({ machineType: "latest" }), next({ firmware: "uefi" })], ["pc-i440fx-7.2", "pc-i440fx-10.0", null]);
  t.equal(countSockets(vm), 1);
});

t.test("vCPUs and memory are added to a running VM if its node has the capacity", async (t) => {
  const log = cluster();
  const total = log.state.nodes.get("n1")!.info!.memoryMib;
  const reserved = (): number => nodeUsage(log.state.usage, "n1").memoryMib;
  log.running("v", "n1", { cpus: 1, maxCpus: 4, memoryMib: 128, maxMemoryMib: total });
  log.ok(to(log, "v", { cpus: 2, memoryMib: 256 }));
  const event = log.events.findLast(({ kind }) => kind === "vm.changed");
  t.match(formatText(event?.message), /^changed cpus \(\d+ → \d+\), memory \(\w+ → \w+\)$/, "no restart is pending");
  log.sent("v");
  t.equal(reserved(), 256);
  plug(log, "v", ["cpus"]);
  t.match(log.vm("v"), { definition: { cpus: 1, memoryMib: 256 }, nextDefinition: { cpus: 2 } });

  log.ok(to(log, "v", { memoryMib: 512 }));
  log.sent("v");
  log.ok(to(log, "v", { memoryMib: 384 }));
  t.equal(reserved(), 512, "the node may already have added it");
  log.fails("v");
  log.ok(to(log, "v", { cpus: 3 }));
  plug(log, "v");
  t.match(log.vm("v"), { definition: { cpus: 3, memoryMib: 512 }, nextDefinition: { memoryMib: 384 } });

  log.running("w", "n1", { memoryMib: total / 2 });
  t.match(log.refused(to(log, "v", { memoryMib: total / 2 + 128 })), {
    code: "node-unsuitable",
    reason: mentions("v", "n1: not enough memory"),
  });
  t.same(log.replayed(3), log.state);
});

t.test("a running VM gets a larger CPU share only if its node has the capacity", async (t) => {
  const log = cluster();
  const { cpus } = log.state.nodes.get("n1")!.info!;
  log.ok({ type: "setting.set", key: "scheduler.cpuRatio", value: 1 });
  log.running("v", "n1", { cpus: 2, cpuShare: 0.5 });
  log.running("w", "n1", { cpus: cpus - 1 });
  log.ok(to(log, "v", { cpuShare: 1 }));
  t.match(log.refused(to(log, "v", { cpuShare: 1.5 })), { code: "node-unsuitable", reason: mentions("v", "n1: not enough vCPUs") });
});

t.test("limits apply at once, also while a hot plug is under way", async (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [disk] });
  const limited = (iops: number): VmDefinition["disks"] => [{ ...disk, limits: { iops } }];
  t.same(log.ok(to(log, "v", { disks: limited(1) })).taskIds, []);
  log.ok(to(log, "v", { nics: [onLan] }));
  log.sent("v");
  log.ok(to(log, "v", { disks: limited(2) }));
  log.done("v", "reconfigure");
  t.match(log.vm("v").definition, { disks: limited(2), nics: { length: 1 } });
  t.notOk("nextDefinition" in log.vm("v"));
});

t.test("a start during a restart does not leave the VM stopped", async (t) => {
  const log = cluster();
  log.running("v", "n1");
  log.ok(to(log, "v", { cpus: 2 }));
  log.ok({ type: "vm.desire", vmId: "v", action: "restart", nodeId: null });
  log.done("v", "shutdown");
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.done("v", "wait-for-power-off");
  t.match(log.vm("v"), { state: "pending", desired: { power: "on" } });
});

t.test("what waits for a restart keeps its place, and a new disk does not count as written", async (t) => {
  const log = cluster();
  const [vdb, vdc] = ["vdb", "vdc"].map((target) => ({ ...disk, target }));
  log.running("v", "n1", { disks: [disk, vdb!] });
  log.ok(to(log, "v", { disks: [{ ...disk, serial: "root" }, vdb!, vdc!] }));
  plug(log, "v", ["vda", "vdc"]);
  t.match(log.vm("v").definition.disks, [{ target: "vda" }, { target: "vdb" }]);
  t.same(Object.keys(log.content("v")), ["vda", "vdb"]);
});

t.test("a copy that waits to replace a file used in place does not count as written", async (t) => {
  const log = cluster();
  const inPlace = { ...disk, target: "vdb", source: "shared/data.raw", sizeBytes: null, clone: false };
  log.running("v", "n1", { disks: [disk, inPlace] });
  log.ok(to(log, "v", { disks: [disk, { ...inPlace, clone: true }] }));
  plug(log, "v", ["vdb"]);
  t.same(Object.keys(log.content("v")), ["vda"]);
});

t.test("a VM does not migrate away from a local file that it gets at its next start", async (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [disk] });
  const local = { ...disk, pool: "local", source: "local/data.raw", sizeBytes: null, clone: false, target: "sdb", bus: "sata" } as const;
  log.ok(to(log, "v", { disks: [disk, local] }));
  plug(log, "v", ["sdb"]);
  const { generation } = log.vm("v");
  t.match(log.refused({ type: "vm.migrate", vmId: "v", nodeId: "n2", generation, why: "" }), { reason: /local\/data\.raw/ });
});

t.test("a restart that the guest ignored a day ago does not start it again", async (t) => {
  const log = cluster();
  log.running("v", "n1", { restart: "never" });
  log.ok(to(log, "v", { cpus: 2 }));
  log.ok({ type: "vm.desire", vmId: "v", action: "restart", nodeId: null });
  log.done("v", "shutdown");
  log.sent("v");
  log.fails("v", "timeout");
  log.nowMs += 86_400_000;
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  t.equal(log.vm("v").state, "stopped");
});

t.test("a size that a start could not provide is withdrawn", async (t) => {
  const log = cluster();
  log.create("v", { disks: [{ ...disk, sizeBytes: 900 * GIB }] });
  log.place("v", "n1");
  log.sent("v");
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt } = jobs.find(({ state }) => state === "sent")!;
  const key = { taskId, path, attempt, nodeId: "n1", generation: log.vm("v").generation };
  const refusedDisks = [{ target: "vda", sizeBytes: GIB, reason: "the pool is full" }];
  log.ok({ type: "task.answer", ...key, outcome: { ok: true }, steps: [], refusedDisks }, { origin: "n1" });
  t.equal(log.vm("v").definition.disks[0]?.sizeBytes, GIB);
  t.equal(log.state.vdcUsage("default").diskBytes, GIB);
});

t.test("a hot-add stays pending if another VM has taken the capacity since it was requested", async (t) => {
  const log = cluster();
  log.running("v", "n1", { maxMemoryMib: 4_096 });
  log.ok(to(log, "v", { memoryMib: 4_096 }));
  log.running("w", "n1");
  plug(log, "v");
  t.match(log.vm("v"), { definition: { memoryMib: 1_024 }, nextDefinition: { memoryMib: 4_096 } });
});

t.test("two restarts do not count on the same capacity", async (t) => {
  const cases: [changes: Partial<VmDefinition>, isRefused: boolean][] = [
    [{ memoryMib: 3_072, requirements: "name == 'n3'" }, true],
    [{ memoryMib: 1_024, requirements: "name == 'n3'", hugePages: true }, true],
    [{ memoryMib: 1_024, requirements: "name == 'n3'" }, false],
    [{ memoryMib: 4_096 }, false],
  ];
  for (const [changes, isRefused] of cases) {
    const log = CommandLog.withNodes(3, { hugePagesMib: changes.hugePages === true ? 1_024 : 0 });
    log.running("a", "n1");
    log.running("b", "n2");
    for (const id of ["a", "b"]) log.ok(to(log, id, { ...changes, cpus: 3 }));
    const restart = { type: "vm.desire", action: "restart", nodeId: null } as const;
    log.ok({ ...restart, vmId: "a" });
    t.match(log.apply({ ...restart, vmId: "b" }).outcome, isRefused ? { fault: { code: "no-suitable-node" } } : { ok: true });
  }
});

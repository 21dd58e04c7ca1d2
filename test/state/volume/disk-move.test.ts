/** A VM that is off gets its disks in another pool: it has the old ones until all copies are whole, and the old files are kept after that. */
import t from "tap";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { diskFileName, findOwnerId, isInternalVolume, volumeReference } from "../../../src/model/volume/volume.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { mentions } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, fencing, INFO, pool } from "../log.ts";
import { createVdc, deleteResource } from "../../support/cluster/commands.ts";
import { findContinuedDisk } from "../../../src/model/volume/newer-data.ts";
import { isUnowned } from "../../../src/model/volume/owners.ts";

const POOLS = ["shared", "other", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}` }));

/** The VM `v` has run on n2, and is off. */
function cluster(from: string, changes: Partial<VmDefinition> = {}, diskBytes: number | null = null): CommandLog {
  const log = CommandLog.withNodes(3, { firmwares: ["uefi"], pools: POOLS });
  for (const name of ["shared", "other", "local"]) log.ok(pool(name, name !== "local"));
  log.ok(createVdc("shop", diskBytes === null ? {} : { diskBytes }));
  log.running("v", "n2", { vdc: "shop", disks: [diskIn(from)], ...changes });
  log.ok(desire("force-shutdown"));
  log.done("v", "power-off");
  return log;
}

const to = (name: string): Command => ({ type: "vm.move-disks", vmId: "v", pool: name });
const desire = (action: "start" | "delete" | "force-shutdown"): Command => ({ type: "vm.desire", vmId: "v", action, nodeId: null });
const cancel = (log: CommandLog): unknown => log.ok({ type: "task.cancel", taskId: log.head("v").id });

function copy(log: CommandLog, copied = ["vda"]): void {
  log.sent("v");
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt, nodeId, generation } = jobs[0]!;
  const key = { taskId, path, attempt, nodeId: nodeId!, generation };
  log.ok(
    { type: "task.answer", ...key, outcome: { ok: true }, steps: [], result: { copied, sizes: { vda: 4_096 } } },
    { origin: key.nodeId },
  );
}

const volumes = (log: CommandLog): string[] =>
  [...log.state.volumes.values()]
    .filter((row) => !isInternalVolume(row))
    .map(
      (row) =>
        `${volumeReference(row).replace(/vol-[\w-]{36}/, "vol-ID")} ${row.removed === undefined ? row.state : "trash"} ${row.vmId ?? row.nodeId ?? "-"}`,
    )
    .toSorted();

t.test("a move from a local to a shared pool makes the VM HA-protected, and puts the old files in the trash", async (t) => {
  const log = cluster("local", { firmware: "uefi" });
  const { taskIds } = log.ok(to("shared"));
  t.same(log.ok(to("shared")).taskIds, taskIds, "a script may ask again");
  t.match(log.head("v"), { action: "move-disks", targetNodeId: "n2", vdc: "shop" });
  t.match(log.vm("v"), {
    definition: { disks: [{ pool: "local" }] },
    underHa: false,
    warnings: [{ code: "unprotected-local-pool", values: { help: { code: "move-to-shared-pool", values: { vm: "v" } } } }],
  });
  t.same(volumes(log), ["local/vol-ID.raw ready v", "shared/vol-ID.raw making -"]);
  const { id } = log.volume("v");
  const copies = (): unknown[] => [...log.state.volumes.values()].filter((row) => findOwnerId(row, "copy") === id).map((row) => row.pool);
  t.same([log.volume("v").pool, copies()], ["local", ["shared"]], "the volume has two copies");
  copy(log, ["vda", "nvram"]);
  t.same([log.volume("v").id, log.volume("v").pool, copies()], [id, "shared", ["local"]], "and keeps its id");
  t.match(log.vm("v"), { state: "stopped", definition: { disks: [{ pool: "shared" }] }, underHa: true });
  t.same(log.vm("v").warnings, []);
  t.same(volumes(log), ["local/vm-v-nvram.raw trash n2", "local/vol-ID.raw trash n2", "shared/vol-ID.raw ready v"]);
  t.equal(log.ok(to("shared")).taskIds, undefined, "nothing is left to do");
  log.ok(desire("start"));
  t.same(log.place("v", "n3").ids, ["v"]);
  t.same(log.replayed(3), log.state);
});

t.test("a move to a local pool runs on the VM's home node, and one between shared pools on any node", async (t) => {
  const log = cluster("shared");
  log.suspect("n2");
  t.match(log.refused(to("local")), { reason: /node n2 is unreachable/ });
  log.ok(to("other"));
  t.equal(log.head("v").targetNodeId, "n1");
  copy(log);
  log.ok({ type: "vm.rehome", vmId: "v", nodeId: "n3" });
  log.ok(to("local"));
  t.equal(log.head("v").targetNodeId, "n3");
  copy(log);
  t.match(log.vm("v"), { homeNodeId: "n3", underHa: false, warnings: [{ code: "unprotected-local-pool" }] });
  t.same(volumes(log), ["local/vol-ID.raw ready v", "other/vol-ID.raw trash -", "shared/vol-ID.raw trash -"]);
});

t.test("a VM that never had files needs no task", async (t) => {
  const log = cluster("shared");
  log.create("new", { disks: [diskIn("local")] }, "off");
  t.equal(log.ok({ type: "vm.move-disks", vmId: "new", pool: "shared" }).taskIds, undefined);
  t.match(log.volume("new"), { pool: "shared", state: "planned" });
  t.equal(log.vm("new").underHa, true);
});

t.test("a move is refused up front if the pool is missing, unreachable or full", async (t) => {
  const log = cluster("local");
  t.match(log.refused(to("none")), { kind: "not-found", what: "pool" });
  log.hello("n2", { pools: POOLS.slice(1).map((status) => ({ ...status, freeBytes: 0 })) });
  t.match(log.refused(to("shared")), { reason: /n2 cannot reach pool shared/ });
  t.match(log.refused(to("other")), { kind: "exhausted", code: "pool-full", reason: mentions("other", "100% full") });
  log.hello("n2", { pools: POOLS });
  log.create("guest", { vdc: "shop", disks: [] }, "off");
  log.lend("v", "guest");
  t.match(log.refused(to("shared")), { reason: /is in use by guest/ });
  t.match(log.refused({ type: "vm.move-disks", vmId: "guest", pool: "shared" }), { code: "no-disks" });
  log.ok(desire("start"));
  t.match(log.refused(to("shared")), { code: "vm-state", reason: mentions("pending") });
});

t.test("the copy counts for the quota from the beginning, and the old file as long as it is in the trash", async (t) => {
  t.match(cluster("local", {}, 1).refused(to("shared")), { kind: "exhausted", code: "quota-exceeded", reason: mentions("shop") });
  const log = cluster("local", {}, 2);
  log.ok(to("shared"));
  t.equal(log.state.vdcUsage("shop").diskBytes, 2);
  copy(log);
  t.equal(log.state.vdcUsage("shop").diskBytes, 2);
});

t.test("during a move, the VM cannot be started, changed or deleted, and neither can its copy or pool", async (t) => {
  const log = cluster("shared");
  log.ok(to("other"));
  const others: Command[] = [
    desire("start"),
    desire("delete"),
    to("local"),
    { type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, disks: [] } },
    { type: "vm.rehome", vmId: "v", nodeId: "n1" },
    { type: "vm.replace-disks", vmId: "v", targets: ["vda"] },
  ];
  for (const command of others) t.match(log.refused(command), { code: "disk-move-in-progress", reason: mentions("other") }, command.type);
  t.match(log.refused(deleteResource("pool", "p-other")), { code: "task-unfinished", reason: mentions("move-disks", "v") });
  t.match(log.refused({ type: "volume.delete", volumeId: log.head("v").uses![0]!.id }), { reason: /still being created/ });
});

t.test("a failed or cancelled move leaves the VM unchanged, and its copies are deleted", async (t) => {
  const ends: Record<string, (log: CommandLog) => void> = {
    failed: (log) => log.fails("v"),
    cancelled: cancel,
  };
  for (const [state, end] of Object.entries(ends)) {
    const log = cluster("local");
    const { definition } = log.vm("v");
    const [id = ""] = log.ok(to("shared")).taskIds ?? [];
    const { uses = [] } = log.head("v");
    log.send("v");
    end(log);
    for (const { id: copyId } of uses) log.done(copyId, "remove-volume");
    t.equal(log.state.tasks.get(id)?.state, state);
    t.same(log.vm("v").definition, definition);
    t.same(volumes(log), ["local/vol-ID.raw ready v"]);
  }
});

t.test("the VM waits neither for a node that is gone nor for a pool that is broken; the copies are deleted later", async (t) => {
  const ends: Record<string, (log: CommandLog) => void> = {
    "cancelled while its node is silent": (log) => (log.suspect("n2"), t.ok(log.head("v"), "it may go on"), cancel(log)),
    "its node falls silent after the cancel": (log) => (cancel(log), log.suspect("n2")),
    "its node is fenced": (log) => (log.suspect("n2"), log.ok(fencing("n2"))),
    "the copy fails": (log) => log.fails("v"),
  };
  for (const [how, end] of Object.entries(ends)) {
    const log = cluster("shared");
    log.ok(to("other"));
    const left = log.head("v").uses![0]!.id;
    log.send("v");
    // No other node can take the move over.
    for (const id of ["n1", "n3"])
      log.hello(id, { pools: log.state.nodes.get(id)!.info!.pools.filter(({ poolId }) => poolId !== "p-shared") });
    end(log);
    for (const id of ["n1", "n3"]) log.hello(id, { pools: log.state.nodes.get("n2")!.info!.pools });
    t.same(volumes(log), ["other/vol-ID.raw deleting -", "shared/vol-ID.raw ready v"], how);
    log.ok(desire("start"));
    log.done(left, "remove-volume");
    t.same(volumes(log), ["shared/vol-ID.raw ready v"]);
    t.same(log.replayed(3), log.state);
  }
});

t.test("disks move back to a pool whose trash has their old copies, under new names", async (t) => {
  const log = cluster("local", { firmware: "uefi" });
  for (const pool of ["shared", "local", "shared", "local"]) {
    log.ok(to(pool));
    copy(log, ["vda", "nvram"]);
  }
  const rows = [...log.state.volumes.values()];
  t.equal(new Set(rows.map(({ pool, file }) => `${pool}/${file}`)).size, 10, "2 files in use, and 4 times 2 in the trash");
  t.same(
    rows.flatMap(({ vmId, pool }) => (vmId === null ? [] : pool)),
    ["local", "local"],
  );
  t.same(log.replayed(3), log.state);
});

t.test("no file of the VM gets the name of an old one, which the trash would delete", async (t) => {
  const log = cluster("local", { firmware: "uefi" });
  log.ok(to("shared"));
  copy(log, ["vda", "nvram"]);
  const { definition } = log.vm("v");
  const { firmware: _, ...withBios } = definition;
  log.ok({ type: "vm.set", vmId: "v", definition: { ...withBios, disks: [] } });
  const again: Command = { type: "vm.set", vmId: "v", definition: { ...definition, disks: [diskIn("local")] } };
  log.ok(again);
  t.match(diskFileName(log.state, "v", listNvramDisks(log.vm("v").definition)[0]!), /^vol-/);
});

const IN_PLACE = { ...diskIn("local"), source: "local/old.raw", clone: false, sizeBytes: null };
const takeOver = (name: string): Command => ({ type: "vm.move-disks", vmId: "v", pool: name, disks: ["vda"] });

t.test("a file that is used in place is taken over, and the original stays private and out of the trash", async (t) => {
  const log = cluster("local", { disks: [IN_PLACE] });
  const before = log.vm("v");
  log.ok(takeOver("local"));
  copy(log, []);
  t.same(log.vm("v").definition, before.definition, "not without a copy");
  log.ok(takeOver("local"));
  copy(log);
  t.match(log.vm("v"), { definition: { disks: [{ source: null, clone: true, sizeBytes: 4_096 }] } });
  t.same(log.content("v"), { vda: 0 });
  t.same(volumes(log), ["local/old.raw ready n2", "local/vol-ID.raw ready v"]);
  t.notOk([...log.state.volumes.values()].some(isUnowned));
  t.ok(findContinuedDisk(log.state, before, log.volume("v").file), "a restored state recognizes the copy");
  t.equal(log.ok(takeOver("local")).taskIds, undefined);
  t.same(log.replayed(3), log.state);
});

t.test("taking over the first disk leaves the UEFI state where it is", async (t) => {
  const log = cluster("local", { firmware: "uefi", disks: [IN_PLACE, { ...diskIn("other"), target: "vdb" }] });
  log.ok(takeOver("shared"));
  copy(log);
  t.match([listNvramDisks(log.vm("v").definition), log.vm("v").underHa], [[{ pool: "other" }], true]);
});

t.test("a shared file is not taken over, nor one that a quota cannot count", async (t) => {
  t.match(cluster("local", { disks: [{ ...IN_PLACE, shareable: true }] }).refused(takeOver("shared")), { kind: "invalid" });
  t.match(cluster("local", { disks: [IN_PLACE] }, 2 ** 30).refused(takeOver("shared")), { violations: [{ message: /disk quota/ }] });
});

t.test("an imported volume that was written in place stays private after it is taken over", async (t) => {
  const log = cluster("local", { disks: [IN_PLACE] });
  const row = [...log.state.volumes.values()][0]!;
  log.state.write({ table: "volumes", key: row.id, row: { ...row, role: { kind: "imported" }, vdc: "default", nodeId: "n2" } });
  log.ok(takeOver("local"));
  copy(log);
  t.match(log.state.volumes.get(row.id), { vdc: "shop", lastVmId: "v" });
});

t.test("no other VM starts to use a disk in place while it moves", async (t) => {
  const log = cluster("shared");
  log.ok(to("other"));
  const disks = [{ ...diskIn("shared"), source: volumeReference(log.volume("v")), clone: false }];
  t.throws(() => log.create("guest", { disks }, "off"), /already used/);
});

t.test("no guest can write the header of a qcow2 volume, which a move would then trust", async (t) => {
  const log = cluster("shared", { disks: [{ ...diskIn("shared"), format: "qcow2" }] });
  const disks = [{ ...diskIn("shared"), source: volumeReference(log.volume("v")), clone: false }];
  t.throws(() => log.create("guest", { disks }, "off"), /its format is qcow2/);
  // A reader can register the name of a file that is only planned, with any format.
  log.state.write({ table: "volumes", key: log.volume("v").id, row: { ...log.volume("v"), format: "raw" } });
  t.throws(() => log.create("guest", { disks }, "off"), /its format is qcow2/, "whatever a row says");
});

t.test("the old file of a detached volume stays in its vdc when the VM moves to another", async (t) => {
  const log = cluster("shared", { disks: [diskIn("shared"), { ...diskIn("shared"), target: "vdb" }] });
  log.ok(createVdc("lab"));
  const [system, data] = ["vda", "vdb"].map((target) => log.volume("v", target).id) as [string, string];
  log.ok(to("other"));
  copy(log, ["vda", "vdb"]);
  log.ok({ type: "volume.detach", volumeId: data });
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  const findOldFile = (id: string) => log.state.volumes.values().find((row) => findOwnerId(row, "copy") === id);
  t.same([findOldFile(system)?.vdc, findOldFile(data)?.vdc], ["lab", "shop"]);
});

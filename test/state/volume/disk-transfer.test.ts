/** Live disk moves, and migrations with local disks: at every step the rows name the files that have the newest data. */
import t from "tap";
import { withMovedDisks } from "../../../src/model/volume/disk-transfer.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { diskFileName, isInternalVolume, volumeNodeId } from "../../../src/model/volume/volume.ts";
import { isDispatched } from "../../../src/model/task/task.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { planDrain } from "../../../src/controllers/node/drain-plan.ts";
import { planMigrations } from "../../../src/controllers/placement/migration-plan.ts";
import { rebalance } from "../../../src/scheduler/rebalance.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, fencing, INFO, pool } from "../log.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { mentions } from "../../support/messages.ts";
import { findBlockingTask } from "../../../src/model/task/conflicts.ts";
import { createPool, createVdc } from "../../support/cluster/commands.ts";

const POOLS = ["shared", "local", "ceph"].map((name) => ({
  ...INFO.pools[0]!,
  poolId: `p-${name}`,
  totalBytes: 2 ** 40,
  freeBytes: 2 ** 39,
}));
const NODE: Parameters<CommandLog["hello"]>[1] = { firmwares: ["uefi"], pools: POOLS, actions: ["migrate"] };
const GIB = 2 ** 30;
const disks = (name: string): VmDefinition["disks"] => ["vda", "vdb"].map((target) => ({ ...diskIn(name), target, sizeBytes: GIB }));

/** The VM `v` is running on n2. */
function cluster(from: string, changes: Partial<VmDefinition> = {}, diskBytes: number | null = null): CommandLog {
  const log = CommandLog.withNodes(3, NODE);
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.ok(createVdc("shop", diskBytes === null ? {} : { diskBytes }));
  log.running("v", "n2", { vdc: "shop", disks: disks(from), ...changes });
  return log;
}

const move = (name: string, more: { disks?: string[]; detached?: string[] } = {}): Command => ({
  type: "vm.move-disks",
  vmId: "v",
  pool: name,
  ...more,
});
const migrate = (log: CommandLog, nodeId: string): Command => ({
  type: "vm.migrate",
  vmId: "v",
  nodeId,
  generation: log.vm("v").claim!.generation,
  why: "",
});
const desire = (action: "start" | "force-shutdown"): Command => ({ type: "vm.desire", vmId: "v", action, nodeId: null });
const start = (log: CommandLog, command: Command): string => log.ok(command).taskIds![0]!;
const stateOf = (log: CommandLog, taskId: string): string => log.state.tasks.get(taskId)!.state;

function answer(log: CommandLog, taskId: string, result: object = {}): void {
  const findSent = () => log.state.tasks.get(taskId)!.jobs.find(isDispatched);
  if (findSent() === undefined) log.send("v");
  const { path, attempt, nodeId, generation } = findSent()!;
  log.ok(
    { type: "task.answer", taskId, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true }, steps: [], result },
    { origin: nodeId! },
  );
}

function stop(log: CommandLog): void {
  log.ok(desire("force-shutdown"));
  log.done("v", "power-off");
}

/** Where the files are, and what they are for. */
function files(log: CommandLog): Record<string, number> {
  const all = [...log.state.volumes.values()].map((row) => {
    const use = row.vmId === null ? (row.removed !== undefined && row.state === "ready" ? "trash" : row.state) : "in use";
    return `${volumeNodeId(log.state, row) ?? row.pool} ${use}`;
  });
  return Object.fromEntries([...Map.groupBy(all, String)].map(([key, same]) => [key, same.length]));
}

t.test("a live move switches the rows only when the node reports what QEMU has open", async (t) => {
  const log = cluster("local");
  const { id, file } = log.volume("v");
  const task = start(log, move("shared"));
  t.equal(start(log, move("shared")), task, "a script may ask again");
  t.match(log.refused(migrate(log, "n3")), { reason: /are being moved/ });
  t.match(log.refused({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, cpus: 2 } }), { reason: /being moved/ });
  answer(log, task);
  t.equal(log.vm("v").diskMove?.phase, "switching");
  t.match(log.refused({ type: "task.cancel", taskId: task }), { reason: /can no longer be cancelled/ });
  t.strictSame(files(log), { "n2 in use": 2, "shared making": 2 });
  log.report("v", { kind: "disks-switched", targets: ["vda", "vdb"] });
  log.report("v", { kind: "disks-switched", targets: ["vda", "vdb"] });
  t.strictSame(files(log), { "shared in use": 2, "n2 trash": 2 }, "a repeated report does not switch back");
  t.same([log.volume("v").id, log.volume("v").file === file, stateOf(log, task)], [id, false, "running"]);
  log.report("v", { kind: "disk-move-finished" });
  t.match(log.vm("v"), { state: "running", underHa: true, definition: { disks: [{ pool: "shared" }, { pool: "shared" }] } });
  t.same([stateOf(log, task), log.vm("v").diskMove, log.vm("v").warnings], ["done", undefined, []]);
  t.ok(start(log, move("local")), "the old files in the trash do not keep it from moving back");
  t.same(log.replayed(3), log.state);
});

for (const how of ["live", "cold"])
  t.test(`a ${how} move to a network pool records the disk as raw, and its old file as qcow2`, async (t) => {
    const log = cluster("local", { disks: [{ ...diskIn("local"), format: "qcow2" }] });
    log.ok(createPool({ id: "p-ceph", name: "ceph", kind: "rbd", shared: true }));
    const listFormats = (): string[] =>
      [...log.state.volumes.values()].flatMap((row) => (isInternalVolume(row) ? [] : `${row.pool} ${row.format}`)).toSorted();
    if (how === "cold") stop(log);
    const task = start(log, move("ceph"));
    t.same(listFormats(), ["ceph raw", "local qcow2"]);
    answer(log, task, how === "cold" ? { copied: ["vda"] } : {});
    if (how === "live") log.report("v", { kind: "disks-switched", targets: ["vda"] });
    t.same(listFormats(), ["ceph raw", "local qcow2"]);
    t.match(
      [log.vm("v").definition.disks[0], log.volume("v")],
      [
        { pool: "ceph", format: "raw" },
        { pool: "ceph", format: "raw" },
      ],
    );
  });

t.test("a disk whose mirror fails at the last moment stays where it is", async (t) => {
  const log = cluster("local");
  const task = start(log, move("shared"));
  answer(log, task);
  log.report("v", { kind: "disks-switched", targets: ["vdb"] });
  log.report("v", { kind: "disk-move-finished" });
  t.match(log.state.tasks.get(task), {
    state: "failed",
    error: { message: { code: "mirror-failed", values: { disks: { code: "sequence", values: { parts: ["vda"] } } } } },
  });
  t.match(log.vm("v"), { underHa: false, definition: { disks: [{ pool: "local" }, { pool: "shared" }] } });
  t.strictSame(files(log), { "n2 in use": 1, "shared in use": 1, "n2 trash": 1, "shared deleting": 1 });
});

t.test("if the VM's node fails, it restarts with the files that the rows name", async (t) => {
  const expected = {
    copying: ["failed", { "shared in use": 2, "n2 deleting": 2 }],
    switching: ["failed", { "shared in use": 2, "n2 trash": 2 }],
    resuming: ["done", { "n2 in use": 2, "shared trash": 2 }],
  };
  for (const [phase, outcome] of Object.entries(expected)) {
    const log = cluster("shared");
    const task = start(log, move("local"));
    log.send("v");
    if (phase !== "copying") answer(log, task);
    if (phase === "resuming") log.report("v", { kind: "disks-switched", targets: ["vda", "vdb"] });
    log.suspect("n2");
    log.ok(fencing("n2"));
    t.strictSame([stateOf(log, task), files(log)], outcome, phase);
    t.same(log.place("v", "n3").ids, phase === "resuming" ? [] : ["v"]);
  }
});

t.test("a force stop does not wait for a live move, and a cancelled move deletes its copies", async (t) => {
  const log = cluster("local");
  const task = start(log, move("shared", { disks: ["vdb"] }));
  log.send("v");
  log.ok({ type: "task.cancel", taskId: task });
  answer(log, task);
  t.strictSame(files(log), { "n2 in use": 2, "shared making": 1 }, "not while the mirror may be running");
  answer(log, task);
  t.strictSame([stateOf(log, task), files(log)], ["cancelled", { "n2 in use": 2, "shared deleting": 1 }]);
  const again = start(log, move("shared"));
  log.send("v");
  stop(log);
  t.same([stateOf(log, again), log.vm("v").diskMove], ["failed", undefined]);
  t.match(log.refused(move("shared", { disks: ["vdz"] })), { kind: "invalid" });
  answer(log, start(log, move("shared", { disks: ["vdb"] })), { copied: ["vdb"] });
  t.match(log.vm("v").definition.disks, [{ pool: "local" }, { pool: "shared" }], "a stopped VM's disks move singly too");
});

t.test("a deleted file is rescued within its pool", async (t) => {
  const log = cluster("local");
  t.equal(log.ok(move("local")).taskIds, undefined);
  log.ok(move("local", { detached: ["vdb"] }));
  t.match(log.vm("v").diskMove?.copies, [{ target: "vdb" }]);
});

t.test("unused UEFI state is not forgotten when another disk moves", async (t) => {
  const [vda, vdb] = disks("shared");
  const definition = { ...cluster("shared").vm("v").definition, disks: [{ ...vda!, nvramPool: "local" }, vdb!] };
  t.match(withMovedDisks(definition, new Map([["vdb", "local"]])).disks, [{ pool: "shared", nvramPool: "local" }, { pool: "local" }]);
});

t.test("UEFI state stays behind in a live move, until the VM migrates or is moved while stopped", async (t) => {
  for (const how of ["migrates", "stops"]) {
    const log = cluster("local", { firmware: "uefi" });
    answer(log, start(log, move("shared")));
    log.report("v", { kind: "disks-switched", targets: ["vda", "vdb"] });
    log.report("v", { kind: "disk-move-finished" });
    const edited = log.vm("v").definition.disks.map(({ nvramPool: _nvramPool, ...disk }) => disk);
    log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, disks: edited, labels: { a: "b" } } });
    t.match(listNvramDisks(log.vm("v").definition), [{ pool: "local" }]);
    t.match(log.vm("v"), {
      underHa: false,
      warnings: [{ code: "unprotected-local-pool", values: { help: { code: "move-firmware-state" } } }],
    });
    t.match(log.refused(move("shared")), { code: "firmware-state-open" });
    if (how === "stops") {
      stop(log);
      answer(log, start(log, move("shared")), { copied: ["nvram"] });
    } else {
      log.ok(migrate(log, "n3"));
      log.report("v", { kind: "handed-over", generation: log.vm("v").generation });
    }
    t.match(listNvramDisks(log.vm("v").definition), [{ pool: "shared" }], how);
    t.same([log.vm("v").underHa, log.vm("v").warnings], [true, []]);
  }
});

t.test("a live migration copies local disks, even if the quota is used up", async (t) => {
  const log = cluster("local", { firmware: "uefi" }, 2 * GIB);
  const nvram = (): string => diskFileName(log.state, "v", listNvramDisks(log.vm("v").definition)[0]!);
  const before = nvram();
  const task = start(log, migrate(log, "n3"));
  t.strictSame(files(log), { "n2 in use": 3, "n3 making": 3 });
  log.report("v", { kind: "handed-over", generation: log.vm("v").generation });
  t.strictSame(files(log), { "n3 in use": 3, "n2 trash": 3 }, "the old files stay until the guest runs on the new ones");
  t.not(nvram(), before);
  log.report("v", { kind: "running" });
  t.strictSame([stateOf(log, task), files(log)], ["done", { "n3 in use": 3, "n2 deleting": 3 }]);
  t.ok(start(log, migrate(log, "n2")), "it can migrate back at once");
  t.same(log.replayed(3), log.state);
});

t.test("an aborted migration's copies are deleted once the target has let go of them", async (t) => {
  const log = cluster("local");
  const { file } = log.volume("v");
  log.ok(migrate(log, "n3"));
  log.ok({ type: "vm.abort-migration", vmId: "v", why: "" });
  t.strictSame(files(log), { "n2 in use": 2, "n3 making": 2 });
  const observed = { kind: "incoming-gone", detail: "" } as const;
  log.ok({ type: "vm.report", vmId: "v", nodeId: "n3", generation: log.vm("v").generation, observed }, { origin: "n3" });
  t.strictSame([log.volume("v").file, files(log)], [file, { "n2 in use": 2, "n3 deleting": 2 }]);
});

t.test("a cold migration", async (t) => {
  const log = cluster("local", { firmware: "uefi" });
  stop(log);
  const to = (nodeId: string): Command => ({ type: "vm.rehome", vmId: "v", nodeId });
  const lost = start(log, to("n1"));
  t.match(log.refused(desire("start")), { reason: /being moved to node n1/ });
  log.ok({ type: "task.cancel", taskId: lost });
  const task = start(log, to("n3"));
  t.equal(start(log, to("n3")), task);
  answer(log, task, { copied: ["vda", "vdb", "nvram"] });
  t.strictSame([log.vm("v").homeNodeId, files(log)], ["n3", { "n3 in use": 3, "n2 trash": 3 }]);
  const back = start(log, to("n2"));
  log.send("v");
  log.suspect("n2");
  log.ok(fencing("n2"));
  t.equal(stateOf(log, back), "failed", "a failed target does not keep the VM from starting");
  log.ok(desire("start"));
  t.same(log.place("v", "n3").ids, ["v"]);
});

t.test("drains copy local disks to a node with space, and so does rebalancing", async (t) => {
  const log = cluster("local");
  log.running("w", "n2", { disks: disks("local") });
  const withFree = (freeBytes: number) => ({ ...NODE, pools: POOLS.map((status) => ({ ...status, totalBytes: 10 * GIB, freeBytes })) });
  log.hello("n1", withFree(GIB));
  const drain = (keepsDisks: boolean) =>
    planDrain(log.state, log.state.nodes.get("n2")!, { allowRestart: false, accepted: [], keepsDisks });
  t.match(drain(false), [{ move: { nodeId: "n3" } }, { move: { nodeId: "n3" } }]);
  t.match(drain(true), [{ action: "blocked" }, { action: "blocked" }]);
  t.match(rebalance(log.state, { minGain: -100 }).steps, { 0: { toNodeId: "n3" } });
  log.hello("n1", withFree(0));
  t.match(planMigrations(log.state, ["v"], { seed: "", only: "n1" }).blocked[0]?.reasons.join(), /pool local is too full/);
  log.running("iso", "n2", { disks: [{ ...diskIn("local"), source: "local/a.iso", clone: false, readonly: true }] });
  t.match(planMigrations(log.state, ["iso"], { seed: "" }).blocked, [{ reasons: [/uses a file directly/] }]);
});

function rescue(log: CommandLog, origin = "n2", file = log.volume("v").file): [Command, { origin: string }] {
  return [{ type: "vm.rescue-disk", vmId: "v", generation: log.vm("v").generation, target: "vda", file }, { origin }];
}

t.test("a rescue needs no quota, and forgets the old path, so that nothing deletes a file that comes back", async (t) => {
  const log = cluster("local", {}, 2 * GIB);
  const { id, file } = log.volume("v");
  t.match(log.refused(...rescue(log, "n1")), { code: "no-claim" });
  const task = log.ok(...rescue(log)).taskIds![0]!;
  t.match(log.refused(...rescue(log)), { code: "disk-move-in-progress" });
  answer(log, task);
  log.report("v", { kind: "disks-switched", targets: ["vda"] });
  log.report("v", { kind: "disk-move-finished" });
  t.same([stateOf(log, task), files(log)], ["done", { "n2 in use": 2 }]);
  t.match(log.volume("v"), { id, pool: "local", sizeBytes: GIB });
  t.notOk([...log.state.volumes.values()].some((row) => row.file === file));
  t.match(log.refused(...rescue(log, "n2", file)), { code: "disk-moved" }, "a late report copies nothing");
});

t.test("if QEMU ends when the rescued copy is complete, the VM gets that copy", async (t) => {
  const log = cluster("shared");
  const { file } = log.volume("v");
  answer(log, log.ok(...rescue(log)).taskIds![0]!);
  log.suspect("n2");
  log.ok(fencing("n2"));
  t.same([files(log), log.volume("v").file === file], [{ "shared in use": 2 }, false]);
});

t.test("a rescue does not wait for the VM's backups", async (t) => {
  const log = cluster("shared");
  storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  const storeId = log.state.vmBackups.get("aaaaaaaaaaaa")!.storeId;
  const backup = start(log, { type: "backup.create", vmId: "v", backupId: "bbbbbbbbbbbb", storeId, description: "" });
  const [command, said] = rescue(log);
  t.match(log.refused({ ...command, isRetry: true } as Command, said), { code: "vm-busy" }, "unless it has failed before");
  const task = log.ok(command, said).taskIds![0]!;
  t.equal(findBlockingTask(log.state, log.state.tasks.get(task)!), undefined);
  t.match(log.state.tasks.get(backup), { state: "cancelled", cancel: { by: { code: "disk-rescue" } } });
});

t.test("a stopped VM's backup waits for a fenced node, but not for a removed one", async (t) => {
  const log = cluster("local");
  stop(log);
  storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  const storeId = log.state.vmBackups.get("aaaaaaaaaaaa")!.storeId;
  const backup = start(log, { type: "backup.create", vmId: "v", backupId: "bbbbbbbbbbbb", storeId, description: "" });
  log.suspect("n2");
  log.ok(fencing("n2"));
  t.equal(log.state.tasks.get(backup)!.state, "waiting");
  const row = { ...log.state.nodes.get("n2")!, role: "none", removing: { atMs: 0, actor: "test" } } as const;
  log.state.write({ table: "nodes", key: "n2", row });
  log.ok({ type: "node.removed", nodeId: "n2" }, { term: log.state.term });
  t.match(log.state.tasks.get(backup), { state: "failed", error: { hint: { code: "restore-lost-disks" } } });
  const incomplete = { ...log.volume("v"), backing: { backupId: "aaaaaaaaaaaa", disk: "vda" } };
  log.state.write({ table: "volumes", key: incomplete.id, row: incomplete });
  t.equal(stateOf(log, start(log, { type: "restore.resume", vmId: "v" })), "failed", "nor does the rest of a live restore");
});

t.test("a pool has one rescue at a time", async (t) => {
  for (const name of ["shared", "local"]) {
    const log = cluster(name);
    const rescueOf = (vmId: string, origin: string): ReturnType<typeof rescue> => [
      { type: "vm.rescue-disk", vmId, generation: log.vm(vmId).generation, target: "vda", file: log.volume(vmId).file },
      { origin },
    ];
    log.running("near", "n2", { disks: disks(name) });
    log.running("far", "n3", { disks: disks(name) });
    const task = log.ok(...rescue(log)).taskIds![0]!;
    t.match(log.refused(...rescueOf("near", "n2")), { code: "disk-move-in-progress" });
    if (name === "shared") log.refused(...rescueOf("far", "n3"));
    else log.ok(...rescueOf("far", "n3"));
    log.ok({ type: "task.cancel", taskId: task });
    log.ok(...rescueOf("near", "n2"));
  }
});

t.test("a requested move rescues the disks that only QEMU holds", async (t) => {
  const log = cluster("shared", {}, 3 * GIB);
  const [lost, intact] = ["vda", "vdb"].map((target) => log.volume("v", target).file);
  answer(log, start(log, move("local", { detached: ["vda"] })));
  log.report("v", { kind: "disks-switched", targets: ["vda", "vdb"] });
  log.report("v", { kind: "disk-move-finished" });
  const known = new Set([...log.state.volumes.values()].map(({ file }) => file));
  t.same([known.has(lost!), known.has(intact!)], [false, true], "only the intact disk needs quota, and leaves a file in the trash");

  const ended = cluster("shared");
  answer(ended, start(ended, move("local", { detached: ["vda"] })));
  ended.suspect("n2");
  ended.ok(fencing("n2"));
  t.same([ended.volume("v", "vda").pool, ended.volume("v", "vdb").pool], ["local", "shared"], "if QEMU ends, the VM gets the only copy");
});

t.test("a device that the guest has released does not prevent the rescue of another", async (t) => {
  const log = cluster("shared");
  const { generation, revision } = log.vm("v");
  const { taskIds } = log.ok({ type: "vm.devices", vmId: "v", generation, revision, missing: ["vdb"] }, { origin: "n2" });
  t.match(log.refused(...rescue(log)), { code: "hotplug-in-progress", reason: mentions("v") });
  log.ok({ type: "task.cancel", taskId: taskIds![0]! });
  t.match(log.refused(move("local")), { code: "hotplug-in-progress" });
  log.ok(...rescue(log));
});

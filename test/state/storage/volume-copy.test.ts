/** The copy behind snapshots, clones and rollbacks: a VM has either all of its old disks or all of its new ones, and no file is forgotten. */
import t from "tap";
import { diskFileName } from "../../../src/model/storage/volume.ts";
import { listNvramDisks } from "../../../src/model/storage/nvram.ts";
import { INTERRUPTED, type Task, TASK_LIMITS } from "../../../src/model/task/task.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { listJobCandidates } from "../../../src/tasks/candidates.ts";
import { CommandLog, diskIn, fencing, INFO, pool, tables } from "../log.ts";

const POOLS = ["shared", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}` }));

/** The VM `v` is running on n2. */
function cluster(poolName: string, changes: Partial<VmDefinition> = {}): CommandLog {
  const log = CommandLog.withNodes(3, { level: PROGRAM_LEVEL, firmwares: ["uefi"], pools: POOLS });
  log.ok({ type: "level.raise", level: PROGRAM_LEVEL });
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.ok({ type: "vdc.create", name: "shop", quota: {} });
  log.running("v", "n2", { vdc: "shop", disks: [diskIn(poolName)], ...changes });
  return log;
}

const snapshot = (id: string): Command => ({ type: "snapshot.create", id, name: id, kind: "vm", description: "", sourceId: "v" });
const rollback = (snapshotId: string, start = false): Command => ({ type: "snapshot.rollback", snapshotId, start });
const desire = (action: "start" | "delete" | "force-shutdown"): Command => ({ type: "vm.desire", vmId: "v", action, nodeId: null });
const clone = (log: CommandLog, name: string): Command => ({
  type: "vm.clone",
  from: { kind: "vm", id: "v" },
  vms: [{ id: name, definition: { ...log.vm("v").definition, name } }],
  nodeId: null,
  start: true,
});

const request = (log: CommandLog, command: Command): string => log.ok(command).taskIds?.[0] ?? "";
const task = (log: CommandLog, id: string): Task => log.state.tasks.get(id)!;

function dispatch(log: CommandLog, id: string): void {
  const send = [...listJobCandidates(log.state, log.nowMs)].find((one) => one.task.id === id)?.send;
  if (send === undefined) throw new Error(`${id} cannot be dispatched`);
  log.ok({ type: "task.dispatch", sends: [send] }, { term: log.term, actor: "orchestrator" });
}

function answer(log: CommandLog, taskId: string, errorCode?: string, sizeBytes = 1): void {
  const { jobs, copy } = task(log, taskId);
  const { path, attempt, nodeId, generation } = jobs[0]!;
  const report =
    errorCode === undefined
      ? { outcome: { ok: true as const }, result: { consistency: "crash", sizes: copy?.disks.map(() => sizeBytes) } }
      : { outcome: { ok: false as const, error: { code: errorCode, message: "it broke", hint: "" } } };
  log.ok({ type: "task.answer", taskId, path, attempt, nodeId: nodeId!, generation, steps: [], ...report }, { origin: nodeId! });
}

function run(log: CommandLog, command: Command): string {
  const id = request(log, command);
  dispatch(log, id);
  answer(log, id);
  return id;
}

function stop(log: CommandLog): void {
  log.ok(desire("force-shutdown"));
  log.done("v", "power-off");
}

function change(log: CommandLog, changes: Partial<VmDefinition>): void {
  log.ok({ type: "vm.change", vmId: "v", definition: { ...log.vm("v").definition, ...changes } });
}

function vmFiles(log: CommandLog): string[] {
  const { definition } = log.vm("v");
  return [...definition.disks, ...listNvramDisks(definition)].map((disk) => diskFileName(log.state, "v", disk));
}

const snapshotFiles = (log: CommandLog, id: string): string[] =>
  log.state.snapshots.get(id)?.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)?.file ?? "") ?? [];

const filesIn = (log: CommandLog, state: string): string[] =>
  [...log.state.volumes.values()].filter((row) => row.state === state).map(({ file, nodeId }) => `${nodeId ?? "-"}:${file}`);

t.test("a rollback replaces disks, UEFI state and configuration at once, and can be undone", async (t) => {
  const log = cluster("local", { firmware: "uefi" });
  run(log, snapshot("s1"));
  t.match(log.refused(rollback("s1")), { reason: /only be replaced while it is stopped/ });
  stop(log);
  change(log, { name: "renamed", cpus: 2, disks: [...log.vm("v").definition.disks, { ...diskIn("local"), target: "vdb" }] });
  log.ok(desire("start"));
  log.place("v", "n2");
  log.done("v", "power-on");
  stop(log);
  const [before, volumeId] = [vmFiles(log), log.volume("v").id];

  const id = request(log, rollback("s1"));
  dispatch(log, id);
  t.same([vmFiles(log), log.vm("v").definition.cpus], [before, 2], "nothing changes during the copy");
  for (const command of [desire("start"), desire("delete"), rollback("s1")])
    t.match(log.refused(command), { reason: /waiting for its disks/ });
  answer(log, id);
  t.match(log.vm("v"), { state: "stopped", definition: { name: "renamed", cpus: 1 }, nextDefinition: undefined, written: { vda: 0 } });
  t.equal(log.volume("v").id, volumeId, "the volume keeps its id");
  t.equal(new Set([...vmFiles(log), ...before, ...snapshotFiles(log, "s1")]).size, 2 + 3 + 2, "no file is shared");

  const trashed = [...log.state.snapshots.values()].find(({ inTrash }) => inTrash === true)!;
  t.same([trashed.name, snapshotFiles(log, trashed.id)], [`before-${id}`, before]);
  t.same(new Set(trashed.disks.map((disk) => log.state.volumes.get(disk.volumeId)?.nodeId)), new Set(["n2"]));
  run(log, rollback(trashed.id, true));
  t.match(log.vm("v"), { state: "pending", definition: { cpus: 2, disks: [{ target: "vda" }, { target: "vdb" }] } });
  t.same([filesIn(log, "making"), filesIn(log, "deleting")], [[], []]);
  t.equal(tables(log.replayed(3)), tables(log.state));
});

t.test("a failed or cancelled rollback leaves the VM as it was, and deletes the copies", async (t) => {
  for (const end of ["fails", "is cancelled", "loses its node"]) {
    const log = cluster("shared");
    run(log, snapshot("s1"));
    stop(log);
    change(log, { cpus: 2 });
    const before = vmFiles(log);
    const id = request(log, rollback("s1"));
    dispatch(log, id);
    const copies = filesIn(log, "making");
    if (end === "fails") answer(log, id, "exhausted");
    if (end === "is cancelled") log.ok({ type: "task.cancel", taskId: id });
    if (end === "loses its node") {
      log.suspect("n2");
      log.ok(fencing("n2"));
    }
    t.same([vmFiles(log), log.vm("v").definition.cpus, log.vm("v").nextDefinition], [before, 2, undefined], end);
    t.same([filesIn(log, "making"), filesIn(log, "deleting")], [[], copies]);
    run(log, rollback("s1"));
    t.equal(log.vm("v").definition.cpus, 1, "the same request then succeeds");
  }
});

t.test("each attempt writes files of its own, and those of the previous one are deleted", async (t) => {
  const log = cluster("local");
  const id = request(log, snapshot("s1"));
  const seen: string[] = [];
  for (let attempt = 1; attempt <= TASK_LIMITS.attempts; attempt++) {
    dispatch(log, id);
    t.same(filesIn(log, "deleting"), seen);
    seen.push(...filesIn(log, "making"));
    answer(log, id, INTERRUPTED);
  }
  t.equal(new Set(seen).size, TASK_LIMITS.attempts);
  t.same([task(log, id).state, log.state.snapshots.size, filesIn(log, "deleting")], ["failed", 0, seen]);
});

t.test("a clone holds its name while it is copied, and disappears if the copy fails", async (t) => {
  const log = cluster("local");
  const id = request(log, clone(log, "copy"));
  t.match(log.refused(clone(log, "copy")), { kind: "exists" });
  dispatch(log, id);
  answer(log, id, "exhausted");
  t.equal(log.state.vms.has("copy"), false);

  run(log, clone(log, "copy"));
  t.match(log.vm("copy"), { state: "pending", homeNodeId: "n2", underHa: false, written: { vda: 0 } });
  t.not(log.volume("copy").id, log.volume("v").id);
  t.match(log.volume("copy"), { vmId: "copy", state: "ready", nodeId: null, vdc: "shop" });
});

t.test("deleting the VM cancels its unfinished snapshot, and keeps the finished one", async (t) => {
  const log = cluster("shared");
  run(log, snapshot("done"));
  const id = request(log, snapshot("unfinished"));
  dispatch(log, id);
  const copies = filesIn(log, "making");
  log.ok(desire("delete"));
  log.done("v", "unconfigure");
  t.same([task(log, id).state, [...log.state.snapshots.keys()], filesIn(log, "deleting")], ["cancelled", ["done"], copies]);
  t.same(filesIn(log, "ready"), [`-:${snapshotFiles(log, "done")[0]}`]);
});

t.test("a rollback cannot exceed the quota, by its disks or by its configuration", async (t) => {
  const log = cluster("shared", { cpus: 2 });
  run(log, snapshot("s1"));
  stop(log);
  change(log, { cpus: 1 });
  log.ok({ type: "vdc.change", name: "shop", quota: { cpus: 1 } });
  t.match(log.refused(rollback("s1")), { reason: /quota exceeded in vdc shop \(CPUs/ });
  log.ok({ type: "vdc.change", name: "shop", quota: { cpus: null, diskBytes: 2 } });
  t.match(log.refused(rollback("s1")), { reason: /quota exceeded in vdc shop \(disk/ });
});

t.test("a node cannot lower a vdc's usage by reporting a negative size", async (t) => {
  const log = cluster("shared");
  const id = request(log, snapshot("s1"));
  dispatch(log, id);
  answer(log, id, undefined, -100);
  t.equal(log.state.vdcUsage("shop").diskBytes, 2);
});

t.test("no rollback, clone or undelete gives a SAN's LUN a second writer", async (t) => {
  const log = cluster("local");
  log.ok(pool("san", true));
  log.state.write({ table: "pools", key: "p-san", row: { ...log.state.pools.get("p-san")!, kind: "iscsi-san" } });
  const lun = { ...diskIn("san"), target: "vdb", source: "san/lun", clone: false, sizeBytes: null };
  const refusal = { reason: /LUN san\/lun is already used/ };
  stop(log);
  const { disks } = log.vm("v").definition;
  change(log, { disks: [...disks, lun] });
  t.match(log.apply(clone(log, "twin")).outcome, { fault: refusal });
  run(log, snapshot("s1"));
  change(log, { disks });

  const id = request(log, rollback("s1"));
  t.throws(() => log.create("w", { disks: [lun] }, "off"), refusal.reason, "a rollback in progress holds the LUN");
  dispatch(log, id);
  answer(log, id);
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  log.create("x", { disks: [lun] }, "off");
  t.match(log.refused({ type: "vm.undelete", vmId: "v", name: null }), refusal);
});

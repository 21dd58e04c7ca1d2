/** The copy behind snapshots, clones and rollbacks: a VM has either all of its old disks or all of its new ones, and no file is forgotten. */
import t from "tap";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { INTERRUPTED, TASK_LIMITS } from "../../../src/model/task/task.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { type CommandLog, diskIn, fencing, pool, tables } from "../log.ts";
import { mentions, worded } from "../../support/messages.ts";
import { formatText } from "../../../src/model/messages/format.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { createVdc, setQuota } from "../../support/cluster/commands.ts";
import { buildDomainSpec } from "../../../src/agent/vm/domain-spec.ts";
import { answer, change, clone, cluster, desire, dispatch, POOLS, request, rollback, run, snapshot, stop, task } from "./copy-steps.ts";
import { isPrivateFile } from "../../../src/model/volume/owners.ts";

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
  stop(log);
  change(log, { name: "renamed", cpus: 2, disks: [...log.vm("v").definition.disks, { ...diskIn("local"), target: "vdb" }] });
  log.ok(desire("start"));
  log.place("v", "n2");
  log.done("v", "power-on");
  stop(log);
  const before = vmFiles(log);
  const volumeId = log.volume("v").id;

  const id = request(log, rollback("s1"));
  dispatch(log, id);
  t.same([vmFiles(log), log.vm("v").definition.cpus], [before, 2], "nothing changes during the copy");
  for (const command of [desire("start"), desire("delete"), rollback("s1")]) t.match(log.refused(command), { code: "disks-not-ready" });
  answer(log, id);
  t.match(log.vm("v"), { state: "stopped", definition: { name: "renamed", cpus: 1 }, nextDefinition: undefined });
  t.same(log.content("v"), { vda: 0 });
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

t.test("the generation ID changes with a rollback and a clone, but not with a restart, and each keeps the VM's hardware", async (t) => {
  const log = cluster("shared");
  const getSpec = (vmId: string) => {
    const place = { clusterId: "c", nodeId: "n2", view: () => log.state, serialLogPath: () => null };
    return buildDomainSpec(log.vm(vmId), { vmId, generation: log.vm(vmId).generation }, { boot: null, disks: [] }, place);
  };
  const ids = [getSpec("v").generationId];
  run(log, snapshot("s1"));
  run(log, clone(log, "copy"));
  stop(log);
  t.equal(getSpec("v").generationId, ids[0]);
  for (let i = 0; i < 2; i++) {
    log.nowMs += 1;
    run(log, rollback("s1"));
    ids.push(getSpec("v").generationId);
  }
  t.equal(new Set([...ids, getSpec("copy").generationId]).size, 4);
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
      // No other node can take the copy over.
      for (const other of ["n1", "n3"]) log.hello(other, { pools: [] });
      log.suspect("n2");
      log.ok(fencing("n2"));
      log.hello("n1", { pools: POOLS });
    }
    t.same([vmFiles(log), log.vm("v").definition.cpus, log.vm("v").nextDefinition], [before, 2, undefined], end);
    t.same([filesIn(log, "making"), filesIn(log, "deleting")], [[], copies]);
    run(log, rollback("s1"));
    t.equal(log.vm("v").definition.cpus, 1, "the same request then succeeds");
  }
});

/** `v` is running with 1 CPU, has a change to 3 pending, and the copy of its rollback to 2 has been sent. */
function rollBackRunning(force = false) {
  const log = cluster("shared", { cpus: 2, ha: { enabled: true, priority: 0, onQuorumLoss: "stop" } });
  run(log, snapshot("s1"));
  change(log, { cpus: 1 });
  log.ok(desire("force-restart"));
  log.done("v", "power-off");
  log.place("v", "n2");
  log.done("v", "power-on");
  change(log, { cpus: 3 });
  const before = vmFiles(log);
  const id = request(log, { type: "snapshot.rollback", snapshotId: "s1", start: false, force });
  dispatch(log, id);
  const describe = () => {
    const { state, desired, definition, nextDefinition } = log.vm("v");
    const disks = vmFiles(log).join() === before.join() ? "old" : "new";
    return `${task(log, id).state}: ${state}, ${desired.power}, ${disks} disks, ${(nextDefinition ?? definition).cpus} CPUs`;
  };
  return { log, id, describe };
}

t.test("a rollback copies first, stops the VM only for the switch, and starts it again", async (t) => {
  for (const force of [false, true]) {
    const { log, id, describe } = rollBackRunning(force);
    t.same([describe(), log.state.tasksByObject.get("v")], ["running: running, on, old disks, 3 CPUs", undefined]);
    t.match(log.refused({ type: "vm.migrate", vmId: "v", nodeId: "n3", generation: log.vm("v").generation, why: "" }), {
      reason: /rolled back/,
    });
    log.ok({ type: "vm.protect", vmId: "v", protected: true });
    answer(log, id);
    t.match(log.head("v"), { action: force ? "force-shutdown" : "shutdown", parentId: id, actor: task(log, id).actor });
    log.sent("v");
    log.ok(desire("start"));
    log.done("v", force ? "power-off" : "wait-for-power-off");
    t.same([describe(), log.head("v").action], ["done: pending, on, new disks, 2 CPUs", "deploy"]);
    t.match(log.vm("v"), { reservedDefinition: undefined, definition: { protected: true } });
    t.equal(tables(log.replayed(3)), tables(log.state));
  }
});

t.test("whatever interrupts the rollback of a running VM, the VM stays on unless someone stops it", async (t) => {
  const cancel = (log: CommandLog, taskId: string) => log.ok({ type: "task.cancel", taskId });
  const askGuest = (log: CommandLog, id: string): void => {
    answer(log, id);
    log.done("v", "shutdown");
  };
  const cases: [string, ...((log: CommandLog, id: string) => unknown)[]][] = [
    ["failed: running, on, old disks, 3 CPUs", (log, id) => answer(log, id, "damaged")],
    ["cancelled: running, on, old disks, 3 CPUs", cancel],
    ["cancelled: running, on, old disks, 3 CPUs", askGuest, cancel],
    [
      "cancelled: pending, on, old disks, 3 CPUs",
      askGuest,
      cancel,
      (log) => log.report("v", { kind: "gone", cause: "shutdown", detail: "" }),
    ],
    ["failed: running, on, old disks, 3 CPUs", askGuest, (log) => log.sent("v"), (log) => log.fails("v", "timeout")],
    ["cancelled: running, on, old disks, 3 CPUs", askGuest, (log) => cancel(log, log.head("v").id)],
    [
      "failed: running, on, old disks, 3 CPUs",
      (log) => log.ok(desire("pause")),
      (log) => log.done("v", "pause"),
      answer,
      (log) => log.ok(desire("unpause")),
      (log) => log.done("v", "unpause"),
    ],
    ["running: recovering, on, old disks, 3 CPUs", (log) => log.suspect("n2"), (log) => log.ok(fencing("n2"))],
    ["running: stopped, off, old disks, 3 CPUs", stop],
    ["done: stopped, off, new disks, 2 CPUs", stop, answer],
    ["done: stopped, off, new disks, 2 CPUs", askGuest, stop],
  ];
  for (const [expected, ...steps] of cases) {
    const { log, id, describe } = rollBackRunning();
    for (const step of steps) step(log, id);
    t.equal(describe(), expected);
  }
});

t.test("each attempt writes files of its own, and those of the previous one are deleted", async (t) => {
  const log = cluster("local");
  run(log, snapshot("s1"));
  const id = request(log, rollback("s1"));
  const seen: string[] = [];
  for (let attempt = 1; attempt <= TASK_LIMITS.attempts; attempt++) {
    dispatch(log, id);
    t.same(filesIn(log, "deleting"), seen);
    seen.push(...filesIn(log, "making"));
    answer(log, id, INTERRUPTED);
  }
  t.equal(new Set(seen).size, TASK_LIMITS.attempts);
  t.same([task(log, id).state, log.state.snapshots.size, filesIn(log, "deleting")], ["failed", 1, seen]);
});

const migrate = (log: CommandLog): Command => ({
  type: "vm.migrate",
  vmId: "v",
  nodeId: "n3",
  generation: log.vm("v").generation,
  why: "",
});

t.test("a snapshot or clone is never taken again, and nothing urgent waits for it", async (t) => {
  const interruptions: Record<string, (log: CommandLog, id: string) => unknown> = {
    "forced stop": stop,
    keeper: (log) => log.report("v", { kind: "gone", cause: "fenced", detail: "" }),
    crash: (log) => log.report("v", { kind: "gone", cause: "crashed", detail: "" }),
    failover: (log) => [log.suspect("n2"), log.ok(fencing("n2"))],
    "agent restart": (log, id) => [task(log, id).state === "waiting" && dispatch(log, id), answer(log, id, INTERRUPTED)],
  };
  for (const [name, interrupt] of Object.entries(interruptions))
    for (const isSent of [false, true]) {
      const log = cluster("shared", { restart: "always", ha: { enabled: true, priority: 0, onQuorumLoss: "stop" } });
      const id = request(log, isSent ? snapshot("s1") : clone(log, "copy"));
      if (isSent) dispatch(log, id);
      interrupt(log, id);
      t.match(task(log, id), { state: "failed", error: { hint: { code: "capture-not-repeated" } } }, name);
      t.same([log.state.snapshots.size, log.state.vms.size, log.vm("v").startsAfter], [0, 1, undefined]);
    }
});

t.test("a start waits for an earlier snapshot, which records when it was captured", async (t) => {
  for (const ending of ["done", "cancelled", "failed"]) {
    const log = cluster("shared");
    stop(log);
    const id = request(log, snapshot("s1"));
    log.ok(desire("start"));
    t.match(
      [log.place("v", "n3").refused, log.vm("v")],
      [[{ code: "not-waiting" }], { state: "pending", reason: { code: "awaiting-capture", values: { action: "snapshot" } } }],
    );
    log.nowMs += 5_000;
    dispatch(log, id);
    if (ending === "done") answer(log, id);
    if (ending === "cancelled") log.ok({ type: "task.cancel", taskId: id });
    if (ending === "failed") answer(log, id, "exhausted");
    t.same([task(log, id).state, log.place("v", "n3").ids], [ending, ["v"]]);
    if (ending !== "done") continue;
    const capturedAtMs = task(log, id).jobs[0]?.sentAtMs;
    t.equal(log.state.snapshots.get("s1")?.capturedAtMs, capturedAtMs);
    const copy = run(log, { type: "snapshot.copy", snapshotId: "s1", name: "copy" });
    t.equal(log.state.volumes.get(task(log, copy).object.id)?.capturedAtMs, capturedAtMs, "so does a copy of it");
  }
});

t.test("a migration or shutdown and a snapshot happen in the order of their requests", async (t) => {
  const listDue = (log: CommandLog): string[] => [...listJobCandidates(log.state, log.nowMs)].map((one) => one.task.id);
  const log = cluster("shared");
  const first = request(log, snapshot("s1"));
  const aborted = request(log, migrate(log));
  log.ok({ type: "vm.abort-migration", vmId: "v", why: "" });
  const migration = request(log, migrate(log));
  const second = request(log, snapshot("s2"));
  t.same([task(log, aborted).state, request(log, migrate(log)), log.vm("v").state], ["cancelled", migration, "running"]);
  dispatch(log, first);
  answer(log, first);
  t.same([task(log, migration).state, log.vm("v").state, task(log, second).state, listDue(log)], ["running", "migrating", "waiting", []]);
  t.equal(tables(log.replayed(3)), tables(log.state));

  const other = cluster("shared");
  const [before, shutdown, after] = [snapshot("s1"), desire("shutdown"), snapshot("s2")].map((command) => request(other, command));
  t.same(listDue(other), [before]);
  dispatch(other, before!);
  answer(other, before!);
  t.same(listDue(other), [shutdown]);
  other.done("v", "wait-for-power-off");
  t.same(listDue(other), [after]);
});

t.test("a clone holds its name while it is copied, and disappears if the copy fails", async (t) => {
  const log = cluster("local");
  const id = request(log, clone(log, "copy"));
  t.match(log.refused(clone(log, "copy")), { kind: "exists" });
  dispatch(log, id);
  answer(log, id, "exhausted");
  t.equal(log.state.vms.has("copy"), false);

  run(log, clone(log, "copy"));
  t.match(log.vm("copy"), { state: "pending", homeNodeId: "n2", underHa: false });
  t.same(log.content("copy"), { vda: 0 });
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

t.test("the quota limits the configuration of a rollback, but leaves space for its disks and for undoing it", async (t) => {
  const log = cluster("shared", { cpus: 2 });
  run(log, snapshot("s1"));
  stop(log);
  change(log, { cpus: 1 });
  log.ok(setQuota("shop", { cpus: 1 }));
  t.match(log.refused(rollback("s1")), { code: "quota-exceeded", reason: mentions("shop", "CPUs") });
  log.ok(setQuota("shop", { diskBytes: 2 }));
  t.match(log.refused(snapshot("s2")), { code: "quota-exceeded", reason: mentions("shop", "disk") });
  run(log, rollback("s1"));
  const undo = [...log.state.snapshots.values()].find(({ inTrash }) => inTrash === true)!.id;
  run(log, rollback(undo));
  t.match(
    log.refused(rollback("s1")),
    { code: "quota-exceeded", reason: mentions("shop", "disk") },
    "the trash cannot grow without a limit",
  );
  log.ok({ type: "snapshot.delete", snapshotId: undo });
  for (const { id } of [...log.state.tasks.values()].filter(({ action }) => action === "delete-volume")) {
    dispatch(log, id);
    log.answer(task(log, id).object.id);
  }
  run(log, rollback("s1"));
});

t.test("a node cannot lower a vdc's usage by reporting a negative size", async (t) => {
  const log = cluster("shared");
  const id = request(log, snapshot("s1"));
  dispatch(log, id);
  answer(log, id, undefined, -100);
  t.equal(log.state.vdcUsage("shop").diskBytes, 2);
});

t.test("a logical volume that one VM writes in place is neither used nor copied by another", async (t) => {
  const log = cluster("local");
  log.ok(pool("san", true));
  log.state.write({ table: "pools", key: "p-san", row: { ...log.state.pools.get("p-san")!, kind: "lvm" } });
  const disk = { ...diskIn("san"), source: "san/base", clone: false, sizeBytes: null };
  log.create("x", { disks: [disk] }, "off");
  for (const isCopy of [false, true])
    t.throws(() => log.create("y", { disks: [{ ...disk, clone: isCopy }] }, "off"), /san\/base: it is already used by VM x/);
});

t.test("no rollback, clone or undelete gives a SAN's LUN a second writer", async (t) => {
  const log = cluster("local");
  log.ok(pool("san", true));
  log.state.write({ table: "pools", key: "p-san", row: { ...log.state.pools.get("p-san")!, kind: "iscsi-san" } });
  const lun = { ...diskIn("san"), target: "vdb", source: "san/lun", clone: false, sizeBytes: null };
  const refusal = { code: /-in-use$/, reason: mentions("san/lun", "already used") };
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
  t.throws(() => log.create("x", { disks: [lun] }, "off"), /another vdc/, "it could come back to what another vdc has written");
  log.create("x", { vdc: "shop", disks: [lun] }, "off");
  t.match(log.refused({ type: "vm.undelete", vmId: "v", name: null }), refusal);
});

t.test("a running VM is not stopped for a rollback if it could not start again", async (t) => {
  const log = cluster("local");
  run(log, snapshot("s"));
  const id = request(log, rollback("s"));
  dispatch(log, id);
  log.hello("n2", { memoryMib: 512 });
  answer(log, id);
  t.match(worded(task(log, id)), { state: "failed", error: { message: /no node could start VM v again/ } });
  t.match([log.vm("v").state, log.state.tasksByObject.get("v")], ["running", undefined]);
  t.match(log.refused(rollback("s")), { code: "no-suitable-node", reason: mentions("v") });
});

for (const isTaken of [false, true])
  t.test(
    `an undo ${isTaken ? "does without a volume that is no longer free" : "attaches the volume again that a rollback detached"}`,
    async (t) => {
      const log = cluster("shared");
      stop(log);
      run(log, snapshot("s"));
      run(log, { type: "snapshot.copy", snapshotId: "s", name: "data" });
      const { id: volumeId } = [...log.state.volumes.values()].find(({ name }) => name === "data")!;
      log.ok({ type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false });
      run(log, rollback("s"));
      t.equal(log.state.volumes.get(volumeId)?.vmId, null);
      if (isTaken) log.ok({ type: "volume.trash", volumeId });
      const undo = request(log, rollback([...log.state.snapshots.values()].find(({ inTrash }) => inTrash === true)!.id));
      dispatch(log, undo);
      if (!isTaken) t.match(log.refused({ type: "volume.trash", volumeId }), { code: "volume-in-use" }, "the task holds it");
      answer(log, undo);
      t.same(
        [task(log, undo).state, log.state.volumes.get(volumeId)?.vmId, log.vm("v").definition.disks[1]?.volumeId],
        isTaken ? ["done", null, undefined] : ["done", "v", volumeId],
      );
    },
  );

t.test("a restore that only displaces a volume says how to attach it again", async (t) => {
  const log = cluster("shared");
  stop(log);
  const [vda] = log.vm("v").definition.disks;
  change(log, { disks: [vda!, { ...diskIn("shared"), target: "vdb" }] });
  const { config, disks } = storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  change(log, { disks: [vda!] });
  run(log, snapshot("s"));
  run(log, { type: "snapshot.copy", snapshotId: "s", name: "data" });
  const { id: volumeId } = [...log.state.volumes.values()].find(({ name }) => name === "data")!;
  log.ok({ type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false });
  const into = { kind: "vm" as const, vmId: "v", targets: ["vdb"] };
  run(log, { type: "restore.start", backupId: "aaaaaaaaaaaa", config, disks, into, start: false, live: false });
  t.equal(log.state.volumes.get(volumeId)?.vmId, null);
  t.match(log.events.map(({ message }) => formatText(message)).join(), /`roost volume attach data v`/);
});

t.test("a snapshot that waits does not leave out a disk that is added meanwhile", async (t) => {
  const log = cluster("shared");
  const [first, second] = ["s1", "s2"].map((id) => request(log, snapshot(id)));
  dispatch(log, first!);
  change(log, { disks: [...log.vm("v").definition.disks, { ...diskIn("shared"), target: "vdb" }] });
  log.done("v", "reconfigure");
  t.equal(task(log, second!).state, "failed");
});

t.test("a rollback keeps a VM with its disk in place, and with its host device", async (t) => {
  const vdb = { ...diskIn("local"), target: "vdb", source: "local/data.raw", clone: false, sizeBytes: null };
  const log = cluster("shared", { disks: [diskIn("shared"), vdb] });
  stop(log);
  run(log, snapshot("s1"));
  log.suspect("n2");
  t.match(log.refused(rollback("s1")), { code: "no-node-for-copy" });

  const host = cluster("shared");
  stop(host);
  change(host, { disks: [...host.vm("v").definition.disks, { ...vdb, pool: "", source: "/dev/sdb" }] });
  run(host, snapshot("s1"));
  t.equal(task(host, run(host, rollback("s1"))).state, "done");
});

t.test("a rollback does not stop a VM for a file that may be gone", async (t) => {
  const vdb = { ...diskIn("shared"), target: "vdb", source: "shared/old.raw", clone: false, sizeBytes: null };
  const log = cluster("shared", { disks: [diskIn("shared"), vdb] });
  run(log, snapshot("s1"));
  stop(log);
  change(log, { disks: log.vm("v").definition.disks.slice(0, 1) });
  log.ok(desire("start"));
  log.place("v", "n2");
  log.done("v", "power-on");
  t.match(log.refused(rollback("s1")), { reason: /old\.raw/ });
});

t.test("a rollback keeps the labels that firewalls select", async (t) => {
  const log = cluster("shared");
  stop(log);
  run(log, snapshot("s1"));
  change(log, { labels: { app: "db" } });
  run(log, rollback("s1"));
  t.same(log.vm("v").definition.labels, { app: "db" });
});

t.test("a volume in the trash cannot be rolled back", async (t) => {
  const log = cluster("shared");
  run(log, snapshot("s"));
  const volumeId = task(log, run(log, { type: "snapshot.copy", snapshotId: "s", name: "data" })).object.id;
  run(log, { type: "snapshot.create", id: "sv", name: "sv", kind: "volume", description: "", sourceId: volumeId });
  log.ok({ type: "volume.trash", volumeId });
  t.match(log.refused(rollback("sv")), { code: "volume-not-ready" });
});

t.test("no image is made of a disk that a rollback is replacing", async (t) => {
  const log = cluster("shared");
  run(log, snapshot("s"));
  stop(log);
  request(log, rollback("s"));
  const volume = { id: "i", pool: "shared", file: "image-x", image: "x", vdc: "shop", source: `volume:shared/${log.volume("v").file} vda` };
  t.match(log.refused({ type: "volume.import", volume, nodeId: "n2" }), { code: "volume-being-replaced" });
});

t.test("a tenant keeps no way into a public file once another vdc writes to it", (t) => {
  const log = cluster("shared", { disks: [{ ...diskIn("shared"), sizeBytes: 512 }] });
  const volume = { id: "f", pool: "shared", file: "db.raw", source: "/srv/db.raw", vdc: "default" };
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("f", "copy-image");
  const file = { ...diskIn("shared"), source: "shared/db.raw", sizeBytes: null, clone: false, target: "vdb" };
  log.create("db", { disks: [] }, "off");
  const write: Command = { type: "vm.set", vmId: "db", definition: { ...log.vm("db").definition, disks: [file] } };
  stop(log);
  const { disks } = log.vm("v").definition;
  change(log, { disks: [...disks, { ...file, clone: true }] });
  t.match(log.refused(write), { code: "used-by-other-vdc" }, "a copy that has not been made");
  change(log, { disks: [...disks, { ...file, device: "cdrom", bus: "ide", target: "hda", readonly: true }] });
  t.match(log.refused(write), { code: "used-by-other-vdc" }, "a CD");
  run(log, snapshot("s1"));
  change(log, { disks });
  const pending = request(log, rollback("s1"));
  t.match(log.refused(write), { code: "used-by-other-vdc" }, "a CD that a rollback is about to bring back");
  dispatch(log, pending);
  answer(log, pending);
  change(log, { disks });
  log.ok(write);
  run(log, rollback("s1"));
  t.equal(log.vm("v").definition.disks.length, 1, "a rollback leaves the CD out");
  t.end();
});

t.test("no VM loses a file that it uses in place to the rollback of that volume", async (t) => {
  const log = cluster("shared");
  stop(log);
  run(log, snapshot("s"));
  const volumeId = task(log, run(log, { type: "snapshot.copy", snapshotId: "s", name: "data" })).object.id;
  run(log, { type: "snapshot.create", id: "sv", name: "sv", kind: "volume", description: "", sourceId: volumeId });
  const source = `shared/${log.state.volumes.get(volumeId)?.file}`;
  const vdb = { ...diskIn("shared"), target: "vdb", source, clone: false, sizeBytes: null };
  const { disks } = log.vm("v").definition;
  const id = request(log, rollback("sv"));
  t.throws(() => change(log, { disks: [...disks, vdb] }), /is using it/);
  dispatch(log, id);
  answer(log, id);
  change(log, { disks: [...disks, { ...vdb, source: `shared/${log.state.volumes.get(volumeId)?.file}` }] });
  t.match(log.refused(rollback("sv")), { code: "volume-is-source" });
  run(log, snapshot("with-vdb"));
  change(log, { disks });
  run(log, rollback("sv"));
  run(log, rollback("with-vdb"));
  t.match(
    log.vm("v").definition.disks[1],
    { sourceId: volumeId, source: `shared/${log.state.volumes.get(volumeId)?.file}` },
    "its present file",
  );
});

t.test("a rollback does not move a running VM away from its kernel", async (t) => {
  const log = cluster("local", { boot: { kernel: "local/vmlinuz", initrd: null, cmdline: "" } });
  run(log, snapshot("s"));
  const node = log.state.nodes.get("n2")!;
  const pools = POOLS.map((status) => ({ ...status, totalBytes: 2 ** 30, freeBytes: 0 }));
  log.state.write({ table: "nodes", key: "n2", row: { ...node, info: { ...node.info!, pools } } });
  const id = request(log, rollback("s"));
  dispatch(log, id);
  answer(log, id);
  t.match(worded(task(log, id)), { state: "failed", error: { message: /vmlinuz/ } });
});

t.test("a file stays private after the VM that wrote to it has given it up", (t) => {
  const log = cluster("shared");
  log.ok({ type: "volume.import", volume: { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" }, nodeId: "n1" });
  log.done("f", "copy-image");
  log.ok(createVdc("x"));
  log.running("w", "n1", { vdc: "x", disks: [{ ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null, clone: false }] });
  log.ok({ type: "vm.desire", vmId: "w", action: "force-shutdown", nodeId: null });
  log.done("w", "power-off");
  log.ok({ type: "vm.set", vmId: "w", definition: { ...log.vm("w").definition, disks: [] } });
  t.same([isPrivateFile(log.state, "shared/f.raw", "x"), isPrivateFile(log.state, "shared/f.raw", "other")], [false, true]);
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null });
  log.done("w", "unconfigure");
  log.ok({ type: "resource.delete", kind: "vdc", key: "x" });
  t.ok(isPrivateFile(log.state, "shared/f.raw", "x"), "also for a new vdc with the same name");
  t.end();
});

t.test("going back does not share a file between vdcs", (t) => {
  const log = cluster("shared", { disks: [{ ...diskIn("shared"), sizeBytes: 512 }] });
  log.ok({ type: "volume.import", volume: { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" }, nodeId: "n1" });
  log.done("f", "copy-image");
  log.ok(createVdc("x"));
  for (const [name, grants] of Object.entries({ ann: { role: "admin" }, eve: { vdcs: { x: "admin" } } } as const))
    log.ok({ type: "user.create", id: name, name, description: "", grants });
  const file = { ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null, clone: false, target: "vdb" };
  const copy = { ...file, clone: true };
  log.running("old", "n1", { vdc: "x", disks: [copy] });
  log.ok({ type: "vm.desire", vmId: "old", action: "force-shutdown", nodeId: null });
  log.done("old", "power-off");
  log.create("x", { vdc: "x", disks: [] }, "off");
  const give = (disks: VmDefinition["disks"]): Command => ({ type: "vm.set", vmId: "x", definition: { ...log.vm("x").definition, disks } });
  stop(log);
  const { disks } = log.vm("v").definition;
  change(log, { disks: [...disks, file] });
  t.match(log.refused({ type: "vm.replace-disks", vmId: "old", targets: ["vdb"] }), { code: "file-of-other-vdc" }, "a second copy");
  run(log, snapshot("s1"));
  change(log, { disks });
  log.ok(give([copy]));
  t.match(log.refused(rollback("s1")), { code: "used-by-other-vdc" }, "another vdc has yet to copy it");
  log.ok(give([file]));
  t.match(log.refused(rollback("s1")), { code: "file-of-other-vdc" }, "another vdc writes to it");
  log.ok(give([]));
  const pending = request(log, rollback("s1"));
  t.match(log.refused(give([copy]), { actor: "user:eve/ci" }), { code: "file-of-other-vdc" }, "during the rollback");
  dispatch(log, pending);
  answer(log, pending);
  t.match(log.refused(give([copy]), { actor: "user:eve" }), { code: "file-of-other-vdc" }, "a request that the API had checked before");
  t.match(log.refused(give([copy]), { actor: "user:ann" }), { code: "device-in-use" }, "nor can an admin copy it from under its writer");
  change(log, { disks });
  log.ok(give([copy]), { actor: "user:ann" });
  t.end();
});

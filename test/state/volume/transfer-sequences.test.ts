/** Disk moves, migrations and rollbacks while other commands change their pools, VMs and volumes. */
import t from "tap";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { findAttachedVolume, volumeReference } from "../../../src/model/volume/volume.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { mentions } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";
import { deleteResource } from "../../support/cluster/commands.ts";

const POOLS = ["shared", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}`, totalBytes: 2 ** 40, freeBytes: 2 ** 39 }));

/** The VM `v` is running on n2. */
function cluster(from: string, changes: Partial<VmDefinition> = {}): CommandLog {
  const firmwares = ["uefi", "uefi-secure"] as const;
  const log = CommandLog.withNodes(3, { firmwares: [...firmwares], tpm: true, pools: POOLS, actions: ["migrate"] });
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.running("v", "n2", { disks: [diskIn(from)], ...changes });
  return log;
}

const move = (name: string): Command => ({ type: "vm.move-disks", vmId: "v", pool: name });
const rehome = (nodeId: string): Command => ({ type: "vm.rehome", vmId: "v", nodeId });

/** Runs the command, and the first job of its task. */
function run(log: CommandLog, command: Command, result: object = {}): void {
  const taskId = log.ok(command).taskIds![0]!;
  const send = [...listJobCandidates(log.state, log.nowMs)].find(({ task }) => task.id === taskId)!.send!;
  log.ok({ type: "task.dispatch", sends: [send] }, { term: log.term, actor: "orchestrator" });
  const { path, attempt, nodeId, generation } = log.state.tasks.get(taskId)!.jobs[0]!;
  const answer = { taskId, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true as const }, steps: [], result };
  log.ok({ type: "task.answer", ...answer }, { origin: nodeId! });
}

function moveLive(log: CommandLog, name: string): void {
  run(log, move(name));
  log.report("v", { kind: "disks-switched", targets: ["vda"] });
  log.report("v", { kind: "disk-move-finished" });
}

function stop(log: CommandLog): void {
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
}

function change(log: CommandLog, changes: Partial<VmDefinition>): void {
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, ...changes } });
}

const findTpm = (log: CommandLog) => listNvramDisks(log.vm("v").definition).at(-1)!;

t.test("a pool cannot be deleted while a task is filling a volume in it", async (t) => {
  const log = cluster("local");
  run(log, move("shared"));
  t.match(log.refused(deleteResource("pool", "p-shared")), { code: "task-unfinished", reason: mentions("live-move-disks", "v") });
});

t.test("deleting the VM ends a live move that has not started", async (t) => {
  const log = cluster("local");
  log.ok(move("shared"));
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  t.equal(log.vm("v").diskMove, undefined, "the row does not name a task that may be pruned");
  t.equal(log.state.volumes.size, 1);
});

t.test("a volume that a VM uses in place cannot be rolled back", async (t) => {
  const log = cluster("shared");
  const volume = { id: "data", name: "data", vdc: "default", pool: "shared", nodeId: null, sizeBytes: 512, format: "raw" as const };
  run(log, { type: "volume.create", ...volume });
  const snapshot: Command = { type: "snapshot.create", id: "s", name: "s", kind: "volume", description: "", sourceId: "data" };
  run(log, snapshot, { consistency: "stopped", sizes: [512] });
  const source = volumeReference(log.state.volumes.get("data")!);
  log.running("w", "n1", { disks: [{ ...diskIn("shared"), source, clone: false }] });
  t.match(log.refused({ type: "snapshot.rollback", snapshotId: "s", start: false }), { code: "volume-is-source", reason: mentions("w") });
});

t.test("TPM state follows a cold migration even if the VM has no UEFI variables yet", async (t) => {
  const log = cluster("local", { firmware: "uefi", tpm: true });
  moveLive(log, "shared");
  stop(log);
  change(log, { firmware: "uefi-secure" });
  run(log, rehome("n3"), { copied: ["tpm"] });
  t.same([findTpm(log).pool, findAttachedVolume(log.state, "v", findTpm(log))?.pool], ["shared", "shared"]);
});

t.test("TPM state does not move to a file name that the trash is about to delete", async (t) => {
  const log = cluster("local", { tpm: true });
  stop(log);
  run(log, rehome("n3"), { copied: ["vda", "tpm"] });
  run(log, move("shared"), { copied: ["tpm"] });
  const { file } = findAttachedVolume(log.state, "v", findTpm(log))!;
  run(log, move("local"), { copied: ["vda", "tpm"] });
  t.not(findAttachedVolume(log.state, "v", findTpm(log))!.file, file);
});

t.test("a volume is not copied while a VM can write to it in place", async (t) => {
  const log = cluster("shared");
  run(log, {
    type: "volume.create",
    id: "data",
    name: "data",
    vdc: "default",
    pool: "shared",
    nodeId: null,
    sizeBytes: 512,
    format: "raw",
  });
  log.running("w", "n1", { disks: [{ ...diskIn("shared"), source: volumeReference(log.state.volumes.get("data")!), clone: false }] });
  const clone: Command = { type: "volume.clone", volumeId: "data", name: "copy" };
  t.match(log.refused(clone), { code: "volume-writable" });
  log.ok({ type: "vm.desire", vmId: "w", action: "force-shutdown", nodeId: null });
  log.done("w", "power-off");
  log.ok(clone);
  log.ok({ type: "vm.desire", vmId: "w", action: "start", nodeId: null });
  log.place("w", "n1");
  t.throws(() => log.send("w"), /nothing of w can be sent/);
});

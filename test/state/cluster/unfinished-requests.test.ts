/** A request that a restored state shows as unfinished may have been cancelled or carried out since. It must not destroy newer data. */
import t from "tap";
import { exportImageJob } from "../../../src/agent/cloud/export-image.ts";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { copyVolumesJob } from "../../../src/agent/volume/copy-volumes.ts";
import { mirrorDisksJob } from "../../../src/agent/volume/disk-transfer.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import type { TrashedBackup } from "../../../src/model/backup/backup.ts";
import { listTrash } from "../../../src/model/retention/trash.ts";
import { getGuest, updateGuest } from "../../../src/model/vm/guest.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { Cluster } from "../replica/cluster.ts";
import { change, clone, cluster, desire, dispatch, request, rollback, run, snapshot, stop, task } from "../volume/copy-steps.ts";

/** By default, the VM's own node survives, so its tasks could go on. */
function recover(log: CommandLog, keepNodeId = "n2", off = ["n1", "n3"]): void {
  const command = { generation: 2, keepNodeId, node: null, off, why: "restore" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  log.proposer = keepNodeId;
  log.nowMs += 60_000;
}

t.test("a rollback or a move of a stopped VM's disks fails, and the VM keeps its files", async (t) => {
  for (const command of [rollback("s"), { type: "vm.move-disks", vmId: "v", pool: "local" }] satisfies Command[]) {
    const log = cluster("shared");
    run(log, snapshot("s"));
    stop(log);
    const { file } = log.volume("v");
    const taskId = request(log, command);
    dispatch(log, taskId);
    recover(log);
    t.same([task(log, taskId).state, log.volume("v").file], ["failed", file], command.type);
    t.doesNotThrow(() => log.ok(command), "it can be repeated");
  }
});

t.test("a permanent deletion ends in the trash, where the VM does not expire", async (t) => {
  for (const state of ["running", "stopped"]) {
    const log = cluster("shared");
    if (state === "stopped") stop(log);
    const { id } = log.volume("v");
    log.ok(desire("delete"));
    recover(log, "n1", ["n2", "n3"]);
    t.same([log.state.trash.has("v"), log.state.volumes.get(id)?.state, listTrash(log.state)], [true, "ready", []], state);
  }
});

t.test("a deletion that would save a disk over its source is called off", async (t) => {
  const log = cluster("shared");
  const volume = { id: "f", pool: "shared", file: "f.raw", source: "/srv/f", vdc: "default" };
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("f", "copy-image");
  log.running("w", "n2", { disks: [{ ...diskIn("shared"), source: "shared/f.raw", sizeBytes: null, save: "shared/f.raw" }] });
  const taskId = request(log, { type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  recover(log);
  t.match([task(log, taskId), log.vm("w")], [{ state: "failed" }, { desired: { power: "on", deleted: false } }]);
});

t.test("a disk whose removal was pending does not expire", async (t) => {
  const log = cluster("shared", { disks: [diskIn("shared"), { ...diskIn("shared"), target: "vdb" }] });
  const { id } = log.volume("v", "vdb");
  change(log, { disks: log.vm("v").definition.disks.slice(0, 1) });
  recover(log);
  log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
  t.match([log.state.volumes.get(id), listTrash(log.state).length], [{ removed: { vm: "v" } }, 0]);
});

t.test("the consent to close a disk that only QEMU holds is withdrawn", async (t) => {
  const log = cluster("shared");
  log.state.write({ table: "vms", key: "v", row: updateGuest(log.vm("v"), { acceptedLosses: [log.volume("v").id] }) });
  recover(log);
  t.equal(getGuest(log.vm("v")).acceptedLosses, undefined);
});

t.test("a failover to a replica is withdrawn", async (t) => {
  const replicated = new Cluster();
  replicated.fail("n2", 1_000);
  replicated.log.ok({ type: "vm.fail-over", vmId: "v", acceptLoss: true });
  recover(replicated.log, "n3", ["n1", "n2"]);
  t.equal(replicated.replica.failover, undefined);
});

t.test("a live restore does not go on to replace damaged data with zeros", async (t) => {
  const log = cluster("shared");
  stop(log);
  const volume = { ...log.volume("v"), backing: { backupId: "aaaaaaaaaaaa", disk: "vda" } };
  log.state.write({ table: "volumes", key: volume.id, row: volume });
  const taskId = request(log, { type: "restore.resume", vmId: "v", skipDamaged: true });
  recover(log);
  t.equal(task(log, taskId).state, "failed");
});

t.test("a backup that was being purged stays in the trash", async (t) => {
  const log = cluster("shared");
  const row = { backup: { id: "b", vmId: "v", storeId: "s" }, atMs: log.nowMs, isPurging: true } as TrashedBackup;
  log.state.write({ table: "backupTrash", key: "b", row });
  recover(log);
  t.same([log.state.backupTrash.has("b"), log.state.backupTrash.get("b")?.isPurging], [true, undefined]);
});

t.test("the rollback of an image's export leaves the machine image alone", async (t) => {
  const log = cluster("shared");
  const context = { task: { id: "t1", createdAtMs: log.nowMs }, view: () => log.state } as unknown as JobContext;
  const undo = (): Promise<unknown> => exportImageJob.undo!(context, { cloudId: "aws" });
  await t.rejects(undo(), /cloud "?aws/, "it would open the cloud");
  recover(log);
  await t.resolves(undo());
});

t.test("a live move does not mirror a disk again, because its guest may be running from the copy", async (t) => {
  const log = cluster("shared");
  const context = { task: { number: 1 }, view: () => log.state } as unknown as JobContext;
  recover(log);
  await t.rejects(mirrorDisksJob.run(context, { pool: "local" }), /is not repeated/);
});

t.test("a clone is not made again, because its VM may have written to the first one for days", async (t) => {
  const log = cluster("shared");
  const context = { task: task(log, request(log, clone(log, "copy"))), view: () => log.state } as unknown as JobContext;
  recover(log);
  await t.rejects(copyVolumesJob.run(context, {}), /is not repeated/);
  log.state.write({ table: "vms", key: "copy", row: { ...log.vm("copy"), restoreTest: {} } as Vm });
  const withoutPools = { ...context, pools: new Map() };
  await t.rejects(copyVolumesJob.run(withoutPools, {}), /pool/, "a restore test continues, or it would discredit its backup");
});

/** A volume has an id of its own, can outlive its VM, and is attached to at most one VM. */
import t from "tap";
import { diskFileName, findOwnerId, type Volume } from "../../../src/model/volume/volume.ts";
import type { DiskDefinition, VmDefinition } from "../../../src/model/vm/vm.ts";
import { errorWith } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, definition, diskIn, pool } from "../log.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { ageTrash } from "../../support/cluster/trash.ts";

const DAY_MS = 86_400_000;
const vda = diskIn("shared");
const vdb = { ...vda, target: "vdb" };

function cluster(): CommandLog {
  const log = CommandLog.withNodes(2);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  return log;
}

function stop(log: CommandLog, vmId: string): void {
  log.ok({ type: "vm.desire", vmId, action: "force-shutdown", nodeId: null });
  log.done(vmId, "power-off");
}

function runOnce(log: CommandLog, vmId: string, disks: DiskDefinition[]): void {
  log.running(vmId, "n1", { disks });
  stop(log, vmId);
}

const diskOn = ({ id, pool: name }: Volume, target = "vdb"): DiskDefinition => ({ ...diskIn(name), volumeId: id, target });
const remove = (vmId: string, options: object = {}): Command => ({ type: "vm.desire", vmId, action: "delete", nodeId: null, ...options });

function setDisks(log: CommandLog, vmId: string, disks: DiskDefinition[]): Command {
  return { type: "vm.set", vmId, definition: { ...log.vm(vmId).definition, disks } };
}

function create(vms: Record<string, Partial<VmDefinition>>): Command {
  const entries = Object.entries(vms);
  return {
    type: "vm.create",
    vms: entries.map(([id, changes]) => ({ id, definition: definition(id, changes), hold: false, nodeId: null, power: "off" })),
  };
}

/** Returns a volume that has outlived its VM. */
function keepVolume(log: CommandLog, poolName = "shared"): Volume {
  runOnce(log, "old", [diskIn(poolName)]);
  const { id } = log.volume("old");
  log.ok(remove("old", { keepVolumes: true }));
  log.done("old", "unconfigure");
  return log.state.volumes.get(id)!;
}

t.test("a volume outlives its VM, moves to another one, and survives the purge of that one", async (t) => {
  const log = cluster();
  const volume = keepVolume(log);
  t.match(volume, { vmId: null, state: "ready", role: { kind: "standalone" }, removed: undefined, file: `vol-${volume.id}.raw` });
  t.equal(log.state.vdcUsage("default").diskBytes, 1, "it still counts for the quota");
  runOnce(log, "w", [vda, diskOn(volume)]);
  t.match(log.volume("w", "vdb"), { id: volume.id, file: volume.file, generation: 2 });
  t.equal(log.state.vdcUsage("default").diskBytes, 2, "attaching does not count it twice");
  t.same(log.ok(setDisks(log, "w", [vda, vdb])).taskIds, [], "a definition without ids keeps the volumes");
  t.equal(log.volume("w", "vdb").id, volume.id);
  log.ok(remove("w", { keepDisks: true }));
  log.ok({ type: "trash.purge", vmIds: ["w"] });
  log.done("w", "unconfigure");
  t.match([...log.state.volumes.values()], [{ id: volume.id, vmId: null, lastVmId: "w" }]);
  t.equal(log.state.volumes.size, 1);
  t.same(log.replayed(3), log.state);
});

t.test("a volume is never attached twice", async (t) => {
  const log = cluster();
  const kept = keepVolume(log);
  t.match(log.refused(create({ a: { disks: [diskOn(kept)] }, b: { disks: [diskOn(kept)] } })), { reason: /attached to VM a/ });
  t.match(log.refused(create({ a: { disks: [diskOn(kept), diskOn(kept, "vdc")] } })), { reason: /attached to VM a/ });

  log.running("v", "n1", { disks: [vda, vdb] });
  const volume = log.volume("v", "vdb");
  const take = create({ w: { disks: [diskOn(volume)] } });
  log.ok(setDisks(log, "v", [vda]));
  t.match(log.refused(take), { reason: /attached to VM v/ }, "the guest has not released it");
  log.ok(remove("v", { keepVolumes: true }));
  log.suspect("n1");
  t.match(log.refused(take), { reason: /attached to VM v/ }, "its node may still run the VM");
  log.expire("n1");
  log.ok(take);
  t.throws(() => diskFileName(log.state, "v", diskOn(volume)), errorWith("volume-detached"));
});

t.test("the trash does not delete a volume that another VM has taken", async (t) => {
  const log = cluster();
  runOnce(log, "v", [vda, vdb]);
  const first = log.volume("v");
  const second = log.volume("v", "vdb");
  log.ok(setDisks(log, "v", [vda]));
  log.ok(remove("v", { keepDisks: true }));
  t.match(log.refused(create({ w: { disks: [diskOn(first)] } })), { reason: /in the trash with VM v/ });
  log.ok(create({ w: { disks: [diskOn(second)] } }));
  ageTrash(log, 2 * DAY_MS);
  log.done("v", "unconfigure");
  t.equal(log.state.volumes.get(second.id)?.state, "ready");
  log.ok(remove("w"));
  ageTrash(log, 0);
  t.equal(log.state.volumes.get(second.id)?.state, "ready", "also after a VM that never ran has released it");
  t.same([...log.state.volumes.keys()], [second.id]);
});

t.test("a volume stays in its vdc, pool, format and node", async (t) => {
  const log = cluster();
  const volume = keepVolume(log, "local");
  log.ok(createVdc("shop"));
  const refusal = (disk: Partial<DiskDefinition>, vdc = "default") =>
    log.refused(create({ w: { vdc, disks: [{ ...diskOn(volume), ...disk }] } }));
  t.match(refusal({}, "shop"), { violations: [{ message: /not found in vdc shop/ }] });
  t.match(refusal({ pool: "shared" }), { violations: [{ field: "disks[0].pool" }] });
  t.match(refusal({ format: "qcow2" }), { violations: [{ field: "disks[0].format" }] });
  log.running("far", "n2", { disks: [vda] });
  t.match(log.refused(setDisks(log, "far", [vda, diskOn(volume)])), { reason: /local to node n1/ });
  log.create("w", { disks: [diskIn("local"), diskOn(volume)] });
  t.equal(log.volume("w").state, "planned");
  t.match(log.place("w", "n2").refused, [{ code: "home-node" }]);
  t.same(log.place("w", "n1").ids, ["w"]);
});

t.test("a failed start does not make an attached volume replaceable", async (t) => {
  const log = cluster();
  runOnce(log, "w", [vda, vdb]);
  log.ok(setDisks(log, "w", [vda]));
  log.ok(setDisks(log, "w", [vda, diskOn(keepVolume(log))]));
  t.notOk(Object.values(log.content("w")).includes("given up"));
  log.ok({ type: "vm.desire", vmId: "w", action: "start", nodeId: null });
  log.place("w", "n1");
  log.done("w", "configure");
  log.sent("w");
  log.fails("w");
  log.done("w", "configure");
  t.equal(log.volume("w", "vdb").state, "ready");
});

t.test("a volume and its old copy do not move onto one file", async (t) => {
  const log = cluster();
  runOnce(log, "v", [diskIn("local")]);
  log.ok({ type: "vm.move-disks", vmId: "v", pool: "shared" });
  log.sent("v");
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt, generation } = jobs[0]!;
  log.ok({
    type: "task.answer",
    taskId,
    path,
    attempt,
    nodeId: "n1",
    generation,
    outcome: { ok: true },
    steps: [],
    result: { copied: ["vda"] },
  });
  const old = [...log.state.volumes.values()].find((row) => findOwnerId(row, "copy") === log.volume("v").id)!;
  log.ok(setDisks(log, "v", [vda, diskOn(old)]));
  log.ok({ type: "vm.move-disks", vmId: "v", pool: "shared" });
  const files = [...log.state.volumes.values()].flatMap(({ pool, file }) => (pool === "shared" ? file : []));
  t.same([files.length, new Set(files).size], [2, 2]);
});

/** After a restore, the pools are newer than the state. What the state has missed is offered back, and nothing deletes it. */
import t from "tap";
import { DAY_MS } from "../../../src/base/units.ts";
import { type Inspection } from "../../../src/model/health/doctor.ts";
import { listRepairs } from "../../../src/model/health/repairs.ts";
import { recoveredVolumeName } from "../../../src/model/volume/newer-data.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { checkOwner } from "../../../src/storage/ownership.ts";
import { diskFileName, type Volume } from "../../../src/model/volume/volume.ts";
import { type CommandLog, diskIn, INFO } from "../log.ts";
import { begin, CHANGES, cluster, listRecords, NODE, POOLS, restore, run, search, stop } from "../recovery/support.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { ageTrash } from "../../support/cluster/trash.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";
import { findHold } from "../../../src/model/recovery/holds.ts";
import { isUnsettled } from "../../../src/model/recovery/compare.ts";

function inspect(nodeId: string, files: readonly Pick<Volume, "pool" | "file">[]): Inspection[] {
  const volumes = files.map(({ pool: name, file }) => ({ poolId: `p-${name}`, name: file, allocatedBytes: 512, sizeBytes: 512 }));
  return [{ nodeId, volumes, domains: [], hypervisorProblem: "", registrations: [], keeperProblem: "", missingPools: [], sessions: 0 }];
}

/** What `roost doctor --fix` does. */
function fix(log: CommandLog, inspections: Inspection[]): void {
  for (const repair of listRepairs(log.state, inspections)) {
    if (repair.kind !== "adopt") continue;
    const { pool: name, name: file, nodeId, sizeBytes } = repair.file;
    log.ok({ type: "volume.adopt-orphan", pool: name, file, nodeId, sizeBytes });
  }
}

const findNamed = (log: CommandLog, name: string): Volume => [...log.state.volumes.values()].find((volume) => volume.name === name)!;

t.test("a file that was created since becomes a volume, and not trash", async (t) => {
  const log = restore(cluster("shared"));
  const inspections = inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]);
  t.match(listRepairs(log.state, inspections), [{ description: /^Register .* as volume recovered-11111111$/ }]);
  fix(log, inspections);
  t.match(findNamed(log, "recovered-11111111"), { state: "ready", removed: undefined });
  t.same(listRepairs(log.state, inspections), []);
});

t.test("an unfinished deletion is not repeated, because it may have been cancelled", async (t) => {
  const log = cluster("shared");
  fix(log, inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]));
  const volumeId = [...log.state.volumes.values()].find(({ removed }) => removed !== undefined)!.id;
  const taskId = log.ok({ type: "volume.delete", volumeId, ifInTrash: true }).taskIds![0]!;
  restore(log);
  t.equal(log.state.tasks.get(taskId)?.state, "cancelled");
  t.match(log.state.volumes.get(volumeId), { state: "ready", removed: {} });
});

t.test("a take-over is not repeated, because the storage may have another owner by now", async (t) => {
  const log = cluster("shared");
  log.state.write({ table: "pools", key: "p-shared", row: { ...log.state.pools.get("p-shared")!, takeOver: { nodeId: "n1", index: 9 } } });
  t.same(restore(log).state.pools.get("p-shared")?.takeOver, { nodeId: "n1", index: 0 });
});

t.test("what was in the trash does not expire until the review has ended", async (t) => {
  const log = stop(cluster("shared"));
  run(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  log.running("w", "n2", { disks: [diskIn("shared")] });
  log.ok({ type: "vm.desire", vmId: "w", action: "force-shutdown", nodeId: null });
  log.done("w", "power-off");
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  fix(log, inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]));
  const volumeId = [...log.state.volumes.values()].find(({ removed }) => removed !== undefined)!.id;

  restore(log);
  ageTrash(log, 365 * DAY_MS);
  t.same([log.state.trash.has("w"), log.state.trashTimers.size], [true, 0]);
  log.state.write({ table: "review", key: "self", row: null });
  log.ok({ type: "retention.release" });
  log.ok({ type: "volume.undelete", volumeId });
  t.ok(log.state.volumes.get(volumeId)!.generation! > 2 ** 32, "marks of later attachments do not lock it out");
  t.match(log.refused({ type: "volume.delete", volumeId, ifInTrash: true }), { code: "not-in-trash" });
  log.ok({ type: "volume.trash", volumeId });
  ageTrash(log, DAY_MS);
  t.equal(log.state.volumes.get(volumeId)?.state, "deleting");
});

t.test("the files of a copy that was running are not cleaned up, because it may have finished", async (t) => {
  const log = stop(cluster("local"));
  begin(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  restore(log);
  t.same(
    [...log.state.volumes.values()].filter(({ state }) => state !== "ready"),
    [],
  );
});

t.test("a VM does not follow a disk to a node where a file that it uses in place is another one", async (t) => {
  const log = stop(
    cluster("local", { disks: [diskIn("local"), { ...diskIn("local"), target: "vdb", source: "local/data.raw", clone: false }] }),
  );
  const other: Volume = { ...log.volume("v"), id: "other", file: "other", vmId: null, nodeId: "n3", role: { kind: "standalone" } };
  log.state.write({ table: "volumes", key: other.id, row: other });
  const attach = { type: "volume.attach", volumeId: other.id, vmId: "v", bus: "virtio", readonly: false, insteadOf: "vda" } as const;
  t.match(log.refused(attach), { code: "volume-not-attachable" });
});

for (const [name, change] of Object.entries(CHANGES))
  t.test(`after a ${name} that the state has missed, the VM can get its newer file back by hand`, async (t) => {
    const future = cluster("local");
    const nodeId = change(future);
    const { pool: poolName, file } = future.volume("v");
    const log = restore(stop(cluster("local")));
    const old = log.volume("v");
    const inspections = inspect(nodeId, [{ pool: poolName, file }]);
    const findHint = (): string | undefined => finishSteps(diagnose(log.state, inspections)).find(({ code }) => code === "newer-data")?.do;
    t.match(findHint(), `roost volume attach ${recoveredVolumeName(file)} v --instead-of vda`);
    search(log, future);
    t.match(findHint(), "roost recovery finish");
    const start = { type: "vm.desire", vmId: "v", action: "start", nodeId: null } as const;
    t.match(log.refused(start), { code: "newer-generation" });

    fix(log, inspections);
    const volumeId = findNamed(log, recoveredVolumeName(file)).id;
    const attach = { type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false } as const;
    t.match(log.refused({ ...attach, insteadOf: "vdz" }), { kind: "invalid" });
    log.ok({ ...attach, insteadOf: "vda" });
    t.match(log.volume("v"), { pool: poolName, file });
    t.match(log.vm("v"), { homeNodeId: nodeId, definition: { disks: [{ pool: poolName }] } });
    t.match(findNamed(log, "v-vda-replaced"), { pool: "local", file: old.file, nodeId: "n2", vdc: "shop", removed: undefined });
    log.ok(start);
    t.equal(findHold(log.state, log.vm("v")), null);
  });

t.test("so does its TPM, which may hold the keys of the newer disk", async (t) => {
  const future = stop(cluster("shared", { tpm: true }));
  run(future, { type: "snapshot.rollback", snapshotId: "s", start: false }, { consistency: "crash", sizes: [512, 512] });
  const findTpmFile = (log: CommandLog): string => diskFileName(log.state, "v", listNvramDisks(log.vm("v").definition)[0]!);
  const file = findTpmFile(future);
  const log = restore(stop(cluster("shared", { tpm: true })));
  const old = findTpmFile(log);
  const inspections = inspect("n1", [{ pool: "shared", file }]);
  t.match(finishSteps(diagnose(log.state, inspections)).find(({ code }) => code === "newer-data")?.do, "v --instead-of tpm");
  fix(log, inspections);
  const volumeId = findNamed(log, recoveredVolumeName(file)).id;
  log.ok({ type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false, insteadOf: "tpm" });
  t.same([findTpmFile(log), findNamed(log, "v-tpm-replaced").file], [file, old]);
});

t.test("a pool that is taken over after a restore may have newer data, unless it is a copy of an available one", async (t) => {
  const future = stop(cluster("shared"));
  for (let i = 0; i < 9; i++) future.create(`later${i}`);
  const takeOverCopy = async (originalPoolId: string, isRestoredAfter = false): Promise<unknown[]> => {
    const log = stop(cluster("shared"));
    if (!isRestoredAfter) restore(log);
    log.ok(createPool({ id: "p-copy", name: "copy", kind: "lvm", shared: true, settings: { device: "3600a098038303099" } }));
    const row = log.state.pools.get("p-copy")!;
    const { text: problem, ...foreign } = checkOwner(row, { poolId: originalPoolId, wwid: "3600a098038303053" }, { nodeId: "n1" }, "it")!;
    const status = { ...POOLS[0]!, poolId: row.id, available: false, problem, foreign };
    log.ok({ type: "node.info", nodeId: "n1", info: { ...INFO, ...NODE, pools: [...POOLS, status] } }, { origin: "n1" });
    log.ok({ type: "pool.take-over", name: "copy", nodeId: "n1" });
    if (isRestoredAfter) restore(log);
    const { file } = log.volume("v");
    const [stored] = listRecords(future, { poolId: "p-shared", nodeId: null });
    return [
      isUnsettled(log.state, { poolId: row.id, nodeId: null }, stored!),
      listRepairs(log.state, inspect("n1", [{ pool: "copy", file }]))[0]?.finding.code,
    ];
  };
  t.same(await takeOverCopy("p-shared"), [false, "orphan-volume"]);
  t.same(await takeOverCopy("p-forgotten"), [true, "newer-data"]);
  t.same(await takeOverCopy("p-shared", true), [true, "newer-data"], "the VM may have been moved to it since");
});

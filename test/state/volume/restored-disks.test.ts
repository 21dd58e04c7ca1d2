/** Which volume gets the data of each disk in a backup. */
import t from "tap";
import { adaptConfig } from "../../../src/controllers/backup/restore-config.ts";
import { getBackupVolumeId } from "../../../src/model/backup/contents.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { change, cluster, dispatch, request, rollback, run, stop, task } from "./copy-steps.ts";

const BACKUP_ID = "aaaaaaaaaaaa";
const COPY_ID = "11111111-1111-4111-8111-111111111111";
const OWN = { ...diskIn("shared"), sizeBytes: 512 };
const FILE = { ...diskIn("shared"), target: "vdb", source: "shared/data.raw", clone: false, sizeBytes: null };

type Target = Command<"restore.start">["into"];

function setUp(disks = [OWN, FILE]): { log: CommandLog; manifest: BackupManifest } {
  const log = cluster("shared", { disks });
  stop(log);
  const vm = log.vm("v");
  const manifest = storeBackup(log.state, vm, { id: BACKUP_ID, atMs: 1 });
  for (const disk of vm.definition.disks.filter(({ clone }) => !clone))
    manifest.disks.push({ target: disk.target, volumeId: getBackupVolumeId("v", disk), sizeBytes: 512 });
  return { log, manifest };
}

function toRestore({ state }: CommandLog, manifest: BackupManifest, into: Target = { kind: "vm", vmId: "v" }): Command {
  const vmId = into.kind === "volume" ? "" : into.vmId;
  const options = { pool: undefined, poolMap: {}, networkMap: {}, skipMissing: false, isAdmin: true };
  const backup = state.vmBackups.get(BACKUP_ID)!;
  const { content } = adaptConfig(state, { wholeView: state, backup, manifest, vmId, name: vmId === "v" ? "v" : "copy", ...options });
  return { type: "restore.start", backupId: BACKUP_ID, ...content, into, start: false, live: false };
}

function takeOver(log: CommandLog): void {
  const taskId = request(log, { type: "vm.move-disks", vmId: "v", pool: "shared", disks: ["vdb"] });
  dispatch(log, taskId);
  const { path, attempt, generation } = task(log, taskId).jobs[0]!;
  const report = { outcome: { ok: true as const }, result: { copied: ["vdb"], sizes: { vdb: 512 } } };
  log.ok({ type: "task.answer", taskId, path, attempt, nodeId: "n2", generation, steps: [], ...report }, { origin: "n2" });
}

const findOriginal = ({ state }: CommandLog): Volume => [...state.volumes.values()].find(({ file }) => file === "data.raw")!;

const EARLIER: Record<string, (log: CommandLog, manifest: BackupManifest) => void> = {
  "a restore": (log, manifest) => void run(log, toRestore(log, manifest)),
  "a take-over": takeOver,
  "a restore and its undo": (log, manifest) => {
    run(log, toRestore(log, manifest));
    run(log, rollback([...log.state.snapshots.keys()][0]!));
  },
  "a take-over of a disk that was removed since": (log) => {
    takeOver(log);
    change(log, { disks: [log.vm("v").definition.disks[0]!] });
  },
  "a take-over of a file that was attached since": (log) => {
    takeOver(log);
    log.ok({ type: "volume.attach", volumeId: findOriginal(log).id, vmId: "v", bus: "virtio", readonly: false });
  },
};

for (const [name, prepare] of Object.entries(EARLIER))
  for (const targets of [undefined, ["vdb"]])
    t.test(`after ${name}, a restore of ${targets?.join() ?? "all disks"} leaves the file that was used in place alone`, async (t) => {
      const { log, manifest } = setUp();
      const { id } = findOriginal(log);
      prepare(log, manifest);
      const successorId = log.vm("v").definition.disks[1]?.volumeId;
      run(log, toRestore(log, manifest, { kind: "vm", vmId: "v", ...(targets && { targets }) }));
      t.match(findOriginal(log), { id, role: { kind: "standalone" }, removed: undefined });
      t.match(log.volume("v", "vdb"), { role: { kind: "disk" }, sourceId: id, ...(successorId !== undefined && { id: successorId }) });
    });

t.test("a named volume comes back as one", async (t) => {
  const { log, manifest } = setUp([OWN, { ...OWN, target: "vdb" }]);
  Object.assign(manifest.disks[1]!, { volumeId: "purged", standaloneName: "data" });
  run(log, toRestore(log, manifest));
  t.match(log.volume("v", "vdb"), { name: "data", role: { kind: "standalone" } }, "in place, after it was purged");
  run(log, toRestore(log, manifest, { kind: "new-vm", vmId: COPY_ID }));
  t.match(log.volume(COPY_ID, "vda"), { name: undefined, role: { kind: "disk" } });
  t.match(log.volume(COPY_ID, "vdb"), { name: "data-copy", role: { kind: "standalone" } }, "in a new VM");
});

t.test("a manifest cannot give a volume an invalid name", async (t) => {
  const { log, manifest } = setUp([OWN]);
  Object.assign(manifest.disks[0]!, { standaloneName: "../a b" });
  run(log, toRestore(log, manifest, { kind: "new-vm", vmId: COPY_ID }));
  t.equal(log.volume(COPY_ID).name, "copy-vda");
});

t.test("the test of a backup leaves no volume behind", async (t) => {
  const { log, manifest } = setUp([OWN]);
  Object.assign(manifest.disks[0]!, { standaloneName: "data" });
  log.ok(toRestore(log, manifest, { kind: "test", vmId: COPY_ID, timeoutMs: 1_000 }));
  t.notOk([...log.state.volumes.values()].some(({ role }) => role.kind === "standalone"));
});

t.test("a boot disk that is put back comes first again, unless the VM has been started without it", async (t) => {
  const listTargets = (log: CommandLog): string =>
    log
      .vm("v")
      .definition.disks.map(({ target }) => target)
      .join();
  const attach = (log: CommandLog, volumeId: string) =>
    log.ok({ type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false });
  const takeOut = () => {
    const { log, manifest } = setUp([OWN, { ...OWN, target: "vdb" }]);
    const { id } = log.volume("v");
    log.ok({ type: "volume.detach", volumeId: id });
    return { log, manifest, id };
  };

  const repaired = takeOut();
  attach(repaired.log, repaired.id);
  t.equal(listTargets(repaired.log), "vda,vdb");

  const restored = takeOut();
  run(restored.log, toRestore(restored.log, restored.manifest, { kind: "vm", vmId: "v", targets: ["vda"] }));
  t.equal(listTargets(restored.log), "vda,vdb");

  const { log, id } = takeOut();
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  log.done("v", "power-on");
  stop(log);
  attach(log, id);
  t.equal(listTargets(log), "vdb,vda");
});

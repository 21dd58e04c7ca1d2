/** The job that backs up a VM. The task chooses the backup's id, so a repeated job finds the backup that it has already committed. */
import { asRoostError, precondition } from "../../base/errors.ts";
import { logFailure } from "../../base/failures.ts";
import { formatBytes } from "../../base/units.ts";
import {
  type BackupSummary,
  isCopy,
  isIntact,
  listVmBackups,
  pickFreezeError,
  pickVolumeIds,
  MAX_CLOCK_SKEW_MS,
} from "../../model/backup/backup.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import { checkRestored } from "../../model/backup/dependencies.ts";
import type { JobParams } from "../../model/task/worker-jobs.ts";
import type { BackupManifest, BackupStore, DiskToStore, PendingBackup, StoreCall } from "../../storage/backup/contract.ts";
import type { CapturedDisk } from "../capture/contract.ts";
import { type JobContext, type JobHandler, requireVm } from "../jobs/handler.ts";
import { expandUserData } from "../../model/vm/stored-user-data.ts";
import { describeStandalone } from "../../model/snapshot/snapshot.ts";
import type { View } from "../../model/view.ts";
import { findAttachedVolume } from "../../model/volume/volume.ts";
import { describeLeftOutDisks, getBackupVolumeId } from "../../model/backup/contents.ts";
import { isCanary } from "../../model/self-test/canaries.ts";
import { formatCount } from "../../base/text/words.ts";

const NOT_CHECKED: PendingBackup["check"] = { isComplete: false, repairedChunks: 0 };

export const performBackupJob: JobHandler<"perform-backup"> = {
  run: (context, params) =>
    context.backupStores.use(params.storeId, async (store) => {
      const found = await store.read(params.backupId);
      const { manifest, check } = found === null ? await writeBackup(context, store, params) : { manifest: found, check: NOT_CHECKED };
      const { isComplete, repairedChunks } = check;
      if (repairedChunks > 0) context.step("damage repaired", `replaced ${formatCount(repairedChunks, "chunk")} in the store`);
      const outcome = { ...(isComplete && { isChecked: true as const }), ...(repairedChunks > 0 && { repairedChunks }) };
      if (manifest === null) return { atMs: 0, consistency: "crash", sizeBytes: 0, addedBytes: 0, ...outcome };
      if (manifest.vmId !== context.task.object.id)
        throw precondition("backup-id-taken", `the store already has a backup ${params.backupId} of another VM`);
      for (const warning of describeLeftOutDisks(manifest.config.definition)) context.step("disk left out", warning);
      context.step("backup stored", `read ${formatBytes(manifest.readBytes)}, added ${formatBytes(manifest.addedBytes)}`);
      return { ...summarizeManifest(manifest), ...outcome };
    }),

  /** Never fails, or an unreachable store would block the VM's other backups. A manifest that stays is a complete backup, which a scan imports. */
  async undo({ backupStores, task, log }, { storeId, backupId }) {
    try {
      await backupStores.use(storeId, async (store) => {
        if ((await store.read(backupId))?.vmId === task.object.id) await store.delete(backupId);
      });
    } catch (thrown) {
      log.warn("failed to check a store for an unfinished backup", { backupId, reason: asRoostError(thrown).message });
    }
  },
};

export function summarizeManifest(manifest: BackupManifest): BackupSummary {
  const { atMs, consistency, disks, addedBytes, lockedUntilMs } = manifest;
  const sizeBytes = disks.reduce((sum, disk) => sum + disk.sizeBytes, 0);
  const details = { ...pickVolumeIds({ volumeIds: disks.map(({ volumeId }) => volumeId) }), ...pickFreezeError(manifest) };
  return { atMs, consistency, sizeBytes, addedBytes, ...details, ...(lockedUntilMs !== undefined && { lockedUntilMs }) };
}

/** A repair has no manifest. */
async function writeBackup(
  context: JobContext,
  store: BackupStore,
  params: JobParams<"perform-backup">,
): Promise<{ manifest: BackupManifest | null; check: PendingBackup["check"] }> {
  const { view, signal, step, progress, clock } = context;
  const { backupId: id, storeId, schedule = null, description = "", isRepair = false } = params;
  const vm = requireVm(context);
  const incomplete = checkRestored(view(), vm);
  if (incomplete !== null) throw incomplete;
  const base = await findBase(context, store, storeId);
  const startedAtMs = Math.round(clock.wallMs());
  // After a disaster, only the manifests say which backup is the newest. So the leader's clock decides if this node's is far behind.
  // A job may start long after it was sent, so a clock that is ahead cannot be told.
  const offsetMs = (context.job.sentAtMs ?? startedAtMs) - startedAtMs;
  const clockErrorMs = offsetMs > MAX_CLOCK_SKEW_MS ? offsetMs : 0;
  const checkpoint = {
    series: store.id,
    name: getCheckpointName({ id, atMs: startedAtMs }),
    since: base === null ? null : getCheckpointName(base),
  };
  const request = { vmId: vm.id, isBackup: true, checkpoint, signal, step, ...(isRepair && { quiesce: false }) };
  let pending: PendingBackup | undefined;
  try {
    const captured = await context.captureVm(request, async (capture) => {
      // Its disks may have been removed while the backup was queued. A backup of nothing would look like protection.
      if (capture.disks.every(({ disk }) => isNvram(disk)))
        throw precondition("no-disks", `VM ${vm.definition.name} no longer has a disk to back up`);
      const disks = capture.disks.map((disk) => toDiskToStore(view(), vm.id, disk, base));
      // A backup depends on nothing in the cluster.
      const standalone = expandUserData(view(), capture.config);
      const call: StoreCall = {
        signal: capture.signal,
        progress: (done, total) => progress({ what: isRepair ? "repairing backups" : "backing up", done, total, unit: "bytes" }),
      };
      pending = await store.write(disks, call, { isScratch: isCanary(vm) });
      return { ...capture, config: standalone };
    });
    const { config, consistency, atMs } = captured;
    const { check } = pending!;
    if (isRepair) return { manifest: null, check };
    await context.confirmAttempt();
    const manifest = await pending!.commit({
      id,
      clusterId: view().cluster?.id ?? "",
      ...(context.task.vdcId !== undefined && { vdcId: context.task.vdcId }),
      vmId: vm.id,
      config,
      atMs: Math.round(atMs + clockErrorMs),
      startedAtMs,
      consistency,
      ...pickFreezeError(captured),
      schedule,
      description,
    });
    return { manifest, check };
  } finally {
    await pending?.abort();
  }
}

/** Includes the time, so that a backup is never paired with the checkpoint of another attempt, which would miss the writes between the two. */
function getCheckpointName({ id, atMs, startedAtMs = atMs }: Pick<BackupManifest, "id" | "atMs" | "startedAtMs">): string {
  return `${id}-${startedAtMs}`;
}

/** The VM's previous backup in this store. It only saves time, so if there is any doubt about it, the whole disks are read. */
async function findBase({ view, task, log }: JobContext, store: BackupStore, storeId: string): Promise<BackupManifest | null> {
  const backups = listVmBackups(view(), task.object.id).filter((backup) => backup.storeId === storeId && backup.foreign !== true);
  const previous = backups.find((backup) => !isCopy(backup));
  if (previous === undefined || !isIntact(previous)) return null;
  return (await store.read(previous.id).catch(logFailure(log, "failed to read the previous backup; reading the whole disks"))) ?? null;
}

function toDiskToStore(
  view: View,
  vmId: string,
  { disk, location, sizeBytes, changedContext, changedRanges, dataRanges }: CapturedDisk,
  base: BackupManifest | null,
): DiskToStore {
  const { target } = disk;
  if (location.kind !== "nbd") throw new TypeError(`disk ${target} was not captured as an NBD export`);
  const volumeId = getBackupVolumeId(vmId, disk);
  const isSameVolume = base?.disks.some((one) => one.target === target && one.volumeId === volumeId) === true;
  const changes = changedRanges === undefined ? (changedContext === null ? null : { changedContext }) : { changedRanges };
  const isIncremental = base !== null && isSameVolume && changes !== null;
  const volume = findAttachedVolume(view, vmId, disk);
  const stored = { target, volumeId, sizeBytes, ...(volume && describeStandalone(volume)) };
  return { ...stored, address: location, dataRanges, base: isIncremental ? { backupId: base.id, ...changes } : null };
}

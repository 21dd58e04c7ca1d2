/** Appliers for VM backups. */
import { alreadyExists, invalid, notFound, precondition } from "../../base/errors.ts";
import {
  type BackupTest,
  findInStoreTrash,
  getOrderMs,
  isIntact,
  listVmBackups,
  MAX_DESCRIPTION_LENGTH,
  pickFreezeError,
  pickVolumeIds,
  type VmBackup,
  isSameBackup,
} from "../../model/backup/backup.ts";
import { hasIntactCopy } from "../../model/backup/retention.ts";
import type { BackupStoreRow } from "../../model/backup/store.ts";
import { isBackedUp, isLeftOutOfBackups } from "../../model/backup/contents.ts";
import type { Task } from "../../model/task/task.ts";
import { getBackupParams, type JobParams, type JobResult } from "../../model/task/worker-jobs.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import { requireCreated } from "../volume/copy-sources.ts";
import { enqueue } from "../task/queue.ts";
import { hasNewerFile } from "../../model/recovery/compare.ts";
import { listWrittenVolumeIds } from "../../model/recovery/holds.ts";
import type { Transaction } from "../transaction.ts";
import { isKnownBackup, limitLock, pickCheck, recordBackup } from "./store-index.ts";
import { emitBackupEvent, queueStoreTask, requireBatch, requireStore, tryQueueStoreTask } from "./store-tasks.ts";
import { requireBackupQuota } from "../access/quotas.ts";
import { requireHypervisorSupport } from "../../model/placement/hypervisor.ts";

/** Returns a backup that a task or VM may start to use. It may be damaged, since its other disks can still be restored. */
export function requireBackup(tx: Transaction, id: string): VmBackup {
  const backup = tx.get("vmBackups", id);
  if (backup === undefined) throw notFound("backup", id);
  return backup;
}

export function recordBackupTest(tx: Transaction, backupId: string, outcome: Pick<BackupTest, "passed" | "message">): void {
  const backup = tx.get("vmBackups", backupId);
  if (backup === undefined) return;
  const test = { ...outcome, atMs: tx.atMs, revision: tx.index };
  tx.put("vmBackups", backupId, { ...backup, test });
  // A failure counts for all copies, and they may outlive this one.
  for (const { test: earlier, ...copy } of tx.find("vmBackups", "byVm", backup.vmId)) {
    if (copy.id === backupId || !isSameBackup(copy, backup)) continue;
    const hasOwnFailure = earlier?.passed === false && earlier.isInherited !== true;
    if (hasOwnFailure) continue;
    if (!test.passed) tx.put("vmBackups", copy.id, { ...copy, test: { ...test, isInherited: true } });
    else if (earlier?.isInherited === true) tx.put("vmBackups", copy.id, copy);
  }
  if (tx.get("vms", backup.vmId) === undefined) return;
  const { failedTest, passedTest, ...status } = tx.get("vmBackupStatus", backup.vmId) ?? {};
  const result = { ...test, backupId, backupOrderMs: getOrderMs(backup) };
  // An older backup says nothing about what has broken or been mended since.
  if (result.backupOrderMs < ((failedTest ?? passedTest)?.backupOrderMs ?? 0)) return;
  tx.put("vmBackupStatus", backup.vmId, { ...status, ...(test.passed ? { passedTest: result } : { failedTest: result }) });
}

export function create(tx: Transaction, { vmId, storeId, backupId, description }: Command<"backup.create">): CommandResult {
  if (description.length > MAX_DESCRIPTION_LENGTH) throw invalid("description", `expected at most ${MAX_DESCRIPTION_LENGTH} characters`);
  const task = queueBackup(tx, tx.requireVm(vmId), requireStore(tx, storeId), { backupId, ...(description !== "" && { description }) });
  return { ids: [backupId], taskIds: [task.id] };
}

export function queueBackup(tx: Transaction, vm: Vm, store: BackupStoreRow, params: Omit<JobParams<"perform-backup">, "storeId">): Task {
  requireDisksToBackUp(tx, vm);
  // A backup of the old file would become the newest one.
  if (listWrittenVolumeIds(vm).some((id) => hasNewerFile(tx.state, id)))
    throw precondition(
      "newer-generation",
      `a disk of VM ${vm.definition.name} has been replaced since the cluster's state was saved`,
      "look at it with `roost recovery show`, and take it over with `roost recovery finish`",
    );
  if (isKnownBackup(tx, params.backupId)) throw alreadyExists("backup", params.backupId);
  requireBackupQuota(tx, vm, params.schedule !== undefined);
  const cause = params.schedule === undefined ? msg("asked") : msg("by-schedule", { schedule: params.schedule });
  return enqueue(tx, { action: "backup", vm, cause, connection: store.name, params: { ...params, storeId: store.id } });
}

/** It stores no backup, because the VM may be the very thing that its owner wants to restore, and a newer backup would then be chosen. */
export function repair(tx: Transaction, { vmId, storeId, backupId }: Command<"backup.repair">): CommandResult {
  const vm = tx.requireVm(vmId);
  requireDisksToBackUp(tx, vm);
  const params = { backupId, storeId, isRepair: true } as const;
  const connection = requireStore(tx, storeId).name;
  return { taskIds: [enqueue(tx, { action: "backup", vm, cause: msg("to-repair-backups"), connection, params }).id] };
}

function requireDisksToBackUp(tx: Transaction, vm: Vm): void {
  const { name, disks } = vm.definition;
  requireHypervisorSupport(tx.state, vm, "capture");
  for (const disk of disks.filter(isBackedUp)) requireCreated(tx, vm, disk);
  if (disks.some(isBackedUp)) return;
  const { target } = disks.find(isLeftOutOfBackups) ?? {};
  const hint =
    target === undefined
      ? `save its configuration with \`roost vm export ${name}\` instead`
      : `include a disk with \`roost vm set ${name} --set-disk ${target},backup=true\``;
  throw precondition("no-disks", `VM ${name} has no disk to back up`, hint);
}

export function copy(tx: Transaction, { storeId, backupIds, schedule }: Command<"backup.copy">): CommandResult {
  requireBatch(backupIds);
  const store = requireStore(tx, storeId);
  const uses = backupIds.map((id) => {
    const backup = requireBackup(tx, id);
    if (!isIntact(backup)) throw precondition("backup-damaged", `backup ${id} is damaged or missing`, "copy an intact backup");
    if (hasIntactCopy(tx.state, backup, store))
      throw precondition("backup-already-copied", `store ${store.name} already has backup ${id}`, "choose another store");
    const trashedId = findInStoreTrash(tx.state, backup, store)?.backup.id;
    if (trashedId !== undefined) {
      const hint = `bring it back with \`roost backup undelete ${trashedId}\`, or first run \`roost backup delete ${trashedId} --now --wait\``;
      throw precondition("backup-already-copied", `store ${store.name} has backup ${id} in the trash`, hint);
    }
    return { kind: "backup", id, access: "shared" } as const;
  });
  const cause = tx.envelope.actor.startsWith("user:") ? msg("asked") : msg("to-repair-backups");
  const origin = schedule === undefined ? { cause } : { cause: msg("by-schedule", { schedule }), params: { schedule } };
  return { taskIds: [queueStoreTask(tx, store, { action: "copy-backups", uses, ...origin }).id] };
}

export function forgetBackupStatus(tx: Transaction, { key, after }: Change<Vm>): void {
  if (after === undefined && tx.get("vmBackupStatus", key) !== undefined) tx.put("vmBackupStatus", key, null);
}

export function onBackupEnded(tx: Transaction, task: Task): void {
  const params = getBackupParams(task);
  const store = tx.get("backupStores", params?.storeId ?? "");
  if (params === undefined || store === undefined) return;
  const result = task.jobs[0]?.result as JobResult<"perform-backup"> | undefined;
  const { repairedChunks: count = 0 } = result ?? {};
  if (count > 0) tx.emit("backup.repaired", store.id, store.name, msg("backup-chunks-repaired", { count, store: store.name }));
  if (params.isRepair === true) {
    if (task.state === "done")
      tryQueueStoreTask(tx, store, { action: "verify-backups", cause: msg("after-possible-repair"), params: { damaged: true } });
    return;
  }
  if (task.state === "done" && result !== undefined) addBackup(tx, task, store, params, result);
  const vmId = task.object.id;
  if (task.state === "cancelled" || tx.get("vms", vmId) === undefined) return;
  const { failures: { [store.id]: previous, ...others } = {}, ...status } = tx.get("vmBackupStatus", vmId) ?? {};
  if (task.state === "done" && previous === undefined) return;
  const failure = { atMs: tx.atMs, taskId: task.id, message: task.error?.message ?? "" };
  tx.put("vmBackupStatus", vmId, { ...status, failures: task.state === "done" ? others : { ...others, [store.id]: failure } });
}

function addBackup(
  tx: Transaction,
  { object, vdc, createdAtMs }: Task,
  store: BackupStoreRow,
  { backupId: id, ...options }: JobParams<"perform-backup">,
  result: JobResult<"perform-backup">,
): void {
  const { atMs: capturedAtMs, consistency, lockedUntilMs } = result;
  // A negative size would cancel the vdc's quota.
  const sizeBytes = Math.max(0, result.sizeBytes);
  const addedBytes = Math.max(0, result.addedBytes);
  const atMs = Math.round(Math.max(createdAtMs, Math.min(capturedAtMs, tx.atMs)));
  const backup: VmBackup = { id, vmId: object.id, vmName: object.name, vdc, atMs, consistency, sizeBytes, addedBytes, ...options };
  // It is the VM's newest backup, whatever any clock has said. Otherwise one with a date in the future would make it expire at once.
  const [previous] = listVmBackups(tx.state, object.id);
  const previousMs = previous?.orderMs ?? previous?.atMs ?? -Infinity;
  if (previousMs >= atMs) backup.orderMs = previousMs + 1;
  emitBackupEvent(tx, "backup.created", backup, msg("backup-added", { addedBytes, store: store.name }));
  const check = pickCheck(tx, backup, result.isChecked === true);
  recordBackup(tx, store, {
    ...backup,
    ...check,
    ...pickFreezeError(result),
    ...pickVolumeIds(result),
    ...limitLock(tx, store, lockedUntilMs),
  });
}

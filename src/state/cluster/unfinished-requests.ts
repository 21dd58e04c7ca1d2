/**
 * A recovered or restored state shows requests as unfinished that may have been cancelled or carried out since. Those that could destroy newer
 * data, or take it from another owner, are withdrawn, and users must repeat them (docs/how-to/state-backups.md).
 */
import type { Message } from "../../model/messages/message.ts";
import { isStopTask } from "../../model/task/flow.ts";
import type { Task, TaskAction } from "../../model/task/task.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import { hasDataToKeep } from "../../model/vm/trash.ts";
import { isInternalVolume } from "../../model/volume/volume.ts";
import { putDisk } from "../ceph/tasks.ts";
import { withdrawStop } from "../task/effects.ts";
import { abandonTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { findUnsavedJob } from "../volume/save.ts";

/** Either why the task may continue, or a function that returns true if it must not. */
type Verdict = string | ((task: Task, tx: Transaction) => boolean);

const CHANGES_NO_DATA = "It changes no data.";
const CREATES_FILES = "It only creates files, and its rollback deletes none that has been written since.";
const KEEPS_ITS_FILE = "It only creates a file, which its rollback leaves alone (agent/volume/jobs.ts).";
const NOT_COPIED_AGAIN = "Its job refuses to copy again, and the files of an earlier attempt stay (agent/volume/copy-volumes.ts).";
const NEEDS_CONSENT = "Its disks need a new consent before anything is lost or wiped.";
const MOVES_TO_TRASH = "A member with data stays in the trash, or in its cloud until the hold ends (state/service/members.ts).";
const INTERRUPTED_ROLLOUT = "`interruptRollouts` has dealt with it.";
const IN_A_CLOUD = "state/cloud/recovery.ts abandons it, or says why it is safe.";

/** A new action does not compile until it has a line. */
const VERDICTS: Readonly<Record<TaskAction, Verdict>> = {
  deploy: CREATES_FILES,
  recover: CREATES_FILES,
  shutdown: CHANGES_NO_DATA,
  "force-shutdown": CHANGES_NO_DATA,
  restart: CHANGES_NO_DATA,
  "force-restart": CHANGES_NO_DATA,
  pause: CHANGES_NO_DATA,
  unpause: CHANGES_NO_DATA,
  suspend: CHANGES_NO_DATA,
  // Any other deletion ends in the trash.
  delete: ({ jobs }) => findUnsavedJob(jobs) !== undefined,
  migrate: "Its rollback keeps the copies of local disks, and the trash keeps their sources.",
  reconfigure: "A disk that it removes stays in the trash (state/task/vm-volumes.ts).",
  "update-devices": CHANGES_NO_DATA,

  // A copy that an earlier attempt has finished may be out of date.
  "move-disks": () => true,
  "cold-migrate": () => true,
  "live-move-disks": "Its job refuses to continue, and ends the mirrors (agent/volume/disk-transfer.ts).",
  "create-volume": KEEPS_ITS_FILE,
  "import-volume": KEEPS_ITS_FILE,
  "copy-image": CREATES_FILES,
  "export-image": "Its rollback leaves the machine image alone (agent/cloud/export-image.ts).",
  "resize-volume": "It never shrinks a volume.",
  "delete-volume": deletesUserVolume,
  "check-disks": CHANGES_NO_DATA,
  snapshot: CREATES_FILES,
  clone: NOT_COPIED_AGAIN,
  import: NOT_COPIED_AGAIN,
  rollback: replacesData,
  restore: replacesData,

  backup: "Its job only takes over a backup that exists, and its rollback leaves that alone (agent/backup/backup-job.ts).",
  "copy-backups": CREATES_FILES,
  "test-backup": CREATES_FILES,
  "verify-backups": CHANGES_NO_DATA,
  "scrub-backups": CHANGES_NO_DATA,
  "scan-backups": CHANGES_NO_DATA,
  "record-names": CHANGES_NO_DATA,
  "attach-backup": CHANGES_NO_DATA,
  "detach-backup": CHANGES_NO_DATA,
  "collect-garbage": "The store's manifests protect newer chunks, and no backup is marked for purging any more.",
  "finish-restore": ({ jobs }) => jobs.some(({ params }) => params !== undefined && "skipDamaged" in params),

  "init-storage": NEEDS_CONSENT,
  "add-storage-disks": NEEDS_CONSENT,
  "remove-storage-disks": NEEDS_CONSENT,
  "replace-storage-disk": NEEDS_CONSENT,
  "recover-storage": NEEDS_CONSENT,
  "restart-storage": CHANGES_NO_DATA,

  "deploy-service": INTERRUPTED_ROLLOUT,
  "update-service": INTERRUPTED_ROLLOUT,
  "start-service": CHANGES_NO_DATA,
  "stop-service": CHANGES_NO_DATA,
  "scale-service": MOVES_TO_TRASH,
  "delete-service": MOVES_TO_TRASH,

  "snapshot-instance": IN_A_CLOUD,
  "roll-back-instance": IN_A_CLOUD,
  "delete-snapshot": IN_A_CLOUD,
};

function deletesUserVolume({ object }: Task, tx: Transaction): boolean {
  const volume = tx.get("volumes", object.id);
  return volume !== undefined && !isInternalVolume(volume);
}

function replacesData({ copy }: Task): boolean {
  if (copy?.destination.kind === "vm") return !copy.destination.isNew;
  return copy?.disks.some(({ replaces }) => replaces !== undefined) === true;
}

export function withdrawRequests(tx: Transaction, why: Message): void {
  abandonTasks(tx, why);
  withdrawVmConsents(tx);
  for (const { failover, ...replica } of tx.rows("diskReplicas"))
    if (failover !== undefined) tx.put("diskReplicas", replica.vmId, { ...replica, revision: tx.index });
  for (const { isPurging, isGivenUp: _, ...row } of tx.rows("backupTrash"))
    if (isPurging === true) tx.put("backupTrash", row.backup.id, row);
  for (const { takeOver, ...pool } of tx.rows("pools"))
    if (takeOver !== undefined) tx.put("pools", pool.id, { ...pool, takeOver: { ...takeOver, index: 0 } });
  for (const { acceptsLoss, wipe, ...disk } of tx.rows("cephDisks")) if (acceptsLoss === true || wipe !== undefined) putDisk(tx, disk);
}

function abandonTasks(tx: Transaction, why: Message): void {
  for (const task of tx.rows("tasks", ({ endedAtMs }) => endedAtMs === null)) {
    const verdict = VERDICTS[task.action];
    if (typeof verdict === "string" || !verdict(task, tx)) continue;
    abandonTask(tx, task, why);
    if (isStopTask(task)) withdrawStop(tx, tx.requireVm(task.object.id), why);
  }
}

function withdrawVmConsents(tx: Transaction): void {
  for (const vm of tx.rows("vms", (row) => row.desired.deleted && hasDataToKeep(row)))
    tx.putVm({ ...vm, desired: { ...vm.desired, keepDisks: true } });
  for (const vm of tx.rows("vms", (row) => getGuest(row).acceptedLosses !== undefined))
    tx.putVm(updateGuest(vm, { acceptedLosses: undefined }));
}

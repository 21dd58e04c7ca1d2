/** The table of job handlers. A job that is declared in src/model/task/worker-jobs.ts does not compile until it has a line here. */
import { RoostError } from "../../base/errors.ts";
import { isWorkerJob, validateJobData, type WorkerJob } from "../../model/task/worker-jobs.ts";
import { performBackupJob } from "../backup/backup-job.ts";
import { collectGarbageJob, recordNamesJob, scanBackupsJob, scrubBackupsJob, verifyBackupsJob } from "../backup/store-jobs.ts";
import { checkDisksJob } from "../volume/check-disks.ts";
import { copyVolumesJob } from "../volume/copy-volumes.ts";
import { DEVICE_HANDLERS } from "../network/device-jobs.ts";
import type { JobContext, JobHandler } from "./handler.ts";
import { attachBackupJob, detachBackupJob } from "../backup/attachment-jobs.ts";
import { exportImageJob } from "../cloud/export-image.ts";
import { finishRestoreJob } from "../backup/finish-restore.ts";
import { testBackupJob } from "../backup/test-backup.ts";
import { copyImageJob, createVolumeJob, removeVolumeJob, resizeVolumeJob } from "../volume/jobs.ts";
import { copyDisksJob, mirrorDisksJob } from "../volume/disk-transfer.ts";
import { saveDiskJob } from "../volume/save-disk.ts";
import { copyBackupsJob } from "../backup/copy-job.ts";

const HANDLERS: { [Name in WorkerJob]: JobHandler<Name> } = {
  ...DEVICE_HANDLERS,
  "perform-backup": performBackupJob,
  "scan-backups": scanBackupsJob,
  "record-names": recordNamesJob,
  "copy-backups": copyBackupsJob,
  "scrub-backups": scrubBackupsJob,
  "verify-backups": verifyBackupsJob,
  "collect-garbage": collectGarbageJob,
  "check-disks": checkDisksJob,
  "copy-image": copyImageJob,
  "export-image": exportImageJob,
  "copy-disks": copyDisksJob,
  "copy-volumes": copyVolumesJob,
  "finish-restore": finishRestoreJob,
  "test-backup": testBackupJob,
  "attach-backup": attachBackupJob,
  "detach-backup": detachBackupJob,
  "create-volume": createVolumeJob,
  "resize-volume": resizeVolumeJob,
  "mirror-disks": mirrorDisksJob,
  "save-disk": saveDiskJob,
  "remove-volume": removeVolumeJob,
};

/**
 * Runs the job or its undo, and returns the job's result. There is no fallback, because the wrong handler can delete a disk.
 * @throws RoostError `unsupported` if this version has no such handler, or does not understand the parameters
 */
export async function runHandler(context: JobContext): Promise<object | undefined> {
  const { task, job } = context;
  const { name, state } = job;
  // A disk move stores its parameter on the task, where the appliers read it too.
  const params = job.params ?? (task.targetPool === undefined ? {} : { pool: task.targetPool });
  if (isWorkerJob(name) && validateJobData(name, "params", params) === null) {
    const { run, undo } = HANDLERS[name];
    if (state === "sent") return await run(context, params as never);
    if (state === "undo-sent" && undo !== null) return void (await undo(context, params as never));
  }
  throw new RoostError(
    { kind: "unsupported", what: `job ${name} (${state}) on this node` },
    "nothing was changed; use `roost node list` to check that all nodes are running the same version",
  );
}

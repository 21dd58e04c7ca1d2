/** Uploads and downloads outlive the attempts of an import, and are shared by the VMs of one archive. The last task to end deletes them. */
import type { VolumeCopy } from "../../model/volume/copy.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import { isUrlSource, parseUploadSource, type Volume, type VolumeRole } from "../../model/volume/volume.ts";
import { FINISHED_STATES, type Task } from "../../model/task/task.ts";
import { msg } from "../../model/messages/message.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { startDeletion } from "../task/volumes.ts";

type StagedFiles = NonNullable<Extract<VolumeRole, { kind: "leftover" }>["staged"]>;

function listStagedFiles(copy: VolumeCopy | undefined): StagedFiles {
  if (copy?.origin.kind !== "import" || copy.origin.source.kind !== "files") return [];
  return copy.origin.source.files.flatMap(({ id, source }) => (isUrlSource(source) || parseUploadSource(source) ? { id, source } : []));
}

export function discardStagedFiles(tx: Transaction, task: Task): void {
  // The row of a failed import is gone by now.
  const volume = tx.state.volumes.get(task.copy?.disks[0]?.volumeId ?? task.object.id);
  if (volume !== undefined) discard(tx, task, volume, task.copy ? listUnsharedFiles(tx, task) : listAbandonedUpload(task, volume));
}

function listUnsharedFiles(tx: Transaction, { connection, targetNodeId, copy }: Task): StagedFiles {
  const others = tx.rows(
    "tasks",
    (one) => one.connection === connection && one.targetNodeId === targetNodeId && !FINISHED_STATES.has(one.state),
  );
  const toKey = ({ id, source }: StagedFiles[number]): string => (isUrlSource(source) ? id : source);
  const needed = new Set(others.flatMap((one) => listStagedFiles(one.copy).map(toKey)));
  return listStagedFiles(copy).filter((file) => !needed.has(toKey(file)));
}

/** The job of an image import deletes its upload, and so does its undo. Neither runs if the task ends in the queue. */
function listAbandonedUpload({ jobs }: Task, { id, source }: Volume): StagedFiles {
  const hasRun = jobs.some(({ state }) => state === "done" || state === "undone");
  return hasRun || typeof source !== "string" || parseUploadSource(source) === null ? [] : [{ id, source }];
}

function discard(tx: Transaction, task: Task, first: Volume, staged: StagedFiles): void {
  const node = tx.get("nodes", task.targetNodeId ?? "");
  if (staged.length === 0 || node === undefined || node.state === "removed") return;
  const id = newVolumeId(tx, `${task.id}/staged`);
  const file = { pool: first.pool, file: newVolumeFileName(id, "raw"), nodeId: node.id, format: null, sizeBytes: null };
  const row = { vdc: first.vdc, vmId: null, state: "deleting", source: first.source, createdAtMs: tx.atMs, revision: tx.index } as const;
  startDeletion(tx, { id, ...file, ...row, role: { kind: "leftover", staged } }, node.id, msg("cleanup-after-task", { task: task.id }));
}

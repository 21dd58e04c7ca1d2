/** How the progress of a volume's task changes the volume's row. */
import { precondition } from "../../base/errors.ts";
import { getJobResult } from "../../model/task/worker-jobs.ts";
import { describeSource, isInternalVolume, type Volume, volumeName } from "../../model/volume/volume.ts";
import { backgroundQueue, isCaptureTask, onlyReadsVolume, useKey } from "../../model/task/conflicts.ts";
import { FINISHED_STATES, type Task } from "../../model/task/task.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";
import { enqueue, requireTask, tryUpdateTask } from "./queue.ts";
import { toTimerKey } from "../../model/retention/trash.ts";

/** A volume whose creation has failed has no data, so its row is dropped. */
export function onVolumeCreationEnded(tx: Transaction, task: Task): void {
  const volume = tx.get("volumes", task.object.id);
  if (volume === undefined) return;
  if (task.state !== "done") return tx.put("volumes", volume.id, null);
  const { checksum, ...file } = getJobResult(task, "copy-image").volume ?? {};
  // Later copies are verified against any row's checksum, so a node that only fetched the image must not set it.
  const definesImage = volume.copy !== true && checksum !== undefined;
  const row: Volume = { ...volume, ...file, ...(definesImage && { checksum }), state: "ready", revision: tx.index };
  // A negative size would cancel the vdc's quota.
  tx.put("volumes", volume.id, { ...row, sizeBytes: row.sizeBytes === null ? null : Math.max(0, row.sizeBytes) });
  const message = volume.source === "" ? msg("created") : msg("copied-from", { source: describeSource(volume.source) });
  tx.emit("volume.created", volume.id, volumeName(volume), message);
}

export function startDeletion(tx: Transaction, volume: Volume, targetNodeId: string, cause: Message): Task {
  tx.put("volumes", volume.id, { ...volume, state: "deleting", revision: tx.index });
  // Whoever cancels this needs time to take the volume out of the trash.
  const timerKey = toTimerKey({ kind: "volume", id: volume.id });
  if (tx.get("trashTimers", timerKey) !== undefined) tx.put("trashTimers", timerKey, null);
  return enqueue(tx, { action: "delete-volume", volume, cause, targetNodeId });
}

/** A cancellation would only leave behind a file that no command shows. */
export function requireDeletionCancellable(tx: Transaction, task: Task): void {
  const volume = task.action === "delete-volume" ? tx.get("volumes", task.object.id) : undefined;
  if (volume === undefined || !isInternalVolume(volume)) return;
  const reason = `task ${task.id} cannot be cancelled, because it deletes a file that nothing can use any more`;
  throw precondition("task-committed", reason, "it ends when its node can reach the pool, or when you delete that node");
}

export function onVolumeDeletionEnded(tx: Transaction, { state, object }: Task): void {
  const volume = tx.get("volumes", object.id);
  if (volume === undefined) return;
  if (state !== "done") {
    // No user can delete an internal volume, so the trash tries again.
    const trashed = isInternalVolume(volume) && { removed: volume.removed ?? { vm: "", atMs: tx.atMs } };
    return tx.put("volumes", volume.id, { ...volume, ...trashed, state: "ready", revision: tx.index });
  }
  tx.put("volumes", volume.id, null);
  tx.emit("volume.deleted", volume.id, volumeName(volume), msg("deleted"));
}

/** The unfinished copy that fills or replaces this volume, or that replaces this VM's disks. */
export function findCopyTask(tx: Transaction, id: string): Task | undefined {
  const users = [...(tx.state.tasksByUse.get(useKey({ id, access: "exclusive" })) ?? [])].flatMap(
    (taskId) => tx.get("tasks", taskId) ?? [],
  );
  const replacing = tx
    .listOpenTasks(backgroundQueue(id))
    .filter(({ copy }) => copy?.destination.kind === "vm" && copy.destination.vmId === id);
  const tasks = [...users, ...replacing];
  return tasks.filter(({ copy, state }) => copy !== undefined && !FINISHED_STATES.has(state)).toSorted((a, b) => a.number - b.number)[0];
}

/** The VM's unfinished snapshots, clones and templates, oldest first. */
export function listCaptures(tx: Transaction, vmId: string): Task[] {
  return tx.listOpenTasks(backgroundQueue(vmId)).filter(isCaptureTask);
}

/** An unfinished task that reads or writes the volume, although it is about something else. */
export function findTaskUsing(tx: Transaction, volume: Volume): Task | undefined {
  return tx.find("tasks", "byUsed", volume.id)[0];
}

/** The undo of a volume's task touches only what the task has written. So no task that needs its sources has to wait for its node. */
export function releaseReadVolumes(tx: Transaction, { id }: Task): void {
  const { uses = [], ...task } = requireTask(tx, id);
  if (task.state !== "rolling-back" || task.object.kind !== "volume" || task.copy !== undefined) return;
  const kept = uses.filter((use) => use.id === task.object.id);
  if (kept.length < uses.length) tx.put("tasks", id, { ...task, ...(kept.length > 0 && { uses: kept }) });
}

/** It is not abandoned, because its undo must still delete what it has written. */
export function cancelLostReader(tx: Transaction, task: Task, nodeId: string, why: Message): void {
  const isReader = task.uses?.some(({ id }) => onlyReadsVolume(task, id)) === true;
  if (isReader && task.targetNodeId === nodeId) tryUpdateTask(tx, task, { kind: "cancel", by: why });
}

/**
 * What each kind of task does to other rows. The hooks are reactions (../settle.ts), so they see each way in which a task can change or end: a
 * node's answer, a cancellation, a fence, or the deletion of its object. The jobs of each action are in src/model/task/definitions.ts.
 */
import { type Message, msg } from "../../model/messages/message.ts";
import type { Node } from "../../model/node/node.ts";
import { isCaptureTask } from "../../model/task/conflicts.ts";
import type { Task, TaskAction } from "../../model/task/task.ts";
import { onAttachmentTaskEnded } from "../backup/attachments.ts";
import { onBackupEnded } from "../backup/backups.ts";
import { onPullEnded, onRestoreEnded, onTestEnded } from "../backup/restore.ts";
import { onStoreTaskEnded } from "../backup/store-tasks.ts";
import { onExportEnded } from "../cloud/export-image.ts";
import { onInstanceSnapshotDeleted, onInstanceSnapshotEnded } from "../cloud/snapshots.ts";
import { discardStagedFiles } from "../import/staged-files.ts";
import { isNodeLost } from "../node/transitions.ts";
import { onMigrationEnded } from "../placement/rebalance.ts";
import { type Change, isolate } from "../settle.ts";
import { abandonCapture, releaseCaptureWaiters } from "../snapshot/captures.ts";
import type { Transaction } from "../transaction.ts";
import { discardStaleImage } from "../vm/suspend.ts";
import { abandonCopy, onCopyChanged, onCopyEnded } from "../volume/copy-result.ts";
import { beginDiskSwitch, onColdMigrationEnded, onDiskMoveEnded, onStoppedMoveEnded } from "../volume/disk-transfer.ts";
import { abandonSave, keepUnsavedVm, recordSaves } from "../volume/save.ts";
import { advanceSwitches } from "../volume/switch.ts";
import { skipUndoOnLostNode, failIfHomeRemoved } from "./background.ts";
import { failDoneTask, findEndedTask } from "./queue.ts";
import { cancelLostReader, onVolumeCreationEnded, onVolumeDeletionEnded, releaseReadVolumes } from "./volumes.ts";
import { releaseImageWaiters } from "./slots.ts";

interface TaskHooks {
  /** Called once, when the task has finished in any state. */
  onEnd: (tx: Transaction, task: Task) => void;
  /** Called when the task has changed, including when it has finished. */
  onChange?: (tx: Transaction, task: Task, before: Task) => void;
  /**
   * Called for each unfinished task when any node is fenced or removed. Absent: a task that reads a volume on that node is cancelled. Any other
   * waits for its node, or follows its VM's claim.
   */
  onNodeLost?: (tx: Transaction, task: Task, nodeId: string, why: Message) => void;
}

const STOP: TaskHooks = { onEnd: (tx, { object }) => advanceSwitches(tx, object.id) };
const STORE: TaskHooks = { onEnd: onStoreTaskEnded };

/** @param afterwards runs when the new volumes have been put to use or discarded */
function copying(afterwards?: (tx: Transaction, task: Task) => void): TaskHooks {
  return {
    onEnd(tx, task) {
      onCopyEnded(tx, task);
      if (isCaptureTask(task)) releaseCaptureWaiters(tx, task);
      afterwards?.(tx, task);
    },
    onChange: onCopyChanged,
    onNodeLost: (tx, task, nodeId, why) => (isCaptureTask(task) ? abandonCapture : abandonCopy)(tx, task, nodeId, why),
  };
}

/** An action without an entry only stores its result, or its jobs change the VM (effects.ts). */
export const TASK_HOOKS: Partial<Record<TaskAction, TaskHooks>> = {
  shutdown: STOP,
  "force-shutdown": STOP,
  suspend: { onEnd: (tx, { object }) => discardStaleImage(tx, object.id) },
  delete: { onEnd: keepUnsavedVm, onChange: recordSaves, onNodeLost: abandonSave },
  "move-disks": { onEnd: onStoppedMoveEnded },
  "live-move-disks": { onEnd: onDiskMoveEnded, onChange: beginDiskSwitch },
  migrate: { onEnd: onMigrationEnded },
  "cold-migrate": { onEnd: onColdMigrationEnded },
  snapshot: copying(),
  clone: copying(),
  rollback: copying(),
  "enroll-certificates": copying(),
  restore: copying(onRestoreEnded),
  import: copying(discardStagedFiles),
  "import-volume": {
    onEnd(tx, task) {
      onVolumeCreationEnded(tx, task);
      discardStagedFiles(tx, task);
    },
  },
  "copy-image": { onEnd: onVolumeCreationEnded, onChange: releaseImageWaiters },
  "create-volume": { onEnd: onVolumeCreationEnded },
  "delete-volume": { onEnd: onVolumeDeletionEnded },
  "export-image": { onEnd: onExportEnded },
  "snapshot-instance": { onEnd: onInstanceSnapshotEnded },
  "roll-back-instance": { onEnd: onInstanceSnapshotEnded },
  "delete-snapshot": { onEnd: onInstanceSnapshotDeleted },
  backup: { onEnd: onBackupEnded, onChange: skipUndoOnLostNode, onNodeLost: skipUndoOnLostNode },
  "scan-backups": STORE,
  "record-names": STORE,
  "copy-backups": STORE,
  "scrub-backups": STORE,
  "verify-backups": STORE,
  "collect-garbage": STORE,
  "finish-restore": { onEnd: onPullEnded },
  "test-backup": { onEnd: onTestEnded },
  "attach-backup": { onEnd: onAttachmentTaskEnded },
  "detach-backup": { onEnd: onAttachmentTaskEnded },
};

export function followTask(tx: Transaction, { before, after }: Change<Task>): void {
  if (before?.endedAtMs !== null || after === undefined) return;
  TASK_HOOKS[after.action]?.onChange?.(tx, after, before);
  if (after.state === "rolling-back") releaseReadVolumes(tx, after);
}

export function endTask(tx: Transaction, change: Change<Task>): void {
  const task = findEndedTask(change);
  const onEnd = task && TASK_HOOKS[task.action]?.onEnd;
  if (task === undefined || onEnd === undefined) return;
  const where = { reaction: "onEnd", table: "tasks", key: task.id } as const;
  if (isolate(tx, where, () => onEnd(tx, task)) || task.state !== "done") return;
  // Its result was not put to use, so it is cleaned up like a task whose node was lost just before it could answer.
  const failed = failDoneTask(tx, task);
  isolate(tx, where, () => onEnd(tx, failed));
}

export function abandonNodeTasks(tx: Transaction, { before, after }: Change<Node>): void {
  if (after === undefined || !isNodeLost(after) || after.state === before?.state) return;
  const why = msg("node-in-state", { node: after.name, state: after.state });
  for (const task of tx.rows("tasks", ({ endedAtMs }) => endedAtMs === null)) {
    const where = { reaction: "onNodeLost", table: "tasks", key: task.id } as const;
    isolate(tx, where, () => {
      if (!failIfHomeRemoved(tx, task)) (TASK_HOOKS[task.action]?.onNodeLost ?? cancelLostReader)(tx, task, after.id, why);
    });
  }
}

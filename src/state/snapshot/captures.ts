/**
 * Keeps a snapshot, clone or template of a VM to the instant that was asked for. What was requested after it waits. What cannot wait, such as
 * a failover or a forced stop, makes it fail. It is never taken again, because the guest may have written since.
 */
import { findAttachedVolume } from "../../model/volume/volume.ts";
import { backgroundQueue, listOpenTasks } from "../../model/task/conflicts.ts";
import { isStartTask, isStopTask } from "../../model/task/flow.ts";
import { type Task, isDispatched } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Change } from "../settle.ts";
import { findStartTask } from "../task/effects.ts";
import { abandonTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { startWaitingMigration } from "../vm/migration.ts";
import { listCaptures } from "../task/volumes.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";

export const NOT_REPEATED_HINT = msg("capture-not-repeated");

export function checkCaptures(tx: Transaction, { after: vm }: Change<Vm>): void {
  if (vm === undefined) return;
  // Those of a deleted VM are cancelled.
  for (const task of vm.desired.deleted ? [] : listCaptures(tx, vm.id)) {
    const change = describeChange(tx, task, vm);
    if (change !== null) abandonTask(tx, task, msg("capture-source-changed", { vm: vm.definition.name, change }), NOT_REPEATED_HINT);
  }
  holdStart(tx, vm);
}

export function abandonCapture(tx: Transaction, task: Task, nodeId: string, why: Message): void {
  const workerId = task.jobs.find(isDispatched)?.nodeId ?? task.targetNodeId ?? tx.state.vms.get(task.object.id)?.homeNodeId;
  if (workerId === nodeId) abandonTask(tx, task, why, NOT_REPEATED_HINT);
}

/** Lets the start or the migration that has waited for this capture go ahead. */
export function releaseCaptureWaiters(tx: Transaction, { object }: Task): void {
  const vm = tx.get("vms", object.id);
  if (vm === undefined) return;
  holdStart(tx, vm);
  startWaitingMigration(tx, vm.id);
}

/** What this command has done to the VM that ends the capture, or null. */
function describeChange(tx: Transaction, task: Task, vm: Vm): Message | null {
  const before = tx.state.vms.get(vm.id);
  if (before === undefined) return null;
  const targets = task.copy?.disks.map(({ from }) => from) ?? [];
  const listVolumeIds = ({ definition }: Vm): string =>
    definition.disks
      .flatMap(({ target, volumeId }) => (targets.includes(target) ? `${target}=${volumeId}` : []))
      .toSorted()
      .join();
  if (listVolumeIds(before) !== listVolumeIds(vm)) return msg("lost-a-disk");
  const hasNewDisk = vm.definition.disks.some(
    (disk) => isOwnDisk(disk) && !before.definition.disks.some(({ target }) => target === disk.target),
  );
  // The guest may move data to it before the instant of the capture.
  if (hasNewDisk && vm.claim !== null && awaitsWholeCapture(task)) return msg("got-other-disks");
  if (vm.state === "recovering" && before.state !== "recovering") return msg("failed-over");
  if (isAwaitingEarlierTask(tx.state, task)) return null;
  if (before.claim !== null && vm.claim?.generation !== before.claim.generation) return msg("stopped");
  const hasOtherFile = vm.definition.disks.some((disk) => {
    const volume = targets.includes(disk.target) ? findAttachedVolume(tx.state, vm.id, disk) : undefined;
    return volume !== undefined && tx.get("volumes", volume.id)?.file !== volume.file;
  });
  return hasOtherFile ? msg("got-other-disks") : null;
}

/** From its dispatch on, the node checks that the VM's disks stay the same. */
function awaitsWholeCapture({ copy, jobs }: Task): boolean {
  return copy?.disks.every(({ target }) => target !== undefined) === true && !jobs.some(isDispatched) && jobs[0]?.state !== "done";
}

/** Then the instant that was asked for comes after whatever that task does. */
function isAwaitingEarlierTask(view: View, { object, number }: Task): boolean {
  const open = [object.id, backgroundQueue(object.id)].flatMap((queue) => listOpenTasks(view, queue));
  const movesVm = (task: Task): boolean =>
    isStartTask(task) || isStopTask(task) || ["suspend", "migrate", "cold-migrate", "move-disks", "live-move-disks"].includes(task.action);
  return open.some((task) => task.number < number && movesVm(task));
}

/** The scheduler does not look at tasks, so the VM's row says that its start has to wait. */
function holdStart(tx: Transaction, vm: Vm): void {
  const [capture] = vm.state === "pending" ? listCaptures(tx, vm.id) : [];
  const awaited = capture !== undefined && capture.number < (findStartTask(tx, vm.id)?.number ?? 0) ? capture : undefined;
  if (awaited?.id === vm.startsAfter) return;
  const { startsAfter: _, ...row } = vm;
  if (awaited === undefined) tx.putVm(vm.state === "pending" ? { ...row, reason: null } : row);
  else tx.putVm({ ...row, startsAfter: awaited.id, reason: msg("awaiting-capture", { action: awaited.action, task: awaited.id }) });
}

/**
 * The second job of a rollback or restore. The VM keeps running until its new disks are complete. It is then restarted, and
 * copy-result.ts switches its disks in the command that ends its claim. So whatever fails, the VM is not left stopped.
 */
import { precondition, type RoostError } from "../../base/errors.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import { canStartJob, isStopTask } from "../../model/task/flow.ts";
import { FINISHED_STATES, type Job, type Task, toStoredError } from "../../model/task/task.ts";
import { formatVmState, isAsleep } from "../../model/vm/lifecycle.ts";
import { type DiskDefinition, type Vm, type VmDefinition, type VmState } from "../../model/vm/vm.ts";
import { isNodeLost } from "../node/transitions.ts";
import { cancelVmTasks, withdrawStop } from "../task/effects.ts";
import { enqueue, tryUpdateTask, updateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { discardImage } from "../vm/suspend.ts";
import { DATA_LOSS } from "../../model/volume/data-loss.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import type { DiskCopy } from "../../model/volume/copy.ts";
import { findAttachedVolume, type Volume } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg } from "../../model/messages/message.ts";
import { getVolumePool } from "./volumes.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { listSources, type Source } from "../../model/volume/sources.ts";
import { isKnownToExist } from "../../model/volume/users.ts";
import { notRestartableError, requireRestartBooking } from "../vm/bookings.ts";
import type { Booking } from "../../model/vm/records.ts";
import { findVmHold } from "../ha/holds.ts";

/** In these, the switch waits for the VM's next state. */
const UNSETTLED_STATES: ReadonlySet<VmState> = new Set<VmState>(["prolog", "boot", "migrating", "unknown"]);

/** Rejects at once what would otherwise fail after the copy. */
export function requireStoppable(tx: Transaction, vm: Vm, force: boolean): void {
  const { name } = vm.definition;
  // The task ends a hold.
  if (vm.state === "unknown" && findVmHold(tx, vm) === undefined)
    throw precondition(
      "vm-may-be-running",
      `VM ${name} may still be running, because its node is unreachable`,
      `if the node is powered off, confirm that with \`roost node fence ${tx.get("nodes", vm.claim?.nodeId ?? "")?.name ?? "NODE"}\``,
    );
  if (!force && ((vm.state === "paused" && !isAsleep(vm)) || vm.state === "suspended")) {
    const hint = "resume it first, or pass `--force` to discard its memory";
    throw precondition("cannot-shut-down", `VM ${name} is ${formatVmState(vm.state)}, so its guest cannot shut down`, hint);
  }
}

/**
 * A VM that is running is stopped for the switch only if it can then start again. Returns its place.
 * @param nodeId where the new disks are copied, if that is known
 */
export function requireRestartable(tx: Transaction, vm: Vm, definition: VmDefinition, nodeId: string | null): Booking | null {
  if (vm.claim === null || vm.desired.power === "off") return null;
  const { instance: _, ...onHosts } = vm;
  const moved: Vm = { ...onHosts, homeNodeId: nodeId ?? vm.homeNodeId };
  const gone = findUnavailableFile(tx, vm, { ...moved, definition });
  if (gone !== undefined) throw notRestartableError(vm, `it would need ${gone}, which may no longer be available`);
  return requireRestartBooking(tx, moved, { definition });
}

/** A kernel or a disk in place that the VM has stopped using may have been deleted since, if roost does not manage it. Another node lacks its local ones. */
function findUnavailableFile(tx: Transaction, vm: Vm, { definition, homeNodeId }: Vm): string | undefined {
  const listUsed = (one: VmDefinition): Source[] => listSources(one).filter(({ kind }) => kind === "boot" || kind === "in-place");
  const isReachable = ({ reference }: Source): boolean =>
    homeNodeId === vm.homeNodeId || !isLocalPool(tx.state, reference.split("/")[0] ?? "");
  const present = listUsed(vm.definition).filter(isReachable);
  const isThere = ({ image, nodeId, pool }: Volume): boolean =>
    image !== undefined || !isLocalPool(tx.state, pool) || (nodeId ?? vm.homeNodeId) === homeNodeId;
  const isUsable = (row: Volume): boolean => row.state === "ready" && isThere(row) && isKnownToExist(tx.state, row);
  const added = listUsed(definition).filter((source) => present.every(({ id }) => id !== source.id));
  return added.find(({ id = "" }) => !tx.state.volumes.find("bySourceId", id).some(isUsable))?.reference;
}

/** A disk that ties the VM to its node, because it is local and the copy does not replace it. */
export function findKeptLocalDisk(
  tx: Transaction,
  vm: Vm,
  disks: readonly DiskDefinition[],
  copies: readonly DiskCopy[],
): DiskDefinition | undefined {
  // A restore gives the VM an empty disk, which has no volume yet, for one that the backup has left out.
  const isNew = ({ volumeId }: DiskDefinition): boolean => volumeId !== undefined && tx.get("volumes", volumeId) === undefined;
  const isKept = (disk: DiskDefinition): boolean =>
    isOwnDisk(disk) && disk.type !== "swap" && !isNew(disk) && !copies.some(({ target }) => target === disk.target);
  const home = tx.get("nodes", vm.homeNodeId ?? "");
  // Its name is tied to its node, unless that is lost.
  const isStandalone = (disk: DiskDefinition): boolean =>
    (home === undefined || !isNodeLost(home)) && findAttachedVolume(tx.state, vm.id, disk)?.role.kind === "standalone";
  const isLocal = (disk: DiskDefinition): boolean =>
    isOwnDisk(disk) ? !getVolumePool(tx, disk).shared && (isKept(disk) || isStandalone(disk)) : isLocalInPlace(tx, vm, disk);
  return vm.homeNodeId === null ? undefined : [...disks, ...listNvramDisks({ ...vm.definition, disks: [...disks] })].find(isLocal);
}

/** True for a file that is used in place, or a host device, that only the VM's home node has. No copy includes it. */
export function isLocalInPlace(tx: Transaction, vm: Vm, disk: DiskDefinition): boolean {
  if (isOwnDisk(disk) || tx.get("nodes", vm.homeNodeId ?? "")?.state === "removed") return false;
  const { firmware: _firmware, tpm: _tpm, ...definition } = vm.definition;
  return findLocalPool(tx.state, { ...definition, boot: null, disks: [disk] }) !== null;
}

/** Called when the VM or one of its stops has changed. */
export function advanceSwitches(tx: Transaction, vmId: string): void {
  for (const task of tx.listOpenTasks(backgroundQueue(vmId))) advanceSwitch(tx, task);
}

export function advanceSwitch(tx: Transaction, task: Task): void {
  const job = task.jobs.find(({ name }) => name === "switch-volumes");
  if (job === undefined || (job.state !== "sent" && !canStartJob(task, job))) return;
  // The fence that has ended the VM's claim also abandons this task.
  if (isNodeLost(tx.requireNode(task.targetNodeId!))) return;
  const refusal = tx.attempt(() => switchOrStop(tx, task, job));
  if (refusal !== null) updateTask(tx, task, { kind: "abandoned", error: toStoredError(refusal.fault.kind, refusal) });
}

function switchOrStop(tx: Transaction, task: Task, job: Job): void {
  const { destination, disks } = task.copy!;
  if (destination.kind !== "vm" || destination.isNew) return finishSwitch(tx, task, job);
  const vm = tx.requireVm(destination.vmId);
  const { name } = vm.definition;
  if (vm.migration !== undefined || UNSETTLED_STATES.has(vm.state)) return;
  const local = vm.homeNodeId === task.targetNodeId ? undefined : findKeptLocalDisk(tx, vm, destination.disks, disks);
  if (local !== undefined)
    throw precondition("disk-moved", `disk ${local.target} of VM ${name} is on another node now`, "nothing was changed");
  if (vm.claim === null) {
    if (vm.state === "suspended") tx.putVm(tx.transitionVm(discardImage(tx, vm), "stopped", msg("disks-replaced", { task: task.id })));
    return finishSwitch(tx, task, job);
  }
  const stops = tx.listOpenTasks(vm.id).filter(isStopTask);
  if (job.state === "sent" && stops.length === 0) throw describeFailedStop(tx, task, name);
  const force = destination.force === true;
  if (job.state === "sent" || stops.some(({ action }) => !force || action !== "shutdown")) return;
  requireStoppable(tx, vm, force);
  const definition = { ...(vm.reservedDefinition ?? vm.definition), disks: destination.disks };
  const booking = requireRestartable(tx, vm, definition, task.targetNodeId ?? null);
  restart(tx, booking === null ? vm : { ...vm, booking }, task, force);
  beginSwitch(tx, task, job);
}

/** Like a restart that applies changes, it leaves the desired state alone. So the VM starts again unless someone has stopped it. */
function restart(tx: Transaction, vm: Vm, parent: Task, force: boolean): void {
  const restarts = vm.desired.power === "on" && { restarts: true as const };
  const stop = enqueue(tx, {
    action: force ? "force-shutdown" : "shutdown",
    vm,
    cause: msg("for-task", { action: parent.action, task: parent.id }),
    ...restarts,
  });
  tx.put("tasks", stop.id, { ...stop, parentId: parent.id, actor: parent.actor });
  if (restarts) tx.putVm({ ...vm, restartsAfterStop: true });
  if (force) cancelVmTasks(tx, vm.id, msg("superseding-task", { task: parent.id, action: parent.action, actor: parent.actor }), stop);
}

function describeFailedStop(tx: Transaction, { id }: Task, name: string): RoostError {
  const { code, message: why, hint } = tx.writtenRows("tasks").find(({ parentId }) => parentId === id)?.error ?? {};
  return precondition(
    "shutdown-failed",
    `VM ${name} did not shut down${why === undefined ? "" : `: ${formatText(why)}`}`,
    code === DATA_LOSS ? formatText(hint) : "it is still running, and nothing was changed; pass `--force` to force stop it",
  );
}

function beginSwitch(tx: Transaction, task: Task, { path }: Job): Task {
  return updateTask(tx, task, { kind: "sent", path, attempt: 1, undo: false, nodeId: null, generation: 0, slot: null });
}

function finishSwitch(tx: Transaction, task: Task, job: Job): void {
  const begun = job.state === "sent" ? task : beginSwitch(tx, task, job);
  updateTask(tx, begun, { kind: "answered", path: job.path, attempt: 1, outcome: { ok: true }, steps: [] });
}

/** Withdraws the stop that a failed or cancelled task has asked for. If it is too late for that, the VM restarts with its old disks. */
export function cancelRestart(tx: Transaction, { id }: Task, vmId: string): void {
  const stop = tx.listOpenTasks(vmId).find(({ parentId }) => parentId === id);
  if (stop === undefined || tx.requireVm(vmId).desired.power === "off") return;
  const { state } = tryUpdateTask(tx, stop, { kind: "cancel", by: id });
  if (state !== "rolling-back" && !FINISHED_STATES.has(state)) return;
  withdrawStop(tx, tx.requireVm(vmId), stop, msg("task-ended", { task: id }));
}

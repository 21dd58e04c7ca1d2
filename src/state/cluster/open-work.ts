/**
 * A recovery ends every open task, and undoes nothing. Pools and clouds do not go back in time with the state, so a task that it shows as open
 * may have finished or been cancelled long ago, and its files may be in use. They stay, and `roost doctor` lists those that lose their rows.
 *
 * No task is an exception, so no job has to ask whether it is older than the last recovery.
 */
import type { Message } from "../../model/messages/message.ts";
import { isStartTask } from "../../model/task/flow.ts";
import type { Task } from "../../model/task/task.ts";
import { updateGuest } from "../../model/vm/guest.ts";
import { formatPurgeSuffix } from "../../model/vm/trash.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { isInternalVolume, type Volume } from "../../model/volume/volume.ts";
import { dropInstance } from "../cloud/instances.ts";
import { REACTIONS } from "../reactions.ts";
import { withdrawServiceRequests } from "../service/services.ts";
import { settle } from "../settle.ts";
import { findStartTask } from "../task/effects.ts";
import { abandonTask, enqueue } from "../task/queue.ts";
import { setVolumesPrepared } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { abandonMigration, releaseVm } from "../vm/transitions.ts";
import { isSaved } from "../../model/vm/memory-image.ts";
import { assert } from "../../base/errors.ts";

/** A task's cleanup is a task, and that has no cleanup of its own. So a few rounds are enough. */
const MAX_ROUNDS = 16;

/** Ends the tasks, and withdraws the requests behind them, which the rows would otherwise carry on with. */
export function endOpenWork(tx: Transaction, why: Message): void {
  const vms = tx.rows("vms");
  const starting = new Set(vms.filter((vm) => vm.claim !== null && findStartTask(tx, vm.id) !== undefined).map(({ id }) => id));
  withdrawServiceRequests(tx, why);
  for (const task of listOpenTasks(tx)) endTask(tx, task, why);
  for (const { id } of vms) {
    const before = tx.requireVm(id);
    const after = before.claim === null ? withdrawUnclaimed(tx, before, why) : withdrawClaimed(tx, before, starting.has(id), why);
    if (after !== before) tx.putVm(after);
  }
  endFollowUps(tx, why);
}

/** Runs the reactions, and ends the tasks that they create, such as deletions. Only the starts of VMs that wait for a node are left. */
export function endFollowUps(tx: Transaction, why: Message): void {
  for (let round = 0; ; round++) {
    assert(round < MAX_ROUNDS, "the tasks of a recovery do not settle");
    settle(tx, REACTIONS);
    const followUps = listOpenTasks(tx).filter((task) => !isStartTask(task));
    if (followUps.length === 0) break;
    for (const task of followUps) endTask(tx, task, why);
  }
  for (const vm of tx.rows("vms", ({ state }) => state === "pending" || state === "recovering"))
    if (findStartTask(tx, vm.id) === undefined) enqueue(tx, { action: vm.state === "recovering" ? "recover" : "deploy", vm, cause: why });
}

function listOpenTasks(tx: Transaction): Task[] {
  return tx.rows("tasks", ({ endedAtMs }) => endedAtMs === null).toSorted((a, b) => a.number - b.number);
}

/** It counts as cancelled, because its end says nothing about the health of a VM, a backup or a store. */
function endTask(tx: Transaction, task: Task, why: Message): void {
  const volume = task.action === "delete-volume" ? tx.get("volumes", task.object.id) : undefined;
  if (volume !== undefined && !isOfUse(volume)) tx.put("volumes", volume.id, null);
  abandonTask(tx, { ...task, cancel: task.cancel ?? { by: why, atMs: tx.atMs } }, why);
}

/** Whether a volume that was being deleted gets its row back. The others are unfinished copies, or parts of something that is gone. */
function isOfUse(volume: Volume): boolean {
  const { role, removed, copy } = volume;
  return removed !== undefined || !(isInternalVolume(volume) || role.kind === "leftover" || role.kind === "copy" || copy === true);
}

/** The VM of a restore test is deleted once the review has ended, and must not start before. */
function isBeingStopped({ desired, deferredPower, memoryImage, restoreTest }: Vm): boolean {
  return desired.power === "off" || deferredPower === "off" || memoryImage?.isComplete === false || restoreTest !== undefined;
}

function withdrawRequests(vm: Vm, power: "on" | "off"): Vm {
  const { deferredPower: _power, restartsAfterStop: _restarts, ...row } = vm;
  const { keepDisks: _, ...desired } = vm.desired;
  return { ...row, desired: { ...desired, power, deleted: false } };
}

/** Drops the rows of a live migration's copies, which the guest may have moved to since. */
function withdrawMigration(tx: Transaction, vm: Vm, why: Message): Vm {
  if (vm.migration === undefined) return vm;
  const aborted = abandonMigration(tx, vm, why);
  const { copies = [], ...migration } = aborted.migration!;
  for (const { copyId } of copies) if (tx.get("volumes", copyId)?.state === "making") tx.put("volumes", copyId, null);
  return { ...aborted, migration };
}

function withdrawUnclaimed(tx: Transaction, found: Vm, why: Message): Vm {
  const vm = withdrawMigration(tx, found, why);
  if (vm.state === "epilog") return withdrawDeletion(tx, vm, why);
  const isWaiting = vm.state === "pending" || vm.state === "recovering";
  if (isWaiting && isBeingStopped(vm))
    return tx.transitionVm({ ...withdrawRequests(vm, "off"), pendingReasons: [] }, isSaved(vm) ? "suspended" : "stopped", why);
  return vm.deferredPower === undefined ? vm : withdrawRequests(vm, vm.desired.power);
}

/** A VM that was being purged returns to the trash, under its own name. */
function withdrawDeletion(tx: Transaction, vm: Vm, why: Message): Vm {
  const { name } = vm.definition;
  const suffix = formatPurgeSuffix(vm.id);
  if (!name.endsWith(suffix)) return tx.transitionVm(withdrawRequests(vm, "off"), "stopped", why, why);
  return { ...vm, definition: { ...vm.definition, name: name.slice(0, -suffix.length) }, desired: { ...vm.desired, keepDisks: true } };
}

/** The claim stays, and the VM's node says what has become of the guest. */
function withdrawClaimed(tx: Transaction, found: Vm, isStarting: boolean, why: Message): Vm {
  const isStopping = isBeingStopped(found);
  const isRestarting = found.restartsAfterStop === true && found.state === "shutdown" && !isStopping;
  const isSwitching = found.diskMove?.phase === "switching";
  const isIdle =
    !isStarting && !isStopping && !isSwitching && (found.deferredPower ?? found.restartsAfterStop ?? found.migration) === undefined;
  if (isIdle && found.state !== "shutdown") return found;

  let vm = withdrawRequests(withdrawMigration(tx, found, why), "on");
  if (isStopping) vm = updateGuest(vm, { staysOff: true });
  // If the guest still obeys the request, it starts again afterwards.
  if (isRestarting) vm = updateGuest({ ...vm, restartsAfterStop: true }, { shutdownTimedOutAtMs: tx.atMs });
  if (vm.instance !== undefined) return withdrawInCloud(tx, vm, isStarting, why);
  if (isSwitching) vm = updateGuest(vm, { interrupted: "disk-switch" });
  if (isStarting) {
    vm = updateGuest(vm, { interrupted: "start" });
    setVolumesPrepared(tx, vm, true);
  }
  return isStarting || isSwitching || vm.state === "shutdown" ? tx.transitionVm(vm, "unknown", why, why) : vm;
}

/** The next start takes over an instance that exists, and the monitor notices one that has stopped (controllers/cloud/). */
function withdrawInCloud(tx: Transaction, vm: Vm, isStarting: boolean, why: Message): Vm {
  if (!isStarting) return vm.state === "shutdown" ? tx.transitionVm(vm, "running", why, why) : vm;
  const released = releaseVm(tx, vm, { to: "wait", why, retryAtMs: 0 });
  return vm.instance?.id === undefined && vm.instance?.isLaunched !== true ? dropInstance(tx, released) : released;
}

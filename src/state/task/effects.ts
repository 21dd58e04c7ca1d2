/** How the progress of a job changes its VM (the table in docs/design/tasks.md). */
import { isStopTask, isStartTask, findJob, canUndoJob, findPlaceJob } from "../../model/task/flow.ts";
import { type Job, POOL_STALLED, type Task } from "../../model/task/task.ts";
import type { Claim, Vm } from "../../model/vm/vm.ts";
import { forgetVm } from "../placement/policies.ts";
import { onHotplugDispatched } from "../vm/hotplug.ts";
import { isPermanentError } from "../vm/disks.ts";
import { type ReleaseOutcome, releaseVm } from "../vm/transitions.ts";
import { scheduleRetry, markDiskLocked, markVmRunning, recordFailoverStarted } from "../vm/reports.ts";
import { isStartOwed } from "../vm/bookings.ts";
import { releaseLeases } from "../network/release.ts";
import type { Transaction } from "../transaction.ts";
import { updateTask, tryUpdateTask } from "./queue.ts";
import { removeVolumes, setVolumesPrepared } from "./vm-volumes.ts";
import { onCloudStartUndone } from "../cloud/instances.ts";
import { DATA_LOSS } from "../../model/volume/data-loss.ts";
import { releaseProof } from "../../model/ha/claim.ts";
import { joinMessages, type Message, msg, quote } from "../../model/messages/message.ts";
import { markSourceLost } from "../replica/lost-source.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import { unmarkWritten } from "../volume/content.ts";

export function onJobDispatched(tx: Transaction, task: Task, job: Job, undo: boolean): void {
  const vm = tx.get("vms", task.object.id);
  if (vm === undefined || undo) return;
  if (job.name === "reconfigure") onHotplugDispatched(tx, vm);
  if (job.name === "power-on" && vm.state === "prolog")
    tx.putVm(recordFailoverStarted(tx, tx.transitionVm(vm, "boot", msg("disks-ready"))));
  if ((job.name === "shutdown" || job.name === "power-off") && vm.claim !== null)
    tx.putVm(tx.transitionVm(vm, "shutdown", msg("action-requested-by", { action: task.action, actor: task.actor })));
}

/** @param after the task with the job's result recorded */
export function onJobResult(tx: Transaction, after: Task, path: string): void {
  const job = findJob(after, path);
  const vm = tx.get("vms", after.object.id);
  if (job === undefined || vm === undefined) return;
  if (job.state === "done") onJobDone(tx, after, job, vm);
  else if (job.state === "undone") onJobUndone(tx, job, vm);
  else if (job.state === "failed" && job.error?.code === DATA_LOSS && isStopTask(after)) onStopRefused(tx, vm, quote(job.error.message));
  else if (job.state === "failed" && (job.name === "shutdown" || job.name === "wait-for-power-off"))
    revertToRunning(
      tx,
      wasShutdownRequested(vm, job) ? updateGuest(vm, { shutdownTimedOutAtMs: tx.atMs }) : vm,
      quote(job.error?.message ?? ""),
    );
  releaseIfDue(tx, after);
}

function onStopRefused(tx: Transaction, vm: Vm, why: Message): void {
  revertToRunning(tx, updateGuest(vm, { stopRefusedAtMs: tx.atMs }), why);
}

/** Whether the guest may still act on a shutdown request. After a timeout, the request may have been delivered anyway. A rollback takes no such risk. */
function wasShutdownRequested(vm: Vm, job: Job): boolean {
  return vm.reservedDefinition !== undefined || job.name === "wait-for-power-off" || job.error?.code === "timeout";
}

function onJobDone(tx: Transaction, task: Task, job: Job, vm: Vm): void {
  const { claim } = vm;
  switch (job.name) {
    case "power-on":
      // When the task is undone, its claim ends again.
      if (task.state === "rolling-back" || claim === null) return;
      tx.putVm(markVmRunning(tx, vm, claim));
      // A recovery skips `configure`, and makes disks here that were added before.
      setVolumesPrepared(tx, vm, true);
      return;
    case "wait-for-power-off":
    case "power-off":
      if (claim !== null) release(tx, claim, releaseVm(tx, vm, chooseOutcome(tx, vm, claim)));
      return;
    case "reboot":
      if (claim !== null) tx.putVm(updateGuest(vm, { rebootRequest: { generation: claim.generation, atMs: tx.atMs } }));
      return;
    case "reset":
      // Its file systems are no longer frozen, and it may have no guest agent that could say so.
      if (getGuest(vm).quiesced !== undefined) tx.putVm(updateGuest(vm, { quiesced: undefined }));
      return;
    case "unconfigure":
      removeVm(tx, vm, task);
      return;
    case "configure":
      setVolumesPrepared(tx, vm, true);
      return;
    case "pause":
    case "unpause":
      if (task.state !== "rolling-back" && claim !== null) tx.putVm(setPaused(tx, vm, job.name === "pause"));
      return;
    default:
      return;
  }
}

/** A VM that was stopped because its disks have failed is due for a failover. */
function chooseOutcome(tx: Transaction, { id, restartsAfterStop }: Vm, claim: Claim): ReleaseOutcome {
  const lost = tx.get("diskReplicas", id)?.sourceLost;
  if (restartsAfterStop !== true || lost?.generation !== claim.generation) return { to: "stop", why: msg("shut-down") };
  const times = { lastHeartbeatMs: lost.atMs, suspectMs: lost.atMs, leaderChanged: false };
  return { to: "recover", proof: releaseProof(claim), ...times, why: msg("disks-unreadable") };
}

function onJobUndone(tx: Transaction, job: Job, vm: Vm): void {
  if (job.name === "pause" || job.name === "unpause") tx.putVm(setPaused(tx, vm, job.name === "unpause"));
}

function setPaused(tx: Transaction, vm: Vm, paused: boolean): Vm {
  const from = paused ? "running" : "paused";
  if (vm.state !== from && vm.state !== "unknown") return vm;
  return paused ? tx.transitionVm(vm, "paused", msg("vcpus-paused")) : tx.transitionVm(vm, "running", msg("vcpus-resumed"));
}

/** Called when a task that would stop the VM has failed or been cancelled. The VM keeps running if that was the last one. */
export function revertToRunning(tx: Transaction, vm: Vm, why: Message): void {
  const stops = tx.listOpenTasks(vm.id).filter((task) => isStopTask(task) && task.state !== "rolling-back");
  const { keepDisks: _kept, ...desired } = vm.desired;
  if (stops.length > 0) {
    // The VM still stops, but a deletion that has been cancelled must not follow.
    if (desired.deleted && stops.every(({ action }) => action !== "delete")) tx.putVm({ ...vm, desired: { ...desired, deleted: false } });
    return;
  }
  const { restartsAfterStop: _, ...kept } = vm;
  // If the guest still acts on a restart request, it starts again afterwards.
  const row: Vm = {
    ...(getGuest(vm).shutdownTimedOutAtMs !== undefined ? vm : kept),
    desired: { ...desired, power: "on", deleted: false },
  };
  tx.putVm(vm.state === "shutdown" ? tx.transitionVm(row, "running", why, why) : row);
}

/** Withdraws a stop that has been cancelled. If it was part of a restart, a drain or a cluster shutdown, and the guest has been asked already, the VM still comes back. */
export function withdrawStop(tx: Transaction, vm: Vm, stop: Task, why: Message): void {
  const isRestart = vm.restartsAfterStop === true || isStartOwed(tx, vm.id);
  const mayRestart = isRestart && stop.jobs.some(({ name, attempt }) => name === "shutdown" && attempt > 0);
  revertToRunning(tx, mayRestart ? updateGuest(vm, { shutdownTimedOutAtMs: tx.atMs }) : vm, why);
}

/** The last rollback step of a start, which needs no worker: everything after `place` is undone, so the claim ends. */
export function releaseIfDue(tx: Transaction, task: Task): void {
  const place = findPlaceJob(task);
  if (place === undefined || !canUndoJob(task, place)) return;
  const ended = updateTask(tx, task, { kind: "released" });
  const vm = tx.requireVm(task.object.id);
  const { claim } = vm;
  if (claim === null) return;
  // A rollback leaves this job done if the guest has run (reduce.ts).
  const keepsDisks = ended.jobs.some(({ name, state }) => name === "configure" && state === "done");
  if (!keepsDisks) unmarkWritten(tx, vm, claim.generation);
  setVolumesPrepared(tx, vm, keepsDisks);
  const { error } = ended;
  const what = quote(error?.message ?? "");
  const retry = (): Vm => scheduleRetry(tx, vm, vm.failures + 1, msg("start-failed", { detail: what }));
  if (vm.instance !== undefined) {
    // A lack of capacity is not the VM's fault, so it never gives up.
    const isFull = error?.code === "exhausted";
    const released = isFull ? releaseVm(tx, vm, { to: "wait", why: what, retryAtMs: 0 }) : retry();
    release(tx, claim, onCloudStartUndone(tx, released, ended));
  } else if (error?.code === "disk-held" || error?.code === POOL_STALLED) release(tx, claim, markDiskLocked(tx, vm, what));
  else if (isPermanentError(error)) {
    if (error.code === "disk-lost" && vm.fallbackDefinition === undefined) markSourceLost(tx, vm);
    release(tx, claim, releaseVm(tx, vm, { to: "fail", why: joinMessages([what, error.hint], "; ") }));
  } else release(tx, claim, retry());
}

function release(tx: Transaction, { nodeId }: Claim, vm: Vm): void {
  tx.putVm(vm);
  tx.touchClaims(nodeId);
}

/**
 * Deletes the row, and ends the remaining tasks of the VM.
 * @param by the task that does this; it keeps what is known about the VM
 */
export function removeVm(tx: Transaction, vm: Vm, by = tx.listOpenTasks(vm.id).find(({ action }) => action === "delete")): void {
  for (const task of tx.listOpenTasks(vm.id)) tryUpdateTask(tx, task, { kind: "already-off", cleaned: true });
  if (by !== undefined) {
    const why = msg("action-requested-by", { action: by.action, actor: by.actor });
    const end = { state: "deleted" as const, atMs: tx.atMs, nodeId: vm.homeNodeId, generation: vm.generation, why };
    tx.put("tasks", by.id, { ...(tx.get("tasks", by.id) ?? by), vmHistory: [...vm.history, end] });
  }
  forgetVm(tx, vm.id);
  removeVolumes(tx, vm);
  releaseLeases(tx, vm);
  tx.put("vms", vm.id, null);
  tx.emit("vm.deleted", vm.id, vm.definition.name, msg("deleted"));
}

/** Cancels all unfinished tasks of the VM that can be cancelled. */
export function cancelVmTasks(tx: Transaction, vmId: string, by: Message, except: Task): void {
  for (const task of tx.listOpenTasks(vmId)) {
    if (task.id === except.id) continue;
    releaseIfDue(tx, tryUpdateTask(tx, task, { kind: "cancel", by }));
  }
}

/** The unfinished start of a VM. */
export function findStartTask(tx: Transaction, vmId: string): Task | undefined {
  return tx.listOpenTasks(vmId).find(isStartTask);
}

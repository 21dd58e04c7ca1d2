/** How the progress of a job changes its VM (the table in docs/design/015-tasks.md). */
import { isEnd, isStart, jobAt, mayUndo, placeOf } from "../../model/task/task-flow.ts";
import type { Job, Task } from "../../model/task/task.ts";
import type { Claim, Vm } from "../../model/vm.ts";
import { forgetVm } from "../appliers/policy.ts";
import { pluggingAsked } from "../appliers/vm-devices.ts";
import { isHopeless, startUndone } from "../appliers/vm-disks.ts";
import { afterRelease } from "../appliers/vm-moves.ts";
import { again, held, running, started } from "../appliers/vm-report.ts";
import { releaseLeases } from "../leases.ts";
import type { Transaction } from "../transaction.ts";
import { change, changeIfPossible } from "./queue.ts";
import { removeVolumes, volumesPrepared } from "./vm-volumes.ts";

/** A job goes to its worker. */
export function jobSent(tx: Transaction, task: Task, job: Job, undo: boolean): void {
  const vm = tx.get("vms", task.object.id);
  if (vm === undefined || undo) return;
  if (job.name === "reconfigure") pluggingAsked(tx, vm);
  if (job.name === "power-on" && vm.state === "prolog") tx.putVm(started(tx, tx.moved(vm, "boot", "disks are ready")));
  if ((job.name === "shutdown" || job.name === "power-off") && vm.claim !== null)
    tx.putVm(tx.moved(vm, "shutdown", `${task.action} by ${task.actor}`));
}

/**
 * A job was answered.
 * @param after the task with the answer in it
 */
export function jobAnswered(tx: Transaction, after: Task, path: string): void {
  const job = jobAt(after, path);
  const vm = tx.get("vms", after.object.id);
  if (job === undefined || vm === undefined) return;
  if (job.state === "done") jobDone(tx, after, job, vm);
  else if (job.state === "undone") jobUndone(tx, job, vm);
  else if (job.state === "failed" && (job.name === "shutdown" || job.name === "wait-for-power-off"))
    stillOn(tx, wasAsked(job) ? { ...vm, mayStillObey: true } : vm, job.error?.message ?? "");
  releaseIfDue(tx, after);
}

/** Whether the guest may still follow the shutdown that it has ignored so far. Without an answer in time it may have been asked nevertheless. */
function wasAsked(job: Job): boolean {
  return job.name === "wait-for-power-off" || job.error?.code === "timeout";
}

function jobDone(tx: Transaction, task: Task, job: Job, vm: Vm): void {
  const { claim } = vm;
  switch (job.name) {
    case "power-on":
      // When the task is undone, its claim ends again.
      if (task.state === "rolling-back" || claim === null) return;
      tx.putVm(running(tx, vm, claim));
      // A recovery skips `configure`, and makes disks here that were added before.
      volumesPrepared(tx, vm, true);
      return;
    case "wait-for-power-off":
    case "power-off":
      if (claim !== null) release(tx, claim, afterRelease(tx, vm, { to: "stop", why: "shut down" }));
      return;
    case "unconfigure":
      remove(tx, vm, task);
      return;
    case "configure":
      volumesPrepared(tx, vm, true);
      return;
    case "pause":
    case "unpause":
      if (task.state !== "rolling-back" && claim !== null) tx.putVm(pausedOrNot(tx, vm, job.name === "pause"));
      return;
    default:
      return;
  }
}

function jobUndone(tx: Transaction, job: Job, vm: Vm): void {
  if (job.name === "pause" || job.name === "unpause") tx.putVm(pausedOrNot(tx, vm, job.name === "unpause"));
}

function pausedOrNot(tx: Transaction, vm: Vm, paused: boolean): Vm {
  const from = paused ? "running" : "paused";
  if (vm.state !== from && vm.state !== "unknown") return vm;
  return paused ? tx.moved(vm, "paused", "its CPUs are stopped") : tx.moved(vm, "running", "its CPUs go on");
}

/** No task turns the VM off any more, because the last one failed or was cancelled. */
export function stillOn(tx: Transaction, vm: Vm, why: string): void {
  if (tx.tasksOf(vm.id).some(isEnd)) return;
  const { renews: _, ...kept } = vm;
  // If the guest still obeys a restart, it starts again then.
  const row: Vm = { ...(vm.mayStillObey === true ? vm : kept), desired: { ...vm.desired, power: "on", deleted: false } };
  tx.putVm(vm.state === "shutdown" ? tx.moved(row, "running", why, why) : row);
}

/**
 * The last step when a start is undone, which needs no worker. Everything after `place` has been undone, so nothing of the generation is left, and
 * the claim ends.
 */
export function releaseIfDue(tx: Transaction, task: Task): void {
  const place = placeOf(task);
  if (place === undefined || !mayUndo(task, place)) return;
  const ended = change(tx, task, { kind: "released" });
  const before = tx.needVm(task.object.id);
  const { claim } = before;
  if (claim === null) return;
  const vm = startUndone(before, claim);
  volumesPrepared(tx, vm, false);
  const { error } = ended;
  const what = error?.message ?? "";
  if (error?.code === "disk-held") release(tx, claim, held(tx, vm, what));
  else if (isHopeless(error)) release(tx, claim, afterRelease(tx, vm, { to: "fail", why: `${what}; ${error.hint}` }));
  else release(tx, claim, again(tx, vm, vm.failures + 1, what === "" ? "could not start" : `could not start: ${what}`));
}

function release(tx: Transaction, { nodeId }: Claim, vm: Vm): void {
  tx.putVm(vm);
  tx.touchClaims(nodeId);
}

/**
 * Deletes the row, and ends the remaining tasks of the VM.
 * @param by the task that does this; it keeps what is known about the VM
 */
export function remove(tx: Transaction, vm: Vm, by = tx.tasksOf(vm.id).find(({ action }) => action === "delete")): void {
  for (const task of tx.tasksOf(vm.id)) changeIfPossible(tx, task, { kind: "already-off", cleaned: true });
  if (by !== undefined) {
    const why = `${by.action} by ${by.actor}`;
    const end = { state: "deleted" as const, atMs: tx.atMs, nodeId: vm.homeNodeId, generation: vm.generation, why };
    tx.put("tasks", by.id, { ...(tx.get("tasks", by.id) ?? by), vmHistory: [...vm.history, end] });
  }
  forgetVm(tx, vm.id);
  removeVolumes(tx, vm);
  releaseLeases(tx, vm);
  tx.put("vms", vm.id, null);
  tx.emit("vm.deleted", vm.id, vm.definition.name, "deleted");
}

/** Cancels all unfinished tasks of the VM that can be cancelled. */
export function cancelAll(tx: Transaction, vmId: string, by: string, except: Task): void {
  for (const task of tx.tasksOf(vmId)) {
    if (task.id === except.id) continue;
    releaseIfDue(tx, changeIfPossible(tx, task, { kind: "cancel", by }));
  }
}

/** The unfinished start of a VM. */
export function startOf(tx: Transaction, vmId: string): Task | undefined {
  return tx.tasksOf(vmId).find(isStart);
}

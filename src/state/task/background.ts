/** Keeps background jobs with their VMs. */
import { WORKERLESS_JOBS } from "../../model/task/flow.ts";
import { getJobTarget } from "../../model/task/target.ts";
import { backgroundQueue, isCaptureTask, isDiskReader } from "../../model/task/conflicts.ts";
import { isDispatched, type Task } from "../../model/task/task.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import { isNodeLost } from "../node/transitions.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { abandonTask, tryUpdateTask, updateTask } from "./queue.ts";
import { hasOnlySharedStorage } from "../vm/transitions.ts";

export function moveBackgroundJobs(tx: Transaction, { key, after }: Change<Vm>): void {
  for (const task of tx.listOpenTasks(backgroundQueue(key))) {
    if (after === undefined) abandonTask(tx, task, msg("vm-was-deleted"));
    else if (!failIfHomeRemoved(tx, task)) followVm(tx, task, after);
  }
}

/** A stopped VM's local disks are read on its home node. A fenced node may return, but a removed one never does. Returns whether the task has failed. */
export function failIfHomeRemoved(tx: Transaction, task: Task | undefined): boolean {
  if (task?.endedAtMs !== null || !(isDiskReader(task) || task.action === "finish-restore")) return false;
  const node = tx.get("nodes", getJobTarget(tx.get("vms", task.object.id), task, task.jobs[0]!)?.nodeId ?? "");
  if (node?.state !== "removed") return false;
  const vm = tx.requireVm(task.object.id);
  const hint = msg(hasOnlySharedStorage(tx, vm) ? "choose-another-home" : "restore-lost-disks", { vm: vm.definition.name });
  abandonTask(tx, task, msg("its-node-removed"), hint);
  return true;
}

/** For a cancelled task whose undo only tidies up. Waiting for a node that may never return would keep its store and its schedule's run busy. */
export function skipUndoOnLostNode(tx: Transaction, task: Task): void {
  const job = task.jobs.find((one) => isDispatched(one) || one.state === "undo-waiting");
  if (job === undefined) return;
  const nodeId = isDispatched(job) ? job.nodeId : getJobTarget(tx.get("vms", task.object.id), task, job)?.nodeId;
  const node = tx.get("nodes", nodeId ?? "");
  if (task.cancel !== null && node !== undefined && isNodeLost(node))
    abandonTask(tx, task, msg("node-in-state", { node: node.name, state: node.state }));
}

function followVm(tx: Transaction, task: Task, vm: Vm): void {
  let current = vm.desired.deleted ? tryUpdateTask(tx, task, { kind: "cancel", by: tx.envelope.actor }) : task;
  // A capture is never taken again.
  if (isCaptureTask(task)) return;
  for (const job of current.jobs.filter((one) => isDispatched(one) && !WORKERLESS_JOBS.has(one.name))) {
    const target = getJobTarget(vm, current, job);
    // The orchestrator sends it again as a new attempt, so a late answer from the old node is refused.
    if (target?.nodeId !== job.nodeId || target.generation !== job.generation)
      current = updateTask(tx, current, { kind: "recalled", path: job.path });
  }
}

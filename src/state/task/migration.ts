/** The task of a live migration. The VM's row drives the migration and the task only mirrors it, so other tasks wait no longer than necessary. */
import { findJob, findMigrationJob } from "../../model/task/flow.ts";
import { STEPS } from "../../model/task/definitions.ts";
import type { Job, ResourceUse, Task } from "../../model/task/task.ts";
import type { Claim, Vm } from "../../model/vm/vm.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";
import { updateTask, tryUpdateTask, enqueue, withDecision } from "./queue.ts";
import { deleteMigratedFiles } from "../volume/copy-rows.ts";

const HEAVY_THROTTLE_PERCENT = 50;

/** The VM's unfinished migration task. A VM has at most one. */
export function findMigrationTask(tx: Transaction, vmId: string): Task | undefined {
  return tx.listOpenTasks(vmId).find((task) => task.action === "migrate");
}

/** The task of a migration that has not begun, because the VM is being captured. The parameters of its job are the command. */
export function findWaitingMigration(tx: Transaction, vmId: string): Task | undefined {
  return tx.listOpenTasks(vmId).find(({ action, state }) => action === "migrate" && state === "waiting");
}

/** Starts with the migration even if the VM has an unfinished task. The node runs that task's job before it sends the guest. */
export function startMigrationTask(tx: Transaction, vm: Vm, from: Claim, to: Claim, cause: Message, uses: ResourceUse[]): Task {
  const waiting = findWaitingMigration(tx, vm.id);
  const task = waiting
    ? { ...waiting, ...(uses.length > 0 && { uses }) }
    : enqueue(tx, { action: "migrate", vm, cause, targetNodeId: to.nodeId, uses });
  const { nodeId, generation } = from;
  return updateTask(tx, withDecision(tx, task, to.nodeId), {
    kind: "sent",
    path: "0",
    attempt: 1,
    undo: false,
    nodeId,
    generation,
    slot: null,
  });
}

/** From now on the target lets the guest run. */
export function recordHandover(tx: Transaction, vmId: string, from: Claim, to: Claim): void {
  const task = findMigrationTask(tx, vmId);
  if (task === undefined) return;
  const { nodeId, generation } = to;
  const named = (id: string): string => tx.get("nodes", id)?.name ?? id;
  const detail = msg("handover-step", { from: named(from.nodeId), to: named(nodeId) });
  updateTask(tx, task, { kind: "handed-over", nodeId, generation, step: { atMs: tx.atMs, name: STEPS.handedOver, detail } });
}

/** Called once the target has reported the VM. */
export function completeMigrationTask(tx: Transaction, vm: Vm, downtimeMs?: number): void {
  const [task, job] = findDispatchedJob(tx, vm.id);
  if (task === undefined || vm.migration !== undefined) return;
  const outcome = { ok: true as const, ...(downtimeMs !== undefined && { result: { downtimeMs } }) };
  updateTask(tx, task, { kind: "answered", path: job.path, attempt: job.attempt, outcome, steps: [] });
  deleteMigratedFiles(tx, task);
}

/** True if the source has last reported a throttle at which another attempt would cost the guest more than it is likely to gain. */
export function isMigrationThrottled(tx: Transaction, vmId: string): boolean {
  return (findDispatchedJob(tx, vmId)[1]?.progress?.throttlePercent ?? 0) >= HEAVY_THROTTLE_PERCENT;
}

/** The VM stays on its source. If the migration was cancelled, the task has already finished. */
export function failMigrationTask(tx: Transaction, vmId: string, message: Message): void {
  const [task, job] = findDispatchedJob(tx, vmId);
  if (task === undefined) return;
  const outcome = { ok: false as const, error: { code: "not-migrated", message, hint: "" } };
  updateTask(tx, task, { kind: "answered", path: job.path, attempt: job.attempt, outcome, steps: [] });
}

export function cancelMigrationTask(tx: Transaction, vmId: string): void {
  const task = findMigrationTask(tx, vmId);
  if (task !== undefined) tryUpdateTask(tx, task, { kind: "cancel", by: tx.envelope.actor });
}

function findDispatchedJob(tx: Transaction, vmId: string): [Task, Job] | [undefined, undefined] {
  const task = findMigrationTask(tx, vmId);
  const job = task === undefined ? undefined : findJob(task, findMigrationJob(task)?.path ?? "");
  return task === undefined || job?.state !== "sent" ? [undefined, undefined] : [task, job];
}

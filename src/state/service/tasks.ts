/** Creates and ends the tasks of services (src/model/task/service-tasks.ts). */
import type { Role, Service } from "../../model/service/service.ts";
import { sortRoles } from "../../model/service/status.ts";
import { newJob } from "../../model/task/definitions.ts";
import { canStartJob, canUndoJob, findJob } from "../../model/task/flow.ts";
import { type RoleParams, SERVICE_TASKS, type ServiceAction } from "../../model/task/service-tasks.ts";
import { FINISHED_STATES, type Job, type Task, type StoredError } from "../../model/task/task.ts";
import { msg } from "../../model/messages/message.ts";
import { enqueue, tryUpdateTask, updateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";

export function findOpenTask(tx: Transaction, { id }: Service): Task | undefined {
  return tx.listOpenTasks(id).at(-1);
}

/**
 * The new task takes over from an unfinished one, which is not rolled back.
 * @param counts the roles that get a job, with their counts before the request
 */
export function startServiceTask(tx: Transaction, service: Service, action: ServiceAction, counts = service.counts): Task {
  const earlier = findOpenTask(tx, service);
  const isReversed = action === "stop-service" || action === "delete-service";
  const sorted = sortRoles(service.roles).filter(({ name }) => Object.hasOwn(counts, name));
  const roles = isReversed ? sorted.toReversed() : sorted;
  const waitsFor = (role: Role, other: Role): boolean => (isReversed ? other.after.includes(role.name) : role.after.includes(other.name));
  const jobs = roles.map((role, i): Job => {
    const after = roles.flatMap((other, k) => (waitsFor(role, other) ? String(k) : []));
    const params: RoleParams = { role: role.name, count: counts[role.name] ?? 0 };
    return { ...newJob(String(i), SERVICE_TASKS[action].jobs[0], after), params };
  });
  const task = enqueue(tx, { action, service, jobs, cause: msg("asked") });
  if (earlier !== undefined) {
    const cancelled = tryUpdateTask(tx, earlier, {
      kind: "cancel",
      by: msg("superseding-task", { task: task.id, action, actor: task.actor }),
    });
    if (cancelled.error !== null) tryUpdateTask(tx, cancelled, { kind: "abandoned", error: cancelled.error });
  }
  return sendJobs(tx, task);
}

export function endJob(tx: Transaction, task: Task, path: string, error: StoredError | null): Task {
  const outcome = error === null ? { ok: true as const } : { ok: false as const, error };
  const after = updateTask(tx, task, { kind: "answered", path, attempt: findJob(task, path)?.attempt ?? 0, outcome, steps: [] });
  return error === null ? sendJobs(tx, after) : after;
}

/** Called when the last member is gone, which completes a deletion or the rollback of a deployment. */
export function finishTask(tx: Transaction, task: Task): void {
  let current = task;
  while (!FINISHED_STATES.has(current.state)) {
    const job = current.jobs.find((one) => one.state === "sent" || canUndoJob(current, one));
    if (job === undefined) return;
    current = endJob(tx, job.state === "sent" ? current : sendJob(tx, current, job, true), job.path, null);
  }
}

function sendJobs(tx: Transaction, task: Task): Task {
  return task.jobs.filter((job) => canStartJob(task, job)).reduce((current, job) => sendJob(tx, current, job, false), task);
}

function sendJob(tx: Transaction, task: Task, { path, attempt }: Job, undo: boolean): Task {
  return updateTask(tx, task, { kind: "sent", path, attempt: attempt + 1, undo, nodeId: null, generation: 0, slot: null });
}

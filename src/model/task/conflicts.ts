/** Task ordering. When tasks touch the same thing and one of them changes it, the older goes first. All others run concurrently. Pure. */
import type { View } from "../view.ts";
import { JOBS } from "./definitions.ts";
import { isStartTask } from "./flow.ts";
import type { Task, TaskAction, ResourceUse } from "./task.ts";

/** The key of a VM's background lane in `View.tasksByObject`. Code that looks at the VM's own queue never sees these tasks. */
export function backgroundQueue(vmId: string): string {
  return `${vmId}/background`;
}

/** The task's key in `View.tasksByObject`. The tasks of one queue run one at a time. */
export function queueKey({ object, jobs }: Pick<Task, "object" | "jobs">): string {
  return jobs.some(({ name }) => JOBS[name].background) ? backgroundQueue(object.id) : object.id;
}

/** Everything that a task touches: its queue, exclusively, and its `uses`. */
export function listTaskUses(task: Task): readonly Pick<ResourceUse, "id" | "access">[] {
  return [{ id: queueKey(task), access: "exclusive" }, ...(task.uses ?? [])];
}

/** The key in `View.tasksByUse` for tasks that use a thing in one way. */
export function useKey({ id, access }: Pick<ResourceUse, "id" | "access">): string {
  return `${access} ${id}`;
}

/**
 * The unfinished tasks of a queue, oldest first.
 * @param queue an object's ID, or the `backgroundQueue` of a VM
 */
export function listOpenTasks({ tasks, tasksByObject }: Pick<View, "tasks" | "tasksByObject">, queue: string): Task[] {
  return (tasksByObject.get(queue) ?? []).flatMap((id) => tasks.get(id) ?? []);
}

type Queues = Pick<View, "tasksByObject" | "tasksByUse">;

/** Unfinished tasks that cannot run at the same time as one that touches the thing in this way, including itself. */
export function* conflictingTaskIds(
  { id, access }: Pick<ResourceUse, "id" | "access">,
  { tasksByObject, tasksByUse }: Queues,
): Generator<string> {
  yield* tasksByObject.get(id) ?? [];
  yield* tasksByUse.get(useKey({ id, access: "exclusive" })) ?? [];
  if (access === "exclusive") yield* tasksByUse.get(useKey({ id, access: "shared" })) ?? [];
}

/** A snapshot, clone or template that reads a VM at one instant. It is in the VM's background lane, and uses the VM shared. */
export function isCaptureTask({ copy }: Task): boolean {
  return copy?.origin.kind === "vm";
}

export function findCaptureTask(view: Pick<View, "tasks" | "tasksByObject">, vmId: string): Task | undefined {
  return listOpenTasks(view, backgroundQueue(vmId)).find(isCaptureTask);
}

/** The VM's other tasks go ahead of a capture. If they disturb it, it fails (src/state/snapshot/captures.ts). */
const AWAITS_CAPTURES: ReadonlySet<TaskAction> = new Set<TaskAction>([
  "deploy",
  "unpause",
  "shutdown",
  "migrate",
  "cold-migrate",
  "move-disks",
]);

/** True if the task leaves this volume as it is. An import takes its source exclusively, but only to keep other tasks from opening it. */
export function onlyReadsVolume({ action, uses = [] }: Task, volumeId: string): boolean {
  const own = uses.filter(({ kind, id }) => kind === "volume" && id === volumeId);
  return own.length > 0 && (action === "import-volume" || own.every(({ access }) => access === "shared"));
}

/** The oldest task that must finish before this one can start, if any. */
export function findBlockingTask(view: Queues & { tasks: Pick<View["tasks"], "get"> }, task: Task): Task | undefined {
  let oldest: Task | undefined;
  for (const use of listTaskUses(task)) {
    for (const id of conflictingTaskIds(use, view)) {
      const other = view.tasks.get(id);
      if (other === undefined || other.number >= (oldest ?? task).number) continue;
      // A start only reads its sources too, and a failover must not wait for a copy that can take hours.
      if (isStartTask(task) && onlyReadsVolume(other, use.id)) continue;
      if (!isCaptureTask(other) || queueKey(task) !== other.object.id || AWAITS_CAPTURES.has(task.action)) oldest = other;
    }
  }
  return oldest;
}

/** Whether it only reads the VM's disks, and can be requested again at any time. */
export function isDiskReader({ jobs }: Task): boolean {
  return jobs.some(({ name }) => name === "perform-backup" || name === "check-disks");
}

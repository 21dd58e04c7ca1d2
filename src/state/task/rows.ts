/** Indexes of the tasks, so that no search needs all rows. They are updated with each write of a row. */
import { FINISHED_STATES, isDispatched, type Task } from "../../model/task/task.ts";
import { listReadyJobs } from "../../model/task/flow.ts";
import { queueKey, conflictingTaskIds, findBlockingTask, listTaskUses, useKey } from "../../model/task/conflicts.ts";
import { listTaskVolumeIds } from "../../model/volume/uses.ts";
import { reindex, Table } from "../table.ts";

export class TaskRows extends Table<Task, "byNode" | "bySource" | "byReplaced" | "byUsed"> {
  readonly index = new TaskIndex();

  constructor() {
    super({
      indexes: {
        byNode: ({ jobs }) => jobs.filter(isDispatched).flatMap(({ nodeId }) => nodeId ?? []),
        bySource: listTaskVolumeIds,
        byReplaced: (task) => (isReplacing(task) ? [getReplacedId(task)] : []),
        byUsed: ({ state, uses = [] }) => (FINISHED_STATES.has(state) ? [] : uses.map(({ id }) => id)),
      },
    });
  }

  override write(key: string, row: Task | null): void {
    this.index.replace(this, this.get(key) ?? null, row);
    super.write(key, row);
  }

  override copyRows(source: this, keys: ReadonlySet<string>): void {
    // A task of another queue may have got the same number here.
    for (const key of keys) this.write(key, null);
    super.copyRows(source, keys);
  }

  override copyFrom(source: this, keys?: Iterable<string>): void {
    super.copyFrom(source, keys);
    this.index.copyFrom(source.index);
  }
}

/** True for an unfinished rollback or restore that replaces disks. */
export function isReplacing({ endedAtMs, copy }: Task): boolean {
  return endedAtMs === null && copy?.disks.some(({ replaces }) => replaces !== undefined) === true;
}

/** The ID of the VM or volume that a rollback or restore changes. */
export function getReplacedId({ copy }: Task): string {
  return copy?.destination.kind === "vm" ? copy.destination.vmId : (copy?.disks[0]?.replaces ?? "");
}

export class TaskIndex {
  readonly byObject = new Map<string, string[]>();
  readonly byUse = new Map<string, Set<string>>();
  readonly due = new Set<string>();
  readonly slots = new Map<string, number>();
  /** Finished tasks, in the order in which they ended if `#sorted`. Those before `#first` have been dropped. */
  #finished: { id: string; number: number; endedRevision: number }[] = [];
  #first = 0;
  #sorted = true;

  get finished(): number {
    return this.#finished.length - this.#first;
  }

  copyFrom(source: TaskIndex): void {
    for (const [key, ids] of source.byObject) this.byObject.set(key, [...ids]);
    for (const [key, ids] of source.byUse) this.byUse.set(key, new Set(ids));
    for (const id of source.due) this.due.add(id);
    for (const [slot, used] of source.slots) this.slots.set(slot, used);
    this.#finished = source.#finished.slice(source.#first);
    this.#sorted = source.#sorted;
  }

  /** The first `count` that ended. */
  oldest(count: number): string[] {
    this.#sort();
    return this.#finished.slice(this.#first, this.#first + count).map(({ id }) => id);
  }

  /** @param tasks the table before the write. */
  replace(tasks: ReadonlyMap<string, Task>, before: Task | null, after: Task | null): void {
    const task = after ?? before;
    if (task === null) return;
    this.#count(before, -1);
    this.#count(after, 1);
    if (before !== null && before.endedRevision !== null) this.#drop(before);
    if (after !== null && after.endedRevision !== null) this.#append(after, after.endedRevision);
    this.#queue(tasks, before ?? task, after !== null && !FINISHED_STATES.has(after.state) ? after : null);
  }

  #count(task: Task | null, by: 1 | -1): void {
    for (const job of task?.jobs ?? []) {
      if (!isDispatched(job) || job.nodeId === null || job.slot === null) continue;
      const used = (this.slots.get(job.slot) ?? 0) + by;
      if (used === 0) this.slots.delete(job.slot);
      else this.slots.set(job.slot, used);
    }
  }

  /** @param task its row before the write, if it had one. It may give up uses, but gains none. */
  #queue(tasks: ReadonlyMap<string, Task>, task: Task, open: Task | null): void {
    const key = queueKey(task);
    const queue = this.byObject.get(key) ?? [];
    const before = queue[0];
    const at = queue.indexOf(task.id);
    if (open === null && at >= 0) queue.splice(at, 1);
    if (open !== null && at < 0) {
      let place = queue.length;
      while (place > 0 && (tasks.get(queue[place - 1] as string)?.number ?? 0) > task.number) place -= 1;
      queue.splice(place, 0, task.id);
    }
    if (queue.length === 0) this.byObject.delete(key);
    else this.byObject.set(key, queue);
    const uses = task.uses?.map(useKey) ?? [];
    reindex(this.byUse, task.id, uses, open?.uses?.map(useKey) ?? []);
    const rowOf = { get: (id: string): Task | undefined => (id === task.id ? (open ?? undefined) : tasks.get(id)) };
    for (const id of [before, task.id, queue[0]]) if (id !== undefined) this.#updateDue(id, rowOf);
    // Adding a task, finishing it or ending one of its uses may block or unblock others.
    if (this.byUse.size === 0 && task.uses === undefined) return;
    if ((open !== null) === at >= 0 && (open === null || open.uses?.length === task.uses?.length)) return;
    for (const use of listTaskUses(task)) for (const id of conflictingTaskIds(use, this.#queues)) this.#updateDue(id, rowOf);
  }

  /** A task is due if it is not blocked and has a job to send. */
  #updateDue(id: string, tasks: Pick<ReadonlyMap<string, Task>, "get">): void {
    const task = tasks.get(id);
    const isHead = task !== undefined && this.byObject.get(queueKey(task))?.[0] === id;
    const isDue =
      isHead &&
      listReadyJobs(task).length > 0 &&
      (this.byUse.size === 0 || findBlockingTask({ tasks, ...this.#queues }, task) === undefined);
    if (isDue) this.due.add(id);
    else this.due.delete(id);
  }

  get #queues() {
    return { tasksByObject: this.byObject, tasksByUse: this.byUse };
  }

  #append({ id, number }: Task, endedRevision: number): void {
    const last = this.#finished.at(-1);
    if (this.finished > 0 && last !== undefined && !isBefore(last, { number, endedRevision })) this.#sorted = false;
    this.#finished.push({ id, number, endedRevision });
  }

  #drop({ id }: Task): void {
    this.#sort();
    if (this.#finished[this.#first]?.id === id) this.#first += 1;
    else this.#finished = this.#finished.slice(this.#first).filter((one) => one.id !== id);
    if (this.#finished[this.#first - 1]?.id !== id) this.#first = 0;
    if (this.#first < 1_024) return;
    this.#finished = this.#finished.slice(this.#first);
    this.#first = 0;
  }

  #sort(): void {
    if (this.#sorted) return;
    this.#finished = this.#finished.slice(this.#first).sort((a, b) => (isBefore(a, b) ? -1 : 1));
    this.#first = 0;
    this.#sorted = true;
  }
}

interface FinishedTask {
  number: number;
  endedRevision: number;
}

function isBefore(a: FinishedTask, b: FinishedTask): boolean {
  return a.endedRevision < b.endedRevision || (a.endedRevision === b.endedRevision && a.number < b.number);
}

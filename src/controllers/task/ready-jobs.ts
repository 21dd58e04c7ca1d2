/**
 * The jobs that are only waiting for a slot, updated incrementally. With thousands of queued jobs, rescanning after each result would be most of the
 * leader's work. The content always equals what `candidates` finds in the same view (walk.test, ready.test).
 */
import type { Cluster } from "../../model/cluster/cluster.ts";
import { hasDevice } from "../../model/network/devices.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { isTaskId } from "../../model/task/task.ts";
import { listReadyJobs } from "../../model/task/flow.ts";
import { backgroundQueue, queueKey } from "../../model/task/conflicts.ts";
import type { View } from "../../model/view.ts";
import type { Backoff } from "./backoff.ts";
import {
  type JobCandidate,
  listTaskCandidates,
  dispatchKey,
  type DispatchContext,
  createDispatchContext,
  jobRetryAtMs,
} from "./candidates.ts";
import { isCopyingImage } from "../../model/task/awaited-image.ts";

/** The parts of a node's row that can change which jobs are ready. */
interface NodeReadiness {
  answers: boolean;
  leftOut: boolean;
  info: Node["info"];
}

export class ReadyQueue {
  /** Jobs that need no free slot, by send. */
  readonly immediate = new Map<string, JobCandidate>();
  /** Jobs that wait for a slot, by pool, then by send. */
  readonly pools = new Map<string, Map<string, JobCandidate>>();
  readonly #byObject = new Map<string, readonly JobCandidate[]>();
  /** Task → object, for the tasks that were at the head of their queue in the last update. A task may finish and be pruned before the next. */
  readonly #objects = new Map<string, string>();
  readonly #heads = new Map<string, string>();
  /** Objects whose first task waits for a task of another object. */
  readonly #blocked = new Set<string>();
  /** Objects with a job that is tried again later → when, ms on the caller's clock. */
  readonly #delayed = new Map<string, number>();
  readonly #nodes = new Map<string, NodeReadiness>();
  /** The tasks that are copying an image, which the starts of any VMs may be waiting for. */
  #imageCopies = new Set<string>();
  #settings: Pick<Cluster, "settings" | "limits"> | null = null;
  /** Whether the cluster has a network device, on which the keys of the compute pools may depend. */
  #hasDevice = false;
  readonly #backOff: Backoff | null;
  #context: DispatchContext = { isKnownWhatRuns: true, backOff: null, admitted: new Map() };

  /** @param backOff the leader's retry timers; if null, the rows' wall clock times are used */
  constructor(backOff: Backoff | null = null) {
    this.#backOff = backOff;
  }

  /** Finds all ready jobs of the view. */
  static fromView(view: View, atMs: number): ReadyQueue {
    const ready = new ReadyQueue();
    ready.reset(view, atMs);
    return ready;
  }

  /** Rebuilds the queue from the whole view. */
  reset(view: View, atMs: number): void {
    for (const map of [this.immediate, this.pools, this.#byObject, this.#objects, this.#heads, this.#blocked, this.#delayed, this.#nodes])
      map.clear();
    this.#settings = view.cluster;
    const dispatched = [...view.tasksByNode.values()].flatMap((ids) => [...ids]);
    this.#imageCopies = new Set(dispatched.filter((id) => isCopyingImage(view.tasks.get(id))));
    this.#hasDevice = hasDevice(view);
    for (const node of view.nodes.values()) this.#nodes.set(node.id, toReadiness(node));
    this.#context = createDispatchContext(view, this.#backOff);
    for (const id of view.tasksDue) {
      const task = view.tasks.get(id);
      if (task !== undefined) this.#refresh(view, queueKey(task), atMs);
    }
    for (const [objectId, [head]] of view.tasksByObject) this.#trackHead(view, objectId, head);
  }

  /** Brings the list up to date: `changedIds` are the rows that changed since the last call, `atMs` is the present time. */
  update(view: View, changedIds: Iterable<string>, atMs: number): void {
    if (this.#hasDevice !== hasDevice(view)) return this.reset(view, atMs);
    const objects = new Set<string>();
    for (const id of changedIds) {
      if (this.#affectsAll(view, id)) return this.reset(view, atMs);
      // When a task ends, the next task of the same object gets its turn.
      const task = view.tasks.get(id);
      const objectId = task !== undefined ? queueKey(task) : isTaskId(id) ? this.#objects.get(id) : id;
      // A background job depends on its VM, and on the VM's other tasks.
      if (objectId !== undefined && this.#heads.has(backgroundQueue(objectId))) objects.add(backgroundQueue(objectId));
      if (objectId !== undefined && (isTaskId(id) || view.vms.has(objectId) || this.#heads.has(objectId))) objects.add(objectId);
    }
    for (const objectId of this.#blocked) objects.add(objectId);
    for (const [objectId, dueMs] of this.#delayed) if (dueMs <= atMs) objects.add(objectId);
    for (const objectId of objects) this.#refresh(view, objectId, atMs);
  }

  /** True if this change may affect every job. Settings and the facts of nodes change rarely, so the whole view is then looked at again. */
  #affectsAll(view: View, id: string): boolean {
    if (id === "self") {
      const { settings, limits } = this.#settings ?? {};
      return settings !== view.cluster?.settings || limits !== view.cluster?.limits;
    }
    if (isTaskId(id)) return isCopyingImage(view.tasks.get(id)) !== this.#imageCopies.has(id);
    const node = view.nodes.get(id);
    const before = this.#nodes.get(id);
    if (node === undefined || before === undefined) return node !== undefined || before !== undefined;
    const now = toReadiness(node);
    return before.answers !== now.answers || before.leftOut !== now.leftOut || before.info !== now.info;
  }

  #refresh(view: View, objectId: string, atMs: number): void {
    for (const candidate of this.#byObject.get(objectId) ?? []) this.#remove(candidate);
    this.#byObject.delete(objectId);
    this.#delayed.delete(objectId);
    const [head] = view.tasksByObject.get(objectId) ?? [];
    this.#trackHead(view, objectId, head);
    const task = head !== undefined && view.tasksDue.has(head) ? view.tasks.get(head) : undefined;
    if (task === undefined) return;
    const found = [...listTaskCandidates(view, task, atMs, this.#context)];
    if (found.length > 0) this.#byObject.set(objectId, found);
    for (const candidate of found) this.#add(candidate);
    const later = listReadyJobs(task)
      .map(({ job }) => jobRetryAtMs(task, job, atMs, this.#backOff))
      .filter((dueMs) => dueMs > atMs);
    if (later.length > 0) this.#delayed.set(objectId, Math.min(...later));
  }

  #trackHead(view: View, objectId: string, head: string | undefined): void {
    this.#objects.delete(this.#heads.get(objectId) ?? "");
    this.#heads.delete(objectId);
    this.#blocked.delete(objectId);
    if (head === undefined) return;
    this.#heads.set(objectId, head);
    this.#objects.set(head, objectId);
    const task = view.tasksDue.has(head) ? undefined : view.tasks.get(head);
    if (task !== undefined && listReadyJobs(task).length > 0) this.#blocked.add(objectId);
  }

  #add(candidate: JobCandidate): void {
    const { slot, send } = candidate;
    if (slot === null || slot.size === null) {
      this.immediate.set(dispatchKey(send), candidate);
      return;
    }
    const pool = this.pools.get(slot.key) ?? new Map<string, JobCandidate>();
    this.pools.set(slot.key, pool);
    pool.set(dispatchKey(send), candidate);
  }

  #remove({ slot, send }: JobCandidate): void {
    this.immediate.delete(dispatchKey(send));
    const pool = slot === null ? undefined : this.pools.get(slot.key);
    pool?.delete(dispatchKey(send));
    if (slot !== null && pool?.size === 0) this.pools.delete(slot.key);
  }
}

function toReadiness(node: Node): NodeReadiness {
  return { answers: isResponsive(node), leftOut: node.leftOut !== undefined && node.state !== "removed", info: node.info };
}

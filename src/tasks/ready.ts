/**
 * The jobs that wait for nothing but a free slot, kept up to date with each change. With thousands of waiting jobs, a search through all of them
 * after each answer would be most of the leader's work. The content always equals what `candidates` finds in the same view (walk.test, ready.test).
 */
import type { Cluster } from "../model/cluster.ts";
import { isAnswering, type Node } from "../model/node.ts";
import { isTaskId } from "../model/task/task.ts";
import { sendable } from "../model/task/task-flow.ts";
import { backgroundQueue, queueKey } from "../model/task/task-turn.ts";
import type { View } from "../model/view.ts";
import type { BackOff } from "./back-off.ts";
import { type Candidate, candidatesOf, keyOf, type Known, knownOf, retryAt } from "./candidates.ts";

/** The parts of a node's row that can change which jobs are ready. */
interface NodeFacts {
  answers: boolean;
  leftOut: boolean;
  info: Node["info"];
}

export class Ready {
  /** Jobs that need no free slot, by send. */
  readonly atOnce = new Map<string, Candidate>();
  /** Jobs that wait for a slot, by pool, then by send. */
  readonly pools = new Map<string, Map<string, Candidate>>();
  readonly #byObject = new Map<string, readonly Candidate[]>();
  /** Task → object, for the tasks whose turn it was at the last look. A task may end and be forgotten before the next look. */
  readonly #objects = new Map<string, string>();
  readonly #heads = new Map<string, string>();
  /** Objects whose first task waits for a task of another object. */
  readonly #held = new Set<string>();
  /** Objects with a job that is tried again later → when, ms on the caller's clock. */
  readonly #later = new Map<string, number>();
  readonly #nodes = new Map<string, NodeFacts>();
  #settings: Pick<Cluster, "settings" | "limits"> | null = null;
  readonly #backOff: BackOff | null;
  #known: Known = { isKnownWhatRuns: true, backOff: null, admitted: new Map() };

  /** @param backOff the leader's pauses before retries; if null, the times in the rows count, which are wall clock */
  constructor(backOff: BackOff | null = null) {
    this.#backOff = backOff;
  }

  /** Finds all ready jobs of the view. */
  static of(view: View, atMs: number): Ready {
    const ready = new Ready();
    ready.reset(view, atMs);
    return ready;
  }

  /** Forgets everything and looks at the whole view. */
  reset(view: View, atMs: number): void {
    for (const map of [this.atOnce, this.pools, this.#byObject, this.#objects, this.#heads, this.#held, this.#later, this.#nodes])
      map.clear();
    this.#settings = view.cluster;
    for (const node of view.nodes.values()) this.#nodes.set(node.id, factsOf(node));
    this.#known = knownOf(view, this.#backOff);
    for (const id of view.tasksDue) {
      const task = view.tasks.get(id);
      if (task !== undefined) this.#look(view, queueKey(task), atMs);
    }
    for (const [objectId, [head]] of view.tasksByObject) this.#note(view, objectId, head);
  }

  /** Brings the list up to date: `changedIds` are the rows that changed since the last call, `atMs` is the present time. */
  follow(view: View, changedIds: Iterable<string>, atMs: number): void {
    const objects = new Set<string>();
    for (const id of changedIds) {
      if (this.#changesAll(view, id)) return this.reset(view, atMs);
      // When a task ends, the next task of the same object gets its turn.
      const task = view.tasks.get(id);
      const objectId = task !== undefined ? queueKey(task) : isTaskId(id) ? this.#objects.get(id) : id;
      if (view.vms.has(id) && this.#heads.has(backgroundQueue(id))) objects.add(backgroundQueue(id));
      if (objectId !== undefined && (isTaskId(id) || view.vms.has(objectId) || this.#heads.has(objectId))) objects.add(objectId);
    }
    for (const objectId of this.#held) objects.add(objectId);
    for (const [objectId, dueMs] of this.#later) if (dueMs <= atMs) objects.add(objectId);
    for (const objectId of objects) this.#look(view, objectId, atMs);
  }

  /** True if this change may affect every job. Settings and the facts of nodes change rarely, so the whole view is then looked at again. */
  #changesAll(view: View, id: string): boolean {
    if (id === "self") {
      const { settings, limits } = this.#settings ?? {};
      return settings !== view.cluster?.settings || limits !== view.cluster?.limits;
    }
    const node = view.nodes.get(id);
    const before = this.#nodes.get(id);
    if (node === undefined || before === undefined) return node !== undefined || before !== undefined;
    const now = factsOf(node);
    return before.answers !== now.answers || before.leftOut !== now.leftOut || before.info !== now.info;
  }

  #look(view: View, objectId: string, atMs: number): void {
    for (const candidate of this.#byObject.get(objectId) ?? []) this.#drop(candidate);
    this.#byObject.delete(objectId);
    this.#later.delete(objectId);
    const [head] = view.tasksByObject.get(objectId) ?? [];
    this.#note(view, objectId, head);
    const task = head !== undefined && view.tasksDue.has(head) ? view.tasks.get(head) : undefined;
    if (task === undefined) return;
    const found = [...candidatesOf(view, task, atMs, this.#known)];
    if (found.length > 0) this.#byObject.set(objectId, found);
    for (const candidate of found) this.#add(candidate);
    const later = sendable(task)
      .map(({ job }) => retryAt(task, job, atMs, this.#backOff))
      .filter((dueMs) => dueMs > atMs);
    if (later.length > 0) this.#later.set(objectId, Math.min(...later));
  }

  #note(view: View, objectId: string, head: string | undefined): void {
    this.#objects.delete(this.#heads.get(objectId) ?? "");
    this.#heads.delete(objectId);
    this.#held.delete(objectId);
    if (head === undefined) return;
    this.#heads.set(objectId, head);
    this.#objects.set(head, objectId);
    const task = view.tasksDue.has(head) ? undefined : view.tasks.get(head);
    if (task !== undefined && sendable(task).length > 0) this.#held.add(objectId);
  }

  #add(candidate: Candidate): void {
    const { slot, send } = candidate;
    if (slot === null || slot.size === null) {
      this.atOnce.set(keyOf(send), candidate);
      return;
    }
    const pool = this.pools.get(slot.key) ?? new Map<string, Candidate>();
    this.pools.set(slot.key, pool);
    pool.set(keyOf(send), candidate);
  }

  #drop({ slot, send }: Candidate): void {
    this.atOnce.delete(keyOf(send));
    const pool = slot === null ? undefined : this.pools.get(slot.key);
    pool?.delete(keyOf(send));
    if (slot !== null && pool?.size === 0) this.pools.delete(slot.key);
  }
}

function factsOf(node: Node): NodeFacts {
  return { answers: isAnswering(node), leftOut: node.leftOut !== undefined && node.state !== "removed", info: node.info };
}

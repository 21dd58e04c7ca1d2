/** Describes the slot pools for display: which jobs hold slots, which are queued, and their expected wait. Pure. */
import { listPresentDevices } from "../../model/network/devices.ts";
import { parseLimitKey } from "../../model/task/limit-settings.ts";
import {
  computeConnection,
  deviceConnection,
  findJobConnection,
  isSlotFree,
  getSlotPool,
  getJobSlot,
  storeConnection,
  type Connection,
  findExecutor,
} from "../../model/task/limits.ts";
import { JOBS } from "../../model/task/definitions.ts";
import { findJob, findPlaceJob } from "../../model/task/flow.ts";
import { getJobTarget } from "../../model/task/target.ts";
import { FINISHED_STATES, isDispatched, type Job, type Task } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import { type JobCandidate, listJobCandidates } from "./candidates.ts";
import { inDispatchOrder, RoundRobin } from "./orchestrate.ts";

export interface PoolView {
  key: string;
  kind: Connection["pool"];
  /** Name of the node or backup store, or a device and its node: `firewall on n1`. */
  connection: string;
  /** Empty if the pool belongs to the connection as a whole. */
  vdc: string;
  limit: number;
  /** Which setting gives the limit, or that the driver allows no more. */
  why: string;
  holders: HolderView[];
  /** In the order in which they will get a slot. */
  waiting: HolderView[];
}

export interface HolderView {
  taskId: string;
  path: string;
  job: string;
  objectName: string;
  vdc: string;
  /** Since when the job holds the slot, or waits for one, wall clock ms. */
  sinceMs: number;
}

export interface JobLimit {
  path: string;
  job: string;
  state: string;
  /** Null if the job takes no slot, or if its pool is not known yet; `why` says which. */
  pool: PoolView | null;
  /** Position in the queue, from 1; 0 if the job does not wait for a slot. */
  place: number;
  /** Expected time until the job's turn, ms, estimated from earlier jobs; -1 if there are none. */
  expectedMs: number;
  why: string;
}

/** Lists the slot pools of nodes, devices and backup stores, sorted by key. Per-vdc pools (`byvdc`) appear only while in use. */
export function listSlotPools(view: View, atMs: number): PoolView[] {
  const pools = new Map<string, PoolView>();
  const add = (connection: Connection, vdc: string): PoolView => {
    const made = poolView(view, connection, vdc);
    const known = pools.get(made.key) ?? made;
    pools.set(made.key, known);
    return known;
  };
  for (const node of view.nodes.values()) {
    if (node.info === null || node.state === "removed") continue;
    const devices = node.info.connections === undefined ? [] : listPresentDevices(view);
    const connections = [computeConnection(view, node), ...devices.map((device) => deviceConnection(view, node, device))];
    for (const connection of connections) if (!getSlotPool(view.cluster, connection, "").byVdc) add(connection, "");
  }
  for (const connection of [...view.clouds.values()].map((cloud) => computeConnection(view, cloud)))
    if (!getSlotPool(view.cluster, connection, "").byVdc) add(connection, "");
  for (const { name } of view.backupStores.values())
    if (!getSlotPool(view.cluster, storeConnection(name), "").byVdc) add(storeConnection(name), "");
  for (const ids of view.tasksByNode.values()) {
    for (const id of ids) {
      const task = view.tasks.get(id);
      for (const job of task?.jobs ?? []) {
        const node = findExecutor(view, job.nodeId);
        const connection = task === undefined || node === undefined ? null : findJobConnection(view, task, job, node);
        if (task === undefined || connection === null || !isDispatched(job) || job.slot === null) continue;
        const pool = add(connection, task.vdc);
        // A job may hold a slot without having waited for one: a power-on under faststatechanges waits for none, but its deploy counts.
        const known = pool.holders.some((holder) => holder.taskId === task.id && holder.path === job.path);
        if (!known) pool.holders.push({ ...toHolder(task, job), sinceMs: job.sentAtMs ?? atMs });
      }
    }
  }
  const waiting = new Map<PoolView, JobCandidate[]>();
  for (const candidate of listJobCandidates(view, atMs)) {
    if (candidate.slot === null || candidate.slot.size === null) continue;
    const node = findExecutor(view, candidate.send.nodeId);
    const connection = node === undefined ? null : findJobConnection(view, candidate.task, candidate.job, node);
    if (connection === null) continue;
    const pool = add(connection, candidate.task.vdc);
    waiting.set(pool, [...(waiting.get(pool) ?? []), candidate]);
  }
  for (const [pool, list] of waiting) {
    const turns = estimateRoundRobin(pool);
    for (const { task, job } of inDispatchOrder(list, pool.key, turns)) {
      pool.waiting.push({ ...toHolder(task, job), sinceMs: queuedSinceMs(task, job) });
      turns.markServed(pool.key, task.vdc);
    }
  }
  for (const pool of pools.values()) pool.holders.sort((a, b) => a.sinceMs - b.sinceMs || (a.taskId < b.taskId ? -1 : 1));
  return [...pools.values()].toSorted((a, b) => (a.key < b.key ? -1 : 1));
}

/** Explains for each job of a task whether and why it is waiting. */
export function explainLimits(view: View, task: Task, atMs: number): JobLimit[] {
  const pools = listSlotPools(view, atMs);
  return task.jobs.map((job) => {
    const base = { path: job.path, job: job.name, state: job.state, pool: null, place: 0, expectedMs: -1 };
    if (
      JOBS[job.name].takes === "none" ||
      (JOBS[job.name].pool === "conversion" && (task.connection === null || task.state === "rolling-back"))
    )
      return { ...base, why: "it does not need a slot" };
    const target = getJobTarget(view.vms.get(task.object.id), task, job);
    const node = findExecutor(view, target?.nodeId) ?? findExecutor(view, job.nodeId);
    if (FINISHED_STATES.has(task.state)) return { ...base, why: `the task is ${task.state}` };
    if (node === undefined) return { ...base, why: "its node and slot pool are unknown until the VM is placed" };
    const connection = findJobConnection(view, task, job, node);
    if (connection === null || (JOBS[job.name].pool !== "compute" && task.state === "rolling-back"))
      return { ...base, why: "it does not need a slot" };
    const slot = getJobSlot(view.cluster, task, job, connection);
    if (slot === null || slot.size === null) return { ...base, why: "it does not need a slot (openSession.faststatechanges)" };
    const pool = pools.find(({ key }) => key === slot.key) ?? poolView(view, connection, task.vdc);
    if (isDispatched(job))
      return {
        ...base,
        pool,
        why: job.slot === null ? "its slot was freed by a cancellation, a stall or a node failure" : "it holds a slot",
      };
    const place = pool.waiting.findIndex((one) => one.taskId === task.id && one.path === job.path) + 1;
    if (place === 0) return { ...base, pool, why: "it is waiting for earlier jobs in the task" };
    const free = isSlotFree(slot, (key) => view.slots.get(key) ?? 0);
    const meanMs = meanDurationMs(view, job, node.id);
    const expectedMs = free ? 0 : meanMs === null ? -1 : Math.round((meanMs * place) / pool.limit);
    return {
      ...base,
      pool,
      place,
      expectedMs,
      why: free ? "a slot is free, so it is about to start" : `no slot is free (${pool.holders.length} of ${pool.limit} in use)`,
    };
  });
}

function poolView(view: View, connection: Connection, vdc: string): PoolView {
  const { key, size, byVdc } = getSlotPool(view.cluster, connection, vdc);
  const { pool, id, driver, sessions, lane } = connection;
  const base = lane === "recovery" ? "ha.openSession" : pool === "compute" ? "openSession" : `${pool}.openSession`;
  const own = `${driver}.${base}`;
  const setting = lane !== "recovery" && view.cluster?.limits?.[own] !== undefined && parseLimitKey(own) !== null ? own : base;
  const wished = Number(view.cluster?.limits?.[own] ?? view.cluster?.settings[base as "openSession"] ?? size);
  const capped = sessions !== null && sessions < wished;
  const node = findExecutor(view, id.slice(id.indexOf("/") + 1))?.name ?? id;
  if (pool === "conversion") {
    const name = id.replace(/\/.*/, () => ` on ${node}`);
    return { key, kind: pool, connection: name, vdc: "", limit: size, why: "one conversion at a time per pool", holders: [], waiting: [] };
  }
  const name = { compute: node, device: `${driver} on ${node}`, backup: id }[pool];
  const why = capped
    ? `the ${driver} driver allows ${sessions} (${setting} is ${wished})`
    : `${setting}${byVdc ? ", per vdc" : lane === undefined ? "" : `, for ${lane === "recovery" ? "failovers" : "forced stops"}`}`;
  return { key, kind: pool, connection: name, vdc: byVdc ? vdc : "", limit: size, why, holders: [], waiting: [] };
}

function toHolder(task: Task, job: Job): Omit<HolderView, "sinceMs"> {
  return { taskId: task.id, path: job.path, job: job.name, objectName: task.object.name, vdc: task.vdc };
}

function queuedSinceMs(task: Task, job: Job): number {
  const ends = job.after.map((path) => findJob(task, path)?.endedAtMs ?? 0);
  return Math.max(task.createdAtMs, findPlaceJob(task)?.endedAtMs ?? 0, job.endedAtMs ?? 0, ...ends);
}

/** Estimates which vdc was served last, from the jobs that hold slots now. */
function estimateRoundRobin(pool: PoolView): RoundRobin {
  const turns = new RoundRobin();
  for (const { vdc } of pool.holders.toSorted((a, b) => a.sinceMs - b.sinceMs)) turns.markServed(pool.key, vdc);
  return turns;
}

/** Mean time that such jobs took lately on that node, ms; null if none is known. */
function meanDurationMs(view: View, { name }: Job, nodeId: string): number | null {
  let sum = 0;
  let count = 0;
  for (const task of view.tasks.values()) {
    for (const job of task.jobs) {
      if (job.name !== name || job.nodeId !== nodeId || job.state !== "done" || job.sentAtMs === null || job.endedAtMs === null) continue;
      sum += job.endedAtMs - job.sentAtMs;
      count += 1;
    }
  }
  return count === 0 ? null : sum / count;
}

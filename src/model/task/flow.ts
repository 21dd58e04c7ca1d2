/** Which jobs of a task may be sent next, as far as the task itself decides. Pure functions of the row. */
import { SERVICE_TASKS } from "./service-tasks.ts";
import { STORAGE_TASKS } from "./storage-tasks.ts";
import { FINISHED_STATES, type Job, type JobName, type Task } from "./task.ts";
import type { SettingKey } from "../settings.ts";
import type { DeviceKind } from "./device-jobs.ts";

/** Jobs that are not sent to a worker. Their state follows from what is applied to the VM, the service or the cluster storage. */
export const WORKERLESS_JOBS: ReadonlySet<JobName> = new Set<JobName>([
  "place",
  "migrate",
  "switch-disks",
  "switch-volumes",
  ...Object.values(STORAGE_TASKS).flatMap(({ jobs }) => jobs),
  ...Object.values(SERVICE_TASKS).flatMap(({ jobs }) => jobs),
]);

export interface ReadyJob {
  job: Job;
  undo: boolean;
}

/** Jobs that could be sent to workers now. `retryAtMs`, slots and nodes are checked elsewhere. */
export function listReadyJobs(task: Task): ReadyJob[] {
  if (FINISHED_STATES.has(task.state)) return [];
  const turns: ReadyJob[] = [];
  for (const job of task.jobs) {
    if (WORKERLESS_JOBS.has(job.name)) continue;
    if (task.state === "rolling-back") {
      if (canUndoJob(task, job)) turns.push({ job, undo: true });
    } else if (canStartJob(task, job)) turns.push({ job, undo: false });
  }
  return turns;
}

/** True if the job may leave a domain of the claim's generation running. */
export function canRunGuest(job: Job, undo: boolean): boolean {
  return job.name === "power-on" && !undo;
}

/** True if it is waiting and all its predecessors are done. */
export function canStartJob(task: Task, job: Job): boolean {
  if (job.state !== "waiting" || (task.state !== "waiting" && task.state !== "running")) return false;
  return job.after.every((path) => findJob(task, path)?.state === "done");
}

/** Jobs are undone in reverse order, so all later jobs must be undone and have no outstanding result. */
export function canUndoJob(task: Task, job: Job): boolean {
  if (job.state !== "undo-waiting" || task.state !== "rolling-back") return false;
  const later = new Set([job.path]);
  // Jobs are in order, so the ones that follow are later in the list.
  for (const other of task.jobs) {
    if (!other.after.some((path) => later.has(path))) continue;
    later.add(other.path);
    if (other.state === "sent" || other.state === "undo-sent" || other.state === "undo-waiting") return false;
  }
  return true;
}

export function findJob(task: Task, path: string): Job | undefined {
  return task.jobs.find((job) => job.path === path);
}

/** The job that the scheduler does; undefined for tasks without one. */
export function findPlaceJob(task: Task): Job | undefined {
  return task.jobs.find((job) => job.name === "place");
}

/** The job of a live migration; undefined for tasks without one. */
export function findMigrationJob(task: Task): Job | undefined {
  return task.jobs.find((job) => job.name === "migrate");
}

/** A task that ends with the VM running. */
export function isStartTask(task: Task): boolean {
  return task.action === "deploy" || task.action === "recover";
}

/** A task that ends with the VM stopped or deleted. */
export function isStopTask(task: Task): boolean {
  return task.action === "shutdown" || task.action === "force-shutdown" || task.action === "delete";
}

/** What the task engine needs to know about a kind of job. */
export type PoolKind = "compute" | "device" | "backup" | "conversion";

export interface JobRule {
  /** The setting that holds its timeout. Null if it waits for the scheduler. */
  limit: SettingKey | null;
  /** What its undo does. Null if it changes nothing or cannot be undone. */
  undo: string | null;
  /** What its undo has done, if `undo` does not say that well. */
  undone?: string;
  /** Whose slots it needs: those of the hypervisor, a network device, a backup store or a pool's converter. Null if it needs none. */
  pool: PoolKind | null;
  /** `configure` always takes a slot, `state-change` unless `faststatechanges` is set, `none` never. */
  takes: "configure" | "state-change" | "none";
  /** Roll the task back, retry the job until it succeeds because it cannot be undone, or record the error and go on. */
  onFailure: "rollback" | "retry" | "continue";
  /** False if running it twice would do harm. Such a job is never repeated, and may end as `unknown`. */
  repeatable: boolean;
  /** It runs in its VM's background lane: it blocks no other task of the VM, and follows the VM to another node. */
  background?: true;
  /** While a pool of its VM is stalled, it is tried again for as long as its timeout allows. */
  waitsForPools?: true;
  /** For a job in the `device` pool: which device. */
  device?: DeviceKind;
}

export interface TaskDefinition {
  /** They run one after the other. */
  jobs: readonly JobName[];
  /** For the web UI. The name of the task's object follows. Default: `run ACTION on`. */
  labels?: readonly [infinitive: string, inProgress: string, done: string];
  /** The `roost` command that repeats it, if there is one. `retryCommand` fills in the words in braces. */
  retry?: string;
}

/**
 * Tasks: every change of the world on one object, as a tree of jobs held as data. The rows live in the replicated
 * state, which is the queue; the leader's orchestrator sends jobs, agents do them and answer. What each action and
 * job is stands in definitions.ts.
 */
import { objectSchema, nullable, number, oneOf, text } from "../../base/schema.ts";
import type { HistoryEntry } from "../vm/vm.ts";
import type { VmJob, WorkerJob } from "./worker-jobs.ts";

/** What somebody asked for, or the cluster by itself. Each has one definition. */
export type TaskAction =
  | "deploy"
  /** Again elsewhere, after its claim ended with a proof. */
  | "recover"
  | "shutdown"
  | "force-shutdown"
  | "restart"
  | "force-restart"
  | "pause"
  | "unpause"
  | "delete"
  | "migrate"
  /** The VM gets and loses disks and NICs while it runs. */
  | "reconfigure"
  /** A VM that is off gets its own disks in another pool. */
  | "move-disks"
  /** What a network device or a backup manager does for a VM; they wait in pools of their own. */
  | "update-devices"
  | "backup"
  /** An image file of a node becomes a volume of a pool. */
  | "import-volume"
  /** Another node gets an image that one node has. */
  | "copy-image"
  | "delete-volume"
  | VmJob;

export type JobName = HypervisorJob | WorkerJob;

/** What is done to a VM: planned by the agent's reconcile. */
export type HypervisorJob =
  /** The scheduler chooses a node and the VM gets its claim there; undone by releasing it. Never sent to an agent. */
  | "place"
  /** Disks are prepared; undone by deleting what this generation made. */
  | "configure"
  /** Started paused, claim confirmed, resumed; undone by ending the domain. */
  | "power-on"
  /** The guest is asked to power off. */
  | "shutdown"
  | "wait-for-power-off"
  | "power-off"
  /** Clones and swap are deleted; there is no undo. */
  | "unconfigure"
  | "pause"
  | "unpause"
  | "reconfigure"
  /** The guest is asked to reboot. */
  | "reboot"
  | "reset"
  /** To another node while it runs. Never sent to an agent: the VM's row is what both nodes work by, and what becomes of it is noted here. */
  | "migrate";

/** A definition's shape: one job, or several one after the other, or all at once; nested as deep as needed. */
export type JobTree =
  | { kind: "job"; name: JobName }
  | { kind: "sequence"; of: readonly JobTree[] }
  | { kind: "concurrent"; of: readonly JobTree[] };

export type JobState =
  /** For its predecessors, a slot, or its node. */
  | "waiting"
  | "sent"
  | "done"
  | "failed"
  /** It cannot be repeated, and nobody knows whether it happened. */
  | "unknown"
  /** Never sent, because the task ended before. */
  | "skipped"
  | "undo-waiting"
  | "undo-sent"
  | "undone";

/** A moment in the course of a job; the same names whatever the driver. */
export interface Step {
  atMs: number;
  name: string;
  detail: string;
}

export const stepSchema = objectSchema<Step>({ atMs: number, name: text, detail: text });

export interface JobProgress {
  what: string;
  done: number;
  /** null: not known. */
  total: number | null;
  unit: "bytes" | "percent";
}

export const jobProgressSchema = objectSchema<JobProgress>({
  what: text,
  done: number,
  total: nullable(number),
  unit: oneOf("bytes", "percent"),
});

export interface Job {
  /** Place in the tree: `0`, `1`, `1.0`; with task and attempt the key of what is sent. */
  path: string;
  name: JobName;
  /** Paths of the jobs that come right before it: the tree's order, so that the row needs no definition to be read. */
  after: string[];
  state: JobState;
  /** How often it was sent, its undo included. An answer to another attempt is refused. */
  attempt: number;
  /** Where it was sent last, and under which claim; null before. */
  nodeId: string | null;
  generation: number;
  /** Pool whose slot it holds while sent; null: none. */
  slot: string | null;
  /** A job that cannot be repeated: the run of the agent that began it, committed before it acts. */
  begunBy: string | null;
  /** When, by the clock of the node that does it: clocks of nodes may be hours apart. Null for one that says nothing before it acts. */
  begunAtMs: number | null;
  sentAtMs: number | null;
  endedAtMs: number | null;
  /** What went wrong last, also of an undo that is tried again. */
  error: TaskError | null;
  /** Undo or retry not before this, wall clock ms. */
  retryAtMs: number;
  steps: Step[];
  progress: JobProgress | null;
  /** Both have the types that worker-jobs.ts declares for the job. Absent if it has none, and the result until the job is done. */
  params?: object;
  result?: object;
}

export interface TaskError {
  /** `timeout`, `disk-held`, `cancelled`, `lost`, or the fault's kind. */
  code: string;
  message: string;
  /** What to do; empty: nothing in particular. */
  hint: string;
}

export const taskErrorSchema = objectSchema<TaskError>({ code: text, message: text, hint: text });

export type TaskState = "waiting" | "running" | "rolling-back" | "done" | "failed" | "cancelled" | "unknown";

export const FINISHED_STATES: ReadonlySet<TaskState> = new Set<TaskState>(["done", "failed", "cancelled", "unknown"]);

/** What a task can be about. */
export type ObjectKind = "vm" | "volume" | "image" | "network" | "node";

/** Something that a task needs beside its object: `shared` with other tasks that only read it, or `exclusive`. */
export interface ResourceUse {
  kind: ObjectKind;
  id: string;
  access: "shared" | "exclusive";
}

export interface Task {
  /** `t` and its number. */
  id: string;
  number: number;
  action: TaskAction;
  /** What it changes. No two tasks change one object at the same time (conflicts.ts). */
  object: { kind: ObjectKind; id: string; name: string };
  /** Absent: nothing. */
  uses?: readonly ResourceUse[];
  /** Whose share of the slots it takes. */
  vdc: string;
  state: TaskState;
  /** `user:alice`, `scheduler`, `node:ID`. */
  actor: string;
  /** Why it was made: `asked`, `attempt 2 of 6 after: …`, `proof: expiry of n1`. */
  cause: string;
  /** It turns a VM off that starts again at once, by a task of its own. Absent: no. */
  restarts?: true;
  createdAtMs: number;
  startedAtMs: number | null;
  endedAtMs: number | null;
  /** Revision in which it ended; the oldest ended go first when there are more than `tasks.kept`. */
  endedRevision: number | null;
  /** For `migrate`: where to. For tasks of volumes, and for `move-disks`: the node that does their jobs. */
  targetNodeId: string | null;
  /** For `move-disks`: where to. */
  targetPool?: string;
  /** The device or backup manager that its jobs of such a kind go to; null: none. */
  connection: string | null;
  jobs: Job[];
  /** Somebody wants it to end; `by` names who or which task overtakes it. */
  cancel: { by: string; atMs: number } | null;
  /** The first failure, for people. */
  error: TaskError | null;
  /** Of a delete that took its VM's row: the states that the VM went through. It goes with the task (`tasks.kept`). */
  vmHistory?: HistoryEntry[];
}

/** What a worker is to do: one job of one task, in one attempt. */
export interface JobKey {
  taskId: string;
  path: string;
  attempt: number;
}

export const TASK_LIMITS = { stepsPerJob: 32, jobsPerTask: 64, queuedPerObject: 16 } as const;

const TASK_ID = /^t[1-9][0-9]*$/;

export function taskId(number: number): string {
  return `t${number}`;
}

/** True for what `taskId` gives; ids of other objects are UUIDs. */
export function isTaskId(id: string): boolean {
  return TASK_ID.test(id);
}

/** The worker has it: to be done, or to be undone. */
export function isDispatched(job: Job): boolean {
  return job.state === "sent" || job.state === "undo-sent";
}

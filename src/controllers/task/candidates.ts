/** Finds the jobs that are only waiting for a slot: their predecessors are done and their node is responding. Pure. */
import { findExecutor, type Slot } from "../../model/task/limits.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import { canRunGuest, listReadyJobs } from "../../model/task/flow.ts";
import { admitJob, getJobTarget, isWaitingForVm } from "../../model/task/target.ts";
import type { Job, Task } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { Backoff } from "./backoff.ts";
import type { Command } from "../../state/commands.ts";
import { findAwaitedImageCopy } from "../../model/task/awaited-image.ts";

export type Dispatch = Command<"task.dispatch">["sends"][number];

/** A job that could be sent if a slot were free. */
export interface JobCandidate {
  task: Task;
  job: Job;
  send: Dispatch;
  slot: Slot | null;
  /** HA priority of a recovery; null for other jobs. */
  recovery: number | null;
}

/** What is the same for all jobs of a view, as long as settings and nodes do not change. */
export interface DispatchContext {
  isKnownWhatRuns: boolean;
  /** The leader's retry timers. If null, as for display, the rows' times are used. */
  backOff: Backoff | null;
  /** Answers of `admit`, kept because thousands of waiting jobs ask for few different slots. */
  admitted: Map<string, ReturnType<typeof admitJob>>;
}

export function createDispatchContext(view: View, backOff: Backoff | null = null): DispatchContext {
  return { isKnownWhatRuns: listExcludedNodes(view).length === 0, backOff, admitted: new Map() };
}

/** When the job may be sent, ms on the clock of `atMs`. */
export function jobRetryAtMs(task: Task, job: Job, atMs: number, backOff: Backoff | null): number {
  return backOff === null ? job.retryAtMs : backOff.jobRetryAtMs(task, job, atMs);
}

/** All jobs that wait for nothing but a free slot, in no particular order. */
export function* listJobCandidates(view: View, atMs: number): Generator<JobCandidate> {
  const known = createDispatchContext(view);
  for (const id of view.tasksDue) {
    const task = view.tasks.get(id);
    if (task !== undefined) yield* listTaskCandidates(view, task, atMs, known);
  }
}

/** The candidates of one task, which must be the first task of its object. */
export function* listTaskCandidates(
  view: View,
  task: Task,
  atMs: number,
  { isKnownWhatRuns, backOff, admitted }: DispatchContext,
): Generator<JobCandidate> {
  const vm = view.vms.get(task.object.id);
  for (const { job, undo } of listReadyJobs(task)) {
    if (jobRetryAtMs(task, job, atMs, backOff) > atMs || (canRunGuest(job, undo) && !isKnownWhatRuns)) continue;
    const target = getJobTarget(vm, task, job);
    const node = findExecutor(view, target?.nodeId);
    if (target === null || node === undefined || isWaitingForVm(view, task, job)) continue;
    if (findAwaitedImageCopy(view, task, job) !== undefined) continue;
    const kind = `${node.id} ${job.name} ${task.action} ${undo} ${task.connection ?? ""} ${task.vdc}`;
    const admission = admitted.get(kind) ?? admitJob(view, task, job, node, NONE_USED);
    admitted.set(kind, admission);
    const { slot, ok } = admission;
    if (!ok) continue;
    const send = { taskId: task.id, path: job.path, attempt: job.attempt + 1, undo, ...target, slot: slot?.key ?? null };
    yield { task, job, send, slot, recovery: task.action === "recover" && !undo ? (vm?.definition.ha.priority ?? 0) : null };
  }
}

const NONE_USED = (): number => 0;

/** Identifies one dispatch of a job. */
export function dispatchKey({ taskId, path, attempt }: Dispatch): string {
  return `${taskId} ${path} ${attempt}`;
}

/**
 * The only way to advance a task: a pure function from a row and an event to the new row, or to the reason why the event is invalid. For any order
 * of events, the row stays within the table in docs/design/tasks.md.
 */
import { backoffMs } from "../../base/backoff.ts";
import {
  FINISHED_STATES,
  isDispatched,
  type Job,
  type JobProgress,
  type JobState,
  type Step,
  type Task,
  TASK_LIMITS,
  type StoredError,
} from "../../model/task/task.ts";
import { JOBS } from "../../model/task/definitions.ts";
import { isStopTask, isStartTask, findJob, canStartJob, canUndoJob, findMigrationJob, findPlaceJob } from "../../model/task/flow.ts";
import { DATA_LOSS } from "../../model/volume/data-loss.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg, type Text } from "../../model/messages/message.ts";

export type JobOutcome = { ok: true; result?: object } | { ok: false; error: StoredError };

export type TaskEvent =
  /** The scheduler has placed the VM. `prepared`: its disks exist, so configure has nothing to do. */
  | { kind: "placed"; nodeId: string; generation: number; prepared: boolean }
  /** The claim was released. This is the undo of `placed`. */
  | { kind: "released" }
  | { kind: "sent"; path: string; attempt: number; undo: boolean; nodeId: string | null; generation: number; slot: string | null }
  | { kind: "begun"; path: string; attempt: number; run: string }
  | { kind: "progress"; path: string; attempt: number; steps: readonly Step<Text>[]; progress: JobProgress<Text> | null }
  /** `mayHaveStarted`: the job has failed, but its guest may be running anyway. */
  | { kind: "answered"; path: string; attempt: number; outcome: JobOutcome; steps: readonly Step<Text>[]; mayHaveStarted?: boolean }
  | { kind: "cancel"; by: Text }
  /** Reassigns the job, because its node may never respond. */
  | { kind: "recalled"; path: string }
  /** Its pool does not respond, so it is sent again after a delay. */
  | { kind: "stalled"; path: string; error: StoredError }
  /** The claim of a migrating VM belongs to the target from now on. */
  | { kind: "handed-over"; nodeId: string; generation: number; step: Step<Text> }
  /** The claim of the object ended, but not because of this task. `again`: the VM shall run, so a start continues on another node. */
  | { kind: "claim-ended"; again: boolean; error: StoredError }
  /** Its object was deleted, so nothing can be run or undone any more. */
  | { kind: "abandoned"; error: StoredError }
  /** There is nothing left to turn off. */
  | { kind: "already-off"; cleaned: boolean };

export interface EventTime {
  atMs: number;
  revision: number;
}

/** The changed row, or why the event is invalid. */
export type ReduceResult = { ok: true; task: Task } | { ok: false; why: string };

const RETRY_MIN_MS = 1_000;
export const RETRY_MAX_MS = 60_000;
/** If a start takes longer than this until its guest is reported to run, the guest may have run and written for most of this time. */
const UNREPORTED_RUN_MS = 30_000;

export function reduce(task: Task, event: TaskEvent, at: EventTime): ReduceResult {
  if (FINISHED_STATES.has(task.state)) return reject(`task ${task.id} has already finished (${task.state})`);
  switch (event.kind) {
    case "placed":
      return onPlaced(task, event, at);
    case "released":
      return onReleased(task, at);
    case "sent":
      return onSent(task, event, at);
    case "begun":
      return onBegun(task, event, at);
    case "progress":
      return onProgress(task, event);
    case "answered":
      return onResult(task, event, at);
    case "cancel":
      // A job that is still running may never answer, so others must not wait for it.
      return onCancelled(withoutSlots(task), event.by, at);
    case "recalled":
      return onRecalled(task, event.path, at);
    case "stalled":
      return onStalled(task, event, at);
    case "handed-over":
      return onHandover(task, event);
    case "claim-ended":
      return onClaimEnded(task, event, at);
    case "abandoned":
      return onAbandoned(task, event.error, at);
    case "already-off":
      return onAlreadyOff(task, event.cleaned, at);
  }
}

function onPlaced(task: Task, { nodeId, generation, prepared }: TaskEvent & { kind: "placed" }, at: EventTime): ReduceResult {
  const place = findPlaceJob(task);
  if (place === undefined || !canStartJob(task, place)) return reject(`task ${task.id} is not waiting for placement`);
  const done = (job: Job): Job => ({
    ...job,
    state: "done",
    attempt: job.attempt + 1,
    nodeId,
    generation,
    sentAtMs: at.atMs,
    endedAtMs: at.atMs,
  });
  const jobs = task.jobs.map((job) => (job === place || (prepared && job.name === "configure") ? done(job) : job));
  return finishIfDone(markStarted({ ...task, jobs }, at), at);
}

function onReleased(task: Task, at: EventTime): ReduceResult {
  const place = findPlaceJob(task);
  if (place === undefined || !canUndoJob(task, place)) return reject(`task ${task.id} has no claim to release now`);
  return finishIfDone(replaceJob(task, { ...place, state: "undone", endedAtMs: at.atMs }), at);
}

function onSent(task: Task, event: TaskEvent & { kind: "sent" }, at: EventTime): ReduceResult {
  const { path, attempt, undo, nodeId, generation, slot } = event;
  const job = findJob(task, path);
  if (job === undefined || job.name === "place") return reject(`task ${task.id} has no job ${path} that can be sent`);
  if (!(undo ? canUndoJob(task, job) : canStartJob(task, job)))
    return reject(`${jobLabel(task, job)} is ${job.state} and cannot be ${undo ? "rolled back" : "sent"} now`);
  if (attempt !== job.attempt + 1) return reject(`expected attempt ${job.attempt + 1} of ${jobLabel(task, job)}, not ${attempt}`);
  const row: Job = {
    ...job,
    state: undo ? "undo-sent" : "sent",
    attempt,
    nodeId,
    generation,
    slot,
    begunBy: null,
    begunAtMs: null,
    sentAtMs: at.atMs,
    endedAtMs: null,
    retryAtMs: 0,
    progress: null,
    steps: undo ? job.steps : [],
    error: undo ? job.error : null,
  };
  return { ok: true, task: markStarted(replaceJob(task, row), at) };
}

function onBegun(task: Task, { path, attempt, run }: TaskEvent & { kind: "begun" }, at: EventTime): ReduceResult {
  const job = findDispatchedJob(task, path, attempt);
  if (typeof job === "string") return reject(job);
  if (job.state !== "sent") return reject(`${jobLabel(task, job)} is being rolled back`);
  if (task.cancel !== null) return reject(`${jobLabel(task, job)} was cancelled by ${formatText(task.cancel.by)}`);
  if (job.begunBy === run) return { ok: true, task };
  if (job.begunBy !== null) return reject(`${jobLabel(task, job)} was already started by another agent process (run ${job.begunBy})`);
  return { ok: true, task: replaceJob(task, { ...job, begunBy: run, begunAtMs: at.atMs }) };
}

function onProgress(task: Task, { path, attempt, steps, progress }: TaskEvent & { kind: "progress" }): ReduceResult {
  const job = findDispatchedJob(task, path, attempt);
  if (typeof job === "string") return reject(job);
  return { ok: true, task: replaceJob(task, { ...job, steps: mergeSteps(job, steps), progress }) };
}

function onResult(task: Task, event: TaskEvent & { kind: "answered" }, at: EventTime): ReduceResult {
  const { path, attempt, outcome, steps, mayHaveStarted = false } = event;
  const job = findDispatchedJob(task, path, attempt);
  if (typeof job === "string") return reject(job);
  const rule = JOBS[job.name];
  const ended: Job = { ...job, steps: mergeSteps(job, steps), progress: null, slot: null, endedAtMs: at.atMs };
  const retryAtMs = at.atMs + backoffMs(job.attempt - 1, RETRY_MIN_MS, RETRY_MAX_MS);
  if (job.state === "undo-sent") {
    // A device's reconciler retries by itself, so a broken device must not tie the VM to its node.
    const isOver = outcome.ok || rule.device !== undefined;
    const row: Job = isOver ? { ...ended, state: "undone" } : { ...ended, state: "undo-waiting", error: outcome.error, retryAtMs };
    return finishIfDone(replaceJob(task, row), at);
  }
  if (task.state === "rolling-back") {
    const error = outcome.ok ? job.error : outcome.error;
    const state: JobState = rule.undo !== null ? "undo-waiting" : outcome.ok ? "done" : "failed";
    const after = replaceJob(task, { ...ended, state, error });
    // Measured from begin to answer by the same node's clock. The leader's clock, which says when the job was sent, may differ by hours.
    const tookMs = at.atMs - (job.begunAtMs ?? job.sentAtMs ?? at.atMs);
    const ranUnreported = isStartTask(task) && job.name === "power-on" && outcome.ok && tookMs > UNREPORTED_RUN_MS;
    return finishIfDone(ranUnreported || mayHaveStarted ? keepDisks(after) : after, at);
  }
  if (outcome.ok) {
    const { result } = outcome;
    return finishIfDone(replaceJob(task, { ...ended, state: "done", error: null, ...(result === undefined ? {} : { result }) }), at);
  }
  const { error } = outcome;
  if (rule.onFailure === "continue") return finishIfDone(replaceJob(task, { ...ended, state: "done", error }), at);
  const failed: Task = { ...task, error: task.error ?? error };
  if (error.code === "unknown" && !rule.repeatable)
    return finishIfDone(startRollback(replaceJob(failed, { ...ended, state: "unknown", error }), at), at);
  // A job that was refused has done nothing, and the VM must stay usable so that its data can be saved.
  if (rule.onFailure === "retry" && error.code !== DATA_LOSS)
    return finishIfDone(replaceJob(failed, { ...ended, state: "waiting", error, retryAtMs }), at);
  // A failed job may be half done, so its own undo comes first.
  const row: Job = { ...ended, state: rule.undo === null ? "failed" : "undo-waiting", error };
  const rollingBack = startRollback(replaceJob(failed, row), at);
  return finishIfDone(mayHaveStarted ? keepDisks(rollingBack) : rollingBack, at);
}

/** The guest has run while its agent was down or its cloud was out of reach, so its disks are kept, as for any VM that shuts down. */
function keepDisks(task: Task): Task {
  const jobs = task.jobs.map((job): Job => (job.name === "configure" && job.state === "undo-waiting" ? { ...job, state: "done" } : job));
  return { ...task, jobs };
}

function onCancelled(task: Task, by: Text, at: EventTime): ReduceResult {
  if (task.cancel !== null) return { ok: true, task };
  const committed = task.jobs.find((job) => JOBS[job.name].onFailure === "retry" && (job.attempt > 0 || job.state === "done"));
  // A deletion can be called off while it saves a disk, which leaves the VM stopped.
  const isSaving = task.jobs.find(({ state }) => state !== "done")?.name === "save-disk";
  if (committed !== undefined && !isSaving)
    return reject(`task ${task.id} can no longer be cancelled, because ${committed.name} has already started`);
  const error: StoredError = { code: "cancelled", message: msg("cancelled-by", { by }), hint: "" };
  const jobs = task.jobs.map((job): Job => {
    if (job.state !== "sent") return job;
    const rule = JOBS[job.name];
    // A job that has started something irreversible is not cancelled; its result decides.
    const recallable = rule.undo === null && (rule.repeatable || job.begunBy === null);
    return recallable ? { ...job, state: "failed", progress: null, endedAtMs: at.atMs, error } : job;
  });
  return finishIfDone(startRollback({ ...task, jobs, cancel: { by, atMs: at.atMs }, error: task.error ?? error }, at), at);
}

function onRecalled(task: Task, path: string, at: EventTime): ReduceResult {
  const job = findJob(task, path);
  if (job === undefined || !isDispatched(job) || !JOBS[job.name].repeatable)
    return reject(`task ${task.id} has no job ${path} that could be sent elsewhere`);
  // If the task is being undone, a job that was sent may have been done, and is undone there.
  const back: JobState = JOBS[job.name].undo === null ? "failed" : "undo-waiting";
  const state = task.state === "rolling-back" ? back : "waiting";
  return finishIfDone(replaceJob(task, { ...job, state, slot: null, progress: null }), at);
}

function onStalled(task: Task, { path, error }: TaskEvent & { kind: "stalled" }, { atMs }: EventTime): ReduceResult {
  const job = findJob(task, path);
  if (job?.state !== "sent" || task.state !== "running") return reject(`task ${task.id} has no job ${path} that could wait for its pool`);
  const { stalls = 0 } = job;
  const delay = { endedAtMs: atMs, retryAtMs: atMs + backoffMs(stalls, RETRY_MIN_MS, RETRY_MAX_MS), stalls: stalls + 1 };
  return { ok: true, task: replaceJob(task, { ...job, ...delay, state: "waiting", slot: null, progress: null, error }) };
}

function onHandover(task: Task, { nodeId, generation, step }: TaskEvent & { kind: "handed-over" }): ReduceResult {
  const job = findMigrationJob(task);
  if (job?.state !== "sent") return reject(`task ${task.id} has no migration in progress`);
  return { ok: true, task: replaceJob(task, { ...job, nodeId, generation, progress: null, steps: mergeSteps(job, [step]) }) };
}

function onClaimEnded(task: Task, { again, error }: TaskEvent & { kind: "claim-ended" }, at: EventTime): ReduceResult {
  if (isStartTask(task)) {
    if (findPlaceJob(task)?.state === "waiting") return again ? { ok: true, task } : reject(`task ${task.id} holds no claim`);
    if (again && task.state !== "rolling-back") {
      // Any cleanup for work done under this claim can be done by other nodes.
      const jobs = task.jobs.map((job): Job => ({
        ...job,
        state: "waiting",
        slot: null,
        progress: null,
        error: job.error ?? (isDispatched(job) ? error : null),
        retryAtMs: 0,
      }));
      return finishIfDone({ ...task, jobs }, at);
    }
    const jobs = task.jobs.map((job): Job => ({
      ...job,
      state: job.state === "waiting" || job.state === "skipped" ? "skipped" : "undone",
      slot: null,
      progress: null,
      endedAtMs: at.atMs,
    }));
    return finishIfDone({ ...task, jobs, state: "rolling-back", error: task.error ?? error }, at);
  }
  if (isStopTask(task)) return onAlreadyOff(task, false, at);
  const jobs = task.jobs.map((job): Job => {
    const ended: Job = { ...job, slot: null, progress: null, endedAtMs: at.atMs, error: job.error ?? error };
    if (job.state === "sent" && job.begunBy !== null && !JOBS[job.name].repeatable) return { ...ended, state: "unknown" };
    if (job.state === "sent") return { ...ended, state: "failed" };
    if (job.state === "undo-sent" || job.state === "undo-waiting") return { ...ended, state: "undone" };
    return job.state === "waiting" ? { ...job, state: "skipped" } : job;
  });
  return finishIfDone({ ...task, jobs, state: "rolling-back", error: task.error ?? error }, at);
}

function onAbandoned(task: Task, error: StoredError, at: EventTime): ReduceResult {
  const jobs = task.jobs.map((job): Job => {
    if (job.state !== "waiting" && job.state !== "undo-waiting" && !isDispatched(job)) return job;
    return { ...job, state: job.attempt === 0 ? "skipped" : "failed", slot: null, progress: null, endedAtMs: at.atMs, error };
  });
  return finishIfDone({ ...task, jobs, state: "rolling-back", error: task.error ?? error }, at);
}

function onAlreadyOff(task: Task, cleaned: boolean, at: EventTime): ReduceResult {
  if (!isStopTask(task)) return reject(`task ${task.id} does not stop a VM`);
  const jobs = task.jobs.map((job): Job => {
    // A VM that is off is not registered with its devices again.
    if (task.state === "rolling-back" && (job.state === "undo-waiting" || isDispatched(job)))
      return { ...job, state: "undone", slot: null, progress: null, endedAtMs: at.atMs };
    const isCleanup = job.name === "unconfigure" || job.name === "save-disk";
    if ((isCleanup && !cleaned) || (job.state !== "waiting" && job.state !== "sent")) return job;
    return {
      ...job,
      state: job.state === "sent" ? "done" : "skipped",
      slot: null,
      progress: null,
      endedAtMs: at.atMs,
      error: null,
      retryAtMs: 0,
    };
  });
  const cleaning = jobs.find((job) => job.name === "unconfigure");
  // The next jobs wait until these are done.
  const markSkippedDone = (job: Job): Job => (job.state === "skipped" ? { ...job, state: "done" } : job);
  return finishIfDone(markStarted({ ...task, jobs: cleaning?.state === "waiting" ? jobs.map(markSkippedDone) : jobs }, at), at);
}

/** No new job begins, and each job with an undo must be undone. */
function startRollback(task: Task, at: EventTime): Task {
  const jobs = task.jobs.map((job): Job => {
    const { undo, background } = JOBS[job.name];
    // A background job that is waiting for its VM's next node may be half done.
    const isInterrupted = background === true && job.state === "waiting" && job.attempt > 0;
    // One that is still done during a rollback was left so by `keepDisks`.
    const isDone = job.state === "done" && task.state !== "rolling-back";
    if (undo !== null && (isDone || isInterrupted)) return { ...job, state: "undo-waiting" };
    return job.state === "waiting" ? { ...job, state: "skipped", endedAtMs: at.atMs } : job;
  });
  return { ...task, jobs, state: "rolling-back" };
}

/** Ends the task if none of its jobs has anything left to do. */
function finishIfDone(task: Task, at: EventTime): ReduceResult {
  const open = task.jobs.some((job) => job.state === "waiting" || job.state === "undo-waiting" || isDispatched(job));
  if (open) return { ok: true, task };
  const has = (state: JobState): boolean => task.jobs.some((job) => job.state === state);
  const whole = task.jobs.every((job) => job.state === "done");
  const state = has("unknown")
    ? "unknown"
    : whole || task.state !== "rolling-back"
      ? "done"
      : task.cancel === null
        ? "failed"
        : "cancelled";
  const error = state === "done" ? null : task.error;
  return { ok: true, task: { ...task, state, error, endedAtMs: at.atMs, endedRevision: at.revision } };
}

/** Returns the same row if none of these jobs holds a slot. */
export function withoutSlots(task: Task, isMeant: (job: Job, slot: string) => boolean = () => true): Task {
  const holders = task.jobs.filter((job) => job.slot !== null && isMeant(job, job.slot));
  return holders.reduce((row, job) => replaceJob(row, { ...job, slot: null }), task);
}

function markStarted(task: Task, at: EventTime): Task {
  if (task.state !== "waiting") return task;
  return { ...task, state: "running", startedAtMs: at.atMs };
}

function findDispatchedJob(task: Task, path: string, attempt: number): Job | string {
  const job = findJob(task, path);
  if (job === undefined) return `task ${task.id} has no job ${path}`;
  if (!isDispatched(job)) return `${jobLabel(task, job)} is ${job.state}, so no result is expected`;
  return job.attempt === attempt ? job : `attempt ${attempt} of ${jobLabel(task, job)} was superseded by attempt ${job.attempt}`;
}

/** Deduplicates steps, which are reported again in case the first report was lost. */
function mergeSteps(job: Job, steps: readonly Step<Text>[]): Step<Text>[] {
  const fresh = steps.filter(
    (step) => !job.steps.some(({ atMs, name: what, detail }) => atMs === step.atMs && what === step.name && detail === step.detail),
  );
  return fresh.length === 0 ? job.steps : [...job.steps, ...fresh].slice(-TASK_LIMITS.stepsPerJob);
}

function replaceJob(task: Task, job: Job): Task {
  return { ...task, jobs: task.jobs.map((other) => (other.path === job.path ? job : other)) };
}

function jobLabel(task: Task, job: Job): string {
  return `job ${job.path} (${job.name}) of task ${task.id}`;
}

function reject(why: string): ReduceResult {
  return { ok: false, why };
}

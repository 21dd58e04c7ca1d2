/** Follows the tasks that this browser tab has started until they end, across pages, reloads and lost connections. */
import { effect, signal } from "@preact/signals";
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { tryParseJson } from "../../base/failures.ts";
import type { ListScheduleRunsResponse__Output, ScheduleRun__Output } from "../../gen/roost/v1/schedule.ts";
import type { GetTaskResponse__Output, ListTasksResponse__Output, Task__Output } from "../../gen/roost/v1/task.ts";
import type { TaskAction } from "../../model/task/task.ts";
import { ApiError, read, send } from "./api.ts";
import { datacenter } from "./datacenter.ts";
import { expireResults } from "./results.ts";
import { newTaskIds, noteStartedTasks, parseRunId } from "./started-tasks.ts";
import { caller, coalesce, listen } from "./store.ts";

const CONCURRENCY = 8;
/** Progress has no events. Each poll reads the next few open tasks, which also finds an end whose event was missed. */
const POLL_MS = 2_000;
const POLL_SIZE = 5;
const TIMEOUT_MS = 10_000;
/** How long a success stays in a visible tab. */
const SUCCESS_MS = 16_000;
/** A restart or a restore then starts its VM, and a live restore then fetches the rest of its data. */
const SUCCESSOR_ACTIONS: ReadonlySet<string> = new Set<TaskAction>(["deploy", "finish-restore"]);

export interface FollowedTask {
  id: string;
  /** Null until it has been read. */
  task: Task__Output | null;
  /** Instead of `task`, for the run of a schedule. */
  run?: ScheduleRun__Output;
  /** Why the last read failed. */
  error: ApiError | null;
  /** The user has hidden it while it was open. It returns unless it succeeds without a warning. */
  isHidden: boolean;
  successShownMs: number;
}

/** By id, oldest first. A task that has not succeeded, or has warnings, stays until it is dismissed. */
export const followedTasks = signal<ReadonlyMap<string, FollowedTask>>(new Map());

/** `failed` covers every end but success: a task that was cancelled, or that can no longer be read, may not have done its work either. */
export function getOutcome({ task, run, error }: FollowedTask): "open" | "done" | "failed" {
  if (error?.status === 404 || error?.status === 403) return "failed";
  if (run !== undefined && run.result !== "running") return run.result === "ok" ? "done" : "failed";
  if (task === null || task.endedAtMs === 0) return "open";
  return task.state === "done" ? "done" : "failed";
}

/** It has succeeded without a warning, so nothing is lost if the user misses it. */
export function isClean(entry: FollowedTask): boolean {
  return getOutcome(entry) === "done" && (entry.task?.warnings.length ?? 0) === 0;
}

/** An open task is only hidden, so that its failure is still reported. */
export function dismissTasks(entries: readonly FollowedTask[]): void {
  edit((all) => {
    for (const entry of entries) {
      if (getOutcome(entry) === "open") all.set(entry.id, { ...entry, isHidden: true });
      else all.delete(entry.id);
    }
  });
}

/** Returns a function that stops following. */
export function followStartedTasks(): () => void {
  const storageKey = `tasks ${JSON.stringify([datacenter, caller.peek()?.name])}`;
  const outdated = new Set<string>();
  const readOutdated = coalesce(async () => {
    const ids = [...outdated];
    outdated.clear();
    await forEachConcurrently(ids, CONCURRENCY, refreshTask);
    // Otherwise `coalesce` would take a timeout for a slow node, and pause for much longer.
    const failure = ids.map((id) => followedTasks.peek().get(id)?.error).find((error) => error?.isTransient);
    if (failure) throw failure;
  });
  const refresh = (ids: readonly string[]): void => {
    for (const id of ids) outdated.add(id);
    if (ids.length > 0) readOutdated();
  };
  let polled = 0;
  const timer = setInterval(() => {
    if (document.hidden) return;
    const open = [...followedTasks.peek().values()].filter((entry) => getOutcome(entry) === "open");
    refresh(Array.from({ length: Math.min(POLL_SIZE, open.length) }, () => open[polled++ % open.length]!.id));
    expireSuccesses();
    expireResults(POLL_MS, SUCCESS_MS);
  }, POLL_MS);
  newTaskIds.value = [...((tryParseJson(sessionStorage.getItem(storageKey) ?? "") ?? []) as string[]), ...newTaskIds.peek()];
  const stops = [
    newTaskIds.subscribe((ids) => {
      if (ids.length === 0) return;
      newTaskIds.value = [];
      edit((all) => {
        for (const id of ids) all.set(id, all.get(id) ?? { id, task: null, error: null, isHidden: false, successShownMs: 0 });
      });
      refresh(ids);
    }),
    listen(({ subjectId }) => refresh(followedTasks.peek().has(subjectId) ? [subjectId] : [])),
    effect(() => {
      const unsettled = [...followedTasks.value.values()].filter((entry) => !isClean(entry));
      sessionStorage.setItem(storageKey, JSON.stringify(unsettled.map(({ id }) => id)));
    }),
    () => clearInterval(timer),
  ];
  return () => stops.forEach((stop) => stop());
}

function edit(change: (all: Map<string, FollowedTask>) => void): void {
  const all = new Map(followedTasks.peek());
  change(all);
  followedTasks.value = all;
}

function update(id: string, change: Partial<FollowedTask>): void {
  edit((all) => {
    const entry = all.get(id);
    if (entry !== undefined) all.set(id, { ...entry, ...change });
  });
}

function expireSuccesses(): void {
  edit((all) => {
    for (const entry of all.values()) {
      if (!isClean(entry)) continue;
      if (entry.isHidden || entry.successShownMs >= SUCCESS_MS) all.delete(entry.id);
      else all.set(entry.id, { ...entry, successShownMs: entry.successShownMs + POLL_MS });
    }
  });
}

/** After a failed read, the task stays open and the next poll reads it again. */
async function refreshTask(id: string): Promise<void> {
  try {
    const started = parseRunId(id);
    if (started !== null) return update(id, { run: await fetchRun(started), error: null });
    const task = await fetchTask(id);
    if (task.endedAtMs > 0) noteStartedTasks({ task: task.followedBy, tasks: await listSuccessors(task) });
    update(id, { task, error: null });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    update(id, { error });
  }
}

function fetchTask(id: string): Promise<Task__Output> {
  return fetchStarted(`/tasks/${encodeURIComponent(id)}`, ({ task }: GetTaskResponse__Output) => task!);
}

function fetchRun({ path, runId }: { path: string; runId: string }): Promise<ScheduleRun__Output> {
  return fetchStarted(path, ({ runs }: ListScheduleRunsResponse__Output) => {
    const run = runs.find(({ id }) => id === runId);
    if (run === undefined) throw new ApiError(404, "The schedule's history no longer has this run.", {});
    return run;
  });
}

/** The serving node may not have applied the request yet. Only the leader can say that what it started does not exist. */
async function fetchStarted<T>(path: string, pick: (response: never) => T): Promise<T> {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  try {
    return pick(await read<never>(path, {}, timeout));
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    return pick(await send<never>("GET", path, undefined, timeout));
  }
}

/** `followedBy` names only a start, and only while that is open. */
async function listSuccessors({ objectKind, objectId, number, createdAtMs, endedAtMs }: Task__Output): Promise<string[]> {
  if (objectKind !== "vm") return [];
  const query = { vm: objectId, sinceMs: String(createdAtMs), untilMs: String(endedAtMs + 1) };
  const list = await read<ListTasksResponse__Output>("/tasks", query, AbortSignal.timeout(TIMEOUT_MS)).catch((error: unknown) => {
    // The task may have deleted the VM.
    if (error instanceof ApiError && !error.isTransient) return undefined;
    throw error;
  });
  return (list?.tasks ?? []).filter((task) => SUCCESSOR_ACTIONS.has(task.action) && task.number > number).map(({ id }) => id);
}

/** Records what each run of a schedule has achieved. A target counts as succeeded only once its task has. */
import { precondition } from "../../base/errors.ts";
import { msg, truncateText } from "../../model/messages/message.ts";
import { RUN_LIMITS, type RunFailure, type ScheduleRun } from "../../model/schedule/run.ts";
import type { Task } from "../../model/task/task.ts";
import type { Change } from "../settle.ts";
import { findEndedTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { findFreezeError } from "../../model/backup/backup.ts";
import { nameCapture } from "../../model/backup/freeze.ts";

/** @throws RoostError `precondition` unless a user may start a run now */
export function requireTriggerable(tx: Transaction, { name, paused }: { name: string; paused?: boolean }, lastRunId = ""): void {
  if (paused === true) throw precondition("schedule-disabled", `schedule ${name} is disabled`, "enable it first");
  if (tx.get("scheduleRuns", lastRunId)?.isQueuing === true)
    throw precondition("schedule-running", `schedule ${name} is already starting a run`, "wait for that run");
}

/** Returns the id of the new run. */
export function beginRun(tx: Transaction, run: Pick<ScheduleRun, "scheduleId" | "vdc" | "action" | "startedBy" | "isMissed">): string {
  const id = String(tx.index);
  const counts = { pending: 0, succeeded: 0, failed: 0, failures: [] };
  tx.put("scheduleRuns", id, { ...run, ...counts, id, atMs: tx.atMs, updatedAtMs: tx.atMs, isQueuing: run.isMissed !== true });
  const older = tx
    .find("scheduleRuns", "bySchedule", run.scheduleId)
    .filter(({ action }) => action === run.action)
    .toSorted((a, b) => Number(b.id) - Number(a.id))
    .slice(RUN_LIMITS.newest);
  const kept = older.filter(({ failed, pending }) => failed + pending > 0).slice(0, RUN_LIMITS.olderFailed);
  for (const old of older) if (!kept.includes(old)) tx.put("scheduleRuns", old.id, null);
  return id;
}

function updateRun(tx: Transaction, id: string, change: (run: ScheduleRun) => Partial<ScheduleRun>): void {
  const run = tx.get("scheduleRuns", id);
  if (run !== undefined) tx.put("scheduleRuns", id, { ...run, ...change(run), updatedAtMs: tx.atMs });
}

export function endQueuing(tx: Transaction, runId: string): void {
  updateRun(tx, runId, () => ({ isQueuing: false }));
}

/** @param taskId the task that acts on one of the run's targets; undefined if that needed none */
export function trackTask(tx: Transaction, runId: string, taskId: string | undefined): void {
  const task = tx.get("tasks", taskId ?? "");
  if (task === undefined) return updateRun(tx, runId, ({ succeeded }) => ({ succeeded: succeeded + 1 }));
  if (task.scheduleRunId !== undefined)
    return recordFailure(tx, runId, { target: task.object.name, message: msg("run-overlaps"), taskId: task.id });
  tx.put("tasks", task.id, { ...task, scheduleRunId: runId });
  updateRun(tx, runId, ({ pending }) => ({ pending: pending + 1 }));
}

export function recordFailure(tx: Transaction, runId: string, failure: RunFailure): void {
  const run = tx.get("scheduleRuns", runId);
  if (run === undefined) return;
  const stored = truncateText(failure, RUN_LIMITS.messageLength);
  updateRun(tx, runId, () => ({ failed: run.failed + 1, failures: [...run.failures, stored].slice(0, RUN_LIMITS.failures) }));
  // Only the first failure is an event, because thousands of VMs may fail for one reason.
  if (run.failed > 0 || failure.isCancelled === true) return;
  const { name } = tx.get("schedules", run.scheduleId) ?? tx.get("backupSchedules", run.scheduleId) ?? { name: "" };
  const kind = run.vdc === undefined ? "backup-schedule.failed" : run.isMissed === true ? "schedule.missed" : "schedule.failed";
  tx.emit(kind, run.scheduleId, name, msg("run-failed", { target: stored.target, why: stored.message }));
  if (run.vdc !== undefined) tx.assignLastEvent(run.vdc);
}

export function recordSkippedVm(tx: Transaction, runId: string, vdc: string, name: string): void {
  updateRun(tx, runId, ({ skipped = [] }) => {
    const { count = 0, names = [] } = skipped.find((one) => one.vdc === vdc) ?? {};
    const others = skipped.filter((one) => one.vdc !== vdc);
    return { skipped: [...others, { ...tx.stampVdc(vdc), count: count + 1, names: [...names, name].slice(0, RUN_LIMITS.failures) }] };
  });
}

export function recordScheduledTask(tx: Transaction, change: Change<Task>): void {
  const task = findEndedTask(change);
  if (task?.scheduleRunId === undefined) return;
  const { id: taskId, scheduleRunId: runId, state, object, error } = task;
  updateRun(tx, runId, ({ pending, succeeded }) => ({ pending: pending - 1, succeeded: succeeded + Number(state === "done") }));
  if (state === "done") return recordWarning(tx, runId, task);
  const why =
    state === "cancelled" ? ({ message: msg("run-task-cancelled"), isCancelled: true } as const) : { message: error?.message ?? "" };
  recordFailure(tx, runId, { target: object.name, taskId, ...why });
}

function recordWarning(tx: Transaction, runId: string, task: Task): void {
  const freezeError = findFreezeError(task);
  if (freezeError === undefined) return;
  const warning = {
    target: task.object.name,
    taskId: task.id,
    message: msg("backup-not-frozen", { what: nameCapture(task), why: freezeError }),
  };
  updateRun(tx, runId, ({ warnings = [] }) => ({ warnings: [...warnings, warning].slice(0, RUN_LIMITS.failures) }));
}

export function forgetRuns(tx: Transaction, { key, after }: Change<object>): void {
  if (after === undefined) for (const { id } of tx.find("scheduleRuns", "bySchedule", key)) tx.put("scheduleRuns", id, null);
}

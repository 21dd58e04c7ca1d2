/** The runs of backup schedules and scheduled actions. They outlive their tasks, of which a busy cluster keeps less than a night's worth. Pure. */
import { formatCount } from "../../base/text/words.ts";
import { formatText } from "../messages/format.ts";
import type { Text } from "../messages/message.ts";

export type ScheduleKind = "schedule" | "backup-schedule";

export function isScheduleKind(name: string): name is ScheduleKind {
  return name === "schedule" || name === "backup-schedule";
}

export interface ScheduleRun {
  /** The index of the command that began it. */
  id: string;
  scheduleId: string;
  /** Absent for a backup schedule. */
  vdc?: string;
  action: "backup" | "verify" | "start" | "stop" | "snapshot" | "scale";
  atMs: number;
  /** Who asked for it. Absent if its time had come. */
  startedBy?: string;
  isMissed?: true;
  /** It has not reached all its VMs yet. */
  isQueuing: boolean;
  /** When it last made progress. */
  updatedAtMs: number;
  /** Numbers of VMs, or 1 for a service or a store. */
  pending: number;
  succeeded: number;
  failed: number;
  /** The first `RUN_LIMITS.failures` of them. */
  failures: RunFailure[];
  /** As many of the targets that succeeded with a flaw. */
  warnings?: RunFailure[];
  /** The VMs for which no backup task was started, with the first names. Unlike the others, they cannot be counted by their tasks. */
  skipped?: { vdc: string; vdcId?: string; count: number; names: string[] }[];
}

export interface RunFailure {
  /** The name of a VM, service or store. Empty if the whole run failed. */
  target: string;
  message: Text;
  taskId?: string;
  isCancelled?: true;
}

/** A schedule keeps its newest runs, and some older ones that failed, so that a frequent schedule does not forget a bad night. */
export const RUN_LIMITS = { newest: 30, olderFailed: 10, failures: 20, messageLength: 300 } as const;

export function getRunResult({ isMissed, isQueuing, pending, failed }: ScheduleRun): "missed" | "running" | "failed" | "ok" {
  if (isMissed === true) return "missed";
  if (isQueuing || pending > 0) return "running";
  return failed > 0 ? "failed" : "ok";
}

/** The first failure that nobody asked for; empty if there is none. */
export function describeRunError(run: ScheduleRun | undefined): string {
  const failure = run?.failures.find(({ isCancelled }) => isCancelled !== true);
  return failure === undefined ? "" : formatRunFailure(failure);
}

export function formatRunFailure({ target, message, taskId = "" }: RunFailure): string {
  return `${target && `${target}: `}${formatText(message)}${taskId && ` (task ${taskId})`}`;
}

/** The status fields that the messages of both kinds of schedule have. */
export function toLastRunFields(run: ScheduleRun | undefined): { lastRunAtMs: number; lastResult: string; lastError: string } {
  return { lastRunAtMs: run?.atMs ?? 0, lastResult: run === undefined ? "" : getRunResult(run), lastError: describeRunError(run) };
}

/** `41 of 42 succeeded` */
export function formatRunCounts({ pending, succeeded, failed }: Pick<ScheduleRun, "pending" | "succeeded" | "failed">): string {
  const total = pending + succeeded + failed;
  return total === 0
    ? "nothing to do"
    : `${succeeded} of ${total} succeeded${pending === 0 ? "" : `, ${formatCount(pending, "task")} left`}`;
}

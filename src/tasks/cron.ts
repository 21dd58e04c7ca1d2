/** Cron expressions and time zones, for backup schedules. */
import { Cron } from "croner";
import type { Violation } from "../base/errors.ts";
import type { LocalDay } from "../model/backup/retention.ts";
import { type BackupSchedule, type BackupScheduleSpec, RUN_KINDS, type RunKind } from "../model/backup/schedule.ts";

const DAY_MS = 86_400_000;
const FIELDS: Record<RunKind, string> = { backup: "cron", verify: "verifyCron", test: "testCron" };

function parseCron(expression: string, timezone: string): Cron {
  return new Cron(expression, { timezone, mode: "5-part" });
}

/** The first tick after this time; null if there is none. */
export function findNextTick(expression: string, timeZone: string, afterMs: number): number | null {
  return parseCron(expression, timeZone).nextRun(new Date(afterMs))?.getTime() ?? null;
}

/** The last ticks before this time, newest first. */
export function listPastTicks(expression: string, timeZone: string, beforeMs: number, count: number): number[] {
  return parseCron(expression, timeZone)
    .previousRuns(count, new Date(beforeMs))
    .map((date) => date.getTime());
}

/** When a run is or was due; null if never. However many ticks were missed, this is the first of them, so one run catches up. */
export function findDueTime(
  { crons, timeZone, lastRuns, createdAtMs, paused }: BackupSchedule,
  kind: RunKind,
  nowMs: number,
): number | null {
  const expression = crons[kind];
  if (expression === undefined || paused === true) return null;
  const sinceMs = lastRuns?.[kind] ?? createdAtMs;
  // A leader whose clock was far ahead must not silence the schedule until then.
  return sinceMs > nowMs + DAY_MS ? nowMs : findNextTick(expression, timeZone, sinceMs);
}

export function validateCrons({ crons, timeZone }: BackupScheduleSpec): Violation[] {
  try {
    createCalendar(timeZone);
  } catch {
    return [{ field: "timeZone", message: `expected a time zone such as Europe/Berlin, not ${JSON.stringify(timeZone)}` }];
  }
  return RUN_KINDS.flatMap((kind) => {
    const expression = crons[kind];
    if (expression === undefined || isRecurring(expression, timeZone)) return [];
    return [
      { field: FIELDS[kind], message: `expected a cron expression such as "0 2 * * *" or @daily, not ${JSON.stringify(expression)}` },
    ];
  });
}

function isRecurring(expression: string, timeZone: string): boolean {
  try {
    // The library also accepts a single date.
    return parseCron(expression, timeZone).nextRuns(2, new Date(0)).length === 2;
  } catch {
    return false;
  }
}

/** Returns a function that tells the calendar day of a time in this zone. @throws RangeError for an unknown zone */
export function createCalendar(timeZone: string): (atMs: number) => LocalDay {
  const format = new Intl.DateTimeFormat("en-US", { timeZone, year: "numeric", month: "numeric", day: "numeric" });
  return (atMs) => {
    const [month = 0, day = 0, year = 0] = format.format(atMs).split("/").map(Number);
    return { number: Date.UTC(year, month - 1, day) / DAY_MS, month: year * 12 + month - 1 };
  };
}

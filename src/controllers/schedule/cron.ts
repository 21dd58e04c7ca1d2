/** Cron expressions and time zones, for backup schedules and scheduled actions. */
import { Cron } from "croner";
import { invalid, type Violation } from "../../base/errors.ts";
import { ANY_ERROR, ignoring } from "../../base/failures.ts";
import { DAY_MS, MINUTE_MS } from "../../base/units.ts";
import type { LocalDay } from "../../model/backup/retention.ts";
import { type BackupSchedule, type BackupScheduleSpec, RUN_KINDS, type RunKind } from "../../model/backup/schedule.ts";
import type { Schedule, ScheduleSpec } from "../../model/schedule/schedule.ts";

const LOCAL_TIME = /^\d{4}-\d\d-\d\d[ T]\d\d:\d\d$/;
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

/** The action's first tick after `afterMs` that it has not dealt with; null if there is none. */
export function findActionTick({ cron, at, timeZone, armedAtMs, lastRun }: Schedule, nowMs: number, afterMs = 0): number | null {
  // A clock that was far ahead must not silence a recurring action until then. Unlike a backup, the action still waits for a tick.
  const handled = [armedAtMs, lastRun?.atMs ?? 0].map((ms) => (cron !== "" && ms > nowMs + DAY_MS ? nowMs - MINUTE_MS : ms));
  return findNextTick(cron || toCronDate(at), timeZone, Math.max(afterMs, ...handled));
}

/** Evaluating an expression in a time zone is slow, and the leader asks every second. Rows never change. */
const dueTimes = new WeakMap<Schedule, number | null>();

/** Like `findDueTime`, for a scheduled action. */
export function findActionDueTime(schedule: Schedule, nowMs: number): number | null {
  if (schedule.paused) return null;
  if (Math.max(schedule.armedAtMs, schedule.lastRun?.atMs ?? 0) > nowMs) return findActionTick(schedule, nowMs);
  if (!dueTimes.has(schedule)) dueTimes.set(schedule, findActionTick(schedule, nowMs));
  return dueTimes.get(schedule) ?? null;
}

/** True if the action was due between these times, whether or not it has run. */
export function wasDueBetween({ cron, at, timeZone, armedAtMs, paused }: Schedule, afterMs: number, untilMs: number): boolean {
  return !paused && (findNextTick(cron || toCronDate(at), timeZone, Math.max(afterMs, armedAtMs)) ?? Infinity) <= untilMs;
}

function toCronDate(at: string): string {
  return `${at.replace(" ", "T")}:00`;
}

export function validateActionTimes({ cron, at, timeZone }: ScheduleSpec): Violation[] {
  const violations = validateTimes(timeZone, cron === "" ? {} : { cron });
  // `Date.parse` accepts February 30.
  const isTime = LOCAL_TIME.test(at) && new Date(`${toCronDate(at)}Z`).toJSON()?.startsWith(toCronDate(at));
  if (at === "" || isTime) return violations;
  return [...violations, { field: "at", message: `expected a date and time such as "2027-01-31 18:00", not ${JSON.stringify(at)}` }];
}

/** Starts the schedule from now if its times have changed, so that a tick that has already passed neither runs nor counts as missed. */
export function armSchedule(spec: Schedule, before: Schedule | undefined, nowMs: number): Schedule {
  if ((["cron", "at", "timeZone", "paused"] as const).every((field) => spec[field] === before?.[field])) return spec;
  if (spec.at !== "" && !spec.paused && findNextTick(toCronDate(spec.at), spec.timeZone, nowMs) === null)
    throw invalid("at", `${spec.at} is in the past in the time zone ${spec.timeZone}`);
  return { ...spec, armedAtMs: nowMs };
}

export function validateCrons({ crons, timeZone }: BackupScheduleSpec): Violation[] {
  return validateTimes(timeZone, Object.fromEntries(RUN_KINDS.map((kind) => [FIELDS[kind], crons[kind]])));
}

/** @param crons by the name of their field */
function validateTimes(timeZone: string, crons: Record<string, string | undefined>): Violation[] {
  if (ignoring("RangeError", () => createCalendar(timeZone)) === undefined)
    return [{ field: "timeZone", message: `expected a time zone such as Europe/Berlin, not ${JSON.stringify(timeZone)}` }];
  return Object.entries(crons).flatMap(([field, expression]) => {
    if (expression === undefined || isRecurring(expression, timeZone)) return [];
    return [{ field, message: `expected a cron expression such as "0 2 * * *" or @daily, not ${JSON.stringify(expression)}` }];
  });
}

function isRecurring(expression: string, timeZone: string): boolean {
  // The library also accepts a single date.
  return ignoring(ANY_ERROR, () => parseCron(expression, timeZone).nextRuns(2, new Date(0)))?.length === 2;
}

/** Returns a function that tells the calendar day of a time in this zone. @throws RangeError for an unknown zone */
export function createCalendar(timeZone: string): (atMs: number) => LocalDay {
  const format = new Intl.DateTimeFormat("en-US", { timeZone, year: "numeric", month: "numeric", day: "numeric" });
  const readDay = (atMs: number): LocalDay => {
    const [month = 0, day = 0, year = 0] = format.format(atMs).split("/").map(Number);
    return { number: Date.UTC(year, month - 1, day) / DAY_MS, month: year * 12 + month - 1 };
  };
  // Formatting is slow, a schedule's backups are close together, and in every zone a day begins at a quarter of an hour.
  const days = new Map<number, LocalDay>();
  return (atMs) => {
    const quarter = Math.floor(atMs / (15 * MINUTE_MS));
    if (!days.has(quarter)) days.set(quarter, readDay(atMs));
    return days.get(quarter)!;
  };
}

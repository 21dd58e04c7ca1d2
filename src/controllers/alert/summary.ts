/** The daily summary that a receiver can get besides alerts. */
import type { TimeRange } from "../../base/time-range.ts";
import { DAY_MS } from "../../base/units.ts";
import { formatCounts, formatHeadline } from "../../model/health/activity.ts";
import type { Receiver } from "../../model/health/alert.ts";
import type { View } from "../../model/view.ts";
import { countActivity, readActivity } from "./activity.ts";
import type { State } from "../../state/state.ts";
import { listPastTicks } from "../schedule/cron.ts";
import type { AlertNotification } from "./message.ts";

/** Each summary begins where the last one ended, so a missed day is part of the next. */
export function findDueSummary({ summary, summarizedUntilMs = 0, disabledUntilMs = 0 }: Receiver, nowMs: number): TimeRange | null {
  if (summary === undefined || disabledUntilMs > nowMs) return null;
  const [hour, minute] = summary.at.split(":").map(Number);
  const [untilMs = 0, dayBeforeMs = 0] = listPastTicks(`${minute} ${hour} * * *`, summary.timeZone, nowMs, 2);
  // The last one was sent by a leader whose clock was ahead.
  if (summarizedUntilMs > nowMs + DAY_MS) return { sinceMs: dayBeforeMs, untilMs };
  return untilMs > summarizedUntilMs ? { sinceMs: summarizedUntilMs || dayBeforeMs, untilMs } : null;
}

export function buildSummary(view: View, range: TimeRange): AlertNotification {
  const { id = "", name = "" } = view.cluster ?? {};
  const activity = readActivity(view as State, range, null);
  const counts = countActivity(activity);
  const period = `From ${new Date(range.sinceMs).toISOString()} to ${new Date(range.untilMs).toISOString()}:\n`;
  return {
    id: `${id}.summary.${range.untilMs}`,
    cluster: name,
    title: `[roost ${name}] Daily summary${activity.gaps.length > 0 ? " (incomplete)" : ""}: ${formatHeadline(counts)}`,
    text: [period, formatCounts(counts), ...activity.gaps].join("\n"),
    alerts: [],
  };
}

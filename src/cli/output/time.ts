/** Tables and flags use local time with its UTC offset; JSON uses Unix milliseconds. */
import { invalid } from "../../base/errors.ts";
import type { OptionValues } from "../../base/text/option-values.ts";
import { isInRange, type TimeRange } from "../../base/time-range.ts";
import { parseDuration } from "../../base/units.ts";

const pad2 = (count: number): string => String(count).padStart(2, "0");

/** `2026-11-20 14:03:05+01:00`, or `…Z` if local time is UTC; empty for 0, which means never. `--since` and `--until` can read it. */
export function formatTime(ms: number, precision: "seconds" | "milliseconds" = "seconds"): string {
  if (ms === 0) return "";
  const aheadMinutes = -new Date(ms).getTimezoneOffset();
  const local = new Date(ms + aheadMinutes * 60_000).toISOString().replace("T", " ");
  const away = Math.abs(aheadMinutes);
  const zone = away === 0 ? "Z" : `${aheadMinutes < 0 ? "-" : "+"}${pad2(Math.floor(away / 60))}:${pad2(away % 60)}`;
  return `${local.slice(0, precision === "seconds" ? 19 : 23)}${zone}`;
}

const TIMESTAMP_PATTERN = /^\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d{1,3})?)?(?:Z|[+-]\d\d:?\d\d)?)?$/;

/** Parses a time as tables print it, RFC 3339, a local time or date, or an age such as `2h`, into Unix milliseconds. */
export function parseTime(option: string, text: string, nowMs: number): number {
  const ago = parseDuration(text);
  if (ago.ok) return nowMs - ago.value;
  // Date.parse would read a bare date as UTC.
  const ms = TIMESTAMP_PATTERN.test(text) ? Date.parse(text.length === 10 ? `${text}T00:00` : text.replace(" ", "T")) : Number.NaN;
  if (Number.isFinite(ms)) return ms;
  const example = formatTime(nowMs);
  throw invalid(
    option,
    `expected a time such as "${example}", a date such as ${example.slice(0, 10)}, or an age such as 2h, not ${JSON.stringify(text)}`,
  );
}

/** The options of every list of past things. */
export const TIME_RANGE = [
  ["--since <time>", "Show only what happened at or after this time: a timestamp, a date, or an age such as 2h"],
  ["--until <time>", "Show only what happened before this time"],
] as const;

export type TimeRangeOptions = OptionValues<typeof TIME_RANGE>;

export function parseTimeRange({ since, until, follow }: TimeRangeOptions & { follow?: boolean }, nowMs: number): TimeRange {
  if (follow === true && until !== undefined) throw invalid("--until", "cannot be combined with `--follow`");
  // A time before 1970 must not turn into "no limit".
  const parse = (flag: string, text?: string): number => (text === undefined ? 0 : Math.max(1, Math.round(parseTime(flag, text, nowMs))));
  const sinceMs = parse("--since", since);
  const untilMs = parse("--until", until);
  if (untilMs !== 0 && untilMs <= sinceMs)
    throw invalid("--until", "must be later than `--since`", "ages count backwards, as in `--since 2h --until 1h`");
  return { sinceMs, untilMs };
}

/** Applies `TIME_RANGE` to a list that the API returns in full. */
export function filterByTime<Key extends string, Row extends Record<Key, number>>(
  rows: readonly Row[],
  key: Key,
  options: TimeRangeOptions,
  nowMs: number,
): Row[] {
  const range = parseTimeRange(options, nowMs);
  return rows.filter((row) => isInRange(row[key], range));
}

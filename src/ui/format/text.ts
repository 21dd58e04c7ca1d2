/** Formats numbers, times and lists for the web UI. Sizes and durations follow base/units.ts, as in the CLI. */
import { formatDuration, formatMib } from "../../base/units.ts";

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** Natural order: n2 sorts before n10. */
export function compareNames(a: string, b: string): number {
  return COLLATOR.compare(a, b);
}

export function byName(a: { name: string }, b: { name: string }): number {
  return compareNames(a.name, b.name);
}

/** Free memory, rounded down and never in MiB, so that nodes are easy to compare: `9.0 GiB`. */
export function formatFree(mib: number): string {
  if (mib >= 2 ** 20) return formatMib(mib);
  return `${(Math.max(0, Math.floor((mib / 1024) * 10)) / 10).toFixed(1)} GiB`;
}

/** Missing memory. Rounds up where `formatFree` rounds down, so that the two add up to what is needed. */
export function formatShortfall(mib: number): string {
  return mib < 1024 ? formatMib(mib) : `${(Math.ceil((mib / 1024) * 10) / 10).toFixed(1)} GiB`;
}

/** For failover timings, where hundredths matter: `4.75s`. */
export function formatSeconds(ms: number): string {
  return `${Number((ms / 1000).toFixed(2))}s`;
}

/** A duration in whole seconds: `40s`, `5m10s`, `12d4h`. */
export function formatAge(ms: number): string {
  return ms < 1000 ? "0s" : formatDuration(ms);
}

/** Creating a formatter is about a hundred times slower than using one. */
const MINUTE = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const SECOND = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** `2 Dec`, or `2 Dec 2031` in another year. */
export function formatDay(ms: number): string {
  return (new Date(ms).getFullYear() === new Date().getFullYear() ? DAY : DATE).format(ms);
}

/** `23:14`, on any day. */
export function formatClock(ms: number): string {
  return MINUTE.format(ms);
}

/** `23:14` for today, else `2 Dec 23:14`. */
export function formatTime(ms: number, exact: "minute" | "second" = "minute"): string {
  const time = (exact === "minute" ? MINUTE : SECOND).format(ms);
  return new Date(ms).toDateString() === new Date().toDateString() ? time : `${formatDay(ms)} ${time}`;
}

const NUMBER_FORMAT = new Intl.NumberFormat("en");

/** `10,000`. */
export function formatNumber(n: number): string {
  return NUMBER_FORMAT.format(n);
}

/** Drops the `user:` prefix, which only matters for other kinds of actor. */
export function formatActor(actor: string): string {
  return actor.replace(/^user:/, "");
}

/** `a`, `a and b`, `a, b and 4 more`. */
export function formatNames(all: readonly string[], limit = 3): string {
  if (all.length > limit) return `${all.slice(0, limit - 1).join(", ")} and ${formatNumber(all.length - limit + 1)} more`;
  return all.length < 2 ? (all[0] ?? "") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;
}

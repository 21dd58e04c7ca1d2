/** How many members a role should have, given its load (docs/design/services.md). Pure. */
import { formatCount } from "../../base/text/words.ts";
import type { Demand, Role, Scaling } from "./service.ts";

/** The highest value that one source may report. */
export const MAX_LOAD = 1e12;
/** A load within this fraction of what the current count is meant for changes nothing. */
const TOLERANCE = 0.1;
/** Keeps a sum such as 0.1 + 0.2 from asking for one more member. */
const EPSILON = 1e-9;

export const AUTOSCALER = "autoscaler";

export interface Measurement {
  signal: Demand["signal"];
  target: number;
  /** One for each source that should report. Null if it has not. */
  values: (number | null)[];
  /** Each source is a member of the role, and so is meant to carry `target`. Any other source may stand for the whole load. */
  isPerMember: boolean;
}

/** The count that one signal asks for. A missing value never adds a member, and never removes the one that it may stand for. */
export function computeDemand({ signal, target, values, isPerMember }: Measurement, current: number): Demand {
  const reported = values.filter((value) => value !== null);
  const missing = values.length - reported.length;
  const load = reported.reduce((sum, value) => sum + value, 0);
  const ask = (count: number): Demand => ({ signal, load, target, reporting: reported.length, count });
  const needed = load / target;
  if (needed > current * (1 + TOLERANCE) + EPSILON) return ask(Math.ceil(needed - EPSILON));
  if (reported.length === 0 || (missing > 0 && !isPerMember)) return ask(current);
  return ask(needed + missing < current * (1 - TOLERANCE) ? Math.max(0, Math.ceil(needed + missing - EPSILON)) : current);
}

/** The highest demand of one moment, by the leader's monotonic clock. */
export interface Peak {
  atMs: number;
  count: number;
  /** Empty for the count that the leader found, whose history it does not know. */
  demands: Demand[];
}

/** Adds the latest demand, and keeps only those that can still be the highest of a window. The first is the highest now. */
export function addPeak(peaks: readonly Peak[], latest: Peak, windowMs: number): Peak[] {
  return [...peaks.filter(({ atMs, count }) => count > latest.count && latest.atMs - atMs < windowMs), latest];
}

/** The last change that a user or a schedule made to the role, if it is recent enough that the autoscaler must not undo it. */
export function findHeldScaling(scalings: readonly Scaling[], { name, autoscale }: Role, wallMs: number): Scaling | undefined {
  const last = scalings.findLast(({ role, actor }) => role === name && actor !== AUTOSCALER);
  // A proposer's clock that was far ahead must not hold the count for that long.
  return last !== undefined && Math.abs(wallMs - last.atMs) < (autoscale?.windowMs ?? 0) ? last : undefined;
}

/** The counts that the autoscaler may choose from. */
export function getRange(
  { min, max }: Role,
  floor: { count: number; schedule: string } | null,
): Pick<CountInput, "min" | "max" | "schedule"> {
  return floor === null || floor.count <= min ? { min, max } : { min: Math.min(floor.count, max), max, schedule: floor.schedule };
}

export interface CountInput {
  current: number;
  min: number;
  max: number;
  /** The schedule that has raised `min`. */
  schedule?: string;
  /** From `addPeak`. */
  peaks: readonly Peak[];
  held: Scaling | undefined;
}

/** Scales out to the latest demand, and scales in only to the highest of the window. Returns the count with the demands behind it. */
export function decideCount({ current, min, max, peaks, held }: CountInput): Pick<Peak, "count" | "demands"> {
  const highest = peaks[0]!;
  const latest = peaks.at(-1)!;
  const isGrowing = latest.count > current;
  let count = isGrowing ? latest.count : Math.min(current, highest.count);
  if (held !== undefined) count = held.to < held.from ? Math.min(count, held.to) : Math.max(count, held.to);
  return { count: Math.max(min, Math.min(max, count)), demands: (isGrowing ? latest : highest).demands };
}

/** `cpu: 240% from 3 members, target 60% → 4` */
export function formatDemand({ signal, load, target, reporting, count }: Demand): string {
  if (reporting === 0) return `${signal}: no values`;
  const unit = signal === "cpu" ? "%" : "";
  const from = signal === "sessions" ? "" : ` from ${formatCount(reporting, "member")}`;
  return `${signal}: ${Math.round(load * 10) / 10}${unit}${from}, target ${target}${unit} → ${count}`;
}

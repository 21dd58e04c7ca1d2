/**
 * Metering (docs/design/clouds.md). Each running VM, volume and LAN address has a meter, which records since when it has been unchanged. When
 * it changes, its usage so far is added to a monthly record. All times are readings of the metering clock, which only the leader advances. Pure.
 */
import { mapSteps, type Steps } from "../../base/async/steps.ts";
import { HOUR_MS } from "../../base/units.ts";
import type { View } from "../view.ts";
import { type Allocation, computeHourlyCost, type Rates } from "./rates.ts";
import type { VdcStamp } from "../access/vdc-identity.ts";

/** How often the leader advances the metering clock. */
export const TICK_INTERVAL_MS = 300_000;

export interface MeteringClock {
  /** The time metered so far. It never goes back. */
  elapsedMs: number;
  /** The leader's wall clock at that reading. */
  wallMs: number;
  /** Oldest first. Each lasts until the next begins. */
  periods: RatePeriod[];
}

/** A span of time with constant rates, within one month. */
export interface RatePeriod {
  sinceMs: number;
  /** In UTC: `2027-01`. */
  month: string;
  rates: Rates;
}

/** Who is charged. `service` and `vm` are names, and empty if there is none. */
export interface Owner extends VdcStamp {
  service: string;
  vm: string;
}

export interface Meter {
  owner: Owner;
  allocation: Allocation;
  sinceMs: number;
}

/** `cost` is in micros, and not rounded. */
export const NO_USAGE = { vmHours: 0, cpuHours: 0, memoryGibHours: 0, storageGibHours: 0, addressHours: 0, cost: 0 };

export type Totals = typeof NO_USAGE;

export interface UsageRecord extends Owner, Totals {
  month: string;
}

/** The keys sort by month. */
export function usageRecordKey({ month, vdc, vdcId, service, vm }: UsageRecord): string {
  return `${month}/${vdc}/${service}/${vm}${vdcId === undefined ? "" : `/${vdcId}`}`;
}

export function addTotals<T extends Totals>(to: T, more: Totals | undefined): T {
  const sum: Totals = { ...to };
  for (const key of Object.keys(NO_USAGE) as (keyof Totals)[]) sum[key] += more?.[key] ?? 0;
  return sum as T;
}

/** Converts any node's wall clock into metering time. However wrong that clock is, the error is at most two tick intervals. */
export function readMeteringClock({ elapsedMs, wallMs }: MeteringClock, nowMs: number): number {
  return elapsedMs + Math.min(Math.max(nowMs - wallMs, 0), 2 * TICK_INTERVAL_MS);
}

/** What the meter has counted until `untilMs`, with one record for each period. */
export function readMeter({ owner, allocation, sinceMs }: Meter, periods: readonly RatePeriod[], untilMs: number): UsageRecord[] {
  const { vm, storage, address } = allocation;
  return periods.flatMap(({ month, rates, sinceMs: startMs }, i) => {
    const hours = (Math.min(untilMs, periods[i + 1]?.sinceMs ?? untilMs) - Math.max(sinceMs, startMs)) / HOUR_MS;
    if (hours <= 0) return [];
    return {
      ...owner,
      month,
      vmHours: vm === undefined ? 0 : hours,
      cpuHours: (vm?.cpus ?? 0) * hours,
      memoryGibHours: ((vm?.memoryMib ?? 0) / 1024) * hours,
      storageGibHours: ((storage?.bytes ?? 0) / 2 ** 30) * hours,
      addressHours: address === true ? hours : 0,
      cost: computeHourlyCost(allocation, rates) * hours,
    };
  });
}

export const USAGE_GROUPS = ["vdc", "service", "vm"] as const;

export interface UsageQuery {
  /** Months, both included. */
  from: string;
  to: string;
  by: (typeof USAGE_GROUPS)[number];
  includesVdc: (owner: VdcStamp) => boolean;
}

/** Adds up the records and the running meters, sorted by vdc, service and VM. */
export function* sumMeteredUsage(view: View, { from, to, by, includesVdc }: UsageQuery, nowMs: number): Steps<(Owner & Totals)[]> {
  const clock = view.meteringClock.get("self");
  if (clock === undefined) return [];
  const sums = new Map<string, UsageRecord>();
  const add = (record: UsageRecord): void => {
    if (record.month < from || record.month > to || !includesVdc(record)) return;
    const row = { ...record, month: "", service: by === "vdc" ? "" : record.service, vm: by === "vm" ? record.vm : "" };
    sums.set(usageRecordKey(row), addTotals(row, sums.get(usageRecordKey(row))));
  };
  const untilMs = readMeteringClock(clock, nowMs);
  // Both are taken before the first pause, so that a meter that ends meanwhile is counted once.
  const records = [...view.usageRecords.values()];
  const meters = [...view.meters.values()];
  yield* mapSteps(records, add);
  yield* mapSteps(meters, (meter) => readMeter(meter, clock.periods, untilMs).forEach(add));
  return [...sums].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([, row]) => row);
}

/** Turns what Ceph reports into a `CephStatus`, and decides when that is worth a log entry. Pure. */
import { sortedRows } from "../../model/resource.ts";
import { type CephCheck, type CephDiskStatus, type CephStatus, hasGrown } from "../../model/ceph/ceph.ts";
import { DEFAULT_REPLICAS } from "../../model/pool/storage-policy.ts";
import type { View } from "../../model/view.ts";
import type { CephStats } from "./maps.ts";
import { listOverrides } from "./options.ts";
import type { Observation } from "./plan.ts";

export const EMPTY_STATUS: CephStatus<string> = {
  quorum: [],
  totalBytes: 0,
  usedBytes: 0,
  groups: { total: 0, clean: 0, degraded: 0, inactive: 0 },
  recovery: null,
  disks: [],
  checks: [],
  spareNodes: [],
};

/** Used space is reported in this many steps. */
const SPACE_STEPS = 500;
const SLOW_MS = 100;
const SLOW_FACTOR = 5;
const RECOVERY_REPORT_MS = 3_000;
const USAGE_REPORT_MS = 30_000;

/** @param before supplies what only a manager knows, while there is none */
export function toCephStatus(view: View, seen: Observation, before: CephStatus, spareNodes: string[]): CephStatus<string> {
  const { summary, stats, isSettled, isBlocked } = seen;
  const { totalBytes, usedBytes, groups, recovery } = stats === null ? before : summarizeStats(stats);
  return {
    quorum: summary.quorum_names.toSorted(),
    totalBytes,
    usedBytes,
    groups,
    recovery,
    disks: listDisks(view, seen, before),
    checks: listChecks(view, seen),
    spareNodes,
    ...(!isSettled && { unsettled: true }),
    ...(isBlocked && groups.inactive > 0 && { blocked: true }),
  };
}

export function isAllDataAvailable(stats: CephStats): boolean {
  return countGroups(stats, isInactive) === 0 && (stats.groups.unfound_objects ?? 0) === 0;
}

/** A `stale` group shows its last state, but all of its OSDs are down. */
function isInactive(states: string[]): boolean {
  return !states.includes("active") || states.includes("stale");
}

function countGroups({ groups }: CephStats, matches: (states: string[]) => boolean): number {
  return groups.num_pg_by_state.reduce((total, { name, num }) => total + (matches(name.split("+")) ? num : 0), 0);
}

function summarizeStats(stats: CephStats): Pick<CephStatus, "totalBytes" | "usedBytes" | "groups" | "recovery"> {
  const { groups } = stats;
  const isCopying = countGroups(stats, (states) => states.some((state) => /^(?:recover|backfill)/.test(state))) > 0;
  const share = ((groups.degraded_objects ?? 0) + (groups.misplaced_objects ?? 0)) / (groups.degraded_total ?? groups.misplaced_total ?? 1);
  const leftBytes = roundDigits(share * groups.num_bytes * DEFAULT_REPLICAS, 2);
  return {
    totalBytes: groups.total_bytes,
    usedBytes: roundSpace(groups.total_used_raw_bytes, groups.total_bytes),
    groups: {
      total: countGroups(stats, () => true),
      clean: countGroups(stats, (states) => states.includes("clean") && !isInactive(states)),
      degraded: countGroups(stats, (states) => (states.includes("degraded") || states.includes("undersized")) && !isInactive(states)),
      inactive: countGroups(stats, isInactive),
    },
    recovery: isCopying ? { leftBytes, bytesPerSecond: roundDigits(groups.recovering_bytes_per_sec ?? 0, 2) } : null,
  };
}

function listDisks(view: View, { maps, stats }: Observation, before: CephStatus): CephDiskStatus[] {
  const { osds } = maps.osdMap;
  return sortedRows(view.cephDisks).flatMap(({ id, sizeBytes }) => {
    const osd = osds.find(({ uuid }) => uuid === id);
    if (osd === undefined) return [];
    // Ceph reports 0 for a disk that is down.
    const used = stats?.usedBytes.get(osd.osd) || (before.disks.find((disk) => disk.id === id)?.usedBytes ?? 0);
    const grownBytes = stats?.sizeBytes.get(osd.osd) ?? 0;
    const grown = hasGrown({ sizeBytes }, grownBytes) && { grownBytes };
    const getLatency = (osdId: number): number => stats?.latencyMs.get(osdId) ?? 0;
    const others = osds.filter((other) => other !== osd && other.up === 1).map((other) => getLatency(other.osd));
    const medianMs = others.toSorted((a, b) => a - b)[others.length >> 1] ?? Infinity;
    const isSlow = osd.up === 1 && getLatency(osd.osd) > Math.max(SLOW_MS, SLOW_FACTOR * medianMs);
    const slow = isSlow && { slowMs: roundDigits(getLatency(osd.osd), 1) };
    return [{ id, isUp: osd.up === 1, isIn: osd.in === 1, usedBytes: roundSpace(used, sizeBytes), ...grown, ...slow }];
  });
}

function listChecks(view: View, { summary, maps }: Observation): CephCheck[] {
  // roost needs none of the managers' Python modules. A trial runs without them, and Debian 13's Ceph cannot load any.
  const checks = Object.entries(summary.health.checks)
    .filter(([code]) => !code.startsWith("MGR_MODULE_"))
    .map(([code, { severity, summary: text, muted }]): CephCheck => ({
      code,
      severity: severity === "HEALTH_ERR" ? "error" : "warning",
      message: text.message,
      ...(muted === true && { muted }),
    }));
  const overrides = listOverrides(maps);
  if (overrides.length > 0) checks.push({ code: "OPTIONS_OVERRIDDEN", severity: "warning", message: overrides.join(", ") });
  const unknown = maps.osdMap.osds.filter(({ uuid }) => !view.cephDisks.has(uuid)).map(({ osd }) => `osd.${osd}`);
  const message = `the cluster state has no record of ${unknown.join(", ")}; it may have been restored from an older backup`;
  return unknown.length === 0 ? checks : [...checks, { code: "OSD_UNKNOWN", severity: "warning", message }];
}

function roundSpace(bytes: number, totalBytes: number): number {
  const step = Math.max(1, Math.round(totalBytes / SPACE_STEPS));
  return Math.round(bytes / step) * step;
}

function roundDigits(value: number, digits: number): number {
  return Math.round(Number(value.toPrecision(digits)));
}

/** How long after the previous report this change may be reported. Whatever a decision depends on goes out at once; mere numbers wait. */
export function getReportDelayMs(before: CephStatus, after: CephStatus): number {
  const outline = ({ problem, quorum, groups, recovery, disks, checks, spareNodes, unsettled, blocked }: CephStatus): string =>
    JSON.stringify([
      [problem === undefined, groups.total === 0, groups.inactive === 0, groups.degraded === 0, groups.clean === groups.total],
      [
        quorum,
        recovery === null,
        spareNodes,
        unsettled,
        blocked,
        checks.map(({ code, muted }) => [code, muted]),
        disks.map(({ id, isUp, isIn, grownBytes }) => [id, isUp, isIn, grownBytes]),
      ],
    ]);
  if (outline(before) !== outline(after) || before.totalBytes !== after.totalBytes) return 0;
  return after.recovery === null ? USAGE_REPORT_MS : RECOVERY_REPORT_MS;
}

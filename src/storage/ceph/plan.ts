/** Compares the rows with Ceph's maps, and returns the steps that bring Ceph closer to them. Pure. */
import { isInCidr } from "../../model/network/ipv4.ts";
import { isResponsive } from "../../model/node/node.ts";
import { sortedRows } from "../../model/resource.ts";
import { checkCanRetire, isCrashLooping } from "../../model/ceph/crashes.ts";
import { getMinReplicas, listEligibleHosts, listStorageHosts } from "../../model/ceph/layout.ts";
import { getFullRatios, isAwaitingReplacement, isDiskPlaced, isDiskStaying } from "../../model/ceph/safety.ts";
import { type Ceph, type CephMonitor, findCeph, listMonitorNodes } from "../../model/ceph/ceph.ts";
import { listHeldDisks } from "../../model/ceph/capacity.ts";
import { CEPH_POOL, type DataPool, listDataPools } from "../../model/pool/storage-policy.ts";
import { isHaPaused } from "../../model/ha/pause.ts";
import type { View } from "../../model/view.ts";
import type { CephCommand } from "./client.ts";
import { formatCrushMap, planCrushMap } from "./crush.ts";
import type { CephMaps, CephStats, Manager, Osd, Summary } from "./maps.ts";
import { planOptions } from "./options.ts";
import { isAllDataAvailable } from "./status.ts";
import { CEPH_TIMEOUTS, HARD_DISK_TIMEOUTS } from "./timeouts.ts";

export interface Observation {
  summary: Summary;
  maps: CephMaps;
  manager: Manager;
  /** Null if no manager responded. */
  stats: CephStats | null;
  /** Nothing has changed for long enough that `stats` describes the present. */
  isSettled: boolean;
  /** The reports have shown inactive groups for longer than a change explains. */
  isBlocked: boolean;
}

export type CephStep =
  | { kind: "command"; words: CephCommand }
  /** It fails unless the map still has that version. */
  | { kind: "set-crush-map"; source: string; version: number }
  | { kind: "purge-osd"; osd: Osd; acceptsLoss: boolean };

/** Options that every daemon takes from the monitors, unless its configuration file sets them. */
export const CENTRAL_CONFIG: Readonly<Record<string, string>> = {
  ...CEPH_TIMEOUTS,
  auth_allow_insecure_global_id_reclaim: "false",
  mgr_stats_period: "2",
  // The pools that are in use have the flag `nodelete`.
  mon_allow_pool_delete: "true",
  // The default of 250 leaves no room for the pools of storage policies once a disk has failed.
  mon_max_pg_per_osd: "500",
  // By default, Ceph never restores the replicas of a whole zone, or of more than a quarter of the disks. `planMaintenance` decides instead.
  mon_osd_down_out_subtree_limit: "root",
  mon_osd_min_in_ratio: "0.5",
  osd_pool_default_pg_autoscale_mode: "off",
};

/** Replicas of placement groups for each disk. Ceph recommends 100. */
const GROUPS_PER_DISK = { production: 100, trial: 16 };
const MIN_GROUPS = 8;
const MIN_MONITORS = 3;
/** Ceph has about ten manager modules that are always on. If this many fail, the manager cannot load any. */
const MANY_MODULES = 5;

export function planCeph(view: View, ceph: Ceph, seen: Observation): CephStep[] {
  // The next report brings the rows up to date (state/ceph/layouts.ts).
  if (ceph.restored !== undefined) return [];
  const { maps } = seen;
  const source = formatCrushMap(planCrushMap(view, maps));
  const isCrushCurrent = source === formatCrushMap(maps.crush);
  const ratios = Object.entries(getFullRatios(view.cephDisks.values())).map(([name, ratio]) => [`${name}_ratio`, String(ratio)] as const);
  const hasHardDisks = view.cephDisks.values().some(({ rotational }) => rotational === true);
  const options = { ...CENTRAL_CONFIG, ...(hasHardDisks && HARD_DISK_TIMEOUTS), ...Object.fromEntries(ratios) };
  return [
    ...sortedRows(view.cephDisks)
      .filter(({ id, phase }) => phase === "adding" && !maps.osdMap.osds.some(({ uuid }) => uuid === id))
      .map(({ id }) => command("osd new", { uuid: id })),
    ...planOptions(maps, options).map((words): CephStep => ({ kind: "command", words })),
    ...(isCrushCurrent
      ? [...listDataPools(view).flatMap((pool) => planPool(view, ceph, maps, pool)), ...planPurges(view, seen)]
      : [{ kind: "set-crush-map", source, version: maps.osdMap.crush_version } as const]),
    ...planMinSizes(view, maps),
    ...planMaintenance(view, maps),
    ...planCrashLoops(view, seen),
    ...planManager(view, seen),
    ...planMutes(seen),
    ...planRelease(seen),
    ...planMonitors(view, seen),
  ];
}

function command(prefix: string, args: Record<string, unknown>): CephStep {
  return { kind: "command", words: { prefix, ...args } };
}

function planPool(view: View, { profile }: Ceph, { osdMap, crush }: CephMaps, wanted: DataPool): CephStep[] {
  const { name: pool, replicas } = wanted;
  const disks = [...view.cephDisks.values()].filter(isDiskStaying);
  const active = disks.filter(({ phase }) => phase === "active");
  const eligible = new Set(listEligibleHosts(listStorageHosts(view, active), wanted).map(({ nodeId }) => nodeId));
  // Most data has the default policy.
  const share = pool === CEPH_POOL ? 1 : 1 / 4;
  const target = (active.filter(({ nodeId }) => eligible.has(nodeId)).length * GROUPS_PER_DISK[profile] * share) / replicas;
  const groups = Math.max(MIN_GROUPS, 2 ** Math.floor(Math.log2(target)));
  const current = osdMap.pools.find(({ pool_name }) => pool_name === pool);
  if (current === undefined) {
    const isTooEarly = listStorageHosts(view, active).length < replicas && active.length < disks.length;
    const layout = { pg_num: groups, pgp_num: groups, pool_type: "replicated", rule: pool, size: replicas, autoscale_mode: "off" };
    return isTooEarly ? [] : [command("osd pool create", { pool, ...layout })];
  }
  const set = (name: string, value: unknown): CephStep => command("osd pool set", { pool, var: name, val: String(value) });
  const isOpenToClients = pool === CEPH_POOL || current.application_metadata["rbd"]?.["owner"] === "roost";
  const ruleId = crush.rules.find(({ rule_name }) => rule_name === pool)?.rule_id;
  return [
    ...(current.crush_rule === ruleId ? [] : [set("crush_rule", pool)]),
    ...(current.size === replicas ? [] : [set("size", replicas)]),
    ...(current.flags_names.includes("nodelete") ? [] : [set("nodelete", true)]),
    ...("rbd" in current.application_metadata ? [] : [command("osd pool application enable", { pool, app: "rbd" })]),
    ...(isOpenToClients ? [] : [command("osd pool application set", { pool, app: "rbd", key: "owner", value: "roost" })]),
    ...(current.pg_num_target >= groups ? [] : [set("pg_num", groups)]),
  ];
}

/** The manager's pool and the unused ones follow too, because their inactive groups would count as unavailable data. */
function planMinSizes(view: View, { osdMap }: CephMaps): CephStep[] {
  return osdMap.pools.flatMap(({ pool_name: pool, size, min_size, application_metadata: apps }) => {
    const isOwn = pool.split(".")[0] === CEPH_POOL || Object.keys(apps).some((app) => app.startsWith("mgr"));
    const wanted = Math.min(size, getMinReplicas(view, size));
    return isOwn && min_size !== wanted ? [command("osd pool set", { pool, var: "min_size", val: String(wanted) })] : [];
  });
}

/**
 * `safe-to-destroy` never accepts a failed OSD of a three-node cluster, whose placement groups stay degraded. But if all of them are active
 * without the OSD and no object is unfound, every acknowledged write is on another disk.
 */
function planPurges(view: View, { maps, stats, isSettled }: Observation): CephStep[] {
  const isSafe = isSettled && stats !== null && isAllDataAvailable(stats);
  return maps.osdMap.osds.flatMap((osd): CephStep[] => {
    const disk = view.cephDisks.get(osd.uuid);
    if (disk?.phase !== "lost") return [];
    const acceptsLoss = disk.acceptsLoss === true;
    return (isSafe && !isAwaitingReplacement(view, disk)) || acceptsLoss || osd.up_from === 0
      ? [{ kind: "purge-osd", osd, acceptsLoss }]
      : [];
  });
}

/**
 * Ceph copies the data of an OSD that has been down for ten minutes to the others. That is wasted on a node that is expected back, and would
 * block all writes if it filled another disk.
 */
function planMaintenance(view: View, { osdMap }: CephMaps): CephStep[] {
  const { cephDisks, nodes, cluster } = view;
  const held = listHeldDisks(view);
  const isClusterOff = cluster?.shutdown !== undefined || cluster?.outage !== undefined;
  return osdMap.osds.flatMap(({ osd, uuid, state }) => {
    const disk = cephDisks.get(uuid);
    if (disk === undefined) return [];
    const node = nodes.get(disk.nodeId);
    const isExpected = isDiskPlaced(view, disk) && (isClusterOff || held.has(uuid) || node?.drain !== undefined || isHaPaused(node));
    if (isExpected === state.includes("noout")) return [];
    return [command(isExpected ? "osd set-group" : "osd unset-group", { flags: "noout", who: [`osd.${osd}`] })];
  });
}

/** The OSD keeps running, so its replicas count until the other disks have their own. Ceph does not mark it in again when it restarts. */
function planCrashLoops(view: View, { maps, stats, isSettled }: Observation): CephStep[] {
  if (!isSettled || stats === null || !isAllDataAvailable(stats)) return [];
  return maps.osdMap.osds.flatMap(({ osd, uuid, in: isIn }) => {
    const disk = view.cephDisks.get(uuid);
    const isDue = isIn === 1 && disk !== undefined && isCrashLooping(view, disk) && checkCanRetire(view, disk) === null;
    return isDue ? [command("osd out", { ids: [String(osd)] })] : [];
  });
}

/** Ceph itself would wait for 30 s, during which it reports nothing about the data. */
function planManager({ nodes }: View, { manager, summary, stats }: Observation): CephStep[] {
  const node = nodes.get(manager.active_name);
  const hasFailed = stats === null && node !== undefined && !isResponsive(node) && !summary.quorum_names.includes(node.id);
  return hasFailed && manager.num_standby > 0 ? [command("mgr fail", { who: node.id })] : [];
}

/**
 * A trial runs without the manager's modules, and Debian 13's Ceph cannot load them. Ceph's own health would then always be bad, and hide
 * real faults. Ceph drops the mute when the check clears, so a single module that fails later is reported.
 */
function planMutes({ summary }: Observation): CephStep[] {
  return Object.entries(summary.health.checks)
    .filter(([code, check]) => code.startsWith("MGR_MODULE_") && check.muted !== true && (check.summary.count ?? 0) >= MANY_MODULES)
    .map(([code]) => command("health mute", { code }));
}

/** The last step of a Ceph upgrade. An OSD that is down may still have the older release, which could then never start again. */
function planRelease({ maps: { releases, osdMap, monitors }, summary }: Observation): CephStep[] {
  const [release = ""] = releases;
  const isComplete = releases.length === 1 && osdMap.osds.every(({ up }) => up === 1) && summary.quorum_names.length === monitors.length;
  // Releases are named in alphabetical order.
  return isComplete && release > osdMap.require_osd_release ? [command("osd require-osd-release", { release })] : [];
}

/** New monitors join by themselves. This removes at most one obsolete monitor, and only if the others keep their quorum. */
function planMonitors(view: View, { maps: { monitors }, summary: { quorum_names: quorum } }: Observation): CephStep[] {
  const network = findCeph(view)?.network ?? null;
  // A node reports its cluster address until it has learned of the storage network.
  const hasMoved = (reported: string, address: string): boolean =>
    reported !== address && (network === null || isInCidr(reported, network));
  const isObsolete = ({ nodeId, address }: CephMonitor): boolean => {
    const node = view.nodes.get(nodeId);
    // After a recovery, the rows may be older than Ceph.
    if (node === undefined || node.leftOut !== undefined) return node?.removing !== undefined;
    // Raft shrinks from three voters to one, but Ceph's maps must not end up on a single disk.
    const isSurplus = node.role !== "voter" && (monitors.length > MIN_MONITORS || !quorum.includes(nodeId));
    return isSurplus || node.removing !== undefined || hasMoved(node.info?.ceph?.address ?? address, address);
  };
  const isJoining = listMonitorNodes(view).some((node) => isResponsive(node) && node.removing === undefined && !quorum.includes(node.id));
  const obsolete = monitors.filter(isObsolete);
  // A working monitor stays until its successor is in quorum.
  const next = obsolete.find(({ nodeId }) => !quorum.includes(nodeId)) ?? (isJoining ? undefined : obsolete[0]);
  if (next === undefined) return [];
  const remaining = quorum.filter((nodeId) => nodeId !== next.nodeId).length;
  return remaining > (monitors.length - 1) / 2 ? [command("mon rm", { name: next.nodeId })] : [];
}

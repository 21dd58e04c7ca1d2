/** How much the cluster storage holds, and how far its recovery has come. */
import { formatBytes, formatDuration } from "../../base/units.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { listStorageHosts, type StorageHost } from "./layout.ts";
import { formatDisk } from "./progress.ts";
import { getLayout } from "./redundancy.ts";
import { getFullRatios, isAwaitingReplacement, isDiskStaying, isDiskUp } from "./safety.ts";
import { type CephDisk, type CephStatus, findCeph, type NewCephDisk } from "./ceph.ts";
import { DEFAULT_REPLICAS, getDataPool } from "../pool/storage-policy.ts";

function isAcrossZones(view: View): boolean {
  return getLayout(view, getDataPool())[0]?.across === "zone";
}

/** The sizes of the hosts or zones that each hold at most one replica, largest first. */
function listFailureDomains(view: View, disks: readonly NewCephDisk[]): number[] {
  return sumFailureDomains(listStorageHosts(view, disks), isAcrossZones(view));
}

export function sumFailureDomains(hosts: readonly StorageHost[], isZoned: boolean): number[] {
  return [...Map.groupBy(hosts, ({ nodeId, zone }) => (isZoned ? zone : nodeId)).values()]
    .map((group) => group.reduce((total, { sizeBytes }) => total + sizeBytes, 0))
    .toSorted((a, b) => b - a);
}

/**
 * How much data fits with the default policy. The space of a domain beyond one whole copy is wasted, so for every k, the domains without the k
 * largest must hold the other replicas.
 * @param domains from `listFailureDomains`
 * @param ratio how full the disks may get
 */
export function computeUsableBytes(domains: readonly number[], ratio: number): number {
  const replicas = Math.min(DEFAULT_REPLICAS, domains.length);
  const limits = Array.from({ length: replicas }, (_, k) => domains.slice(k).reduce((total, size) => total + size, 0) / (replicas - k));
  return replicas === 0 ? 0 : Math.floor(Math.min(...limits) * ratio);
}

/** The disks that Ceph places data on, whether they are up or not. */
function listDisksIn(view: View, status: CephStatus | null): CephDisk[] {
  const out = new Set(status?.disks.flatMap(({ id, isIn }) => (isIn ? [] : id)));
  return sortedRows(view.cephDisks).filter((disk) => (disk.phase === "active" || isAwaitingReplacement(view, disk)) && !out.has(disk.id));
}

/** The working disk that is closest to full, and how full it is, from 0 to 1. */
export function findFullestDisk(view: View, status: CephStatus | null): { disk: CephDisk; ratio: number } | undefined {
  const used = new Map(status?.disks.map(({ id, usedBytes }) => [id, usedBytes]));
  const disks = listDisksIn(view, status).filter((disk) => isDiskUp(status, disk));
  return disks.map((disk) => ({ disk, ratio: used.get(disk.id)! / disk.sizeBytes })).toSorted((a, b) => b.ratio - a.ratio)[0];
}

/**
 * The space that one replica of all data needs. Disks fill unevenly, so it counts as if all were like the fullest. That falls short only while
 * replicas are still being copied.
 */
function estimateReplicaBytes(view: View, status: CephStatus | null): number {
  const domains = listFailureDomains(view, listDisksIn(view, status));
  const rawBytes = (status?.usedBytes ?? 0) + (status?.recovery?.leftBytes ?? 0);
  return Math.max(computeUsableBytes(domains, findFullestDisk(view, status)?.ratio ?? 0), rawBytes / DEFAULT_REPLICAS);
}

/** How full the fullest disk would get, from 0 to 1 or more, if these disks' replicas were restored on the others. Null if they cannot be. */
export function predictFill(view: View, diskIds: readonly string[], added: readonly NewCephDisk[] = []): number | null {
  const status = findCeph(view)?.status ?? null;
  const remaining = listDisksIn(view, status).filter(({ id }) => !diskIds.includes(id));
  const domains = listFailureDomains(view, [...remaining, ...added]);
  return domains.length < DEFAULT_REPLICAS ? null : estimateReplicaBytes(view, status) / computeUsableBytes(domains, 1);
}

/** Why the other disks cannot take over the replicas of these, or null if they can. Disks that are already out stay out. */
export function checkCanTakeOut(view: View, diskIds: readonly string[]): string | null {
  const status = findCeph(view)?.status ?? null;
  if (status === null || status.problem !== undefined) return "the usage of the other disks is unknown";
  const ratio = predictFill(view, diskIds);
  if (ratio === null) return `fewer than ${DEFAULT_REPLICAS} nodes or zones would have a disk in use`;
  return ratio > getFullRatios(view.cephDisks.values()).nearfull ? `another disk would be ${Math.ceil(100 * ratio)}% full` : null;
}

/** The disks that are down and must not be marked out, each with the reason. A node that is being drained is expected back anyway. */
export function listHeldDisks(view: View): Map<string, string> {
  const status = findCeph(view)?.status ?? null;
  const down = listDisksIn(view, status).filter((disk) => !isDiskUp(status, disk) && view.nodes.get(disk.nodeId)?.drain === undefined);
  const held = new Map<string, string>();
  const leaving = [] as string[];
  for (const disks of Map.groupBy(down, ({ nodeId }) => nodeId).values()) {
    const ids = disks.map(({ id }) => id);
    const reason = checkCanTakeOut(view, [...leaving, ...ids]);
    if (reason === null) leaving.push(...ids);
    else for (const id of ids) held.set(id, reason);
  }
  return held;
}

/**
 * Up to what `usedBytes` all replicas can be restored after the failure of any one disk, node or zone, and which failure sets that limit. It
 * is empty if none does: with one node for each replica, nothing is copied when a node fails.
 */
export function measureSafeCapacity(view: View): { safeBytes: number; worstFailure: string } {
  const status = findCeph(view)?.status ?? null;
  // Of equal failures, the first by name is shown.
  const named = listDisksIn(view, status).map((disk) => ({ disk, name: formatDisk(view, disk) }));
  const disks = named.toSorted((a, b) => (a.name < b.name ? -1 : 1)).map(({ disk }) => disk);
  const { nearfull } = getFullRatios(view.cephDisks.values());
  const hosts = [...Map.groupBy(disks, ({ nodeId }) => `node ${view.nodes.get(nodeId)?.name ?? nodeId}`)];
  const largest = hosts.map(([, own]) => own.toSorted((a, b) => b.sizeBytes - a.sizeBytes)[0]!);
  const failures = [
    ...hosts,
    ...largest.map((disk) => [`disk ${formatDisk(view, disk)}`, [disk]] as [string, CephDisk[]]),
    ...Map.groupBy(isAcrossZones(view) ? disks : [], ({ nodeId }) => `zone ${view.nodes.get(nodeId)?.zone}`),
  ];
  let fitBytes = computeUsableBytes(listFailureDomains(view, disks), nearfull);
  let worstFailure = "";
  for (const [name, lost] of failures) {
    const remaining = disks.filter((disk) => !lost.includes(disk));
    const domains = listFailureDomains(view, remaining);
    const bytes = computeUsableBytes(domains, nearfull);
    if (domains.length >= DEFAULT_REPLICAS && bytes < fitBytes) [fitBytes, worstFailure] = [bytes, name];
  }
  const unevenBytes = Math.max(0, estimateReplicaBytes(view, status) - measureCapacity(view).usedBytes);
  return { safeBytes: Math.max(0, Math.round(fitBytes - unevenBytes)), worstFailure };
}

/** Disks that are down still count, so that a failure does not look like a change in capacity. */
export function measureCapacity(view: View): Record<"usableBytes" | "usedBytes" | "rawBytes" | "rawUsedBytes", number> {
  const disks = [...view.cephDisks.values()].filter(isDiskStaying);
  const domains = listFailureDomains(view, disks);
  const rawUsedBytes = findCeph(view)?.status?.usedBytes ?? 0;
  return {
    usableBytes: computeUsableBytes(domains, getFullRatios(view.cephDisks.values()).full),
    usedBytes: Math.round(rawUsedBytes / Math.max(1, Math.min(DEFAULT_REPLICAS, countServingHosts(view)))),
    rawBytes: domains.reduce((total, size) => total + size, 0),
    rawUsedBytes,
  };
}

/** Ceph stops counting the data on a disk once it has marked the disk out. */
function countServingHosts(view: View): number {
  const disks = findCeph(view)?.status?.disks.filter(({ isIn }) => isIn) ?? [];
  return new Set(disks.map(({ id }) => view.cephDisks.get(id)?.nodeId)).size;
}

export interface Recovery {
  leftBytes: number;
  bytesPerSecond: number;
  /** 0 if unknown. */
  leftMs: number;
  percent: number;
  degraded: boolean;
}

export function measureRecovery({ recovery, groups, usedBytes }: CephStatus): Recovery | null {
  if (recovery === null) return null;
  const { leftBytes, bytesPerSecond } = recovery;
  const leftMs = bytesPerSecond === 0 ? 0 : Math.ceil(leftBytes / bytesPerSecond) * 1_000;
  // Replicas that are only moving already count as used space, and missing ones do not.
  const totalBytes = Math.max(1, leftBytes, usedBytes + (groups.degraded > 0 ? leftBytes : 0));
  return { ...recovery, leftMs, percent: Math.min(99, Math.floor(100 * (1 - leftBytes / totalBytes))), degraded: groups.degraded > 0 };
}

/** `12 GiB left at 80 MiB/s, about 3m`. */
export function formatRecovery({ leftBytes, bytesPerSecond, leftMs }: Recovery): string {
  const roundedMs = leftMs < 60_000 ? leftMs : Math.round(leftMs / 60_000) * 60_000;
  return `${formatBytes(leftBytes)} left${leftMs === 0 ? "" : ` at ${formatBytes(bytesPerSecond)}/s, about ${formatDuration(roundedMs)}`}`;
}

/** The nodes that can run VMs. */
export function countHosts({ nodes }: Pick<View, "nodes">): number {
  return [...nodes.values()].filter(({ state, witness }) => state !== "removed" && state !== "joining" && witness !== true).length;
}

/** How a cluster without a shared pool gets storage that survives a node. */
export function suggestSharedStorage(hostCount: number): string {
  return hostCount >= DEFAULT_REPLICAS
    ? "set up the cluster storage with `roost storage init`"
    : "add nodes until there are three and run `roost storage init` (two hosts can use replicas instead: see `roost docs replicas`)";
}

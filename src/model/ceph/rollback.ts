/**
 * Whether giving up disks can roll data back. Ceph cannot tell: if the disks and monitors that saw the newer writes are all gone, the old
 * data looks current. So the state keeps track of when each disk was last known to be up to date. Pure.
 */
import type { Cluster } from "../cluster/cluster.ts";
import type { View } from "../view.ts";
import { type Ceph, type CephDisk, type CephStatus, requireCeph } from "./ceph.ts";
import { getMinReplicas } from "./layout.ts";
import { checkLastCopy } from "./safety.ts";

/** The fewest replicas that a storage policy can have. */
const FEWEST_REPLICAS = 2;

/** `Ceph.upToDateAtMs` after this status. @param atMs when the previous status was last known to hold */
export function trackUpToDate({ upToDateAtMs = {} }: Ceph, status: CephStatus, atMs: number): Record<string, number> {
  const { problem, unsettled, groups, recovery } = status;
  const hasCaughtUp = unsettled !== true && groups.inactive === 0 && (groups.degraded === 0 || recovery === null);
  const behind = status.disks.filter(({ id, isUp }) => problem !== undefined || !isUp || (id in upToDateAtMs && !hasCaughtUp));
  return Object.fromEntries(behind.map(({ id }) => [id, upToDateAtMs[id] ?? atMs]));
}

/**
 * The time that data may go back to if these disks are given up, or null if the others have every acknowledged write.
 * @param rebuilds the monitors are rebuilt too
 */
export function findRollbackMs(
  view: Pick<View, "ceph" | "cephDisks" | "cluster" | "nodes">,
  abandonedIds: readonly string[],
  rebuilds: boolean,
): number | null {
  const { status, upToDateAtMs = {} } = requireCeph(view);
  if (abandonedIds.length === 0 || (!rebuilds && checkLastCopy(status) === null)) return null;
  const disks = [...view.cephDisks.values()];
  const gone = disks.filter(({ id, phase }) => abandonedIds.includes(id) || phase === "lost");
  const remaining = disks.filter((disk) => !gone.includes(disk));
  // Such a disk may be lost too. But it may also be intact and start later, since no disk starts without monitors.
  const isFailing = ({ id, nodeId }: CephDisk): boolean =>
    view.nodes.get(nodeId)?.info?.ceph?.problems.some(({ daemon }) => daemon === id) === true;
  const doubtfulHosts = new Set([...gone, ...remaining.filter(isFailing)].map(({ nodeId }) => nodeId));
  // Each write is on several hosts. While Ceph is running, the disks that were given up before may have been purged already.
  const isCountComplete = rebuilds || status?.problem !== undefined;
  if (isCountComplete && doubtfulHosts.size < getMinReplicas(view, FEWEST_REPLICAS)) return null;
  // A disk that is out keeps its old replicas, and Ceph falls back to them. So it counts unless it has failed and a better one is left.
  const isOut = ({ id }: CephDisk): boolean => status?.disks.some((disk) => disk.id === id && !disk.isIn) === true;
  const hasDiskInUse = remaining.some((disk) => !isOut(disk) && !isFailing(disk));
  const sources = remaining.filter((disk) => !(hasDiskInUse && isOut(disk) && isFailing(disk)));
  const times = sources.flatMap(({ id }) => upToDateAtMs[id] ?? []);
  return times.length === 0 ? null : Math.min(...times);
}

/** The time that data may have gone back to, until an admin has ended the hold that this caused. */
export function findHeldRollbackMs(cluster: Cluster | null): number | null {
  const cause = cluster?.deletionHold?.cause;
  return cause?.kind === "storage-rollback" ? cause.asOfMs : null;
}

/** What node failures would do to the cluster storage. Every placement group is assumed to be placed as badly as its policy allows. Pure. */
import { listPersistentPools } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { getMinReplicas, listStorageHosts } from "./layout.ts";
import { getLayout } from "./redundancy.ts";
import { isDataUnavailable, isDiskUp } from "./safety.ts";
import { type Ceph, findCeph } from "./ceph.ts";
import { getBackingPool } from "../pool/backing.ts";
import { findPoolByName } from "../pool/pool.ts";
import { type DataPool, formatStoragePolicy, getDataPool, listDataPools, CEPH_POOL } from "../pool/storage-policy.ts";
import { findAttachedVolume } from "../volume/volume.ts";

type StorageView = Pick<View, "cluster" | "ceph" | "cephDisks" | "nodes" | "pools" | "poolIdByName" | "volumes">;

export interface StorageImpact {
  /** `blocked`: I/O waits until a node returns. `lost`: in addition, some data has no replica on any other node. */
  effect: "blocked" | "lost";
  /** Such as `the cluster storage would lose its monitor quorum and block all I/O`. */
  why: string;
}

/** `now` counts the replicas and monitors that are already missing. `healthy` assumes that they are all back. */
export type StorageCondition = "now" | "healthy";

/** The Ceph pools that the VM needs; none if it does not use the cluster storage. Every image has its metadata in the default pool. */
export function listVmDataPools(view: StorageView, vm: Vm): DataPool[] {
  if (findCeph(view) === null) return [];
  const definitions = listDefinitions(vm);
  const pools = definitions.flatMap(listPersistentPools).flatMap((name) => findPoolByName(view, name) ?? []);
  if (!pools.some((pool) => getBackingPool(view, pool).managed === true)) return [];
  const disks = definitions.flatMap(({ disks }) => disks).filter(({ pool }) => findPoolByName(view, pool)?.managed === true);
  return [getDataPool(), ...disks.map((disk) => getDataPool(findAttachedVolume(view, vm.id, disk)?.policy ?? disk.policy))];
}

/** Returns a function that gives the worst impact of this failure on some pools (by default all), or null if their I/O would continue. */
export function assessStorageFailure(
  view: StorageView,
  lost: readonly string[],
  condition: StorageCondition = "now",
): (pools?: readonly DataPool[]) => StorageImpact | null {
  const ceph = findCeph(view);
  if (ceph === null) return () => null;
  const impacts = new Map<string, StorageImpact | null>();
  return (pools = listDataPools(view)) => {
    for (const pool of pools) if (!impacts.has(pool.name)) impacts.set(pool.name, assessPool(view, ceph, pool, lost, condition));
    const found = pools.flatMap(({ name }) => impacts.get(name) ?? []);
    return found.find(({ effect }) => effect === "lost") ?? found[0] ?? null;
  };
}

function assessPool(
  view: StorageView,
  ceph: Ceph,
  pool: DataPool,
  lost: readonly string[],
  condition: StorageCondition,
): StorageImpact | null {
  const status = condition === "now" ? ceph.status : null;
  if (status?.problem !== undefined) return { effect: "blocked", why: "the cluster storage is not responding" };
  if (status !== null && isDataUnavailable(status))
    return { effect: "blocked", why: "some data in the cluster storage is already unavailable" };
  const down = status === null ? [] : listDegradedHosts(view, ceph);
  let left = countReplicas(view, pool, new Set([...lost, ...down]));
  // A disk that has just returned is up but lacks recent writes, and the report does not say which one that is.
  const isCatchingUp =
    status !== null && status.groups.degraded > 0 && down.length === 0 && countReplicas(view, pool, new Set()) === pool.replicas;
  if (isCatchingUp && left < pool.replicas && !(lost.length === 1 && status.spareNodes.includes(lost[0]!))) left--;
  const data = pool.name === CEPH_POOL ? "some data in the cluster storage" : `some data with the policy "${formatStoragePolicy(pool)}"`;
  if (left <= 0) return { effect: "lost", why: `${data} would have no replica left, and would be lost unless a node returns` };
  if (left < getMinReplicas(view, pool.replicas))
    return { effect: "blocked", why: `${data} would have only ${left} of its ${pool.replicas} replicas, which blocks I/O` };
  const monitors = ceph.monitors.filter(({ nodeId }) => !lost.includes(nodeId) && (status?.quorum.includes(nodeId) ?? true));
  if (monitors.length > ceph.monitors.length / 2) return null;
  return { effect: "blocked", why: "the cluster storage would lose its monitor quorum, which blocks I/O" };
}

/** Nodes with a disk that is down, unless its data has been copied to others. */
function listDegradedHosts({ cephDisks }: StorageView, { status }: Ceph): string[] {
  if (status === null || (status.groups.degraded === 0 && status.unsettled !== true)) return [];
  return [...cephDisks.values()].filter((disk) => disk.phase !== "adding" && !isDiskUp(status, disk)).map(({ nodeId }) => nodeId);
}

/** The pool's failure domains, in groups that each hold some replicas. */
function listDomains(view: StorageView, pool: DataPool): { replicas: number; domains: string[][] }[] {
  const disks = [...view.cephDisks.values()].filter(({ phase }) => phase === "active" || phase === "draining");
  const hosts = listStorageHosts(view, disks);
  return getLayout(view, pool).map(({ zone, across, replicas }) => {
    const eligible = hosts.filter((host) => zone === null || host.zone === zone);
    const domains = [...Map.groupBy(eligible, (host) => (across === "zone" ? host.zone : host.nodeId)).values()];
    return { replicas: Math.min(replicas, domains.length), domains: domains.map((members) => members.map(({ nodeId }) => nodeId)) };
  });
}

/** The fewest replicas that any placement group has outside of the failed nodes. */
function countReplicas(view: StorageView, pool: DataPool, failed: ReadonlySet<string>): number {
  const countLeft = (replicas: number, domains: string[][]): number =>
    Math.max(0, replicas - domains.filter((nodeIds) => nodeIds.some((id) => failed.has(id))).length);
  return listDomains(view, pool).reduce((total, { replicas, domains }) => total + countLeft(replicas, domains), 0);
}

/** The failures of up to `count` nodes that hurt these pools or the monitors the most. If those are survived, all others are. */
export function listWorstFailures(view: StorageView, pools: readonly DataPool[], count: number, condition: StorageCondition): string[][] {
  const ceph = findCeph(view);
  if (ceph === null || count === 0) return [];
  const down = new Set(condition === "now" ? listDegradedHosts(view, ceph) : []);
  const monitors = ceph.monitors
    .map(({ nodeId }) => nodeId)
    .filter((id) => condition === "healthy" || ceph.status?.quorum.includes(id) !== false);
  const holders = pools.map((pool) =>
    listDomains(view, pool).flatMap(({ replicas, domains }) => {
      const intact = domains.filter((nodeIds) => !nodeIds.some((id) => down.has(id)));
      return intact.slice(0, Math.max(0, replicas - (domains.length - intact.length))).map(([first]) => first!);
    }),
  );
  return [...holders, monitors].map((nodeIds) => nodeIds.slice(0, count)).filter(({ length }) => length > 0);
}

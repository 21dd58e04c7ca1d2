/** The layouts that are in effect. Only src/state/ceph/layouts.ts changes them, and it weakens one only with the operator's consent. Pure. */
import { type DataPool, getDataPool } from "../pool/storage-policy.ts";
import type { View } from "../view.ts";
import { isDeepEqual } from "../vm/validate.ts";
import { type CephDisk, findCeph, type ReplicaGroup } from "./ceph.ts";
import { getReplicaLayout, listStorageHosts, type StorageHost } from "./layout.ts";
import { isDiskStaying } from "./safety.ts";

type Layout = ReplicaGroup[];

/** @param hosts for a pool that the state does not know, as after a restore. By default, those that have disks. */
export function getLayout(view: Pick<View, "ceph" | "cephDisks" | "nodes">, pool: DataPool, hosts?: readonly StorageHost[]): Layout {
  const recorded = findCeph(view)?.layouts?.[pool.name];
  return recorded ?? getReplicaLayout(hosts ?? listStorageHosts(view, [...view.cephDisks.values()].filter(isDiskStaying)), pool);
}

/** True if the zones could each hold a replica, but do not, because one was too small when the disks or zones last changed. */
export function isZoneLayoutPostponed(view: Pick<View, "ceph" | "cephDisks" | "nodes">): boolean {
  const pool = getDataPool();
  const current = getLayout(view, pool);
  return current[0]!.across === "host" && chooseLayout(view, [...view.cephDisks.values()], pool, false, current)[0]!.across === "zone";
}

/** What is given up by a change from one layout to the other, worded to follow "would". Null if nothing is. */
export function describeWeakening(before: Layout, after: Layout): string | null {
  const [wasConfined, isConfined] = [before, after].map(([first]) => first!.zone !== null);
  if (wasConfined !== isConfined) return wasConfined ? "store replicas outside of their policy's zones" : null;
  const [allowed, wanted] = [before, after].map((groups) => Math.max(...groups.map((one) => (one.across === "zone" ? 1 : one.replicas))));
  return wanted! > allowed! ? `let one zone hold ${wanted} replicas of the same data instead of ${allowed}` : null;
}

/** The layout that follows `current` once the disks or zones have changed. */
export function chooseLayout(view: Pick<View, "nodes">, disks: CephDisk[], pool: DataPool, mayWeaken: boolean, current?: Layout): Layout {
  const hosts = listStorageHosts(view, disks.filter(isDiskStaying));
  const best = getReplicaLayout(hosts, pool);
  if (current === undefined) return best;
  // While hosts are missing, no layout could place more replicas. The decision falls when the next host is added.
  if (hosts.length < pool.replicas && countPlaces(current, hosts) === hosts.length) return current;
  if (describeWeakening(current, best) !== null) return mayWeaken ? best : current;
  // A layout that counts on a disk that has not started would leave data without a replica.
  const active = disks.filter(({ phase }) => phase === "active");
  return isDeepEqual(best, getReplicaLayout(listStorageHosts(view, active), pool)) ? best : current;
}

function countPlaces(layout: Layout, hosts: readonly StorageHost[]): number {
  return layout.reduce((total, { zone, across, replicas }) => {
    const eligible = hosts.filter((host) => (zone === null ? across === "host" || host.zone !== "" : host.zone === zone));
    return total + Math.min(replicas, new Set(eligible.map((host) => (across === "zone" ? host.zone : host.nodeId))).size);
  }, 0);
}

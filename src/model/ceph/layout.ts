/** Where the cluster storage places replicas. The coordinator writes Ceph's CRUSH rules from this, and the safety checks reason with it. */
import type { View } from "../view.ts";
import type { CephDisk, ReplicaGroup } from "./ceph.ts";
import { allowsSingleReplica, type DataPool } from "../pool/storage-policy.ts";

export interface StorageHost {
  nodeId: string;
  zone: string;
  /** The sum of its disks. */
  sizeBytes: number;
}

/** I/O blocks while fewer replicas than this are available. Every acknowledged write is on two hosts, unless the operator has allowed one. */
export function getMinReplicas(view: Pick<View, "cluster">, replicas: number): number {
  return allowsSingleReplica(view) ? 1 : Math.max(2, Math.ceil(replicas / 2));
}

/** The nodes that have these disks, sorted by id. */
export function listStorageHosts({ nodes }: Pick<View, "nodes">, disks: readonly Pick<CephDisk, "nodeId" | "sizeBytes">[]): StorageHost[] {
  const hosts = [...Map.groupBy(disks, ({ nodeId }) => nodeId)].map(([nodeId, own]) => ({
    nodeId,
    zone: nodes.get(nodeId)?.zone ?? "",
    sizeBytes: own.reduce((total, { sizeBytes }) => total + sizeBytes, 0),
  }));
  return hosts.toSorted((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
}

/** The hosts that the pool's policy allows. */
export function listEligibleHosts(hosts: readonly StorageHost[], { zones }: Pick<DataPool, "zones">): StorageHost[] {
  return hosts.filter(({ zone }) => zones.length === 0 || zones.includes(zone));
}

/** The best layout for these hosts; `getLayout` has the one in effect. If the pool's zones have too few, it is placed like a pool without zones. */
export function getReplicaLayout(hosts: readonly StorageHost[], { replicas, zones }: Pick<DataPool, "replicas" | "zones">): ReplicaGroup[] {
  const eligible = listEligibleHosts(hosts, { zones });
  if (zones.length === 0 || eligible.length < replicas) {
    const zoneCount = new Set(hosts.map(({ zone }) => zone)).size;
    const canSpread = replicas > 1 && zoneCount >= replicas && hosts.every(({ zone }) => zone !== "");
    return [{ zone: null, across: canSpread ? "zone" : "host", replicas }];
  }
  // Each zone's first host, then each zone's second host, and so on.
  const turns = zones.flatMap((zone) => eligible.filter((host) => host.zone === zone).map((_, round) => ({ zone, round })));
  const chosen = turns.toSorted((a, b) => a.round - b.round).slice(0, replicas);
  return [...Map.groupBy(chosen, ({ zone }) => zone)].map(([zone, { length }]) => ({ zone, across: "host", replicas: length }));
}

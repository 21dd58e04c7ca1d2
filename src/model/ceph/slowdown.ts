/** Ceph's monitors sync their store several times for each election and each change of a map, so their timeouts follow their disks. Pure. */
import { isResponsive, type Node } from "../node/node.ts";
import type { View } from "../view.ts";
import { findCeph } from "./ceph.ts";

/** The longest fsync that the usual timeouts allow for: a fifth of the monitors' election timeout. */
const FAST_FSYNC_MS = 100;
/** This gives about Ceph's own defaults. */
const MAX_SLOWDOWN = 8;
/** For each unit of slowdown: the monitors' lease timeout and election, then the maps that mark disks down, activate the rest and fence. */
const FAILOVER_MS = 5_000;

/** By how much the timeouts must be multiplied for an fsync of this length: 1, 2, 4 or 8. */
export function toSlowdown(fsyncMs: number): number {
  return Math.min(MAX_SLOWDOWN, 2 ** Math.ceil(Math.log2(Math.max(1, fsyncMs / FAST_FSYNC_MS))));
}

/** The slowest monitor decides for all daemons, because every commit waits for the whole quorum. */
export function findSlowdown(view: Pick<View, "ceph" | "nodes">): { factor: number; nodes: Node[] } {
  const monitors = (findCeph(view)?.monitors ?? []).flatMap(({ nodeId }) => view.nodes.get(nodeId) ?? []);
  const nodes = monitors.filter((node) => isResponsive(node) && node.info?.ceph?.slowdown !== undefined);
  return { factor: Math.min(MAX_SLOWDOWN, Math.max(1, ...nodes.map(({ info }) => info!.ceph!.slowdown!))), nodes };
}

/** How long after a node's last heartbeat the storage may be unable to fence its VMs. 0 on fast disks, where it is ready before the proof. */
export function getStorageFailoverMs(view: Pick<View, "ceph" | "nodes">): number {
  const { factor } = findSlowdown(view);
  return factor === 1 ? 0 : factor * FAILOVER_MS;
}

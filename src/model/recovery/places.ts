/** Where the state expects each record, and which node maintains it. Pure. */
import { chooseNode, hasPool, listNodes } from "../node/choose.ts";
import { isResponsive } from "../node/node.ts";
import { listPersistentPools } from "../placement/constraints.ts";
import { getPoolDriver } from "../pool/drivers.ts";
import { findPoolByName, isPoolAllowedOn, type Pool } from "../pool/pool.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { type Volume, volumeNodeId } from "../volume/volume.ts";
import type { PoolRecord } from "./records.ts";
import { findReview, type Place, toPlaceKey } from "./review.ts";
import { sortedRows } from "../resource.ts";
import { isSuperseded } from "./supersession.ts";

export function keepsRecords(pool: Pool): boolean {
  return !getPoolDriver(pool).hasForeignVolumes;
}

export function toPlace(pool: Pool, nodeId: string): Place {
  return { poolId: pool.id, nodeId: pool.shared ? null : nodeId };
}

/** The one node that maintains the records of a shared pool. */
export function findRecorderId({ nodes }: Pick<View, "nodes">, pool: Pool): string | undefined {
  const where = ({ id }: { id: string }): boolean => isPoolAllowedOn(pool, id);
  return chooseNode(nodes.values(), { state: "responsive", role: "host", poolIds: [pool.id], where })?.id;
}

/** The places that some node can read now. */
export function listReachablePlaces({ nodes, pools }: Pick<View, "nodes" | "pools">): Place[] {
  const responsive = [...nodes.values()].filter(isResponsive);
  return sortedRows(pools)
    .filter((pool) => keepsRecords(pool) && !isSuperseded(pool))
    .flatMap((pool) => {
      const readers = responsive.filter((node) => isPoolAllowedOn(pool, node.id) && hasPool(node, pool.id));
      return readers.slice(0, pool.shared ? 1 : undefined).map(({ id }) => toPlace(pool, id));
    });
}

/** None for a local pool whose node has not been chosen yet. */
export function listPlaces(view: Pick<View, "pools" | "poolIdByName">, poolNames: readonly string[], nodeId: string | null): Place[] {
  return [...new Set(poolNames)].flatMap((name) => {
    const pool = findPoolByName(view, name);
    return pool === undefined || !keepsRecords(pool) || (!pool.shared && nodeId === null) ? [] : toPlace(pool, nodeId ?? "");
  });
}

export function listVmPlaces(view: View, vm: Vm): Place[] {
  return listPlaces(view, listDefinitions(vm).flatMap(listPersistentPools), vm.claim?.nodeId ?? vm.homeNodeId);
}

export function listVolumePlaces(view: View, volume: Volume): Place[] {
  return listPlaces(view, [volume.pool], volumeNodeId(view, volume));
}

export function findVmOrTrashed({ vms, trash }: Pick<View, "vms" | "trash">, id: string): Vm | undefined {
  return vms.get(id) ?? trash.get(id)?.vm;
}

export function listRecordPlaces(view: View, { kind, id }: Pick<PoolRecord, "kind" | "id">): Place[] {
  if (kind === "vm") {
    const vm = findVmOrTrashed(view, id);
    return vm === undefined ? [] : listVmPlaces(view, vm);
  }
  const volumeIds = kind === "volume" ? [id] : (view.snapshots.get(id)?.disks.map(({ volumeId }) => volumeId) ?? []);
  return volumeIds.flatMap((volumeId) => view.volumes.get(volumeId) ?? []).flatMap((volume) => listVolumePlaces(view, volume));
}

export function isSamePlace(a: Place, b: Place): boolean {
  return a.poolId === b.poolId && a.nodeId === b.nodeId;
}

/** The places whose records have not been compared yet, also on nodes that are down. None outside a review. */
export function listUnsearchedPlaces(view: View): Place[] {
  const review = findReview(view);
  if (review === undefined) return [];
  const hosts = listNodes(view.nodes.values(), { state: "member", role: "host" });
  const places = sortedRows(view.pools)
    .filter(keepsRecords)
    .flatMap((pool) => {
      const users = hosts.filter(({ id }) => isPoolAllowedOn(pool, id));
      return users.slice(0, pool.shared ? 1 : undefined).map(({ id }) => toPlace(pool, id));
    });
  return places.filter((place) => !review.searched.includes(toPlaceKey(place)));
}

/** The places that a node can read, and whose records have not been compared yet. None outside a review. */
export function listAwaitedPlaces(view: View): Place[] {
  const review = findReview(view);
  return review === undefined ? [] : listReachablePlaces(view).filter((place) => !review.searched.includes(toPlaceKey(place)));
}

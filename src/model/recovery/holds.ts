/** Why the records keep a VM from starting. They can only hold it back: whatever they say takes effect once an admin has taken it over. Pure. */
import { formatList } from "../../base/text/words.ts";
import { listVmFirewalls } from "../network/firewall.ts";
import { nodeName } from "../node/name.ts";
import { isResponsive, listExcludedNodes } from "../node/node.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { listDataDisks } from "../volume/data-disks.ts";
import { isOmittedDisk } from "../volume/own-disk.ts";
import { diskVolumeId, type Volume } from "../volume/volume.ts";
import { isFileTaken, isOpen, listOpenDifferences } from "./compare.ts";
import { deriveRecord } from "./derive.ts";
import { listAwaitedPlaces, listPlaces, listUnsearchedPlaces, listVmPlaces } from "./places.ts";
import { toRecordName } from "./records.ts";
import { findReview, type Place, type Review, toPlaceKey } from "./review.ts";
import { isSuperseded } from "./supersession.ts";
import { listPersistentPools } from "../placement/constraints.ts";
import type { Pool } from "../pool/pool.ts";
import { isLocalPool } from "../volume/disk-transfer.ts";

export type Hold =
  /** The pools say something else about the VM or its disks, or nothing. */
  | { kind: "differs" }
  | { kind: "unsearched"; place: Place }
  /** It has no pool in which it could have left a record. */
  | { kind: "unconfirmable" }
  | { kind: "firewalls"; names: string[] }
  /** Another generation of the cluster is using this pool. */
  | { kind: "superseded"; pool: Pool };

/** The IDs of the volumes that its guest writes to. */
export function listWrittenVolumeIds(vm: Vm): string[] {
  const ids = listDefinitions(vm).flatMap((definition) => [
    ...listDataDisks(definition).map((disk) => diskVolumeId(vm.id, disk)),
    ...definition.disks.filter(isOmittedDisk).flatMap(({ sourceId }) => sourceId ?? []),
  ]);
  return [...new Set(ids)];
}

/** The names of the records that must agree with the state before the VM starts. */
export function listVmRecordNames(vm: Vm): string[] {
  return [toRecordName({ kind: "vm", id: vm.id }), ...listWrittenVolumeIds(vm).map((id) => toRecordName({ kind: "volume", id }))];
}

/** The firewalls that the VM had according to its record, and that do not apply to it now. */
export function listMissingFirewalls(view: Pick<View, "firewalls">, { awaitedFirewalls = [], definition }: Vm): string[] {
  return awaitedFirewalls.filter((name) => listVmFirewalls(view, definition).every((firewall) => firewall.name !== name));
}

/** Null if nothing does. */
export function findHold(view: View, vm: Vm): Hold | null {
  const pool = view.pools.values().find((one) => isSuperseded(one) && listDefinitions(vm).flatMap(listPersistentPools).includes(one.name));
  if (pool !== undefined) return { kind: "superseded", pool };
  const names = listMissingFirewalls(view, vm);
  if (names.length > 0) return { kind: "firewalls", names };
  if (view.differences.size > 0 && listVmRecordNames(vm).some((name) => isOpen(view, view.differences.get(name))))
    return { kind: "differs" };
  const review = findReview(view);
  // During a review, such a disk lacks its record too.
  if (review === undefined && hasTakenFile(view, vm)) return { kind: "differs" };
  return review !== undefined && vm.number < review.firstVmNumber ? findUnconfirmed(view, review, vm) : null;
}

/** True if the file of one of its disks has become another volume's. */
export function hasTakenFile(view: View, vm: Vm): boolean {
  return view.differences.size > 0 && listWrittenVolumes(view, vm).some((volume) => isFileTaken(view, volume));
}

export function listWrittenVolumes({ volumes }: View, vm: Vm): Volume[] {
  return listWrittenVolumeIds(vm).flatMap((id) => volumes.get(id) ?? []);
}

/** True if the VM may have newer disks on a node that has not been searched, although its own pools have nothing to show for that. */
export function mayHaveRunElsewhere(view: View, vm: Vm): boolean {
  const review = findReview(view);
  if (review === undefined || vm.number >= review.firstVmNumber || isConfirmed(view, vm)) return false;
  if (listReplicaPlaces(view, vm).some((place) => !review.searched.includes(toPlaceKey(place)))) return true;
  const isUnplaced = (vm.claim ?? vm.homeNodeId) === null && listPersistentPools(vm.definition).some((name) => isLocalPool(view, name));
  return isUnplaced && listUnsearchedPlaces(view).length > 0;
}

function isConfirmed({ differences }: View, { id }: Vm): boolean {
  return differences.get(toRecordName({ kind: "vm", id }))?.is === "settled";
}

function listReplicaPlaces(view: View, { id }: Vm): Place[] {
  if (!view.diskReplicas.has(id)) return [];
  const replicas = [...view.volumes.values()].filter(({ role }) => role.kind === "replica" && role.ownerId === id);
  return replicas.flatMap(({ pool, nodeId }) => listPlaces(view, [pool], nodeId));
}

/** Null unless the VM would be placed but for a hold. */
export function findPlacementHold(view: View, vm: Vm): Hold | null {
  return vm.state === "pending" || vm.state === "recovering" ? findHold(view, vm) : null;
}

function findUnconfirmed(view: View, { searched }: Review, vm: Vm): Hold | null {
  const own = listVmPlaces(view, vm);
  if (!isConfirmed(view, vm) && (own.length === 0 || deriveRecord(view, { kind: "vm", id: vm.id }) === null))
    return { kind: "unconfirmable" };
  const replicaPlaces = isConfirmed(view, vm) ? [] : listReplicaPlaces(view, vm);
  // It may have moved to any pool while its own node was down. One that no node can read must not keep every VM down.
  const place = [...own, ...replicaPlaces, ...listAwaitedPlaces(view)].find((one) => !searched.includes(toPlaceKey(one)));
  return place === undefined ? null : { kind: "unsearched", place };
}

export function describePlace(view: View, { poolId, nodeId }: Place): string {
  const pool = `pool ${view.pools.get(poolId)?.name ?? poolId}`;
  return nodeId === null ? pool : `${pool} on ${nodeName(view, nodeId)}`;
}

/** A phrase that follows "waiting for". */
export function describeHold(view: View, hold: Hold): string {
  switch (hold.kind) {
    case "differs":
      return "an admin, because the pools do not agree with the recovered state (see `roost recovery show`)";
    case "unsearched":
      return `the records in ${describePlace(view, hold.place)} to be compared with the recovered state (see \`roost recovery show\`)`;
    case "unconfirmable":
      return "an admin, because no pool can confirm that nothing has changed since the recovered state (see `roost recovery show`)";
    case "superseded":
      return `pool ${hold.pool.name}, which a later generation of this cluster is using (see \`roost doctor\`)`;
    case "firewalls":
      return `the firewalls from before the recovery (${formatList(hold.names)}; see \`roost recovery show\`)`;
  }
}

/** True if a review has nothing for an admin to decide. After a restore there are always the credentials. */
export function isReviewClean(view: View): boolean {
  if (findReview(view)?.cause !== "recovery" || listExcludedNodes(view).length > 0) return false;
  if (listAwaitedPlaces(view).length > 0 || listOpenDifferences(view).length > 0) return false;
  return view.vms.values().every((vm) => {
    if (vm.desired.power === "on" && mayHaveRunElsewhere(view, vm)) return false;
    const hold = vm.claim === null ? findHold(view, vm) : null;
    if (hold?.kind !== "unsearched") return hold?.kind !== "unconfirmable" || vm.desired.power === "off";
    // Its records are compared when its node returns.
    return hold.place.nodeId !== null && hold.place.nodeId === vm.homeNodeId && !isResponsive(view.nodes.get(vm.homeNodeId)!);
  });
}

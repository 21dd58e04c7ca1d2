/** What may become of a file that no row has in that place. Pure. */
import { hasInheritedVolumes } from "../pool/backing.ts";
import { findPoolByName } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { listHostDisks } from "../volume/host-disk.ts";
import { parseVmFileName } from "../volume/names.ts";
import { findInPlaceFile } from "../volume/own-disk.ts";
import { findAttachedVolume, type Volume } from "../volume/volume.ts";
import { isStranded } from "./removed-nodes.ts";
import type { NodeRemains } from "../node/remains.ts";

/**
 * Whether an orphan may become a volume although a VM expects a file with its name elsewhere. Without a recovery or a take-over, such a file in a
 * local pool may be part of a migration.
 */
export function canAdoptExpectedFile(
  view: View,
  { pool: poolName, name, nodeId }: { pool: string; name: string; nodeId: string },
): boolean {
  const pool = findPoolByName(view, poolName);
  if (view.cluster?.recoveredAtMs !== undefined) return true;
  if (pool?.shared === true) return hasInheritedVolumes(pool);
  const { migration, diskMove } = view.vms.get(parseVmFileName(name) ?? "") ?? {};
  const isInherited = ({ pools }: NodeRemains): boolean => pools.some(({ poolId, heirId }) => poolId === pool?.id && heirId === nodeId);
  const hasRow = [...view.volumes.values()].some((row) => row.pool === poolName && row.file === name);
  return !hasRow && (migration ?? diskMove) === undefined && [...view.nodeRemains.values()].some(isInherited);
}

/** False if a VM or a volume expects a file with this name, perhaps on another node. It may then be the only copy of data that is still wanted. */
export function isAdoptable(view: Pick<View, "volumes" | "vms" | "trash">, pool: string, file: string): boolean {
  const vmId = parseVmFileName(file) ?? "";
  // Several nodes can have an orphan with this name.
  const isWanted = (one: Volume): boolean =>
    one.pool === pool && one.file === file && (one.wasOrphan !== true || one.removed === undefined);
  return !view.vms.has(vmId) && !view.trash.has(vmId) && ![...view.volumes.values()].some(isWanted);
}

/**
 * The VM of a removed node whose disk has this file. That is the way back if the pool's marker was replaced before the cluster saw it. Only volumes
 * have names that no other data has, so the VM must not write to anything else that is local.
 */
export function findReclaimer(view: View, pool: string, file: string): Vm | undefined {
  const isOwner = ({ id, definition: { disks } }: Vm): boolean =>
    disks.some((disk) => disk.pool === pool && findAttachedVolume(view, id, disk)?.file === file);
  const writesInPlace = ({ definition }: Vm): boolean =>
    listHostDisks(definition).length > 0 ||
    definition.disks.some((disk) => !disk.readonly && findPoolByName(view, findInPlaceFile(disk)?.pool ?? "")?.shared === false);
  return [...view.vms.values()].find((vm) => isStranded(view, vm) && isOwner(vm) && !writesInPlace(vm));
}

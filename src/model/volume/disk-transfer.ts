/**
 * Disk moves and migrations with local disks (docs/design/volumes.md). Each copies disks to files with new names, and one command then
 * switches the volumes' rows to those files. Pure.
 */
import type { Node, PoolStatus } from "../node/node.ts";
import { findLocalPool } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../vm/vm.ts";
import type { DiskTransfer } from "../vm/records.ts";
import { findNvramHost, isNvram, listNvramDisks, listPossibleNvramDisks } from "./nvram.ts";
import { getSpaceLevel } from "../pool/pool.ts";
import { canRunAgain } from "../vm/trash.ts";
import { findAttachedVolume, findOwnerId, findVolumes, listAttachedVolumes, type Volume, volumeReference } from "./volume.ts";
import { listSharedDisks } from "./users.ts";
import { isOwnDisk } from "./own-disk.ts";
import { isHostDisk, listHostDisks, offersHostDisk } from "./host-disk.ts";

type PoolView = Pick<View, "pools" | "poolIdByName">;

export function isLocalPool({ pools, poolIdByName }: PoolView, name: string): boolean {
  return pools.get(poolIdByName.get(name) ?? "")?.shared === false;
}

/** The disks, and UEFI and TPM state, that a migration of the VM must copy. */
export function listLocalDisks(
  view: PoolView & Pick<View, "volumes">,
  { id, definition }: Pick<Vm, "id" | "definition">,
): DiskDefinition[] {
  const created = definition.disks.filter((disk) => isOwnDisk(disk) && findAttachedVolume(view, id, disk)?.state !== "planned");
  return [...created, ...(created.length === 0 ? [] : listNvramDisks(definition))].filter(({ pool }) => isLocalPool(view, pool));
}

/** The kernel and initrd that a live migration must copy, as `POOL/FILE`. */
export function listLocalBootFiles(view: PoolView, { boot }: VmDefinition): string[] {
  return [boot?.kernel, boot?.initrd].flatMap((file) => (file && isLocalPool(view, file.split("/", 1)[0]!) ? file : []));
}

/** True if a live migration copies the disk out of QEMU, and so rescues it. */
export function isCopiedByMigration(view: View, vm: Vm, target: string): boolean {
  return listLocalDisks(view, vm).some((disk) => disk.target === target && !isNvram(disk));
}

/** An upper bound for what a migration of the VM copies. Only the VM's node knows how much of each disk is allocated. */
export function sumLocalDiskBytes(view: PoolView & Pick<View, "volumes">, vm: Vm, pool?: string): number {
  return listLocalDisks(view, vm)
    .filter((disk) => (pool ?? disk.pool) === disk.pool)
    .reduce((sum, disk) => sum + (findAttachedVolume(view, vm.id, disk)?.sizeBytes ?? disk.sizeBytes ?? 0), 0);
}

/** Why the VM's local data cannot be copied to another node. Null if it can, or if there is none. */
export function findCopyBlocker(view: View, vm: Vm): string | null {
  const { name, disks } = vm.definition;
  const local = findLocalPool(view, vm.definition);
  if (local === null) return null;
  if (vm.memoryImage !== undefined) return `VM ${name} is suspended to pool ${local}, which is local to its node`;
  // The same path may be another disk elsewhere, so a VM leaves only a node that does not have the device.
  const device = listHostDisks(vm.definition).find(
    (path) => vm.claim !== null || offersHostDisk(view.nodes.get(vm.homeNodeId ?? ""), path),
  );
  if (device !== undefined) return `VM ${name} uses host block device ${device}, which is local to its node`;
  // A copy of a volume would have no row, and so no owner.
  const bootFile = listLocalBootFiles(view, vm.definition).find(
    (file) => vm.claim === null || findVolumes(view, file).some(({ role }) => role.kind !== "in-place"),
  );
  if (bootFile !== undefined)
    return `VM ${name} boots ${bootFile}, which is local to its node; only a live migration copies such a file, unless it is a volume`;
  const inPlace = findLocalPool(view, {
    ...vm.definition,
    boot: null,
    disks: disks.filter((disk) => !isOwnDisk(disk) && !isHostDisk(disk)),
  });
  if (inPlace !== null) return `VM ${name} uses a file directly from pool ${inPlace}, which is local to its node`;
  const [lent] = listSharedDisks(view, vm, canRunAgain).filter(({ volume }) => isLocalPool(view, volume.pool));
  if (lent !== undefined) {
    const where = lent.users.some(({ id }) => view.vms.has(id)) ? "" : " in the trash";
    return `${volumeReference(lent.volume)}, a local disk of VM ${name}, is in use by another VM${where}`;
  }
  if (vm.claim === null) return null;
  const readonly = listLocalDisks(view, vm).find((disk) => disk.readonly || disk.device === "cdrom" || disk.shareable === true);
  if (readonly !== undefined)
    return `local disk ${readonly.target} of VM ${name} is read-only or shareable, so only a cold migration can copy it`;
  return null;
}

/** A local volume that is attached to the VM but not to its guest. A live migration would leave it behind. */
export function findPendingLocalVolume(view: View, vm: Vm): Volume | undefined {
  if (vm.nextDefinition === undefined && vm.plugging === undefined) return undefined;
  const isPending = ({ id }: Volume): boolean => vm.definition.disks.every(({ volumeId }) => volumeId !== id);
  return listAttachedVolumes(view, vm).find((volume) => volume.state !== "planned" && isLocalPool(view, volume.pool) && isPending(volume));
}

/** A local file or host block device that the VM is yet to use in place. A live migration would leave it behind. */
export function findPendingLocalSource(view: PoolView, { definition, nextDefinition }: Vm): string | undefined {
  if (nextDefinition === undefined) return undefined;
  const isLocal = (disk: DiskDefinition): boolean =>
    !isOwnDisk(disk) && findLocalPool(view, { ...nextDefinition, boot: null, disks: [disk] }) !== null;
  const copied = listLocalBootFiles(view, definition);
  return nextDefinition.disks.find(isLocal)?.source ?? listLocalBootFiles(view, nextDefinition).find((file) => !copied.includes(file));
}

/** The VM as the placement checks must see it when its local disks come along. */
export function withoutHomeNode(view: View, vm: Vm): Vm {
  return findCopyBlocker(view, vm) === null ? { ...vm, homeNodeId: null } : vm;
}

/**
 * A pool on the node that cannot take the VM's local disks.
 * @param need `any`: the pool is full already. `all`: it would be if the disks were fully allocated.
 */
export function findPoolWithoutSpace(view: View, vm: Vm, node: Node, need: "any" | "all"): string | undefined {
  const isFull = (status: PoolStatus, bytes: number): boolean =>
    getSpaceLevel({ ...status, freeBytes: status.freeBytes - bytes }) === "full";
  return listLocalDisks(view, vm).find(({ pool }) => {
    const status = node.info?.pools.find(({ poolId }) => poolId === view.poolIdByName.get(pool));
    return status?.available === true && isFull(status, need === "all" ? sumLocalDiskBytes(view, vm, pool) : 0);
  })?.pool;
}

/**
 * The definition once these disks, or UEFI and TPM state, are in the pools that `pools` gives by target. State that is not among them stays where it
 * is, because QEMU and swtpm cannot switch to another file. A disk that was used in place becomes the VM's own.
 */
export function withMovedDisks(definition: VmDefinition, pools: ReadonlyMap<string, string>): VmDefinition {
  const first = findNvramHost(definition.disks);
  // State that is in another pool already stays there, even while the VM does not use it.
  const nvram = first?.nvramPool === undefined ? listNvramDisks(definition) : listPossibleNvramDisks(definition.disks);
  // UEFI and TPM state share a pool. If only one of them was copied, the other has no file yet.
  const nvramPool = nvram.flatMap(({ target }) => pools.get(target) ?? [])[0] ?? nvram[0]?.pool;
  const takeOver = ({ sourceId: _, ...disk }: DiskDefinition): DiskDefinition => ({ ...disk, source: null, clone: true });
  const owned = definition.disks.map((disk) => (isOwnDisk(disk) || !pools.has(disk.target) ? disk : takeOver(disk)));
  const host = findNvramHost(owned);
  const disks = owned.map((before): DiskDefinition => {
    if (!isOwnDisk(before)) return before;
    const { nvramPool: _, ...disk } = before;
    const pool = pools.get(disk.target) ?? disk.pool;
    return { ...disk, pool, ...(before === host && nvramPool !== undefined && nvramPool !== pool && { nvramPool }) };
  });
  return { ...definition, disks };
}

/** Pairs each transfer with its disk and the row of its new file. */
export function resolveTransfers(
  { volumes }: { volumes: Pick<View["volumes"], "get"> },
  { definition }: Pick<Vm, "definition">,
  copies: readonly DiskTransfer[],
): { disk: DiskDefinition; copy: Volume }[] {
  const disks = [...definition.disks, ...listPossibleNvramDisks(definition.disks)];
  return copies.flatMap(({ target, copyId }) => {
    const disk = disks.find((one) => one.target === target);
    const copy = volumes.get(copyId);
    return disk === undefined || copy?.state !== "making" ? [] : [{ disk, copy }];
  });
}

/** The VM and the volume rows as they will be after the handover of its migration, for the target to prepare its disks. */
export function previewHandover(view: Pick<View, "volumes">, vm: Vm): { vm: Vm; view: Pick<View, "volumes"> } {
  const transfers = resolveTransfers(view, vm, vm.migration?.copies ?? []);
  if (transfers.length === 0) return { vm, view };
  const volumes = new Map(view.volumes);
  for (const { copy } of transfers) {
    const id = findOwnerId(copy, "copy") ?? copy.id;
    volumes.set(id, { ...(volumes.get(id) ?? copy), id, vmId: vm.id, pool: copy.pool, file: copy.file });
  }
  const pools = new Map(transfers.map(({ disk, copy }) => [disk.target, copy.pool]));
  return { vm: { ...vm, definition: withMovedDisks(vm.definition, pools) }, view: { volumes } };
}

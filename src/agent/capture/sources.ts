/** Finds the volumes that a capture reads. */
import { notFound, precondition } from "../../base/errors.ts";
import { isNvram, isUefiVariables, listNvramDisks } from "../../model/volume/nvram.ts";
import { diskFileName, mustExist } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { ReadableDisk } from "../../storage/copy/disk-reader.ts";
import { parseVolumeReference } from "../../storage/names.ts";
import type { AttachRequest, StoragePool } from "../../storage/pool.ts";
import { diskLostError, type Pools, requireNotEmptied, requirePool, vmOwner } from "../vm/disks/disks.ts";

/** A disk and the volume that holds its content. */
export interface Source extends ReadableDisk {
  disk: DiskDefinition;
  pool: StoragePool;
  name: string;
}

/** A disk that the VM will get at its next start. It has no volume yet, so its content is that of its image, or all zeros. */
export interface PlannedSource {
  disk: DiskDefinition;
  image: Source | null;
}

/** Throws `not-found` for a target that is not one of the VM's own disks. */
export function selectDisks({ definition }: Vm, targets: readonly string[] | undefined): DiskDefinition[] {
  const all = [...definition.disks.filter(isOwnDisk), ...listNvramDisks(definition)];
  const unknown = targets?.find((target) => !all.some((disk) => disk.target === target));
  if (unknown !== undefined) throw notFound(`disk of VM ${definition.name}`, unknown);
  return all.filter(({ target }) => targets?.includes(target) ?? true);
}

/** Throws DiskLostError if a volume that once existed is missing. */
export async function findSources(
  view: View,
  vm: Vm,
  disks: readonly DiskDefinition[],
  pools: Pools,
): Promise<{ sources: Source[]; planned: PlannedSource[] }> {
  const sources: Source[] = [];
  const planned: PlannedSource[] = [];
  for (const disk of disks) {
    const pool = requirePool(pools, disk.pool, `VM ${vm.definition.name}, disk ${disk.target}`);
    const name = diskFileName(view, vm.id, disk);
    // A running VM is read through QEMU, which follows an external snapshot.
    const source = await openSource(disk, pool, name, { format: disk.format, mayBeBase: vm.claim !== null });
    if (source !== null) requireNotEmptied(view, vm, source, source.sizeBytes);
    // A copy of an empty file could never be restored.
    if (source !== null && (source.sizeBytes > 0 || disk.type === "swap")) sources.push(source);
    else if (await wasCreated(view, vm, { disk, pool, name })) throw diskLostError(vm, { disk, pool, name });
    else if (!isNvram(disk)) planned.push({ disk, image: await openImage(vm, disk, pools) });
  }
  return { sources, planned };
}

async function openSource(
  disk: DiskDefinition,
  pool: StoragePool,
  name: string,
  want: Pick<AttachRequest, "format" | "mayBeBase">,
): Promise<Source | null> {
  const info = await pool.stat(name);
  if (info === null) return null;
  return { disk, pool, name, sizeBytes: info.sizeBytes, location: await pool.attach(name, { ...want, exclusive: false }) };
}

/** Follows `prepareDisks`, which recreates lost UEFI variables but no other volume. */
async function wasCreated(view: View, vm: Vm, { disk, pool, name }: Pick<Source, "disk" | "pool" | "name">): Promise<boolean> {
  if (vm.claim !== null) return true;
  if (vm.givenUp?.includes(disk.target) === true || isUefiVariables(disk)) return false;
  if (mustExist(view, vm, disk)) return true;
  return vm.generation > 0 && (await pool.marks.read(vmOwner(vm.id), vm.generation))?.volumes.includes(name) === true;
}

async function openImage({ definition }: Vm, disk: DiskDefinition, pools: Pools): Promise<Source | null> {
  if (disk.source === null && disk.sizeBytes !== null) return null;
  const reference = disk.source === null ? null : parseVolumeReference(disk.source);
  const pool = pools.get(reference?.pool ?? "");
  const image =
    reference === null || pool === undefined ? null : await openSource(disk, pool, reference.file, { format: null, mayBeBase: true });
  if (image !== null && image.sizeBytes > 0) return image;
  const hint = `start the VM once with \`roost vm start ${definition.name}\``;
  throw precondition("disk-not-created", `disk ${disk.target} of VM ${definition.name} has not been created yet`, hint);
}

/** Finds the volumes that a capture reads. */
import { notFound, precondition } from "../../base/errors.ts";
import { isBackedUp } from "../../model/backup/contents.ts";
import type { CaptureRequest } from "./contract.ts";
import { isNvram, isUefiVariables, listNvramDisks } from "../../model/volume/nvram.ts";
import { mustExist, isGivenUp } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { ReadableDisk } from "../../storage/copy/disk-reader.ts";
import { parseVolumeReference } from "../../storage/names.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { type Pools, requirePool } from "../vm/disks/disks.ts";
import { expectDisk, type ExpectedFile, expectSource, getNodeId } from "../../model/volume/expected-file.ts";
import { openVolume } from "../../storage/open-volume.ts";
import { diskLostError, toDiskError } from "../vm/disks/errors.ts";
import { vmOwner } from "../../model/volume/names.ts";

/** A disk and the volume that holds its content. */
export interface PoolSource extends ReadableDisk {
  disk: DiskDefinition;
  pool: StoragePool;
  name: string;
  expected: ExpectedFile;
}

/** A host block device has no pool, so its scratch file is in another. */
export type Source = PoolSource | (Omit<PoolSource, "pool" | "expected"> & { pool: null; scratchPool: StoragePool });

/** A disk that the VM will get at its next start. It has no volume yet, so its content is that of its image, or all zeros. */
export interface PlannedSource {
  disk: DiskDefinition;
  image: Source | null;
}

/** Throws `not-found` for a target that is not one of the VM's own disks. */
export function selectDisks({ definition }: Vm, { targets, isBackup }: Pick<CaptureRequest, "targets" | "isBackup">): DiskDefinition[] {
  const all = [...definition.disks.filter(isBackup === true ? isBackedUp : isOwnDisk), ...listNvramDisks(definition)];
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
    const expected = expectDisk(view, vm, disk);
    const name = expected.file;
    // A running VM is read through QEMU, which follows an external snapshot.
    const source = await openSource(disk, pool, expected, vm.claim !== null).catch(async (error: unknown) => {
      // The next start replaces an empty file that nobody needs.
      if ((await pool.stat(name))?.sizeBytes === 0 && !(await wasCreated(view, vm, { disk, pool, name }))) return null;
      throw toDiskError(vm, { disk, pool, name }, error);
    });
    if (source !== null) sources.push(source);
    else if (await wasCreated(view, vm, { disk, pool, name })) throw diskLostError(vm, { disk, pool, name });
    else if (!isNvram(disk)) planned.push({ disk, image: await openImage(view, vm, disk, pools) });
  }
  return { sources, planned };
}

export async function openSource(
  disk: DiskDefinition,
  pool: StoragePool,
  expected: ExpectedFile,
  mayBeBase: boolean,
): Promise<PoolSource | null> {
  if ((await pool.stat(expected.file)) === null) return null;
  return { disk, pool, name: expected.file, expected, ...(await openVolume(pool, expected, { exclusive: false, mayBeBase })) };
}

/** Follows `prepareDisks`, which recreates lost UEFI variables but no other volume. */
async function wasCreated(view: View, vm: Vm, { disk, pool, name }: Pick<PoolSource, "disk" | "pool" | "name">): Promise<boolean> {
  if (vm.claim !== null) return true;
  if (isGivenUp(view, vm, disk) || isUefiVariables(disk)) return false;
  if (mustExist(view, vm, disk)) return true;
  return vm.generation > 0 && (await pool.marks.read(vmOwner(vm.id), vm.generation))?.volumes.includes(name) === true;
}

async function openImage(view: View, vm: Vm, disk: DiskDefinition, pools: Pools): Promise<Source | null> {
  const { definition } = vm;
  if (disk.source === null && disk.sizeBytes !== null) return null;
  const pool = disk.source === null ? undefined : pools.get(parseVolumeReference(disk.source).pool);
  const expected = expectSource(view, disk.source ?? "", getNodeId(vm));
  const image = pool && (await openSource(disk, pool, expected, expected.measured?.overlay === undefined));
  if (image) return image;
  const hint = `start the VM once with \`roost vm start ${definition.name}\``;
  throw precondition("disk-not-created", `disk ${disk.target} of VM ${definition.name} has not been created yet`, hint);
}

/** The volumes of a running VM, and the copies that QEMU mirrors them to. */
import { ANY_OPERATIONAL, ignore } from "../../../base/failures.ts";
import type { View } from "../../../model/view.ts";
import type { DiskDefinition, Vm } from "../../../model/vm/vm.ts";
import { expectDisk, expectVolume } from "../../../model/volume/expected-file.ts";
import { locateDisk, type Volume } from "../../../model/volume/volume.ts";
import { openVolume, verifyVolume, VolumeDamagedError } from "../../../storage/open-volume.ts";
import type { Hypervisor } from "../../hypervisor.ts";
import { type Pools } from "./disks.ts";
import { toDiskError } from "./errors.ts";
import type { DomainRef } from "../../../hypervisor/driver.ts";
import { hasFiles } from "../../../model/pool/pool.ts";
import { formatDiskAddress } from "../../../model/volume/disk.ts";
import type { CallOptions, StoragePool, VolumeLocation } from "../../../storage/pool.ts";
import { vmOwner } from "../../../model/volume/names.ts";

export interface Host {
  view: () => Pick<View, "volumes">;
  pools: Pools;
  hypervisor: Pick<Hypervisor, "detachedDisks">;
}

/**
 * QEMU reads zeros beyond the end of a file that was cut short, and a mirror would copy those. This passes if the pool is down, or its file is not
 * the one that QEMU has, because a mirror is then the only way to save the disk.
 */
export async function verifyOpenDisk({ view, pools, hypervisor }: Host, vm: Vm, disk: DiskDefinition): Promise<void> {
  const { pool: poolName, file: name } = locateDisk(view(), vm.id, disk);
  const pool = pools.get(poolName);
  if (pool === undefined) return;
  const damage = await verifyVolume(pool, expectDisk(view(), vm, disk))
    .catch((error: unknown) => (error instanceof VolumeDamagedError ? error : Promise.reject(error)))
    .catch(ignore(ANY_OPERATIONAL));
  if (!(damage instanceof VolumeDamagedError)) return;
  const detached = await hypervisor.detachedDisks({ vmId: vm.id, generation: vm.claim?.generation ?? 0 });
  if (!detached.some(({ target }) => target === disk.target)) throw toDiskError(vm, { disk, pool, name }, damage);
}

/** Checks a running VM's volume before it is enlarged, and enlarges it if its hypervisor cannot. */
export async function growDiskInUse(
  view: Pick<View, "volumes">,
  vm: Vm,
  pools: Pools,
  { target, sizeBytes }: { target: string; sizeBytes: number },
): Promise<void> {
  const disk = vm.definition.disks.find((one) => one.target === target);
  const pool = pools.get(disk?.pool ?? "");
  if (disk === undefined || pool === undefined) return;
  const expected = expectDisk(view, vm, disk);
  await verifyVolume(pool, expected);
  await pool.growInUse?.(expected.file, sizeBytes);
}

/** Attaches a file that QEMU fills during a live disk move or a live migration. */
export async function attachCopy(pool: StoragePool, copy: Volume, ref: DomainRef, options?: CallOptions): Promise<VolumeLocation> {
  const holder = { owner: vmOwner(ref.vmId), generation: ref.generation };
  return (await openVolume(pool, expectVolume(copy), { exclusive: false, holder }, options)).location;
}

/** Implements `LocateCopy`. The guest is paused meanwhile, so it waits neither for a lock nor for a file system that may have failed. */
export async function locateCopy(pool: StoragePool, copy: Volume, ref: DomainRef): Promise<string | null> {
  if (hasFiles(pool.pool)) return null;
  const { location: found } = await openVolume(pool, expectVolume(copy), { exclusive: false, isLookup: true });
  // The address of a LUN depends on its holder.
  return formatDiskAddress(found.kind === "block" ? found : await attachCopy(pool, copy, ref));
}

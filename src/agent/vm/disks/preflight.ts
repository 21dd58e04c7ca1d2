/** Checks whether a VM's disks could be prepared on this node, without creating anything. For creating and changing VMs. */
import { RoostError, type Violation } from "../../../base/errors.ts";
import { formatBytes, formatBytesExact } from "../../../base/units.ts";
import { vmFileName } from "../../../model/volume/names.ts";
import type { DiskDefinition, Vm } from "../../../model/vm/vm.ts";
import { parseVolumeReference } from "../../../storage/names.ts";
import type { CallOptions, StoragePool } from "../../../storage/pool.ts";
import { type ExpectedFiles, type Pools, planVolumes } from "./disks.ts";
import { toViolation } from "./violations.ts";
import { getSpaceLevel } from "../../../model/pool/pool.ts";
import { isNvram } from "../../../model/volume/nvram.ts";
import type { View } from "../../../model/view.ts";
import { type ExpectedFile, expectNewFile, expectSource } from "../../../model/volume/expected-file.ts";
import { findInPlaceFile } from "../../../model/volume/own-disk.ts";

/**
 * Returns the validation errors of each VM, in order. The VMs are checked together, so space that one copy uses is unavailable to the next.
 * @throws RoostError for pool errors and transient ones
 */
export async function checkDisks(
  view: Pick<View, "volumes">,
  nodeId: string,
  vms: readonly Pick<Vm, "id" | "definition">[],
  pools: Pools,
  options?: CallOptions,
): Promise<Violation[][]> {
  const free = new Map<StoragePool, number>();
  const violations: Violation[][] = [];
  for (const { id, definition } of vms) {
    const source = (reference: string): ExpectedFile => expectSource(view, reference, nodeId);
    // The volumes have no rows yet, so any unused name will do.
    const disk = (one: DiskDefinition): ExpectedFile => expectNewFile(findInPlaceFile(one)?.file ?? vmFileName(id, one), one.format);
    violations.push(await validateVmDisks(view, definition, { disk, source }, pools, free, options));
  }
  return violations;
}

async function validateVmDisks(
  view: Pick<View, "volumes">,
  definition: Vm["definition"],
  files: ExpectedFiles,
  pools: Pools,
  free: Map<StoragePool, number>,
  options: CallOptions | undefined,
): Promise<Violation[]> {
  const violations: Violation[] = [];
  const plans = await planVolumes(definition, files, pools, { ...options, isLookup: true }).then(
    ({ plans }) => plans,
    (error: unknown) => {
      if (!(error instanceof RoostError) || error.fault.kind !== "invalid") throw error;
      violations.push(...error.fault.violations);
      return [];
    },
  );
  for (const { disk, field, pool, source } of plans) {
    const saved = disk.save === undefined || disk.save === disk.source ? null : parseVolumeReference(disk.save);
    if (saved !== null && (await pools.get(saved.pool)?.stat(saved.file)))
      violations.push({ field: `${field}.save`, message: `${disk.save} already exists, and only the disk's source may be overwritten` });
    const volume = view.volumes.get(disk.volumeId ?? "");
    const tooLarge = await checkAllocation(pool, disk, volume?.state === "ready" ? (volume.sizeBytes ?? 0) : 0, free, field);
    if (tooLarge !== null) violations.push(tooLarge);
    if (tooLarge !== null || disk.source === null || source === null) continue;
    const reference = parseVolumeReference(disk.source);
    const copied = await pools.get(reference.pool)?.stat(reference.file);
    if (copied === null || copied === undefined) continue;
    if (disk.sizeBytes !== null && disk.sizeBytes < copied.sizeBytes) {
      const message = `${formatBytesExact(disk.sizeBytes)} is smaller than the source ${disk.source} (${formatBytesExact(copied.sizeBytes)}); use at least that size, or omit it`;
      violations.push({ field: `${field}.size`, message });
    }
    // Otherwise its data is part of the space that has just been counted.
    if (computeAllocation(pool, disk, disk.sizeBytes) > 0) continue;
    const leftBytes = (free.get(pool) ?? (await measureFreeBytes(pool))) - copied.allocatedBytes;
    if (leftBytes >= 0) free.set(pool, leftBytes);
    else {
      const message = `copying ${disk.source} requires ${formatBytes(copied.allocatedBytes)}, but pool ${pool.pool.name} has only ${formatBytes(leftBytes + copied.allocatedBytes)} free`;
      violations.push({ field, message });
    }
  }
  return violations;
}

/**
 * Takes the space that the pool allocates for the disk out of `free`.
 * @param presentBytes the size of its volume, or 0 if that does not exist yet
 */
async function checkAllocation(
  pool: StoragePool,
  disk: DiskDefinition,
  presentBytes: number,
  free: Map<StoragePool, number>,
  field: string,
): Promise<Violation | null> {
  if (isNvram(disk) || (disk.sizeBytes ?? 0) <= presentBytes) return null;
  let bytes: number;
  try {
    bytes = computeAllocation(pool, disk, disk.sizeBytes) - computeAllocation(pool, disk, presentBytes);
  } catch (error) {
    return toViolation(field, error) ?? Promise.reject(error as Error);
  }
  if (bytes === 0) return null;
  const space = { ...(await pool.status()), freeBytes: free.get(pool) ?? (await measureFreeBytes(pool)) };
  const freeBytes = space.freeBytes - bytes;
  // Only a volume that exists may take the pool's reserve.
  if (presentBytes > 0 ? freeBytes >= 0 : getSpaceLevel({ ...space, freeBytes }) !== "full") {
    free.set(pool, freeBytes);
    return null;
  }
  const reserve = freeBytes < 0 ? "" : ", and its last 5% is reserved";
  const message = `requires ${formatBytes(bytes)}${presentBytes > 0 ? " more" : ""}, but pool ${pool.pool.name} has only ${formatBytes(space.freeBytes)} free${reserve}`;
  return { field: `${field}.size`, message };
}

function computeAllocation(pool: StoragePool, { format, policy }: DiskDefinition, sizeBytes: number | null): number {
  return sizeBytes ? (pool.computeAllocation?.({ format, policy, sizeBytes }) ?? 0) : 0;
}

/** Some file servers report no size, and neither does Ceph for a new pool. Such a pool is not full, and the copy itself fails if it does not fit. */
async function measureFreeBytes(pool: StoragePool): Promise<number> {
  const { totalBytes, freeBytes } = await pool.status();
  return totalBytes === 0 ? Infinity : freeBytes;
}

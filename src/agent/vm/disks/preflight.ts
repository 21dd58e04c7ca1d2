/** Checks whether a VM's disks could be prepared on this node, without creating anything. For `roost vm create --dry-run`. */
import { RoostError, type Violation } from "../../../base/errors.ts";
import { formatBytes, formatBytesExact } from "../../../base/units.ts";
import { vmFileName } from "../../../model/volume/names.ts";
import type { DiskDefinition, Vm } from "../../../model/vm/vm.ts";
import { parseVolumeReference } from "../../../storage/names.ts";
import type { CallOptions, StoragePool } from "../../../storage/pool.ts";
import { type ExpectedFiles, type Pools, planVolumes } from "./disks.ts";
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
    violations.push(await validateVmDisks(definition, { disk, source }, pools, free, options));
  }
  return violations;
}

async function validateVmDisks(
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
    if (disk.source === null || source === null) continue; // an empty disk takes its space only as it is written
    const reference = parseVolumeReference(disk.source);
    const copied = await pools.get(reference.pool)?.stat(reference.file);
    if (copied === null || copied === undefined) continue;
    if (disk.sizeBytes !== null && disk.sizeBytes < copied.sizeBytes) {
      const message = `${formatBytesExact(disk.sizeBytes)} is smaller than the source ${disk.source} (${formatBytesExact(copied.sizeBytes)}); use at least that size, or omit it`;
      violations.push({ field: `${field}.size`, message });
    }
    const leftBytes = (free.get(pool) ?? (await measureFreeBytes(pool))) - copied.allocatedBytes;
    if (leftBytes >= 0) free.set(pool, leftBytes);
    else {
      const message = `copying ${disk.source} requires ${formatBytes(copied.allocatedBytes)}, but pool ${pool.pool.name} has only ${formatBytes(leftBytes + copied.allocatedBytes)} free`;
      violations.push({ field, message });
    }
  }
  return violations;
}

/** Some file servers report no size, and neither does Ceph for a new pool. Such a pool is not full, and the copy itself fails if it does not fit. */
async function measureFreeBytes(pool: StoragePool): Promise<number> {
  const { totalBytes, freeBytes } = await pool.status();
  return totalBytes === 0 ? Infinity : freeBytes;
}

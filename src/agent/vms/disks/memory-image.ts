/** The file that holds the memory of a suspended VM. */
import { RoostError } from "../../../base/errors.ts";
import { formatBytes } from "../../../base/units.ts";
import { formatPoolSpace, getSpaceLevel } from "../../../model/storage/pool.ts";
import type { Volume } from "../../../model/storage/volume.ts";
import type { View } from "../../../model/view.ts";
import type { Vm } from "../../../model/vm/vm.ts";
import type { CallOptions, StoragePool } from "../../../storage/pool.ts";
import { type Pools, requirePool } from "./disks.ts";

/** The hypervisor replaces the content. The pool only provides a file that other users cannot read. */
const PLACEHOLDER = { format: "raw", sizeBytes: 512 } as const;

/** Creates an empty image in place of any earlier attempt, and returns its path. Throws `exhausted` if the VM's memory might not fit. */
export async function createMemoryImage(view: Pick<View, "volumes">, vm: Vm, pools: Pools, options: CallOptions): Promise<string> {
  const [{ file, sizeBytes }, pool] = requireImageVolume(view, vm, pools);
  await pool.delete(file, options);
  const space = await pool.status();
  const neededBytes = sizeBytes ?? 0;
  if (space.available && getSpaceLevel({ ...space, freeBytes: space.freeBytes - neededBytes }) === "full")
    throw new RoostError(
      {
        kind: "exhausted",
        reason: `pool ${pool.pool.name} is ${formatPoolSpace(space)}, and the VM's memory needs up to ${formatBytes(neededBytes)}`,
      },
      "free up space (see `roost trash list` and `roost trash empty`)",
    );
  await pool.create(file, PLACEHOLDER, options);
  return await pool.file(file);
}

/** Returns the path of the VM's image, or null if the file does not exist. */
export async function findMemoryImage(view: Pick<View, "volumes">, vm: Vm, pools: Pools): Promise<string | null> {
  const [{ file }, pool] = requireImageVolume(view, vm, pools);
  return (await pool.stat(file)) === null ? null : await pool.file(file);
}

function requireImageVolume({ volumes }: Pick<View, "volumes">, vm: Vm, pools: Pools): [Volume, StoragePool] {
  const what = `the saved memory of VM ${vm.definition.name}`;
  const volume = volumes.get(vm.memoryImage?.volumeId ?? "");
  if (volume === undefined) throw new RoostError({ kind: "conflict", reason: `${what} was discarded` });
  return [volume, requirePool(pools, volume.pool, what)];
}

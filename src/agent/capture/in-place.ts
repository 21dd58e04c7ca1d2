/** What a backup needs for the disks that a VM uses in place: files in pools, and host block devices. */
import { precondition, type RoostError } from "../../base/errors.ts";
import type { View } from "../../model/view.ts";
import { type DiskDefinition, listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { expectDisk } from "../../model/volume/expected-file.ts";
import { isHostDisk, isStableDevicePath } from "../../model/volume/host-disk.ts";
import { findInPlaceFile, isOmittedDisk } from "../../model/volume/own-disk.ts";
import { findVmNodeId } from "../../model/volume/sources.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { requirePool } from "../vm/disks/disks.ts";
import { attachHostDisk, readDeviceBytes } from "../vm/disks/host-disks.ts";
import type { CaptureContext } from "./context.ts";
import { openSource, type Source } from "./sources.ts";

/** Unlike a disk of the VM's own, it is never created, so it must exist. */
export async function openInPlace(context: CaptureContext, disk: DiskDefinition): Promise<Source> {
  const { vm } = context;
  const file = findInPlaceFile(disk);
  if (file === null) return await openHostDisk(context, disk);
  const what = `disk ${disk.target} of VM ${vm.definition.name}`;
  const pool = requirePool(await context.pools(), file.pool, what);
  // A running VM is read through QEMU, which follows an external snapshot.
  const source = await openSource(disk, pool, expectDisk(context.store.view(), vm, disk), vm.claim !== null);
  if (source !== null) return source;
  throw precondition("disk-lost", `${what} is missing: ${disk.source} no longer exists`, "put the file back, or restore a backup");
}

async function openHostDisk(context: CaptureContext, disk: DiskDefinition): Promise<Source> {
  const { blockDevices = "", store } = context;
  const name = disk.source ?? "";
  const location = await attachHostDisk(disk, { blockDevices, cephDisks: store.view().cephDisks });
  return { disk, pool: null, scratchPool: await chooseScratchPool(context), name, location, sizeBytes: await readDeviceBytes(name) };
}

/** That of another disk of the VM, or else any that works. */
async function chooseScratchPool({ vm, pools }: CaptureContext): Promise<StoragePool> {
  const all = await pools();
  for (const pool of [...vm.definition.disks.flatMap((disk) => all.get(disk.pool) ?? []), ...all.values()])
    if ((pool.staging ?? pool).files !== undefined && (await pool.status()).available) return pool;
  throw precondition("pool-missing", "this node has no pool for the scratch file of a host block device", "see `roost pool list`");
}

/** A capture sees only the writes of its own VM, so those of another would mix two instants. */
export function checkSoleWriter(view: View, vm: Vm, disks: readonly DiskDefinition[]): RoostError | null {
  for (const disk of disks.filter(({ shareable }) => shareable === true)) {
    const { target, source } = disk;
    // Several hosts can reach one LUN, and then have the same stable path for it.
    const isLocal = isHostDisk(disk) ? !isStableDevicePath(source!) : isLocalPool(view, findInPlaceFile(disk)?.pool ?? "");
    const isSameData = (one: DiskDefinition): boolean => (one.sourceId ?? one.source) === (disk.sourceId ?? source);
    const writes = (other: Vm): boolean =>
      (!isLocal || findVmNodeId(other) === findVmNodeId(vm)) &&
      listDefinitions(other).some((one) => one.disks.filter(isOmittedDisk).some(isSameData));
    if (![...view.vms.values()].some((other) => other.id !== vm.id && other.claim !== null && writes(other))) continue;
    const { name } = vm.definition;
    const hint = `stop the other VMs during the backup, or leave the disk out with \`roost vm set ${name} --set-disk ${target},backup=false\``;
    return precondition("volume-in-use", `cannot back up disk ${target} of VM ${name}, because another VM is writing to ${source}`, hint);
  }
  return null;
}

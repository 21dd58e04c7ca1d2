/**
 * A SAN has no lock that keeps a second VM from writing to a LUN, so the state must. Other block devices are treated alike, and so are the files
 * of a VM that does not run on QEMU.
 */
import { precondition } from "../../base/errors.ts";
import { type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { findPoolByName, isForeignSource } from "../../model/pool/pool.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { listAttachedVolumes, needsSource, volumeReference } from "../../model/volume/volume.ts";
import { requireSourcesFree } from "../volume/in-place.ts";
import { describeOtherVm } from "../../model/access/vdc.ts";
import { listArrivingDisks, listWriters } from "../volume/file-owners.ts";
import { getHypervisor } from "../../model/placement/hypervisor.ts";
import { DEFAULT_HYPERVISOR } from "../../model/vm/fields.ts";

/**
 * Call it wherever a VM gets disks.
 * @param wanted with only the disks that use their source in place, or have yet to copy it
 */
export function requireBlockDevicesFree(tx: Transaction, vmId: string, wanted: VmDefinition): void {
  requireSourcesFree(tx, vmId, wanted.disks);
  if (!locksFiles(wanted)) requireOwnDisksUnshared(tx, vmId, wanted);
  for (const disk of wanted.disks) if (disk.source !== null) requireSourceFree(tx, vmId, wanted, disk);
}

function requireSourceFree(tx: Transaction, vmId: string, wanted: VmDefinition, disk: DiskDefinition): void {
  const source = disk.source ?? "";
  const hasLock =
    locksFiles(wanted) && !isHostDisk(disk) && getPoolDriver(findPoolByName(tx.state, source.split("/")[0]!)).hasLocks === true;
  const isUnguarded = (other: Vm): boolean => !hasLock || !listDefinitions(other).every(locksFiles);
  const owner = listOwners(tx, source).find(isUnguarded);
  if (owner !== undefined) {
    const hint = "detach the volume first, or clone it and attach the clone";
    throw precondition("device-in-use", `the volume ${source} is already used by ${describeOtherVm(owner, wanted)}`, hint);
  }
  // Thousands of VMs may name the same image.
  if (hasLock && !writesInPlace(disk) && !mayHaveUnlockedWriter(tx, source)) return;

  const isConflict = (other: DiskDefinition): boolean =>
    other.source === source && [disk, other].some(writesInPlace) && !(disk.shareable && other.shareable);
  // Through a raw disk, the guest could make the header of its qcow2 disk refer to any file on the host.
  const twin = locksFiles(wanted) ? undefined : wanted.disks.find((other) => other !== disk && isConflict(other));
  if (twin !== undefined)
    throw precondition("device-in-use", `disk ${disk.target} of VM ${wanted.name} is also its disk ${twin.target}`, "remove one of them");
  const user = listUsers(tx, source, isConflict).find((vm) => vm.id !== vmId && isUnguarded(vm));
  if (user !== undefined)
    throw precondition(
      "device-in-use",
      `the ${isHostDisk(disk) ? "host block device" : isForeignSource(tx.state, source) ? "LUN" : "volume"} ${source} is already used by ${describeOtherVm(user, wanted)}`,
      `remove the disk from that VM${isHostDisk(disk) ? "" : ", or make it shareable in both if the guests use a cluster file system"}`,
    );
}

/** `listWriters` does not know the VMs that this command has created. */
function mayHaveUnlockedWriter(tx: Transaction, source: string): boolean {
  return listWriters(tx, source).length > 0 || tx.writtenRows("vms").some(({ definition }) => !locksFiles(definition));
}

/** Another VM may have got one of them while this VM was still for QEMU. */
function requireOwnDisksUnshared(tx: Transaction, vmId: string, wanted: VmDefinition): void {
  const vm = tx.get("vms", vmId) ?? tx.state.trash.get(vmId)?.vm;
  for (const source of vm === undefined ? [] : listAttachedVolumes(tx.state, vm).map(volumeReference)) {
    const user = listUsers(tx, source, (disk) => disk.source === source).find(({ id }) => id !== vmId);
    if (user !== undefined)
      throw precondition(
        "device-in-use",
        `the volume ${source} is already used by ${describeOtherVm(user, wanted)}`,
        "remove the disk from that VM",
      );
  }
}

function listUsers(tx: Transaction, source: string, matches: (disk: DiskDefinition) => boolean): Vm[] {
  // A clone, rollback or restore changes the VM's disks only when it is complete.
  const arriving = listArrivingDisks(tx).flatMap(({ vmId, disk }) => (matches(disk) ? (tx.get("vms", vmId) ?? []) : []));
  return [...tx.find("vms", "bySourceFile", source).filter((vm) => listDisksNeedingSource(tx, vm).some(matches)), ...arriving];
}

/** Xen turns QEMU's image locks off, and another hypervisor knows nothing of them. */
function locksFiles(definition: VmDefinition): boolean {
  return getHypervisor(definition) === DEFAULT_HYPERVISOR;
}

function writesInPlace({ clone, readonly }: DiskDefinition): boolean {
  return !clone && !readonly;
}

/** A finished copy keeps naming its source, but no longer reads it. One that is being hot-plugged may count as written before it is finished. */
export function listDisksNeedingSource(tx: Transaction, vm: Vm): DiskDefinition[] {
  const isPlugged = ({ volumeId }: DiskDefinition): boolean => vm.definition.disks.some((disk) => disk.volumeId === volumeId);
  return listDefinitions(vm).flatMap(({ disks }) => disks.filter((disk) => !isPlugged(disk) || needsSource(tx.state, vm, disk)));
}

/** A VM writes to its own disks without naming them as a source. */
function listOwners(tx: Transaction, source: string): Vm[] {
  return tx
    .find("volumes", "byFile", source)
    .filter(({ role }) => role.kind !== "in-place")
    .flatMap(({ vmId }) => tx.get("vms", vmId ?? "") ?? tx.get("trash", vmId ?? "")?.vm ?? []);
}

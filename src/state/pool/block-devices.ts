/** A SAN has no lock that keeps a second VM from writing to a LUN, so the state must. Other block devices are treated alike. */
import { precondition } from "../../base/errors.ts";
import { FINISHED_STATES } from "../../model/task/task.ts";
import { type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { findPoolByName, isForeignSource } from "../../model/pool/pool.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { describeOtherVm } from "../../model/access/vdc.ts";
import { needsSource } from "../../model/volume/volume.ts";

/** Call it wherever a VM gets disks. */
export function requireBlockDevicesFree(tx: Transaction, vmId: string, wanted: VmDefinition): void {
  const present = tx.get("vms", vmId) ?? tx.state.trash.get(vmId)?.vm;
  const lacksLock = ({ source }: DiskDefinition): boolean =>
    getPoolDriver(findPoolByName(tx.state, source?.split("/")[0] ?? "")).hasLocks !== true;
  for (const disk of wanted.disks.filter((one) => isHostDisk(one) || lacksLock(one))) {
    if (!isExistingCopy(tx, vmId, disk)) requireUnattached(tx, disk.source ?? "", wanted);
    else if (present !== undefined && !needsSource(tx.state, present, disk)) continue;
    const isConflict = (other: DiskDefinition): boolean =>
      other.source === disk.source &&
      [disk, other].some(({ clone, readonly }) => !clone && !readonly) &&
      !(disk.shareable && other.shareable);
    // A clone, rollback or restore changes the VM's disks only when it is complete.
    const pendingIds = tx
      .rows("tasks", ({ state }) => !FINISHED_STATES.has(state))
      .flatMap(({ copy }) => (copy?.destination.kind === "vm" && copy.destination.disks.some(isConflict) ? copy.destination.vmId : []));
    const hasConflict = (vm: Vm): boolean =>
      listDefinitions(vm).some(({ disks }) => disks.some((other) => isConflict(other) && needsSource(tx.state, vm, other)));
    const [user] = tx.rows("vms", (vm) => vm.id !== vmId && (pendingIds.includes(vm.id) || hasConflict(vm)));
    if (user !== undefined)
      throw precondition(
        "device-in-use",
        `the ${isHostDisk(disk) ? "host block device" : isForeignSource(tx.state, disk.source) ? "LUN" : "volume"} ${disk.source} is already used by ${describeOtherVm(user, wanted)}`,
        `remove the disk from that VM${isHostDisk(disk) ? "" : ", or make it shareable in both if the guests use a cluster file system"}`,
      );
  }
}

/** Such a disk keeps naming its source, which may have been attached to a VM since. A definition need not repeat its volume's ID. */
function isExistingCopy(tx: Transaction, vmId: string, disk: DiskDefinition): boolean {
  const vm = tx.get("vms", vmId);
  const present = vm === undefined ? [] : listDefinitions(vm).flatMap(({ disks }) => disks);
  const isBound = ({ target, source, volumeId }: DiskDefinition): boolean =>
    target === disk.target && source === disk.source && volumeId !== undefined;
  return disk.clone && [disk, ...present].some(isBound);
}

/** A VM writes to its own disks without naming them as a source. */
function requireUnattached(tx: Transaction, source: string, wanted: VmDefinition): void {
  for (const { vmId, role } of tx.state.volumes.find("byFile", source)) {
    const owner = tx.get("vms", vmId ?? "") ?? tx.get("trash", vmId ?? "")?.vm;
    if (owner === undefined || role.kind === "in-place") continue;
    const hint = "detach the volume first, or clone it and attach the clone";
    throw precondition("device-in-use", `the volume ${source} is already used by ${describeOtherVm(owner, wanted)}`, hint);
  }
}

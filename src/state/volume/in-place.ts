/** Keeps the tasks on a volume, and its replication, apart from the VMs that use its file in place, whichever comes first. */
import { invalid, precondition, type RoostError } from "../../base/errors.ts";
import { type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { listVolumeUsers, type Volume, volumeName, volumeReference, listAttachedVolumes } from "../../model/volume/volume.ts";
import { findCopyTask, findTaskUsing } from "../task/volumes.ts";
import type { Transaction } from "../transaction.ts";
import { listArrivingDisks, listActiveWriters } from "./file-owners.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { isGeneratedFileName } from "../../model/volume/names.ts";

/** A copy would mix the data of two instants, and a rollback would move the file to the trash while the guest is using it. */
export function requireSourcesFree(tx: Transaction, vmId: string, disks: readonly DiskDefinition[]): void {
  const vm = tx.get("vms", vmId);
  const present = vm === undefined ? [] : listDefinitions(vm).flatMap((definition) => definition.disks);
  for (const disk of disks.filter((one) => !isOwnDisk(one))) {
    if (
      present.some((one) => !isOwnDisk(one) && one.source === disk.source && one.readonly === disk.readonly && one.format === disk.format)
    )
      continue;
    for (const volume of tx.state.volumes.find("byFile", disk.source ?? "")) {
      requireUsableInPlace(tx, volume, disk);
      if (volume.state !== "ready") continue;
      const task = disk.readonly ? findCopyTask(tx, volume.id) : findTaskUsing(tx, volume);
      if (task === undefined) continue;
      throw inPlaceError(volume, `task ${task.id} is using it`, `wait with \`roost task watch ${task.id}\``);
    }
  }
}

function requireUsableInPlace(tx: Transaction, volume: Volume, disk: DiskDefinition): void {
  // The guest could write a header that refers to any file on the host. A row that a reader has added has the format that the reader declared.
  const isQcow2 = volume.format === "qcow2" || volume.file.endsWith(".qcow2");
  if (!disk.readonly && disk.format === "raw" && isQcow2 && isGeneratedFileName(volume.file))
    throw inPlaceError(volume, "its format is qcow2", "give the disk `format: qcow2`");
  const owner = tx.get("vms", volume.vmId ?? "") ?? tx.get("trash", volume.vmId ?? "")?.vm;
  if (owner === undefined) return;
  if (owner.diskMove !== undefined || owner.migration?.copies !== undefined)
    throw inPlaceError(volume, "the disks of its VM are being moved", "wait until the move has ended");
  if (!disk.readonly && isReplicated(tx, owner.definition, volume))
    throw inPlaceError(
      volume,
      "its VM is replicated, and the replica would lack these writes",
      "use it read-only, or detach it from that VM first",
    );
}

function inPlaceError(volume: Volume, why: string, hint: string): RoostError {
  return precondition("volume-not-attachable", `cannot use volume ${volumeName(volume)} in place: ${why}`, hint);
}

function isReplicated(tx: Transaction, { ha }: VmDefinition, { pool }: Volume): boolean {
  return ha.maxLoss !== undefined && isLocalPool(tx.state, pool);
}

/** A sync sees only the writes of the disk's own VM. */
export function requireSoleWriterToReplicate(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  if (vm.definition.ha.maxLoss !== undefined || wanted.ha.maxLoss === undefined) return;
  for (const volume of listAttachedVolumes(tx.state, vm)) {
    if (!isReplicated(tx, wanted, volume) || listActiveWriters(tx, volumeReference(volume)).length === 0) continue;
    const why = `another VM writes to volume ${volumeName(volume)}, and a replica would lack those writes`;
    throw invalid("ha.max-loss", why, "first remove that disk from the other VM, which may be in the trash");
  }
}

/** The names of the VMs that need the volume, or are about to. */
export function listDependentVmNames(tx: Transaction, volume: Volume): string[] {
  const users = [...listVolumeUsers(tx.state, volume), ...listArrivingUsers(tx, volume, (disk) => !isOwnDisk(disk))];
  return [...new Set(users.map(({ definition }) => definition.name))];
}

/** The VM's disks that other VMs are about to use in place. */
export function listDisksAboutToBeShared(tx: Transaction, vm: Vm): { volume: Volume; users: Vm[] }[] {
  return listAttachedVolumes(tx.state, vm).flatMap((volume) => {
    const users = listArrivingUsers(tx, volume, (disk) => !isOwnDisk(disk)).filter(({ id }) => id !== vm.id);
    return users.length === 0 ? [] : { volume, users };
  });
}

export function listArrivingWriters(tx: Transaction, volume: Volume): Vm[] {
  return listArrivingUsers(tx, volume, isOmittedDisk);
}

/** The VMs that get such a disk when their rollback, restore or clone ends, or that this command creates with one. */
function listArrivingUsers(tx: Transaction, volume: Volume, matches: (disk: DiskDefinition) => boolean): Vm[] {
  const isUse = (disk: DiskDefinition): boolean => disk.source === volumeReference(volume) && matches(disk);
  const replaced = listArrivingDisks(tx)
    .filter(({ disk }) => isUse(disk))
    .flatMap(({ vmId }) => tx.get("vms", vmId) ?? []);
  return [...replaced, ...tx.writtenRows("vms").filter(({ id, definition }) => !tx.state.vms.has(id) && definition.disks.some(isUse))];
}

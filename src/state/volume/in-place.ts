/** Keeps the tasks on a volume apart from the VMs that use its file in place, whichever comes first. */
import { precondition } from "../../base/errors.ts";
import { type DiskDefinition, listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { listVolumeUsers, type Volume, volumeName, volumeReference } from "../../model/volume/volume.ts";
import { findCopyTask, findTaskUsing } from "../task/volumes.ts";
import type { Transaction } from "../transaction.ts";
import { listArrivingDisks } from "./file-owners.ts";

/** A copy would mix the data of two instants, and a rollback would move the file to the trash while the guest is using it. */
export function requireNoTaskOnSources(tx: Transaction, vmId: string, disks: readonly DiskDefinition[]): void {
  const vm = tx.get("vms", vmId);
  const present = vm === undefined ? [] : listDefinitions(vm).flatMap((definition) => definition.disks);
  for (const disk of disks.filter((one) => !isOwnDisk(one))) {
    if (present.some((one) => !isOwnDisk(one) && one.source === disk.source && one.readonly === disk.readonly)) continue;
    for (const volume of tx.state.volumes.find("byFile", disk.source ?? "").filter(({ state }) => state === "ready")) {
      const task = disk.readonly ? findCopyTask(tx, volume.id) : findTaskUsing(tx, volume);
      if (task === undefined) continue;
      const hint = `wait with \`roost task watch ${task.id}\``;
      throw precondition("volume-not-attachable", `cannot use volume ${volumeName(volume)} in place: task ${task.id} is using it`, hint);
    }
  }
}

/** The names of the VMs that need the volume, or are about to. */
export function listDependentVmNames(tx: Transaction, volume: Volume): string[] {
  const users = [...listVolumeUsers(tx.state, volume), ...listArrivingUsers(tx, volume, (disk) => !isOwnDisk(disk))];
  return [...new Set(users.map(({ definition }) => definition.name))];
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

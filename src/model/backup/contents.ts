/** Which of a VM's disks a backup contains. Unlike a snapshot, it also has those that the VM writes to in place. Pure. */
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";
import { isHostDisk } from "../volume/host-disk.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { diskVolumeId } from "../volume/volume.ts";

/** False for swap, and for a file that the VM only reads in place, such as a CD. */
function holdsGuestData(disk: DiskDefinition): boolean {
  return disk.type !== "swap" && (isOwnDisk(disk) || !disk.readonly);
}

/** By default, a disk is left out if others may write to it too, or if it belongs to a host. */
export function isBackedUp(disk: DiskDefinition): boolean {
  return holdsGuestData(disk) && (disk.backup ?? (disk.shareable !== true && !isHostDisk(disk)));
}

/** True for a disk with data that no backup contains. A restore in place keeps it as it is. */
export function isLeftOutOfBackups(disk: DiskDefinition): boolean {
  return holdsGuestData(disk) && !isBackedUp(disk);
}

/** Nobody has chosen to leave these out, so roost warns of them. */
export function listLeftOutByDefault({ disks }: Pick<VmDefinition, "disks">): DiskDefinition[] {
  return disks.filter((disk) => isLeftOutOfBackups(disk) && disk.backup === undefined);
}

/** One warning for each disk that a backup of the VM lacks. */
export function describeLeftOutDisks({ disks }: Pick<VmDefinition, "disks">): string[] {
  return disks.filter(isLeftOutOfBackups).map((disk) => {
    if (disk.backup === false) return `disk ${disk.target} is not included, because it has \`backup: false\``;
    const kind = isHostDisk(disk) ? "a host block device" : "shareable";
    return `disk ${disk.target} is not included, because ${disk.source ?? ""} is ${kind}; to include it, give it \`backup: true\``;
  });
}

/** What a manifest calls the disk's data. A host block device has no volume, so its target stands for it. */
export function getBackupVolumeId(vmId: string, disk: DiskDefinition): string {
  return (isOwnDisk(disk) ? undefined : disk.sourceId) ?? diskVolumeId(vmId, disk);
}

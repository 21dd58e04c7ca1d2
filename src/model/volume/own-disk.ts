/** Tells the disks that belong to a VM from those that it uses in place. Pure. */
import type { DiskDefinition } from "../vm/vm.ts";

/** True if the disk has its own volume, cloned or blank. Other disks use their source in place. */
export function isOwnDisk(disk: Pick<DiskDefinition, "source" | "clone">): boolean {
  return disk.clone || disk.source === null;
}

/** True for a disk that the guest writes to, but that no snapshot contains. */
export function isOmittedDisk(disk: DiskDefinition): boolean {
  return !isOwnDisk(disk) && !disk.readonly;
}

/** Null for a disk of the VM's own, and for a host block device. */
export function findInPlaceFile(disk: DiskDefinition): { pool: string; file: string } | null {
  const [pool = "", ...file] = (disk.source ?? "").split("/");
  return isOwnDisk(disk) || pool === "" ? null : { pool, file: file.join("/") };
}

/** `isOwnDisk` for a disk in an API message, where no source is an empty string and `clone` defaults to true. */
export function isOwnDiskMessage({ source, clone }: { source: string; clone?: boolean | undefined }): boolean {
  return clone !== false || source === "";
}

/** True if a VM in an API message is running with UEFI or TPM state, which a live disk move leaves in its pool. */
export function hasOpenNvram({ desired, definition }: { desired: string; definition: { firmware: string; tpm: boolean } | null }): boolean {
  return desired === "on" && definition !== null && (definition.firmware.startsWith("uefi") || definition.tpm);
}

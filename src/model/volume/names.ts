/** Ids and file names of volumes. A name is chosen once and stored in the volume's row. */
import { hash32 } from "../placement/hash.ts";
import { getOriginalName } from "../renaming.ts";
import type { DiskDefinition } from "../vm/vm.ts";

/** Returns a UUID (version 8) that depends only on the seed, because appliers cannot draw random numbers. */
export function deriveVolumeId(seed: string): string {
  const hex = [0, 1, 2, 3].map((part) => hash32(`${part}/${seed}/${part}`).toString(16).padStart(8, "0")).join("");
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-8${hex.slice(13, 16)}-8${hex.slice(17, 20)}-${hex.slice(20)}`;
}

export function newVolumeFileName(id: string, format: DiskDefinition["format"]): string {
  return `vol-${id}.${format}`;
}

/** Under this name, pools keep the generation marks of a VM. */
export function vmOwner(vmId: string): string {
  return `vm-${vmId}`;
}

/** The part of a UUID that a volume's later files share. */
const LINEAGE_LENGTH = 13;

/**
 * Names a file that is going to replace the file of a volume. The name starts with a hash of that volume's id, so that a restored state can tell
 * which disk a file that it has never heard of belongs to.
 */
export function successorFileName(volumeId: string, fileId: string, format: DiskDefinition["format"]): string {
  return newVolumeFileName(deriveVolumeId(volumeId).slice(0, LINEAGE_LENGTH) + fileId.slice(LINEAGE_LENGTH), format);
}

export function isSuccessorFile(file: string, volumeId: string): boolean {
  return file.startsWith(`vol-${deriveVolumeId(volumeId).slice(0, LINEAGE_LENGTH)}`);
}

/** The changes of a sync, beside a replica's file. Only two can exist at a time: those of the last sync, and those of the next. */
export function formatIncrementName(file: string, number: number): string {
  return `${file}.sync${number % 2}`;
}

const GENERATED = /^(?:vol-[0-9a-f-]{36}[a-z-]*|vm-[\w-]+-[a-z]+)\.(.+)$/;

/** True for the names that roost generates for disks. Users cannot choose them, so such a file without a row is a leftover and not an image. */
export function isGeneratedFileName(file: string): boolean {
  const extension = GENERATED.exec(file)?.[1];
  return extension === "raw" || extension === "qcow2";
}

/** Starts the names under which an iSCSI pool stores its volumes and marks in its backing pool. */
export function formatLunPrefix(pool: { name: string; originalName?: string }): string {
  return `lun+${getOriginalName(pool)}+`;
}

/** A dir pool never probes the format of such a file, whose first bytes the guest controls. */
export const LUN_SUFFIX = ".raw";

export function isLunFileName(file: string): boolean {
  return file.startsWith("lun+");
}

/** Also true for images, LUNs, and files that other tools name after a disk, such as libvirt's external snapshots. */
export function isReservedFileName(file: string): boolean {
  return GENERATED.test(file) || isLunFileName(file) || /^image-[a-z0-9.-]+$/.test(file);
}

/** UEFI and TPM state starts in a file that is named after its VM. */
export function vmFileName(vmId: string, { target, format }: Pick<DiskDefinition, "target" | "format">): string {
  return `vm-${vmId}-${target}.${format}`;
}

/** The VM that a `vmFileName` names. */
export function parseVmFileName(file: string): string | undefined {
  return /^vm-([0-9a-zA-Z-]+)-[a-z]+\.(?:raw|qcow2)$/.exec(file)?.[1];
}

/** The ID of a VM's UEFI or TPM state, which no definition stores. */
export function implicitVolumeId(vmId: string, target: string): string {
  return `${vmId}-${target}`;
}

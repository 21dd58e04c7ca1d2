/**
 * What a file must be like to be opened, according to the cluster's records. `openVolume` (storage/open-volume.ts) takes nothing else, and only
 * the functions here make one. Pure.
 */
import { shellQuote } from "../../base/text/shell-quote.ts";
import type { Pool } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, HistoryEntry, Vm } from "../vm/vm.ts";
import { implicitVolumeId } from "./names.ts";
import { isTpmState } from "./nvram.ts";
import { findInPlaceFile, isOmittedDisk } from "./own-disk.ts";
import {
  findAttachedVolume,
  findOwnerId,
  isInternalVolume,
  locateDisk,
  type MeasuredFile,
  type Volume,
  volumeNodeId,
  volumeReference,
  toDiskSize,
} from "./volume.ts";
import { listVolumeUsers } from "./users.ts";

declare const FROM_RECORDS: unique symbol;

interface Expectation {
  file: string;
  /** The format to open it in. Null: its own. */
  format: DiskDefinition["format"] | null;
  /** Absent: no node has measured it yet, or its owner may replace it at any time. */
  measured?: MeasuredFile | undefined;
  /** For a writable disk in place: the size in its definition, which vouches for a raw file of that length. */
  statedBytes?: number | null;
  /** Absent: the file has no row. */
  volume?: Volume | undefined;
  /** TPM state grows and shrinks by itself, and states its own length. `disposable`: it has nothing that must be kept, like swap. */
  content?: "tpm" | "disposable" | undefined;
}

export type ExpectedFile = Readonly<Expectation> & { readonly [FROM_RECORDS]: true };

type Rows = Pick<View, "volumes">;

function seal(expectation: Expectation): ExpectedFile {
  return expectation as ExpectedFile;
}

/** Ignores a record that the row has kept from an earlier file. */
export function findMeasured(volume: Volume | undefined): MeasuredFile | undefined {
  return volume !== undefined && volume.measured?.reference === volumeReference(volume) ? volume.measured : undefined;
}

/** The format that the file is known to have. The row of a file in place has only what a definition has claimed, until that is measured. */
export function findKnownFormat(volume: Volume): Volume["format"] {
  return findMeasured(volume)?.format ?? (volume.role.kind === "in-place" ? null : volume.format);
}

export function expectVolume(volume: Volume): ExpectedFile {
  const content = volume.id === implicitVolumeId(volume.vmId ?? "", "tpm") ? "tpm" : undefined;
  return seal({ file: volume.file, format: findKnownFormat(volume), measured: findMeasured(volume), volume, content });
}

/** Like `expectVolume`, for a caller that does not know how the volume is used. */
export function expectStored(view: View, volume: Volume): ExpectedFile {
  const snapshot = view.snapshots.get(findOwnerId(volume, "snapshot") ?? "");
  const target = snapshot?.disks.find(({ volumeId }) => volumeId === volume.id)?.target;
  const isSwap = [
    ...(snapshot?.config?.definition.disks ?? []).filter((disk) => disk.target === target),
    ...(view.vms.get(volume.vmId ?? "")?.definition.disks ?? []).filter(({ volumeId }) => volumeId === volume.id),
  ].some(({ type }) => type === "swap");
  if (isSwap) return seal({ ...expectVolume(volume), content: "disposable" });
  const writes = ({ definition }: Vm): boolean =>
    definition.disks.some((disk) => isOmittedDisk(disk) && disk.source === volumeReference(volume));
  const isReplaceable = volume.role.kind === "in-place" && volume.measured !== undefined && !listVolumeUsers(view, volume).some(writes);
  return isReplaceable ? expectRecreated(expectVolume(volume)) : expectVolume(volume);
}

/** The row of any disk but a host block device. */
export function findDiskVolume(view: Rows, vm: Vm, disk: DiskDefinition): Volume | undefined {
  const inPlace = findInPlaceFile(disk);
  return inPlace === null ? findAttachedVolume(view, vm.id, disk) : findFileVolume(view, volumeReference(inPlace), getNodeId(vm));
}

export function expectDisk(view: Rows, vm: Vm, disk: DiskDefinition): ExpectedFile {
  const volume = findDiskVolume(view, vm, disk);
  const content = isTpmState(disk) ? "tpm" : disk.type === "swap" ? "disposable" : undefined;
  const measured = disk.readonly && volume?.role.kind === "in-place" ? undefined : findMeasured(volume);
  return seal({
    file: locateDisk(view, vm.id, disk).file,
    format: disk.format,
    measured,
    volume,
    content,
    ...(isOmittedDisk(disk) && { statedBytes: disk.sizeBytes }),
  });
}

/** For the `POOL/FILE` that a disk is copied from, or that a VM boots, as that node has it. */
export function expectSource(view: Rows, reference: string, nodeId: string | null): ExpectedFile {
  const volume = findFileVolume(view, reference, nodeId);
  // Its owner may replace a file that roost does not manage, and that no guest has written to.
  const isUnknown = volume === undefined || (volume.role.kind === "in-place" && volume.writerVdc === undefined);
  return isUnknown ? expectNewFile(reference.slice(reference.indexOf("/") + 1), null) : expectVolume(volume);
}

/** For a `POOL/FILE` that is about to be replaced. */
export function expectOverwritten(view: Rows, reference: string, nodeId: string | null): ExpectedFile {
  return seal({ ...expectSource(view, reference, nodeId), format: null, content: "disposable" });
}

/** For a file that the caller has just created, or that the cluster has no row of. */
export function expectNewFile(file: string, format: Expectation["format"]): ExpectedFile {
  return seal({ file, format });
}

/** For a file that has been created again since it was measured, or may have been. */
export function expectRecreated({ measured: _, ...expected }: ExpectedFile): ExpectedFile {
  return seal(expected);
}

/** The VM's current run if it has begun, or else its last one. */
export function findLastRun({ history }: Vm): Pick<HistoryEntry, "nodeId" | "generation"> | undefined {
  return history.findLast(({ state }) => state === "running" || state === "paused");
}

export function getNodeId({ claim, homeNodeId }: Vm): string | null {
  return claim?.nodeId ?? homeNodeId;
}

function findFileVolume({ volumes }: Rows, reference: string, nodeId: string | null): Volume | undefined {
  const rows = [...volumes.values()].filter(
    (row) => row.state === "ready" && reference.endsWith(row.file) && volumeReference(row) === reference,
  );
  return rows.find((row) => row.nodeId === nodeId) ?? rows.find((row) => row.nodeId === null);
}

/** The pool's raw files whose name does not say so. A guest can write any header to them, so they are never probed. */
export function listRawFileNames(view: View, { name, shared }: Pick<Pool, "name" | "shared">, nodeId: string): string[] {
  const isRaw = (row: Volume): boolean => row.pool === name && !row.file.endsWith(".raw") && findKnownFormat(row) === "raw";
  const isHere = (row: Volume): boolean => shared || (volumeNodeId(view, row) ?? nodeId) === nodeId;
  return [...view.volumes.values()].filter((row) => isRaw(row) && isHere(row)).map(({ file }) => file);
}

export interface FoundFile {
  format: string;
  sizeBytes: number;
  /** Its own structures refer to data beyond its end. */
  isTruncated?: boolean | undefined;
}

/** Returns what is wrong with the file, as in "is an empty file", or null. */
export function describeDamage({ measured, content }: ExpectedFile, { format, sizeBytes, isTruncated }: FoundFile): string | null {
  if (content === "disposable") return null;
  if (sizeBytes === 0 && format === "raw") return "is an empty file";
  if (isTruncated === true) return "was cut short, so part of its data is missing";
  if (measured === undefined || content === "tpm") return null;
  if (format !== measured.format) return `is no longer in ${measured.format} format`;
  return sizeBytes < measured.lengthBytes ? `was cut short: it has ${sizeBytes} of its ${measured.lengthBytes} bytes` : null;
}

/** A guest can write any header to a raw disk, but cannot change its length. So at a length that nothing explains, a qcow2 header is a real one. */
export function mayBeConverted({ format, measured, volume, statedBytes, content }: ExpectedFile, { sizeBytes }: FoundFile): boolean {
  if (format !== "raw" || content !== undefined || volume === undefined || measured?.lengthBytes === 0) return false;
  const known = [measured?.lengthBytes, volume.sizeBytes, statedBytes].filter((bytes) => typeof bytes === "number");
  const isChecked = volume.role.kind === "in-place" ? statedBytes !== undefined : known.length > 0;
  return isChecked && known.every((bytes) => toDiskSize(bytes) !== toDiskSize(sizeBytes));
}

/** The way to go on with a damaged file, to follow other remedies. Empty if there is none. */
export function describeAcceptance({ volume, measured, content }: ExpectedFile, { sizeBytes, isTruncated }: FoundFile): string {
  if (volume === undefined || isInternalVolume(volume) || content === "tpm") return "";
  if (isTruncated === true)
    return "; to salvage the rest of a qcow2 file, copy it with `qemu-img convert -f qcow2 -O qcow2 FILE NEW_FILE`, and give the copy its name";
  return measured === undefined || sizeBytes === 0 ? "" : `; to use the file as it is now, run \`roost volume accept-file ${volume.id}\``;
}

/** How to get rid of an overlay that no guest has open. */
export function describeOverlayRemedy(volumeId: string, { nodeName, paths }: NonNullable<MeasuredFile["overlay"]>): string {
  const commits = paths.map((path) => `qemu-img commit ${shellQuote(path)}`).join(" && ");
  return `to keep that data, merge it on node ${nodeName} with \`${commits}\`. Once that has succeeded, or to discard the data, delete the overlay and run \`roost volume accept-file ${volumeId}\` (see \`roost docs volumes\`)`;
}

/** Volumes: the data of disks, each a file of a pool. Pure. */
import { conflict } from "../../base/errors.ts";
import { isMessage, msg, type Text } from "../messages/message.ts";
import type { Node } from "../node/node.ts";
import { listNodes } from "../node/choose.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC, listDefinitions, type DiskDefinition, type Vm, type VmDefinition } from "../vm/vm.ts";
import { isNvram, NVRAM_TARGETS, isUefiVariables } from "./nvram.ts";
import type { Pool } from "../pool/pool.ts";
import type { StoragePolicy } from "../pool/storage-policy.ts";
import { parseVmFileName, implicitVolumeId, newVolumeFileName, vmFileName } from "./names.ts";
import { findInPlaceFile, isOwnDisk } from "./own-disk.ts";
import type { CanaryMark } from "../self-test/canaries.ts";

export interface BackupDiskRef {
  backupId: string;
  /** The disk's target in the backup. */
  disk: string;
}

/** What a volume is for, which decides who may use it and what deletes it. */
export type VolumeRole =
  /** A VM's own disk, or its UEFI or TPM state. It is deleted with the VM. */
  | { kind: "disk" }
  /** It outlives any VM that it is attached to: only `volume.delete` deletes it. */
  | { kind: "standalone" }
  /** An image, or another file that VMs copy their disks from. */
  | { kind: "imported" }
  /** A file that roost does not manage, but that a definition names. It is never deleted (state/volume/foreign-files.ts). */
  | { kind: "in-place" }
  /** A second file of the volume `ownerId`: the new one during a move or migration, and the old one in the trash afterwards. */
  | { kind: "copy"; ownerId: string }
  /** A disk of the snapshot or template `ownerId`. It is never written to. */
  | { kind: "snapshot"; ownerId: string }
  /** The memory image of the VM `ownerId`. */
  | { kind: "memory"; ownerId: string }
  /** A disk of the replica of the VM `ownerId`. */
  | { kind: "replica"; ownerId: string }
  /** What a task has left behind, until it is deleted: the file of a failed attempt, or the `staged` uploads and downloads of an import. */
  | { kind: "leftover"; staged?: { id: string; source: string }[] };

/** What a file must be like to be opened (expected-file.ts). Unlike `Volume.sizeBytes`, it never runs ahead of the storage. */
export interface MeasuredFile {
  /** The `POOL/FILE` that was measured. The record says nothing about any other file. */
  reference: string;
  format: DiskDefinition["format"];
  /** The length of a raw file, or the size in a qcow2 header. 0: only the format is known. */
  lengthBytes: number;
  /** Another tool has redirected the guest's writes to these files of that node, newest first. */
  overlay?: { nodeName: string; paths: string[] };
  /** Set when another node has taken its pool over: the last run that wrote to it, and earlier ones. An older copy of the pool lacks the last one's mark. */
  lastRun?: { vmId: string; generation: number; earlier: number[] };
  /** The stamps of overlays in the pool that were left over while a guest was seen writing to the file itself. */
  staleOverlays?: string[];
}

export interface Volume extends CanaryMark {
  id: string;
  role: VolumeRole;
  /** A label that is unique among the volumes of its vdc that are not in the trash. It has no bearing on the file. */
  name?: string;
  pool: string;
  /** Its file in the pool. */
  file: string;
  /** For a local pool: the node that has the file. Null: all nodes see it, or it is created wherever its VM is placed. */
  nodeId: string | null;
  /** The size that a guest sees; null: not known yet. */
  sizeBytes: number | null;
  format: DiskDefinition["format"] | null;
  /** What nodes have confirmed about its file. Whoever gives the row another file leaves this alone: it follows the file by itself. */
  measured?: MeasuredFile;
  /** Absent: the pool's default. */
  policy?: StoragePolicy;
  /** The `POOL/FILE` that has got thin space in spite of a thick policy. It says nothing about any other file. */
  thinFile?: string;
  vdc: string;
  /** The VM that it is attached to, which may be in the trash; null: none. */
  vmId: string | null;
  /** The VM that it was last detached from, or whose disks it was copied with. That VM may still have generation marks in the pool. */
  lastVmId?: string;
  /** The ID by which definitions know it, if that is not its own: it is a copy of an image, or has the name of a file on another node. */
  groupId?: string;
  /** It was imported for all vdcs to copy and read. */
  isPublic?: true;
  /** The vdc of the last guest that could write to this file in place. From then on, it holds that vdc's data. */
  writerVdc?: string;
  /** For an attached volume that may hold data: the first generation of its VM that may have written to it. 0: it came with data. */
  writtenSince?: number;
  /** An operator has written off its data, so the next start may create its file again. */
  isGivenUp?: true;
  /** `roost doctor --fix` gave this row to an existing file, whose tags may be the only record of what it is. */
  wasOrphan?: true;
  /** Rises each time that the existing volume is attached to a VM. Absent: 1. Nodes with an older row are refused by the volume's mark. */
  generation?: number;
  /** Set during a live restore: the file has only the blocks that were written or fetched so far, and the others are read from this backup. */
  backing?: BackupDiskRef;
  /**
   * It was a file of a replica, and cannot be used until its node has merged the sync with this number, or a later one that is marked in the pool.
   * 0: only the mark tells.
   */
  unmergedSync?: number;
  /** The image that this volume is a copy of (image.ts). */
  image?: string;
  /** The ID of that image, which all its copies share. Absent for the disk of a template. */
  imageId?: string;
  /** It is copied from another node that has the image, and not from `source`. */
  copy?: true;
  /** Set if it was removed from the named VM, or deleted (no name). It is deleted after `trash.keepMs`. */
  removed?: {
    vm: string;
    atMs: number;
    /** It has the writes that a failover to a replica lost. It does not expire while its node is down, and `atMs` is when that returned. */
    byFailover?: true;
    /** It does not expire, because it may have been in use in the time that a recovery has lost. */
    isHeld?: true;
    /** The size of a superseded replica. It counts toward the quota only once it leaves the trash, so that no drain can use up a tenant's. */
    uncountedBytes?: number;
  };
  /** `planned`: created when its VM starts. `making`: its data is being copied, and the row is deleted if that fails. */
  state: "planned" | "making" | "ready" | "deleting";
  /**
   * Where its data came from: `POOL/FILE`, a path on the copying node, a URL (`isUrlSource`), an upload (`parseUploadSource`) or another volume
   * (`parseCaptureSource`). Empty for a blank volume. A message if an applier planned the copy.
   */
  source: Text;
  /** The volume that `source` names, if it was captured as an image or taken over by a VM. See `getSourceId`. */
  sourceId?: string;
  /** The uploaded source is a raw disk, even if it looks like another format. */
  isSourceRaw?: boolean;
  /** For a disk that was copied from a file of a local pool: the node that has that file. Set once the disk's VM has left that node. */
  sourceNodeId?: string;
  /**
   * The expected sha256 or sha512 of a download or upload, in hex. For an image without one, the importing node records the sha256 of what it
   * received, to verify the copies on other nodes.
   */
  checksum?: string;
  /** For an image: the importing node found an ISO 9660 file system. If it is absent, the node may not have looked. */
  isIso?: boolean;
  /** For a copy: the instant that its data was from. */
  capturedAtMs?: number;
  /** The backup that its file was restored from. For a copy in another store, the original (`getOriginalId`). */
  restoredFromId?: string;
  createdAtMs: number;
  revision: number;
}

/** Volumes by ID, from a view or from a command in progress. */
export type VolumeRows = { volumes: Pick<View["volumes"], "get"> };

/** Reported by the node that created the volume. */
export type VolumeMetadata = Pick<Volume, "format" | "sizeBytes" | "checksum" | "isIso">;

/** The name that definitions use: `POOL/FILE`. */
export function volumeReference({ pool, file }: Pick<Volume, "pool" | "file">): string {
  return `${pool}/${file}`;
}

/** The rows of the files with this `POOL/FILE`. Several nodes may have one, each in its own local pool. */
export function findVolumes({ volumes }: Pick<View, "volumes">, reference: string): Volume[] {
  // A tenant's view has no indexes.
  const { find } = volumes as { find?: (index: "byFile", value: string) => Volume[] };
  return find?.call(volumes, "byFile", reference) ?? [...volumes.values()].filter((volume) => volumeReference(volume) === reference);
}

/** What users call the volume: its name, or else `POOL/FILE`. */
export function volumeName(volume: Pick<Volume, "name" | "pool" | "file">): string {
  return volume.name ?? volumeReference(volume);
}

/** The owner that the volume's role names, if it has this role. */
export function findOwnerId(volume: Volume | undefined, kind: Extract<VolumeRole, { ownerId: string }>["kind"]): string | undefined {
  return volume?.role.kind === kind ? volume.role.ownerId : undefined;
}

/** True for volumes that users cannot see or use directly: those of snapshots and templates, memory images, replicas, and a VM's UEFI and TPM state. */
export function isInternalVolume({ id, role, vmId, lastVmId, state }: Volume): boolean {
  if (role.kind === "snapshot" || role.kind === "memory" || role.kind === "replica") return true;
  const [diskId, diskVmId] = role.kind === "copy" && state !== "ready" ? [role.ownerId, lastVmId] : [id, vmId];
  return NVRAM_TARGETS.some((target) => diskId === implicitVolumeId(diskVmId ?? "", target));
}

/** False for volumes in the trash, which release their name, and for those of snapshots. */
export function holdsName({ role, removed, state }: Volume): boolean {
  return removed === undefined && role.kind !== "snapshot" && state !== "deleting";
}

/** True for a source that is downloaded. */
export function isUrlSource(source: string): boolean {
  return /^[a-z][a-z0-9+.-]*:\/\//i.test(source);
}

/** The scheme of a URL that only a transfer plugin can download; null for any other source. */
export function findPluginScheme(source: string): string | null {
  return isUrlSource(source) && !/^https?:/i.test(source) ? source.slice(0, source.indexOf(":")).toLowerCase() : null;
}

/** Parses `upload:NAME/BYTES`. The size keeps a partial upload from becoming a volume. */
export function parseUploadSource(source: Text): { name: string; bytes: number } | null {
  if (typeof source !== "string") return null;
  const [, name, bytes] = /^upload:([\w-]{1,64})\/(\d{1,15})$/.exec(source) ?? [];
  return name === undefined ? null : { name, bytes: Number(bytes) };
}

/** Parses `volume:POOL/FILE description`. The description is for display. */
export function parseCaptureSource(source: Text): { reference: string; what: Text } | null {
  if (isMessage(source, "copy-of-disk") || isMessage(source, "saved-disk"))
    return { reference: source.values.reference as string, what: source };
  if (typeof source !== "string") return null;
  const [, reference, what = ""] = /^volume:(\S+) (.+)$/.exec(source) ?? [];
  return reference === undefined ? null : { reference, what };
}

/** Formats a source for display. It leaves out the query of a URL, which may have a token or a signature. */
export function describeSource(source: Text): Text {
  if (typeof source !== "string") return source;
  if (/^[\w+.-]+:\/\//.test(source)) return source.replace(/\?.*/s, "?...");
  return parseCaptureSource(source)?.what ?? (parseUploadSource(source) === null ? source : msg("upload"));
}

export function diskVolumeId(vmId: string, { volumeId, target }: DiskDefinition): string {
  return volumeId ?? implicitVolumeId(vmId, target);
}

/** Returns nothing for a file that is used in place, and if the volume no longer belongs to this VM. */
export function findAttachedVolume({ volumes }: VolumeRows, vmId: string, disk: DiskDefinition): Volume | undefined {
  const volume = volumes.get(diskVolumeId(vmId, disk));
  return volume?.vmId === vmId ? volume : undefined;
}

/** The TPM state that outlives a VM with its volumes, because a guest may have sealed their keys in it. */
export function findKeptTpm(view: VolumeRows, { id, desired }: Vm): Volume | undefined {
  const row = desired.deleted && desired.keepTpm === true ? view.volumes.get(implicitVolumeId(id, "tpm")) : undefined;
  return row?.vmId === id && row.writtenSince !== undefined ? row : undefined;
}

/** True if its policy is thick, but some of its space has not been allocated. */
export function isPartlyThin(volume: Volume): boolean {
  return volume.policy?.thick === true && volume.thinFile === volumeReference(volume);
}

/** Includes the volumes of disks that the VM is about to get or lose. */
export function listAttachedVolumes(view: Pick<View, "volumes">, vm: Vm): Volume[] {
  return [...new Set(listDefinitions(vm).flatMap(({ disks }) => disks.flatMap((disk) => findAttachedVolume(view, vm.id, disk) ?? [])))];
}

/**
 * Returns the file name of an own disk.
 * @throws RoostError `conflict` if its volume no longer belongs to this VM
 */
export function diskFileName(view: Pick<View, "volumes">, vmId: string, disk: DiskDefinition): string {
  const stored = findAttachedVolume(view, vmId, disk)?.file;
  if (isNvram(disk)) return stored ?? vmFileName(vmId, disk);
  const file = disk.volumeId === undefined ? vmFileName(vmId, disk) : stored;
  if (file !== undefined) return file;
  throw conflict("volume-detached", `volume ${disk.volumeId ?? ""} is no longer attached to VM ${vmId} as ${disk.target}`);
}

/** Where any disk but a host block device is stored. */
export function locateDisk(view: Pick<View, "volumes">, vmId: string, disk: DiskDefinition): Pick<Volume, "pool" | "file"> {
  return findInPlaceFile(disk) ?? { pool: disk.pool, file: diskFileName(view, vmId, disk) };
}

export function findLastVmId({ lastVmId, file }: Volume): string | undefined {
  return lastVmId ?? parseVmFileName(file);
}

/** The size of a disk whose file has this size. A raw file can have any length, but a guest sees whole sectors. */
export function toDiskSize(fileBytes: number | null): number | null {
  return fileBytes && Math.ceil(fileBytes / 512) * 512;
}

/** True if a guest may have written to the own disk, or it came with data (state/volume/content.ts). */
export function isWritten(rows: VolumeRows, vm: Pick<Vm, "id">, disk: DiskDefinition): boolean {
  return findAttachedVolume(rows, vm.id, disk)?.writtenSince !== undefined;
}

export function isGivenUp(rows: VolumeRows, vm: Pick<Vm, "id">, disk: DiskDefinition): boolean {
  return findAttachedVolume(rows, vm.id, disk)?.isGivenUp === true;
}

/** True if the disk's file may hold the only copy of some data, so that a missing file must not be replaced with a new one. */
export function mayHoldData(rows: VolumeRows, vm: Vm, disk: DiskDefinition): boolean {
  return isWritten(rows, vm, disk) || findAttachedVolume(rows, vm.id, disk)?.role.kind === "standalone";
}

/** True if a missing file of this disk means that data is lost. Whatever reads or moves a VM's files must then fail, instead of skipping it. */
export function mustExist(rows: VolumeRows, vm: Vm, disk: DiskDefinition): boolean {
  return !isUefiVariables(disk) && mayHoldData(rows, vm, disk) && !isGivenUp(rows, vm, disk);
}

/** Definition files need not name volumes: an own disk without a `volumeId` keeps the volume that its target has, and its policy. */
export function inheritVolumeIds(wanted: VmDefinition, present: readonly DiskDefinition[]): VmDefinition {
  const disks = wanted.disks.map((disk) => {
    const { volumeId, nvramPool: _, ...rest } = disk;
    const {
      volumeId: inherited,
      nvramPool,
      policy,
    } = present.find((other) => other.target === disk.target && other.volumeId !== undefined) ?? {};
    if (inherited === undefined || (volumeId ?? inherited) !== inherited) return volumeId === undefined ? rest : { ...rest, volumeId };
    return isOwnDisk(disk)
      ? { ...(policy && { policy }), ...rest, volumeId: inherited, ...(nvramPool !== undefined && { nvramPool }) }
      : rest;
  });
  return { ...wanted, disks };
}

/** Rows for the VM's own disks. They are `planned` until the disks are created. */
export function buildVmVolumes(vm: Vm, atMs: number, revision: number): Volume[] {
  const { definition, homeNodeId, id: vmId } = vm;
  return definition.disks.filter(isOwnDisk).map((disk): Volume => {
    const { volumeId, pool, source, sizeBytes, format, policy } = disk;
    return {
      id: diskVolumeId(vmId, disk),
      pool,
      file: volumeId === undefined ? vmFileName(vmId, disk) : newVolumeFileName(volumeId, format),
      nodeId: null,
      sizeBytes,
      format,
      ...(policy !== undefined && { policy }),
      vdc: definition.vdc ?? DEFAULT_VDC,
      vmId,
      role: { kind: "disk" },
      state: homeNodeId !== null ? "ready" : "planned",
      source: source ?? "",
      createdAtMs: atMs,
      revision,
    };
  });
}

/** The node that stores it locally. Null if it is shared or not created yet. */
export function volumeNodeId(view: Pick<View, "vms" | "trash" | "pools" | "poolIdByName">, { pool, nodeId, vmId }: Volume): string | null {
  if (view.pools.get(view.poolIdByName.get(pool) ?? "")?.shared !== false) return null;
  const vm = view.vms.get(vmId ?? "") ?? view.trash.get(vmId ?? "")?.vm;
  return nodeId ?? vm?.claim?.nodeId ?? vm?.homeNodeId ?? null;
}

/** True unless the disk is a copy that certainly was made. A row is `ready` as soon as a node may have made it, so only a guest's use proves it. */
export function needsSource({ volumes }: VolumeRows, vm: Vm, disk: DiskDefinition): boolean {
  const { writtenSince, state } = volumes.get(diskVolumeId(vm.id, disk)) ?? {};
  // If its first start is undone, the copy is deleted again.
  const isFirstStart = (vm.state === "prolog" || vm.state === "boot") && writtenSince === vm.claim?.generation;
  return !isOwnDisk(disk) || writtenSince === undefined || isFirstStart || state === "planned";
}

/** Includes VMs in the trash, because they can be restored. */
export function listVmsWithTrashed({ vms, trash }: Pick<View, "vms" | "trash">): Vm[] {
  return [...vms.values(), ...[...(trash?.values() ?? [])].map(({ vm }) => vm)];
}

/** Nodes that reach the volume's pool now, in order of their peer ids. */
export function listNodesWithPool(nodes: Iterable<Node>, pool: Pool): string[] {
  return listNodes(nodes, { state: "ready", role: "host", poolIds: [pool.id] }).map(({ id }) => id);
}

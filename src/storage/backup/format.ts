/** Version 1 of the store's layout (docs/reference/backup-format.md). Everything that is read from a store is untrusted. */
import { pick } from "../../base/pick.ts";
import { damaged } from "../../base/errors.ts";
import { list, nullable, number, objectSchema, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import { vmConfigSchema } from "../../model/snapshot/snapshot.ts";
import { isValidLayout } from "../../model/vm/machine-layout.ts";
import type { BackupDisk, BackupManifest } from "./contract.ts";

export const FORMAT_VERSION = 1;
export const CHUNK_BYTES = 2 ** 20;
/** So a page of the index covers 1 GiB of the disk. */
export const CHUNKS_PER_PAGE = 1_024;
export const MAX_BACKUP_DISK_BYTES = 2 ** 46;
export const MAX_DOCUMENT_BYTES = 2 * 2 ** 20;
const MAX_DISKS = 256;

export const PREFIX = {
  chunks: "chunks/",
  backups: "backups/",
  damaged: "damaged/",
  leases: "leases/",
  deleting: "deleting/",
  tombstones: "tombstones/",
  names: "names/",
  state: "state/",
  keys: "keys/",
} as const;
/** Changes whenever a collector has deleted chunks. */
export const COLLECTED_KEY = "collected";
/** Takes up space that a collector can free when the store is full. */
export const RESERVE_KEY = "reserve";

/** In hexadecimal: the hash of a chunk's data, then one byte that numbers its copies. A second copy is stored while the first is being deleted. */
export type ChunkId = string;
export const ID_BYTES = 33;
/** Stands for a chunk of zeros, which is not stored. */
export const ZERO_ID: ChunkId = "00".repeat(ID_BYTES);

export function toChunkId(hash: string, copy: number): ChunkId {
  return hash + copy.toString(16).padStart(2, "0");
}

export function getHash(id: ChunkId): string {
  return id.slice(0, -2);
}

export function toChunkKey(id: ChunkId): string {
  return `${PREFIX.chunks}${id.slice(0, 2)}/${id}`;
}

export function isChunkId(name: string): boolean {
  return /^[0-9a-f]{66}$/.test(name);
}

export function isBackupId(name: string): boolean {
  return /^[A-Za-z0-9-]{1,64}$/.test(name);
}

/** Identifies a disk's content. `index` is a chunk that lists the ids of pages, which are chunks that list the ids of data chunks. */
export interface DiskRoot {
  sizeBytes: number;
  index: ChunkId;
}

export type StoredDisk = BackupDisk & DiskRoot;

export interface StoredManifest extends BackupManifest {
  version: typeof FORMAT_VERSION;
  disks: StoredDisk[];
}

const diskFields = { target: text, volumeId: text, sizeBytes: wholeNumber, standaloneName: optional(text) };

const manifestFields = {
  id: text,
  clusterId: text,
  vdcId: optional(text),
  vmId: text,
  config: vmConfigSchema,
  atMs: number,
  startedAtMs: optional(number),
  consistency: oneOf("stopped", "quiesced", "crash"),
  freezeError: optional(text),
  schedule: nullable(text),
  description: text,
  readBytes: wholeNumber,
  addedBytes: wholeNumber,
  lockedUntilMs: optional(wholeNumber),
};

export const manifestSchema = objectSchema<StoredManifest>({
  ...manifestFields,
  version: oneOf(FORMAT_VERSION),
  disks: list(objectSchema<StoredDisk>({ ...diskFields, index: text })),
});

const relayedManifestSchema = objectSchema<BackupManifest>({ ...manifestFields, disks: list(objectSchema<BackupDisk>(diskFields)) });

/** Applies a store's checks to a manifest that another node has read from it. Throws `damaged`. */
export function parseRelayedManifest(json: string, backupId: string, nodeName: string): BackupManifest {
  const what = `the manifest of backup ${backupId} from node ${nodeName}`;
  const manifest = parseJsonAs(relayedManifestSchema, json, what);
  if (manifest.id !== backupId || !hasValidFields(manifest)) throw damaged(what);
  return manifest;
}

export function isValidRoot({ sizeBytes, index }: DiskRoot): boolean {
  return isValidSize(sizeBytes) && isChunkId(index);
}

function isValidSize(sizeBytes: number): boolean {
  return sizeBytes >= 0 && sizeBytes <= MAX_BACKUP_DISK_BYTES;
}

/** Checks what the schema cannot. Whether this cluster accepts the definition is decided when a VM is restored from it. */
export function isValidManifest(manifest: StoredManifest): boolean {
  return hasValidFields(manifest) && manifest.disks.every(isValidRoot);
}

function hasValidFields({ id, clusterId, vmId, config, atMs, disks, readBytes, addedBytes }: BackupManifest): boolean {
  return (
    isBackupId(id) &&
    [clusterId, vmId, ...disks.flatMap(({ volumeId, standaloneName = "" }) => [volumeId, standaloneName])].every((name) =>
      /^[ -~]{0,256}$/.test(name),
    ) &&
    [atMs, readBytes, addedBytes].every((value) => value >= 0) &&
    !Number.isNaN(new Date(atMs).getTime()) &&
    (config.layout === undefined || isValidLayout(config.layout)) &&
    disks.length <= MAX_DISKS &&
    disks.every((disk) => /^[a-z][a-z0-9]{0,31}$/.test(disk.target) && isValidSize(disk.sizeBytes)) &&
    new Set(disks.map((disk) => disk.target)).size === disks.length
  );
}

export function toBackupManifest(stored: StoredManifest): BackupManifest {
  const { version: _, disks, ...rest } = stored;
  return { ...rest, disks: disks.map(toBackupDisk) };
}

/** Only the fields that describe the disk in a manifest. */
export function toBackupDisk(disk: BackupDisk): BackupDisk {
  return pick(disk, ["target", "volumeId", "sizeBytes", "standaloneName"]);
}

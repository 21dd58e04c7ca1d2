/**
 * What a pool says about itself: one record for each VM, volume and snapshot that it holds. The state is their source, so they only matter when the
 * state is older than they are (docs/design/recovery.md). They contain no secrets, and are hostile input. Pure.
 */
import { flag, type Infer, list, nullable, object, objectSchema, oneOf, optional, tagged, text, wholeNumber } from "../../base/schema.ts";
import { storagePolicySchema } from "../pool/storage-policy.ts";
import { type SnapshotDisk, vmConfigSchema } from "../snapshot/snapshot.ts";
import { VM_CHOICES, vmDefinitionSchema } from "../vm/vm.ts";
import { MAX_CLUSTER_GENERATION } from "../cluster/cluster.ts";

/** What a VM had that only a state backup can bring back. */
export const OMISSIONS = ["user-data", "password", "files", "service"] as const;

const owner = { id: text, vdc: text, vdcId: optional(text) };
const owned = { ownerId: text };

const recordSchema = tagged("kind", {
  vm: {
    ...owner,
    number: wholeNumber,
    power: oneOf("on", "off", "trash"),
    config: vmConfigSchema,
    nextDefinition: optional(vmDefinitionSchema),
    /** The volume with its memory, if it is suspended. */
    memoryId: optional(text),
    /** The names of those that select it. */
    firewalls: list(text),
    omissions: list(oneOf(...OMISSIONS)),
  },
  volume: {
    ...owner,
    role: tagged("kind", { disk: {}, standalone: {}, imported: {}, "in-place": {}, copy: owned, snapshot: owned }),
    name: optional(text),
    file: text,
    format: nullable(oneOf(...VM_CHOICES.diskFormat)),
    sizeBytes: nullable(wholeNumber),
    /** Its file has not been created yet. */
    isPlanned: flag,
    hasData: flag,
    vmId: nullable(text),
    lastVmId: optional(text),
    groupId: optional(text),
    sourceId: optional(text),
    isPublic: optional(oneOf(true)),
    writerVdc: optional(text),
    image: optional(text),
    imageId: optional(text),
    copy: optional(oneOf(true)),
    policy: optional(storagePolicySchema),
    backing: optional(object({ backupId: text, disk: text })),
    /** It is in the trash: the name of the VM that it was removed from, or empty. */
    removedFrom: optional(text),
  },
  snapshot: {
    ...owner,
    name: text,
    type: oneOf("vm", "volume", "template"),
    source: object({ id: text, name: text }),
    config: nullable(vmConfigSchema),
    disks: list(objectSchema<SnapshotDisk>({ target: text, volumeId: text, sourceVolumeId: text, standaloneName: optional(text) })),
    consistency: nullable(oneOf("stopped", "quiesced", "crash")),
    capturedAtMs: optional(wholeNumber),
    createdBy: text,
    sequence: optional(wholeNumber),
    inTrash: optional(oneOf(true)),
    expiredAtMs: optional(wholeNumber),
    isDefinition: optional(oneOf(true)),
    detached: optional(list(text)),
    released: optional(list(text)),
  },
});

export type PoolRecord = Infer<typeof recordSchema>;
export type RecordKind = PoolRecord["kind"];
export type VmRecord = Extract<PoolRecord, { kind: "vm" }>;
export type VolumeRecord = Extract<PoolRecord, { kind: "volume" }>;
export type SnapshotRecord = Extract<PoolRecord, { kind: "snapshot" }>;

const stampFields = {
  clusterId: text,
  /** The cluster's. */
  generation: wholeNumber,
  /** The Raft index of the state that it was derived from. It also rises across recoveries. */
  revision: wholeNumber,
};
const stampSchema = object(stampFields);

/** Which state something was derived from. */
export type Stamp = Infer<typeof stampSchema>;

export const storedRecordSchema = object({
  stamp: stampSchema,
  /** The name by which that state's definitions knew the pool. */
  poolName: text,
  record: recordSchema,
});
export type StoredRecord = Infer<typeof storedRecordSchema>;

/** The name of a pool's own record, which says which generation of which cluster has last claimed it. */
export const HEADER_NAME = "pool";
export const headerSchema = object({
  ...stampFields,
  /** The revision since which the pool has kept records for this cluster. */
  completeSince: wholeNumber,
  /** The highest generation from which an admin has taken the pool back. */
  expelled: optional(wholeNumber),
});
export type PoolHeader = Infer<typeof headerSchema>;

/** Anyone who can write to a pool can name any generation. The cluster must be left with enough of them for its own recoveries. */
export function isPlausibleGeneration(generation: number, own: number): boolean {
  return generation >= 0 && generation <= Math.max(own, MAX_CLUSTER_GENERATION / 2);
}

/** Names a record in its pool, and in the state. */
export function toRecordName({ kind, id }: Pick<PoolRecord, "kind" | "id">): string {
  return `${kind}-${id}`;
}

export function parseRecordName(name: string): Pick<PoolRecord, "kind" | "id"> | null {
  const [, kind, id] = /^(vm|volume|snapshot)-([\w-]{1,128})$/.exec(name) ?? [];
  return id === undefined ? null : { kind: kind as RecordKind, id };
}

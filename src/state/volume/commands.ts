/** Commands for volumes, images and pools. */
import { storagePolicySchema } from "../../model/pool/storage-policy.ts";
import { flag, list, nullable, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { command } from "../define-command.ts";
import { cephMonitorSchema, cephStatusSchema, crushPlacementSchema, newCephDiskSchema } from "../../model/ceph/ceph.ts";
import { vmDefinitionSchema } from "../../model/vm/vm.ts";

export const VOLUME_COMMANDS = {
  /** Imports an image from a path on this node, or from a URL, into a pool that it can reach. */
  "volume.import": command({
    volume: object({ id: text, pool: text, file: text, vdc: text, source: text, checksum: optional(text), image: optional(text) }),
    nodeId: text,
  }),
  /** Creates an empty, standalone volume. `nodeId`: the node that does it, and that stores the volume if the pool is local. */
  "volume.create": command({
    id: text,
    name: text,
    vdc: text,
    pool: text,
    nodeId: nullable(text),
    sizeBytes: wholeNumber,
    format: oneOf("qcow2", "raw"),
    policy: optional(storagePolicySchema),
  }),
  "volume.clone": command({
    volumeId: text,
    name: text,
    pool: optional(text),
    nodeId: optional(text),
    policy: optional(storagePolicySchema),
  }),
  "volume.set": command({ volumeId: text, name: text }),
  "volume.resize": command({ volumeId: text, sizeBytes: wholeNumber }),
  /** With `insteadOf`, the volume exchanges its file with that disk, and stays unattached. */
  "volume.attach": command({ volumeId: text, vmId: text, bus: oneOf("virtio", "scsi", "sata"), readonly: flag, insteadOf: optional(text) }),
  /** From a node that has the files. A file that is about to be created again has `found` null. */
  "volume.measure": command({
    files: list(
      object({
        volumeId: text,
        reference: text,
        ifRevision: optional(wholeNumber),
        found: nullable(object({ format: oneOf("qcow2", "raw"), lengthBytes: wholeNumber })),
      }),
    ),
  }),
  /** From the VM's node: the files of other tools that are above the disk's volume, as in `MeasuredFile`. */
  "volume.overlay": command({
    vmId: text,
    generation: wholeNumber,
    target: text,
    reference: text,
    paths: list(text),
    staleOverlays: optional(list(text)),
  }),
  "volume.accept-file": command({ volumeId: text }),
  "volume.detach": command({ volumeId: text }),
  "volume.trash": command({ volumeId: text }),
  "volume.undelete": command({ volumeId: text, name: optional(text) }),
  /** Puts a disk file that nothing refers to in the trash, or after a recovery or take-over, makes it a volume. `nodeId` found it. `sizeBytes` is 0 if unknown. */
  "volume.adopt-orphan": command({ pool: text, file: text, nodeId: text, sizeBytes: wholeNumber, hasIncrement: optional(flag) }),
  /** Copies an image to another node's local pool. */
  "image.copy": command({ volumeId: text, name: text, nodeId: text }, { byLeader: true }),
  "image.export": command({ name: text, ifId: optional(text), cloudId: text }),
  /** Deletes all copies of an image, or none. */
  "image.delete": command({ name: text, ifId: optional(text) }),
  /** `ifInTrash`: refused unless the volume is still in the trash. */
  "volume.delete": command({ volumeId: text, ifInTrash: optional(flag) }),
};

export const SNAPSHOT_COMMANDS = {
  /** `sourceId` is the VM or volume, according to `kind`. */
  "snapshot.create": command({ id: text, name: text, kind: oneOf("vm", "volume", "template"), description: text, sourceId: text }),
  "snapshot.rollback": command({ snapshotId: text, start: flag, force: optional(flag) }),
  /** Creates a standalone volume from one disk of a snapshot. */
  "snapshot.copy": command({ snapshotId: text, target: optional(text), name: text }),
  "snapshot.undelete": command({ snapshotId: text }),
  /** Also deletes templates. */
  "snapshot.delete": command({ snapshotId: text }),
  /** Creates all VMs or none. Their own disks are copies of those with the same targets. */
  "vm.clone": command({
    from: object({ kind: oneOf("vm", "snapshot"), id: text }),
    vms: list(object({ id: text, definition: vmDefinitionSchema })),
    nodeId: nullable(text),
    start: flag,
    /** As in `vm.create`. */
    replacedId: optional(text),
  }),
  "template.import": command({
    id: text,
    name: text,
    description: text,
    vdc: text,
    definition: vmDefinitionSchema,
    uploads: list(object({ target: text, source: text, checksum: optional(text), isSourceRaw: optional(flag) })),
    pool: text,
    nodeId: text,
  }),
  /** Deletes the volumes of a deleted template, unless something still needs them. */
  "template.collect": command({ templateId: text }, { byLeader: true }),
};

export const DISK_REPLICA_COMMANDS = {
  /** Chooses the node that the next sync copies to. */
  "replica.assign": command({ vmId: text, nodeId: text }, { byLeader: true }),
  /** Whether the sync with this number is older than `ha.maxLoss`. Also sent when it becomes late (`isLate` in model/replica/replica.ts). */
  "replica.behind": command({ vmId: text, number: wholeNumber, isBehind: flag }, { byLeader: true }),
  /** The outcome of a sync. Without one it only raises the revision, so that no earlier sync can be reported any longer. */
  "replica.report": command({
    vmId: text,
    revision: wholeNumber,
    /** `targets`: the disks that exist. `stoppedGeneration`: the VM's generation, if it was stopped. */
    synced: optional(object({ checkpoint: text, atMs: wholeNumber, targets: list(text), stoppedGeneration: optional(wholeNumber) })),
    failure: optional(text),
    /** A file of the replica is missing. */
    isLost: optional(flag),
    /** The number of the sync that the files of an unconfirmed point hold. */
    foundNumber: optional(wholeNumber),
    /** The VM's own disks are missing or unreadable, as found in this generation. If it is running, it is stopped. */
    lostGeneration: optional(wholeNumber),
  }),
  /** A volume with `unmergedSync` holds one complete sync now. */
  "replica.merged": command({ volumeId: text }),
  "vm.fail-over": command({ vmId: text, acceptLoss: flag }),
  "replica.promote": command({ vmId: text, revision: wholeNumber }),
};

export const POOL_COMMANDS = {
  /** Lets a node use the pool's directory although its marker is missing, or belongs to a removed node or deleted pool. */
  "pool.take-over": command({ name: text, nodeId: text, from: optional(text) }),
};

export const CEPH_COMMANDS = {
  /** Sets up the cluster storage and its pool. `seed` and `clientKey`, which becomes the pool's secret `key`, are encrypted. */
  "ceph.init": command({
    fsid: text,
    poolId: text,
    network: nullable(text),
    profile: oneOf("production", "trial"),
    monitors: list(cephMonitorSchema),
    disks: list(newCephDiskSchema),
  }),
  "ceph.rotate-keys": command({}),
  "ceph.set-keys": command({
    revision: wholeNumber,
    created: list(object({ name: text, secret: text, upFrom: optional(wholeNumber) })),
    deleted: list(text),
  }),
  /** Refused unless its pool is empty. */
  "ceph.delete": command({}),
  "ceph.add-disks": command({ disks: list(newCephDiskSchema) }),
  /** Working disks are drained first. Removing failed ones needs consent if they may hold the last copy of some data. */
  "ceph.delete-disks": command({ diskIds: list(text), replacement: nullable(newCephDiskSchema) }),
  /** Adopts the disks that have been `found`. With `rebuilds`, it also replaces the monitors, and sets the storage network. */
  "ceph.recover": command({ found: list(newCephDiskSchema), rebuilds: flag, network: nullable(text) }),
  /** What the coordinator saw. Refused unless the `ceph` row still has the `revision` that it had before the coordinator looked. */
  "ceph.report": command({
    revision: wholeNumber,
    /** Empty if Ceph did not respond. */
    monitors: list(cephMonitorSchema),
    status: cephStatusSchema,
    registered: list(object({ diskId: text, osdId: wholeNumber })),
    /** Ids of disks that hold no data any longer, and of those that Ceph does not know. */
    drained: list(text),
    purged: list(text),
    endsTrial: optional(oneOf(true)),
    /** Replaces `Ceph.maxEpochs`. */
    maxEpochs: optional(record(wholeNumber)),
    /** Only while `Ceph.restored` is set. */
    placement: optional(crushPlacementSchema),
  }),
};

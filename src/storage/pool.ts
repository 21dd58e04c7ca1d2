/**
 * The contract of a storage pool. A pool holds volumes, and can make and copy them and give them to a hypervisor. It knows nothing about VMs
 * or Raft: owners are plain names. Every driver passes test/contract/pool.ts.
 *
 * Rules that every driver keeps:
 * - Names are checked (src/storage/names.ts). Nothing outside of the pool is read or written, not even through links.
 * - A volume appears completely or not at all. Making one never replaces another with the same name, because a slow node must not overwrite the disk
 *   of a VM that already runs elsewhere.
 * - Each call checks again that this really is the pool, because an unmounted directory looks like an empty one. If it is not, the call
 *   fails with `unavailable`.
 * - It looks before it changes anything. Storage that is somebody else's stays as it is, and so does the host's configuration for it.
 * - Everything has a time limit. Long calls also have a signal.
 * - What a driver cannot do is an optional member that it leaves out.
 */
import type { GenerationMarks } from "./generation-marks.ts";
import type { OwnerProblem } from "./ownership.ts";
import type { PoolRecords } from "./records.ts";
import type { HostDirs } from "./dir/allowed-paths.ts";
import { exhausted, invalid, RoostError } from "../base/errors.ts";
import type { PoolStatus } from "../model/node/node.ts";
import type { DiskAddress, NbdAddress } from "../model/volume/disk.ts";
import { formatBytes, formatBytesExact } from "../base/units.ts";
import { formatPoolSpace, getSpaceLevel, type Pool, type PoolSpace } from "../model/pool/pool.ts";
import type { StoragePolicy } from "../model/pool/storage-policy.ts";
import type { VolumeTags } from "../model/volume/tags.ts";
import type { IscsiHost } from "./iscsi/host.ts";

export interface StoragePool {
  readonly pool: Pool;
  readonly marks: GenerationMarks;
  /** Absent if the volumes are somebody else's. */
  readonly records?: PoolRecords;
  /**
   * Set if the last `status` has found that the storage is somebody else's (./ownership.ts). It can be a constant only in a driver whose
   * volumes cannot be confused with those of another pool.
   */
  readonly ownerProblem: OwnerProblem | null;
  /** Absent if the pool has no place for unfinished downloads. */
  readonly downloads?: Downloads;
  /** Absent if the pool has no place for them. */
  readonly uploads?: Uploads;
  /** Absent if the pool's volumes are not files. */
  readonly files?: PoolFiles;
  /** Where this node keeps temporary files for a pool whose volumes are not files. Drivers leave it to `withStaging`. */
  readonly staging?: StoragePool;
  /** Opens the same place, from any pool of an agent. Only this node can write there. */
  openPrivate?(): Promise<StoragePool>;
  /** Absent if the pool cannot hold them, which rules out live restores. */
  readonly overlays?: Overlays;
  /** Absent if the pool cannot hold disk replicas. */
  readonly increments?: Increments;
  /** Absent if the pool cannot take over the volumes that another program has in its storage. */
  readonly adoption?: Adoption;
  /** `status` also does its housekeeping, and must be called every few seconds. */
  readonly needsPolling?: boolean;
  /** The state of the pool as this node sees it. Never rejects; `problem` says what is wrong. */
  status(): Promise<PoolStatus>;
  /** All volumes, by name. Throws `exhausted` if there are more than `MAX_LISTED_VOLUMES`. */
  list(options?: ListOptions): Promise<VolumeInfo[]>;
  /** null if there is no such volume. */
  stat(name: string): Promise<VolumeInfo | null>;
  /** The space that an empty volume takes as soon as it is created. Throws `invalid` for a size that the pool never provides. Absent: none. */
  computeAllocation?(want: { format: VolumeFormat; sizeBytes: number; policy?: StoragePolicy | undefined }): number;
  /** Makes an empty volume. Throws `exists`. */
  create(name: string, want: { format: VolumeFormat; sizeBytes: number }, options: CreateVolumeOptions): Promise<VolumeInfo>;
  /**
   * Makes a complete copy of a volume of this or another pool, in this format, and enlarges it to `sizeBytes` if that is larger (null: the size of
   * the source). Throws `exists`; `invalid` if it would be smaller than the source; `conflict` if the source is being written.
   */
  clone(
    source: VolumeLocation,
    name: string,
    want: { format: VolumeFormat; sizeBytes: number | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo>;
  /** Creates a volume from what `write` puts at a temporary path. Absent if the pool's volumes are not files. Throws `exists`. */
  createFile?(
    name: string,
    format: VolumeFormat,
    options: CreateVolumeOptions,
    write: (path: string) => Promise<void>,
  ): Promise<VolumeInfo>;
  /** Enlarges a volume that nobody uses. Refuses to make it smaller. It is no error if it has that size already. */
  resize(name: string, sizeBytes: number, options?: CallOptions): Promise<VolumeInfo>;
  /** Enlarges a volume that a guest on this node is using, before its hypervisor is told. Absent if the hypervisor enlarges it itself. */
  growInUse?(name: string, sizeBytes: number, options?: CallOptions): Promise<VolumeInfo>;
  /**
   * Gives more space to a qcow2 volume for which a guest on this node has got `ENOSPC`. Its size stays. Does nothing for a raw volume. Absent if
   * images grow by themselves. Throws `exhausted`.
   */
  extendImage?(name: string): Promise<void>;
  /** Returns false if the volume did not exist, or is not the one that was meant. Throws `conflict` while a process has it open. */
  delete(name: string, options?: DeleteOptions): Promise<boolean>;
  /**
   * Returns how a hypervisor, or `clone`, can open the volume. With `format` null it has the volume's own format; otherwise it must have this one.
   * With `exclusive`, throws `conflict` while another process has it open. Also throws `not-found` and `denied`. Like `resize` and `file`, it does
   * not know what the file should be like, so other layers go through ./open-volume.ts.
   */
  attach(name: string, want: AttachRequest, options?: CallOptions): Promise<VolumeLocation>;
  /** Releases whatever `attach` has set up on this node for the holder, such as a login or a mapped device. Idempotent, and quick if there is nothing. */
  detach(holder: VolumeHolder): Promise<void>;
  /**
   * Cuts every lower generation of the owner off from the pool, permanently and without contacting its node. Resolves only when the storage enforces
   * that, also for writes in flight. Idempotent, and never affects this or a higher generation. Absent if the storage cannot tell its clients apart.
   * A pool that has it also passes test/contract/storage-fence.ts.
   */
  fence?(holder: VolumeHolder, signal: AbortSignal): Promise<void>;
  /** The holder's hypervisor has opened the volumes that were attached for it. The pool notes how to fence it later. Quick if there are none. */
  recordClients?(holder: VolumeHolder): Promise<void>;
  /** Absent if the storage has no snapshots. Unless the volume `isInUse`, throws `conflict` while it is being written. */
  prepareSnapshot?(name: string, want: { isInUse: boolean; checkpoint?: Checkpoint | undefined }): Promise<VolumeSnapshot>;
  /** The checkpoints for which `prepareSnapshot` has kept a snapshot, by name. A volume that does not exist has none. */
  checkpoints?: { list(name: string): Promise<string[]>; remove(name: string, checkpoint: string): Promise<void> };
  /**
   * Stores what these volumes are, for people who read the storage without a cluster. Missing volumes are skipped, and others keep their tags.
   * Absent if the volumes are stored in another pool, or are somebody else's.
   */
  tag?(tags: ReadonlyMap<string, VolumeTags>): Promise<void>;
  /**
   * The pool was deleted, or is no longer for this node. Undoes what opening it did to this host, also if that failed or was done by an earlier
   * process. Idempotent, and deletes no data.
   */
  forget(): Promise<void>;
  /** The agent is about to exit, and its guests go on. Leaves nothing behind that other nodes would have to wait for. */
  stop?(): Promise<void>;
  /** The path on this node of a file that is not a disk (kernel, initrd). Throws `not-found`, `denied`. */
  file(name: string): Promise<string>;
}

export interface Adoption {
  /** Changes nothing. */
  inspect(original: string): Promise<ForeignVolume>;
  /**
   * Makes it a volume without a copy, and hides it from its program. Until one of the task's volumes is written to or copied, `delete` gives it
   * back, and the same task can adopt it again under another name. After a failure, the caller must `delete` it.
   */
  adopt(name: string, want: { original: string; sizeBytes: number; taskId: string }, options: CreateVolumeOptions): Promise<void>;
}

export interface ForeignVolume {
  /** Its full name on the host. */
  id: string;
  sizeBytes: number;
  /** Why it cannot be adopted. Empty if it can. */
  obstacle: string;
}

/** A volume as it was at one instant, for the duration of a capture. */
export interface VolumeSnapshot {
  /** Quick enough to pause a guest for. */
  take(): Promise<void>;
  /**
   * `changes` lists at least the ranges written since `checkpoint.since`, in ascending order. It is null if they are unknown.
   * All but `dataRanges` reads as zeros. They are listed only for a checkpoint, and only if the pool knows them.
   */
  open(): Promise<{ location: VolumeLocation; sizeBytes: number; changes: ByteRange[] | null; dataRanges?: ByteRange[] }>;
  /** Its clones are not affected. Never rejects. */
  remove(): Promise<void>;
}

/** `name` marks an instant for a later capture in the same series, and `since` is the `name` of an earlier one. */
export interface Checkpoint {
  series: string;
  name: string;
  since: string | null;
}

export interface ByteRange {
  offset: number;
  length: number;
}

/** What captures of VMs need from a file system. */
export interface PoolFiles {
  /** True if a copy within the pool shares its source's blocks, and so takes no time. */
  hasReflink(): Promise<boolean>;
  /** True if other machines can write to the pool. */
  isExposed(): Promise<boolean>;
  /** Null if there is no such volume. */
  version(name: string): Promise<FileVersion | null>;
  /** Those of these qcow2 images and TPM states whose own tables refer to data beyond their end. */
  listTruncated(names: readonly string[]): Promise<string[]>;
  /** Whether it starts like a qcow2 image, whatever it is known as. */
  looksLikeQcow2(name: string): Promise<boolean>;
  /** The images next to these volumes that name one of them as their backing file. */
  listOverlays(names: readonly string[]): Promise<OverlayFile[]>;
  /** Writes back the host's cache of a volume that may be in use. */
  flush(name: string): Promise<void>;
  /** Reserves the path of a temporary file, but does not create it. Throws `exhausted` if the pool is full. */
  reserveScratch(): Promise<ScratchFile>;
  /** The pool's marks, written in the name of a node that has no access itself. `poolName` is for messages. */
  openMarks(nodeId: string, poolName: string): GenerationMarks;
  /** The temporary files of all nodes, including unfinished copies. */
  listScratch(): Promise<ScratchUsage[]>;
  /** Deletes a node's temporary files, except those that this process is using. */
  sweepScratch(nodeId: string): Promise<void>;
}

export interface OverlayFile {
  /** The volume's name. */
  base: string;
  path: string;
  /** The same on all nodes. It changes on every write. */
  stamp: string;
}

export interface FileVersion {
  /** The same on all nodes, and different for a copy. */
  inode: string;
  /** Changes on every write. */
  modified: string;
}

export interface ScratchFile {
  readonly path: string;
  copyFrom(path: string, how: "reflink" | "copy"): Promise<void>;
  /** Creates it as a raw disk of zeros. */
  createBlank(sizeBytes: number): Promise<void>;
  /** For small files only. */
  equals(path: string): Promise<boolean>;
  /** Idempotent, and never rejects. */
  remove(): Promise<void>;
}

export interface ScratchUsage {
  name: string;
  /** The node that created it. */
  nodeId: string;
  allocatedBytes: number;
  /** By this process. */
  isInUse: boolean;
}

/** One generation of a VM. */
export interface VolumeHolder {
  owner: string;
  generation: number;
}

export interface AttachRequest {
  format: VolumeFormat | null;
  exclusive: boolean;
  /** Whose hypervisor opens the volume. Absent for a lookup or a copy, which must leave nothing to detach. */
  holder?: VolumeHolder;
  /** The caller only checks that the volume can be attached, and will not open it. */
  isLookup?: boolean;
  /** The holder only reads it. Without a holder, only an exclusive attachment may be written to. */
  readonly?: boolean;
  /** Other VMs may write to it too. */
  shareable?: boolean;
  /** The caller supplies the blocks that an overlay lacks. Otherwise an overlay is refused, because they would read as zeros. */
  hasBacking?: boolean;
}

/** qcow2 volumes that start empty, and read their missing blocks from an NBD export. */
export interface Overlays {
  /**
   * `label` names the export's data in the file, for people. `source` is the export, or null if its blocks will never be copied in. Its data must
   * fit in the pool. Throws `exists`.
   */
  create(
    name: string,
    want: { sizeBytes: number; label: string; source: NbdAddress | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo>;
  /**
   * Copies in the missing blocks, which makes it an ordinary volume. Progress is in percent, and what an interrupted call copied is kept.
   * Throws `conflict` while the volume is open.
   */
  fill(name: string, backing: NbdAddress, options: ProgressOptions): Promise<void>;
}

/** Updates a volume in two steps, so that several volumes can be updated as one. Increments are numbered, and n + 2 takes the place of n. */
export interface Increments {
  /**
   * Durably stores the blocks in which an export differs from the volume, which stays as it is. Throws `exhausted` and `exists`.
   */
  stage(name: string, number: number, source: ChangedExport, options: CallOptions): Promise<void>;
  /** Writes the increment, if there is one, into the volume, and deletes it. After an interruption the volume is unusable until this is repeated. */
  merge(name: string, number: number): Promise<void>;
  /** Deletes the increment, if there is one. */
  discard(name: string, number: number): Promise<void>;
}

/** Its metadata context or the ranges list the blocks that differ. Without either, the whole disks are compared. */
export interface ChangedExport {
  address: NbdAddress;
  changedContext: string | null;
  changedRanges?: readonly ByteRange[] | undefined;
  /** A part of the disk that counts as changed in any case. Its ends are fractions of the size, and `to` wraps around if it is above 1. */
  refresh?: { from: number; to: number } | undefined;
}

/** A chunk of a file in transit. */
export interface FilePart {
  data: Uint8Array;
  /** Size of the whole file. */
  totalBytes: number;
}

/** A file on another node, behind an HTTP server on a local Unix socket. */
export interface RemoteFile {
  socketPath: string;
  /** Never rejects. */
  close(): Promise<void>;
}

/** Writes the image at a URL into an existing, empty file. */
export type ImageTransfer = (url: string, path: string, signal: AbortSignal) => Promise<void>;

export interface Downloads {
  /**
   * Downloads the image at an HTTP or HTTPS URL and returns its location, which is valid until `drop`. An interrupted call with the same key is
   * resumed if the file is unchanged on the server. The checksum is SHA-256 or SHA-512 in hex, or null. Throws `invalid` on a checksum mismatch
   * or if the file is not an image; `exhausted` if it leaves too little space; `unavailable`; `precondition`. Other URLs need a `transfer`.
   * With `isForeign`, it may be any kind of file.
   */
  get(
    key: string,
    from: { url: string; checksum: string | null; transfer?: ImageTransfer | undefined; isForeign?: boolean },
    options?: ProgressOptions,
  ): Promise<VolumeLocation | ForeignFile>;
  /**
   * The same for an image on another node. `open` is called for each attempt, and must lead to the same data each time. With
   * `isRaw` its format is not probed, because a guest may have written its first bytes.
   */
  receive(
    key: string,
    from: { name: string; checksum: string | null; isRaw?: boolean; open: () => Promise<RemoteFile> },
    options?: ProgressOptions,
  ): Promise<VolumeLocation>;
  /** Deletes what was downloaded under the key, if there is anything. */
  drop(key: string): Promise<void>;
}

/** Images that users upload to this node in chunks, each under a name that the client chooses. */
export interface Uploads {
  /**
   * Appends a chunk if its offset matches the current size, and returns the new size. Throws `invalid` if the first chunk shows that this is
   * not a disk image, unless it `isForeign`; `exhausted` if it would leave too little space. `zeroBytes` stands for data that is all zeros.
   */
  add(name: string, piece: { offset: number; data: Uint8Array; zeroBytes?: number; isForeign?: boolean }): Promise<number>;
  /** Returns the path, valid until `drop`. Throws `precondition` on a wrong size, `invalid` on a wrong checksum or a non-disk file. */
  get(
    name: string,
    want: { bytes: number; checksum: string | null; isForeign?: boolean },
    options?: CallOptions,
  ): Promise<VolumeLocation | ForeignFile>;
  /** Deletes it, if it is there. */
  drop(name: string): Promise<void>;
}

export interface OpenOptions {
  /** The node that opens the pool. It appears in marks, markers and the names of temporary files. */
  nodeId: string;
  /** Tells this cluster's records from another's. If absent, none count as another's. */
  clusterId?: string | undefined;
  /**
   * Allows creating the directory (local pools) and writing a missing marker. For a shared pool, this is true only once, on one node: a node
   * that marked whatever directory it found would hide a missing mount.
   */
  mayInitialise: boolean;
  /** Set on an operator's request: replaces the marker of a node or pool that no longer exists. */
  takeOver?: boolean;
  /** With `takeOver`: the operator has consented to cutting other hosts off, as long as `OwnerProblem.evidence` is this. */
  acceptedEvidence?: string | undefined;
  /** With `takeOver`: false for a removed node whose data the cluster would not give to this one. Its marker is the only proof, so it stays. */
  maySucceed?: (formerNodeId: string) => boolean;
  /** How long a LUN that other hosts may be using must stay unchanged before it can be taken over, ms. Only tests set it. */
  quietMs?: number;
  /** Returns a member's name by ID, or null for a non-member. If absent, any node named in a marker counts as a member. */
  nodeName?: (nodeId: string) => string | null;
  poolName?: (poolId: string) => string | null;
  /** Whether a VM on this node uses the pool. */
  hasVms?: () => boolean;
  /** The name of the pool that has its volumes on this LUN. */
  findLunOwner?: (lunId: string) => string | undefined;
  /** The host directories that the API may access. If absent, all are allowed, for tests. */
  hostDirs?: HostDirs;
  /** The pool's files that the cluster has recorded as raw. Their content is not probed, because a guest may have written it. */
  rawFiles?: () => readonly string[];
  /** Decrypts the pool's secret settings. On a node that is not a voter this asks a voter, so it can fail; the driver should keep the result. */
  secrets?: () => Promise<Readonly<Record<string, string>>>;
  /** For the cluster storage: the Ceph user whose key `secrets` would return now. It changes when the keys are rotated. */
  cephEntity?: () => string | undefined;
  /** Where the driver may keep files that must not outlive a reboot, such as its keys. Other users can traverse it. Defaults to the temporary directory. */
  runDir?: string;
  /** A hypervisor opens the files by name, so the kernel must refuse links in a directory that others can write to. Needs root. */
  protectsMounts?: boolean;
  /** Required for iSCSI pools. */
  iscsi?: IscsiHost;
  /** Required for pools whose nodes take turns. */
  members?: PoolMembers;
  limits?: Partial<PoolLimits>;
}

/** What a pool needs to know about the cluster. It may be outdated, so data may depend only on what is final. */
export interface PoolMembers {
  /** A small number that no other node has. */
  ownNumber: number;
  /** The nodes that are not responding, or have lost the pool. */
  listFailed(): string[];
  /** True if an eviction of the node would pause guests, and no failover from it needs one anyway. Absent: none would. */
  hasGuestsToSpare?(nodeId: string): boolean;
  isRemoved(nodeId: string): boolean;
  /** Whether its claim has been released, or ended by a proof. Like a removal, that is final. */
  hasEnded(holder: VolumeHolder): boolean;
  /** Whether the holder is a VM that still has this claim. One that the state does not know has neither ended nor a claim. */
  hasClaim(holder: VolumeHolder): boolean;
  /** The IDs of the tasks and VMs that may be about to open a volume on this node. */
  listWork(): string[];
  /** True if the holder is a VM that no longer has this volume, so that its node is about to release it. Absent: nobody waits for that. */
  hasLeft?(name: string, holder: VolumeHolder): boolean;
  /** The cluster has just used this volume. So if the state lacks it later, it was deleted, and not forgotten in a restore. */
  noteInUse(name: string): void;
  /** Those of these volumes that the cluster has certainly deleted. */
  listDeleted(names: readonly string[]): Promise<string[]>;
}

export interface PoolLimits {
  /** One file operation, ms. */
  fileMs: number;
  /** `status`, ms. */
  statusMs: number;
  /** A short tool run such as making an empty image, ms. */
  toolMs: number;
  /** Copying and syncing a whole volume, ms; callers bound it further by their signal. */
  copyMs: number;
}

export interface ResolvedOpenOptions extends OpenOptions {
  limits: PoolLimits;
}

export type VolumeFormat = "raw" | "qcow2";

/** Where a volume's bytes are, for hypervisors and for copies. */
export type VolumeLocation = DiskAddress & { format: VolumeFormat };

/** A file that must be converted, and whose content has not been checked (src/storage/import/). */
export interface ForeignFile {
  kind: "foreign";
  path: string;
}

export interface ListOptions {
  /** Find out what each volume takes, even if that is slow. */
  isExact?: boolean;
}

export interface VolumeInfo {
  name: string;
  format: VolumeFormat;
  /** What a guest sees. */
  sizeBytes: number;
  /** What it takes in the pool, including blocks that it shares. Without `isExact`, it may be too high. */
  allocatedBytes: number;
  /** It contains dirty bitmaps. */
  hasBitmaps?: true;
  /** Its block device is smaller than the volume. For files, see `PoolFiles.listTruncated`. */
  isTruncated?: true;
}

export interface CallOptions {
  signal?: AbortSignal | undefined;
}

export interface ProgressOptions extends CallOptions {
  /** Called now and then while a copy runs. The total is the space that the source takes. */
  progress?: ((doneBytes: number, totalBytes: number) => void) | undefined;
}

export interface CreateVolumeOptions extends ProgressOptions {
  /**
   * Called when the volume is complete, just before it gets its final name. If it throws, the volume is not created. The stamp differs from
   * that of any other volume with this name, and changes on every write.
   *
   * Null only if the caller's own cleanup cannot overtake the call. Otherwise see src/agent/volume/new-file.ts.
   */
  confirm: ((stamp: string) => Promise<void>) | null;
  /** For a copy with the source's format and size: read it back, and publish it only if every byte matches. */
  compare?: boolean;
  /** Only in a pool of files: the copy keeps the dirty bitmaps of its source, and so its checksum. */
  keepBitmaps?: boolean;
  /** Only in a pool of files: the new volume atomically replaces the one with its name. */
  replace?: boolean;
  /** Only in a pool of files: a user chose the name, which may be in a subdirectory. No link is followed to get there. */
  mayNest?: boolean;
  /** Only in a pool of files: it is a small copy without which a VM cannot start, so it is made even if the pool is full. */
  mayUseReserve?: boolean;
  /** Ignored by pools that offer no choice. */
  policy?: StoragePolicy | undefined;
}

export interface DeleteOptions extends CallOptions {
  /** Deletes the volume only if it has this stamp, and nobody has written to it since. */
  stamp?: string;
}

export const MAX_LISTED_VOLUMES = 10_000;

/** For operations that a driver does not support. */
export function unsupportedError(pool: Pool, operation: string): RoostError {
  return new RoostError({ kind: "unsupported", what: `${operation} in pool ${JSON.stringify(pool.name)} (${pool.kind} driver)` });
}

/** Throws `invalid` on `sizeBytes` if no disk can have this size. */
export function checkSize(sizeBytes: number): void {
  if (!Number.isSafeInteger(sizeBytes) || sizeBytes <= 0 || sizeBytes % 512 !== 0) {
    throw invalid("sizeBytes", `${sizeBytes} is not a valid disk size`, "use a positive multiple of 512 bytes");
  }
}

/** The size of a copy. Throws `invalid` if it would be smaller than its source. */
export function chooseCopySize(wantedBytes: number | null, sourceBytes: number): number {
  if (wantedBytes === null || wantedBytes >= sourceBytes) return wantedBytes ?? sourceBytes;
  const message = `${formatBytesExact(wantedBytes)} is smaller than the source (${formatBytesExact(sourceBytes)})`;
  throw invalid("sizeBytes", message, "specify a size at least as large as the source, or omit the size");
}

export function rejectShrinking(name: string, fromBytes: number, toBytes: number): void {
  if (toBytes >= fromBytes) return;
  const hint = "create a smaller volume and copy the data inside the guest; shrinking would lose data";
  throw invalid("sizeBytes", `cannot shrink ${name} from ${formatBytesExact(fromBytes)} to ${formatBytesExact(toBytes)}`, hint);
}

/** Throws `exhausted` if the pool is full, or would be after this much more. */
export function requireFreeSpace(pool: Pool, space: PoolSpace, bytes: number): void {
  if (getSpaceLevel({ ...space, freeBytes: space.freeBytes - bytes }) !== "full") return;
  const more = bytes === 0 ? "" : `, with ${formatBytes(bytes)} still to write`;
  throw exhausted(
    "pool-full",
    `pool ${pool.name} is ${formatPoolSpace(space)}${more}; the last 5% is reserved so that running VMs can keep writing`,
    "free up space (see `roost trash list` and `roost trash empty`), or add disks",
  );
}

const SPACE_POLL_MS = 500;

/** Aborts work that is about to fill the pool, which would stall all of its VMs. Then it throws `exhausted`. */
export async function whileSpaceLasts(
  storage: Pick<StoragePool, "pool" | "status">,
  { signal }: CallOptions,
  work: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const full = new AbortController();
  const check = (status: PoolStatus): unknown => status.available && requireFreeSpace(storage.pool, status, 0);
  const abort = (error: unknown): void => full.abort(error);
  // One poll at a time, because they would pile up on storage that is slow to respond.
  let pending: Promise<unknown> | undefined;
  const poll = (): void => {
    pending ??= storage
      .status()
      .then(check)
      .catch(abort)
      .finally(() => (pending = undefined));
  };
  using _ = setInterval(poll, SPACE_POLL_MS);
  await work(AbortSignal.any([full.signal, signal ?? full.signal])).finally(() => full.signal.throwIfAborted());
}

/**
 * What a volume manager such as LVM or ZFS must do to become a pool: create, grow and remove block devices. ./pool.ts builds everything else on
 * that (docs/design/block-storage.md). Calls that change something never overlap.
 */
import type { PoolWarning } from "../../model/node/node.ts";
import type { Pool, PoolSpace } from "../../model/pool/pool.ts";
import type { VolumeTags } from "../../model/volume/tags.ts";
import type { StorageOwner } from "../ownership.ts";
import type { ByteRange, ListOptions, ForeignVolume } from "../pool.ts";
import type { RawDevice } from "./raw-device.ts";

export interface BlockStore {
  /** Absent if devices take all their space at once, and may start with old data. */
  readonly thin?: ThinDevices;
  /** Absent if only this node reaches the storage. */
  readonly sharing?: Sharing;
  /** Present if `sharing` is. */
  readonly otherHosts?: OtherHosts;
  /** Why opening it can take long, as a clause for an operator. Null while it is not being opened. */
  readonly openingDelay?: string | null;
  /** Absent if it cannot tell whether another program or host is using a device. */
  readonly foreign?: ForeignDevices;
  /** Changes neither the storage nor this host, so it activates nothing. Null if no pool has claimed the storage. */
  readOwner(): Promise<StorageOwner | null>;
  /** Records the owner where `readOwner` looks. Idempotent. Absent if that is the catalog. */
  writeOwner?(owner: StorageOwner): Promise<void>;
  /**
   * Called only if the storage has no other owner. It changes nothing on this host until it knows that no other program's data is there.
   * Returns the device for the catalog. It has at least `CATALOG_BYTES`, starts as zeros, and can be written while the store is full.
   * @param mayInitialise allows creating it, and formatting a disk that is empty
   */
  open(mayInitialise: boolean): Promise<RawDevice>;
  /** Takes note of the pool's current row. */
  update?(pool: Pool): void;
  /** Throws if the store is unusable. */
  check(): Promise<StoreHealth>;
  /** By name, including those of other programs. */
  list(options?: ListOptions): Promise<Map<string, DeviceSize>>;
  /** The size may be rounded up. */
  create(device: string, sizeBytes: number): Promise<void>;
  /** Does nothing if it is large enough. */
  grow(device: string, sizeBytes: number): Promise<void>;
  /** Idempotent. Its clones keep their data. */
  remove(device: string): Promise<void>;
  /** Idempotent. Returns the device's path on this host, where it has its current size. */
  activate(device: string): Promise<string>;
  /** Idempotent. */
  deactivate(device: string): Promise<void>;
  /** By device. A tag that is not set is missing or has any other value. */
  listTags(): Promise<Map<string, Partial<DeviceTags>>>;
  setTags(device: string, tags: DeviceTags): Promise<void>;
  /** Undoes what `open` did to this host, also if that failed or was done by an earlier process. */
  close(): Promise<void>;
}

/** `volume` is the volume's name in the pool. The values have only letters, digits and `_+.-/=`. */
export type DeviceTags = VolumeTags & { volume: string };

export interface StoreHealth extends PoolSpace {
  warnings: PoolWarning[];
}

export interface DeviceSize {
  sizeBytes: number;
  allocatedBytes: number;
}

export interface ThinDevices {
  /** Creates a writable copy at one instant, in a time that does not depend on its size. */
  clone(source: string, device: string): Promise<void>;
  /** At least the ranges in which a clone differs from an earlier clone of the same source, or from zeros. Null if they are unknown. */
  listChanges(since: string | null, device: string): Promise<ByteRange[] | null>;
  /** At most the ranges in which a clone read as zeros when it was created. Reads all of its data. For a store that cannot just list that. */
  scanHoles?(device: string): Promise<ByteRange[]>;
}

export interface ForeignDevices {
  /** The devices with this name, whoever created them. */
  find(name: string): Promise<(ForeignVolume & { isOpen: boolean })[]>;
  /** The full name of one of the store's own devices. */
  toId(device: string): string;
  /** Atomic. Fails if the new name is taken. */
  rename(id: string, newId: string): Promise<void>;
  /** Gives an adopted device the settings of the store's own. Idempotent. */
  keep?(device: string): Promise<void>;
}

/** What it takes to find out whether another cluster is using a shared store, and to take it over. */
export interface OtherHosts {
  /** Changes nothing. The keys of all hosts that may write, except this one. */
  listKeys(): Promise<string[]>;
  /** Changes nothing. Opens the catalog, and at least the first MiB of each device, for reading. */
  peek(): Promise<{ catalog: RawDevice; openDevice(device: string): RawDevice | undefined }>;
  /** Cuts these hosts off, and gives a copy of a store its own identity. Fails if any other host may write. It can be repeated after a crash. */
  expel(keys: readonly string[]): Promise<void>;
}

/** Its caller never overlaps `join` and `lock`. */
export interface Sharing {
  /** Gains write access unless this node has it, after calling `disconnect`. */
  join(disconnect: () => Promise<void>): Promise<void>;
  /** Between two successful writes of `work`, no other node's `work` writes anything. */
  lock<T>(work: () => Promise<T>): Promise<T>;
  /** Revokes a node's write access, also for writes in flight, until it joins again. */
  evict(nodeId: string): Promise<void>;
}

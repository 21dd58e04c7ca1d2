/** Volume managers for the product's block pools. Each device is a file where a directory pool would be, so the same faults hit it. */
import { systemClock } from "../../../src/base/clock.ts";
import { exhausted, unavailable } from "../../../src/base/errors.ts";
import { MIB } from "../../../src/base/units.ts";
import { CATALOG_BYTES, CatalogFile } from "../../../src/storage/block/catalog.ts";
import { openRawDevice, type RawDevice, roundUp } from "../../../src/storage/block/raw-device.ts";
import type {
  BlockStore,
  DeviceSize,
  DeviceTags,
  ForeignDevices,
  OtherHosts,
  StoreHealth,
  ThinDevices,
} from "../../../src/storage/block/store.ts";
import { MARKER_NAME } from "../../../src/storage/dir/pool-marker.ts";
import { evictedError } from "../../../src/storage/errors.ts";
import { SanLock, toKey } from "../../../src/storage/lvm/lock.ts";
import type { StorageOwner } from "../../../src/storage/ownership.ts";
import type { ByteRange, ResolvedOpenOptions } from "../../../src/storage/pool.ts";
import { parseVolumeNames, parseVolumes } from "../../support/loop/storage.ts";
import { BlockDevice } from "../platform/device-mapper.ts";
import { type Filesystem, type Inode, PAGE_BYTES } from "../platform/filesystem.ts";
import { currentProcess, type Simulation, takeTime } from "../platform/kernel.ts";
import { access, getInode } from "../platform/node/fs.ts";
import { PATHS } from "../testbed.ts";

const OLD_DATA = "old-data";
const CATALOG = "roost-catalog";
const EXTENT_BYTES = 4 * MIB;
const CAPACITY_BYTES = 2 ** 36;
const IO_TIMEOUT_MS = 45_000;
const TOOL_MS = 20;

/** The device of each volume, by name. One that is no volume has its own name, and the catalog is the marker. Null for a directory pool. */
export function listDevices({ children }: Inode): Map<string, string> | null {
  const catalog = children.get(CATALOG)?.pages.get(0);
  if (catalog === undefined) return null;
  const names = parseVolumeNames(catalog).set(CATALOG, MARKER_NAME);
  return new Map([...children.keys()].map((device) => [names.get(device) ?? device, device]));
}

/** A device is larger than its volume, and the disk of a stopped VM grows only at its next start. Infinite in a directory pool. */
export function readMappedBytes({ children }: Inode, name: string): number {
  const catalog = children.get(CATALOG)?.pages.get(0);
  return (catalog && parseVolumes(catalog).get(name)?.sizeBytes) ?? Infinity;
}

abstract class Store implements BlockStore {
  /** Nothing but the pool reads them, so they need not outlast its process. */
  readonly #tags = new Map<string, DeviceTags>();
  protected abstract readonly path: string;

  /** How I/O to one of its devices fails now. */
  protected abstract readFault(device: string, fault: Filesystem["fault"]): Filesystem["fault"];

  async readOwner(): Promise<StorageOwner | null> {
    if (!(await this.read(({ children }) => children.has(CATALOG)))) return null;
    return await new CatalogFile(openRawDevice(await this.activate(CATALOG), IO_TIMEOUT_MS)).read();
  }

  async open(mayInitialise: boolean): Promise<RawDevice> {
    await this.read(({ children }) => !children.has(CATALOG) && mayInitialise && this.add(CATALOG).truncate(CATALOG_BYTES));
    return openRawDevice(await this.activate(CATALOG), IO_TIMEOUT_MS);
  }

  check(): Promise<StoreHealth> {
    return this.read(({ filesystem }) => ({
      totalBytes: CAPACITY_BYTES,
      freeBytes: filesystem.fault === "full" ? 0 : CAPACITY_BYTES / 2,
      warnings: [],
    }));
  }

  list(): Promise<Map<string, DeviceSize>> {
    return this.read(({ children }) => new Map([...children].map(([name, { size }]) => [name, { sizeBytes: size, allocatedBytes: size }])));
  }

  create(device: string, sizeBytes: number): Promise<void> {
    return this.change(() => this.extend(this.add(device), sizeBytes));
  }

  grow(device: string, sizeBytes: number): Promise<void> {
    return this.change(() => this.extend(this.get(device), sizeBytes));
  }

  remove(device: string): Promise<void> {
    return this.change(({ children }) => void children.delete(device));
  }

  activate(device: string): Promise<string> {
    return this.read(() => {
      const file = this.get(device);
      const active = new BlockDevice(file, file.size, () => this.readFault(device, file.filesystem.fault));
      currentProcess().machine.mounts.createDirectories(`/run${this.path}`);
      getInode(`/run${this.path}`).children.set(device, active);
      return `/run${this.path}/${device}`;
    });
  }

  async deactivate(): Promise<void> {}

  async listTags(): Promise<Map<string, Partial<DeviceTags>>> {
    return new Map([...(await this.list()).keys()].map((device) => [device, this.#tags.get(device) ?? {}]));
  }

  setTags(device: string, tags: DeviceTags): Promise<void> {
    return this.change(() => void this.#tags.set(device, tags));
  }

  async close(): Promise<void> {}

  protected get(device: string): Inode {
    return getInode(`${this.path}/${device}`);
  }

  protected add(device: string): Inode {
    return currentProcess().machine.mounts.create(`${this.path}/${device}`, "file");
  }

  protected extend(file: Inode, sizeBytes: number): void {
    file.size = Math.max(file.size, roundUp(sizeBytes, EXTENT_BYTES));
  }

  protected read<T>(work: (directory: Inode) => T): Promise<T> {
    return access(this.path, () => work(getInode(this.path))).catch((error: Error) => {
      throw "syscall" in error ? unavailable("program-failed", `the volume manager failed: ${error.message}`) : error;
    });
  }

  /** The agent can be killed on either side of the effect. */
  protected async change(work: (directory: Inode) => void): Promise<void> {
    const { root } = currentProcess().machine.mounts.findFilesystem(this.path);
    await takeTime(TOOL_MS);
    await this.read((directory) => {
      // A command fails with its disk, and does not carry on with the replacement.
      if (directory.filesystem.root !== root) throw unavailable("program-failed", "the volume manager failed: its disk is gone");
      work(directory);
    });
    await takeTime(TOOL_MS);
  }
}

export class ThinStore extends Store implements ThinDevices {
  readonly thin: ThinDevices = this;
  readonly foreign: ForeignDevices = {
    toId: (device) => device,
    find: (id) =>
      this.read(({ children }) => (children.has(id) ? [{ id, sizeBytes: this.get(id).size, obstacle: "", isOpen: false }] : [])),
    rename: (id, newId) => this.change(({ children }) => void children.set(newId, this.get(id)).delete(id)),
  };
  protected readonly path = PATHS.local;

  clone(source: string, device: string): Promise<void> {
    return this.change(() => {
      const original = this.get(source);
      this.add(device).copyFrom(original);
    });
  }

  listChanges(since: string | null, device: string): Promise<ByteRange[] | null> {
    return this.read(() => {
      const before = since === null ? new Map<number, Buffer>() : this.get(since).pages;
      const now = this.get(device).pages;
      const changed = [...new Set([...before.keys(), ...now.keys()])].filter((page) => before.get(page) !== now.get(page));
      return changed.toSorted((a, b) => a - b).map((page) => ({ offset: page * PAGE_BYTES, length: PAGE_BYTES }));
    });
  }

  protected readFault(device: string, fault: Filesystem["fault"]): Filesystem["fault"] {
    return device === CATALOG && fault === "full" ? null : fault;
  }
}

/** ZFS compares two snapshots, but does not say where one has data. */
export class ZfsStore extends ThinStore {
  override async listChanges(since: string | null, device: string): Promise<ByteRange[] | null> {
    return since === null ? null : await super.listChanges(since, device);
  }
}

const luns = new WeakMap<Simulation, { keys: Set<string>; flags: Map<string, string> }>();

/** Its lock is the product's. New devices are full of old data. */
export class SanStore extends Store {
  readonly sharing: SanLock;
  readonly otherHosts: OtherHosts;
  protected readonly path = PATHS.shared;
  readonly #isRegistered: () => boolean;

  constructor({ nodeId, members }: ResolvedOpenOptions) {
    super();
    const { simulation } = currentProcess();
    const key = toKey(nodeId, members!.ownNumber);
    if (!luns.has(simulation)) luns.set(simulation, { keys: new Set(), flags: new Map() });
    const { keys, flags } = luns.get(simulation)!;
    this.#isRegistered = () => keys.has(key);
    this.otherHosts = {
      listKeys: () => this.read(() => [...keys].filter((other) => other !== key)),
      peek: async () => ({
        catalog: openRawDevice(await this.activate(CATALOG), IO_TIMEOUT_MS),
        openDevice: (device) => openRawDevice(`${this.path}/${device}`, IO_TIMEOUT_MS),
      }),
      expel: (others) => this.read(() => others.forEach((other) => keys.delete(other))),
    };
    this.sharing = new SanLock({
      key,
      reservations: {
        listKeys: () => this.read(() => [...keys]),
        register: () => this.read(() => void keys.add(key)),
        reserve: () => this.#write(() => {}),
        preempt: (other) => this.#write(() => keys.delete(other)),
      },
      readFlags: (others) => this.read(() => others.map((other) => flags.get(other) ?? "")),
      writeFlag: (value) => this.#write(() => flags.set(key, value)),
      drain: async () => {},
      members: members!,
      clock: systemClock,
      random: Math.random,
    });
  }

  override async open(mayInitialise: boolean): Promise<RawDevice> {
    const catalog = await super.open(mayInitialise);
    return { ...catalog, write: (offset, data) => this.#write(() => {}).then(() => catalog.write(offset, data)) };
  }

  /** An evicted node can still read the catalog. */
  protected readFault(device: string, fault: Filesystem["fault"]): Filesystem["fault"] {
    if (device !== CATALOG && !this.#isRegistered()) return "failed";
    return fault === "full" ? null : fault;
  }

  protected override extend(file: Inode, sizeBytes: number): void {
    const oldBytes = file.size;
    if (sizeBytes > oldBytes) file.requireSpace();
    if (sizeBytes > CAPACITY_BYTES) throw exhausted("pool-full", "the volume group has insufficient free space");
    super.extend(file, sizeBytes);
    for (let offset = oldBytes; offset < file.size; offset += PAGE_BYTES) file.write(offset, Buffer.from(OLD_DATA));
  }

  protected override change(work: (directory: Inode) => void): Promise<void> {
    return super.change((directory) => (this.#requireKey(), work(directory)));
  }

  #write(work: () => unknown): Promise<void> {
    return this.read(() => (this.#requireKey(), void work()));
  }

  #requireKey(): void {
    if (!this.#isRegistered()) throw evictedError();
  }
}

/** Stands in for a volume manager where the kernel has no device mapper. Its devices are files, which bin/dmsetup maps. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { constants, existsSync, readdirSync, statSync } from "node:fs";
import { appendFile, copyFile, link, mkdir, open, readFile, readlink, rename, rm, statfs, truncate, writeFile } from "node:fs/promises";
import { unavailable } from "../../../src/base/errors.ts";
import { ignore } from "../../../src/base/failures.ts";
import { MIB } from "../../../src/base/units.ts";
import type { Pool } from "../../../src/model/pool/pool.ts";
import { CATALOG_BYTES, CatalogFile } from "../../../src/storage/block/catalog.ts";
import { openBlockPool } from "../../../src/storage/block/pool.ts";
import { openRawDevice, type RawDevice, roundUp } from "../../../src/storage/block/raw-device.ts";
import type {
  BlockStore,
  DeviceSize,
  DeviceTags,
  ForeignDevices,
  OtherHosts,
  Sharing,
  StoreHealth,
  ThinDevices,
} from "../../../src/storage/block/store.ts";
import { subtractRanges } from "../../../src/storage/copy/ranges.ts";
import type { StorageOwner } from "../../../src/storage/ownership.ts";
import type { ResolvedOpenOptions, StoragePool } from "../../../src/storage/pool.ts";
import { type LoopStorage, SHARED } from "./storage.ts";

const EXTENT_BYTES = 4 * MIB;
const CHUNK_BYTES = 2 ** 16;

/** A shared pool is thick, and a local one is thin. */
export async function openLoopPool(storage: LoopStorage, host: string, pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  const toHost = (nodeId: string): string => options.nodeName?.(nodeId) ?? nodeId;
  return openBlockPool(pool, options, () => (pool.shared ? new SharedStore(storage, host, toHost) : new ThinStore(storage, host, host)));
}

/** A thin pool that finds a device's holes only by a scan, as ZFS does. */
export async function openScanningPool(storage: LoopStorage, host: string, pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  const store = new ThinStore(storage, host, host);
  const { listChanges } = store.thin;
  store.thin.listChanges = async (since, device) => (since === null ? null : await listChanges(since, device));
  store.thin.scanHoles = async (device) => {
    const length = (await store.list()).get(device)!.sizeBytes;
    return [...subtractRanges([{ offset: 0, length }], (await listChanges(null, device))!)];
  };
  return openBlockPool(pool, options, () => store);
}

abstract class FileStore implements BlockStore {
  /** Nothing but the pool reads them, so they need not outlast its process. */
  readonly #tags = new Map<string, DeviceTags>();
  protected readonly host: string;
  protected readonly locate: (...names: string[]) => string;

  constructor(storage: LoopStorage, name: string, host: string) {
    this.host = host;
    this.locate = (...names) => storage.locate(name, ...names);
  }

  protected abstract extend(path: string, fromBytes: number, toBytes: number): Promise<void>;

  async readOwner(): Promise<StorageOwner | null> {
    const path = this.locate("catalog");
    return existsSync(path) ? await new CatalogFile(openRawDevice(path, 10_000)).read() : null;
  }

  async open(mayInitialise: boolean): Promise<RawDevice> {
    const path = this.locate("catalog");
    for (const dir of ["devices", this.host]) await mkdir(this.locate(dir), { recursive: true });
    if (mayInitialise) await writeFile(path, Buffer.alloc(CATALOG_BYTES), { flag: "wx" }).catch(ignore("EEXIST"));
    return openRawDevice(path, 10_000);
  }

  async check(): Promise<StoreHealth> {
    const { blocks, bavail, bsize } = await statfs(this.locate());
    return { totalBytes: blocks * bsize, freeBytes: bavail * bsize, warnings: [] };
  }

  async list(): Promise<Map<string, DeviceSize>> {
    const sizes = new Map<string, DeviceSize>();
    for (const device of readdirSync(this.locate("devices"))) {
      const found = statSync(this.locate("devices", device), { throwIfNoEntry: false });
      if (found !== undefined) sizes.set(device, { sizeBytes: found.size, allocatedBytes: 512 * found.blocks });
    }
    return sizes;
  }

  async create(device: string, sizeBytes: number): Promise<void> {
    await writeFile(this.locate("devices", device), "", { flag: "wx" });
    await this.grow(device, sizeBytes);
  }

  async grow(device: string, sizeBytes: number): Promise<void> {
    const path = this.locate("devices", device);
    const { size } = statSync(path);
    if (size < sizeBytes) await this.extend(path, size, roundUp(sizeBytes, EXTENT_BYTES));
  }

  remove(device: string): Promise<void> {
    return rm(this.locate("devices", device), { force: true });
  }

  /** Each host has its own name for the file, by which its loop devices are found. */
  async activate(device: string): Promise<string> {
    await link(this.locate("devices", device), this.locate(this.host, device)).catch((cause: NodeJS.ErrnoException) => {
      if (cause.code !== "EEXIST") throw unavailable("pool-unavailable", cause.message);
    });
    return this.locate(this.host, device);
  }

  deactivate(device: string): Promise<void> {
    return rm(this.locate(this.host, device), { force: true });
  }

  async listTags(): Promise<Map<string, Partial<DeviceTags>>> {
    return new Map([...(await this.list()).keys()].map((device) => [device, this.#tags.get(device) ?? {}]));
  }

  async setTags(device: string, tags: DeviceTags): Promise<void> {
    this.#tags.set(device, tags);
  }

  async close(): Promise<void> {}
}

class ThinStore extends FileStore {
  /** It notices only what this process has open. */
  readonly foreign: ForeignDevices = {
    toId: (device) => device,
    rename: (id, newId) => rename(this.locate("devices", id), this.locate("devices", newId)),
    find: async (id) => {
      const found = (await this.list()).get(id);
      const opened = await Promise.all(readdirSync("/proc/self/fd").map((fd) => readlink(`/proc/self/fd/${fd}`).catch(ignore("ENOENT"))));
      return found ? [{ id, sizeBytes: found.sizeBytes, obstacle: "", isOpen: opened.includes(this.locate("devices", id)) }] : [];
    },
  };
  readonly thin: ThinDevices = {
    clone: (source, device) => copyFile(this.locate("devices", source), this.locate("devices", device), constants.COPYFILE_FICLONE_FORCE),
    listChanges: async (since, device) => {
      const now = await readFile(this.locate("devices", device));
      const before = Buffer.concat([since === null ? Buffer.alloc(0) : await readFile(this.locate("devices", since))], now.length);
      return Array.from({ length: now.length / CHUNK_BYTES }, (_, i) => ({ offset: i * CHUNK_BYTES, length: CHUNK_BYTES })).filter(
        ({ offset, length }) => now.compare(before, offset, offset + length, offset, offset + length) !== 0,
      );
    },
  };

  protected extend(path: string, _fromBytes: number, toBytes: number): Promise<void> {
    return truncate(path, toBytes);
  }
}

class SharedStore extends FileStore {
  readonly sharing: Sharing;
  readonly otherHosts: OtherHosts;

  constructor(storage: LoopStorage, host: string, toHost: (nodeId: string) => string) {
    super(storage, SHARED, host);
    const key = this.locate(host, "key");
    this.otherHosts = {
      listKeys: async () => readdirSync(this.locate()).filter((other) => other !== host && existsSync(this.locate(other, "key"))),
      peek: async () => ({
        catalog: openRawDevice(this.locate("catalog"), 10_000),
        openDevice: (device) => openRawDevice(this.locate("devices", device), 10_000),
      }),
      expel: async (hosts) => hosts.forEach((other) => storage.evict(other)),
    };
    this.sharing = {
      join: async (disconnect) => {
        await this.#requirePaths();
        if (!existsSync(key)) await disconnect().then(() => writeFile(key, ""));
      },
      lock: async (work) => {
        await using file = await open(this.locate("catalog"));
        await once(spawn("flock", ["0"], { stdio: [file.fd, "ignore", "ignore"] }), "exit");
        if (!existsSync(key)) throw unavailable("pool-unavailable", "this node has been evicted");
        return await work();
      },
      evict: async (nodeId) => storage.evict(toHost(nodeId)),
    };
  }

  override async open(mayInitialise: boolean): Promise<RawDevice> {
    const catalog = await super.open(mayInitialise);
    return { ...catalog, read: (offset, length) => this.#requirePaths().then(() => catalog.read(offset, length)) };
  }

  override close(): Promise<void> {
    return rm(this.locate(this.host, "key"), { force: true });
  }

  protected extend(path: string, fromBytes: number, toBytes: number): Promise<void> {
    return appendFile(path, Buffer.alloc(toBytes - fromBytes, "old-data"));
  }

  async #requirePaths(): Promise<void> {
    if (existsSync(this.locate(this.host, "lost"))) throw unavailable("pool-unavailable", "all paths have failed");
  }
}

/** The `lvm` pool driver: a volume group on a LUN that all nodes share. See docs/design/block-storage.md. */
import { hash } from "node:crypto";
import { systemClock } from "../../base/clock.ts";
import { asRoostError, assert, exhausted, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { isNvmeWwid, parseWwid } from "../../model/pool/wwid.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { CATALOG_BYTES, CatalogFile } from "../block/catalog.ts";
import { requireEmptyDisk, runHostTool, TOOL_TIMEOUT_MS, writeZeros } from "../block/host.ts";
import { openBlockPool } from "../block/pool.ts";
import { BLOCK_BYTES, openRawDevice, type RawDevice } from "../block/raw-device.ts";
import type { BlockStore, DeviceSize, OtherHosts, StoreHealth } from "../block/store.ts";
import type { StorageOwner } from "../ownership.ts";
import type { PoolMembers, ResolvedOpenOptions, StoragePool } from "../pool.ts";
import { ArrayGuarantees } from "./guarantees.ts";
import { AS_OWNER, type LunContents, LunInspector, READ_ONLY } from "./inspect.ts";
import { MAX_FLAGS, parseFlagNumber, SanLock, toKey } from "./lock.ts";
import { assessPaths, type Lun } from "./lun.ts";
import { NvmeLun } from "./nvme.ts";
import { ScsiLun } from "./scsi.ts";
import { INACTIVE, VolumeGroup } from "./volume-group.ts";
import { ProgramError } from "../../base/process/run.ts";

/** It also holds the lock's flags, after the catalog. */
const CATALOG = "roost-catalog";
/** In a flag's block, the node's ID and its `Lun.signature` follow. */
const FLAG_BYTES = 64;
/** Enough for as many volumes as the catalog can list. There is one such area at each end of the LUN. */
const METADATA_BYTES = 64 * 2 ** 20;
/** Where `vgcfgrestore` looks. */
const BACKUP_DIR = "/etc/lvm/backup";
/** Longer than multipath needs to switch to another path. */
const IO_TIMEOUT_MS = 45_000;
const RESCAN_INTERVAL_MS = 60_000;

export async function openLvmPool(pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  const { nodeId, members } = options;
  assert(members !== undefined, "a shared volume group is opened with the cluster's members");
  return openBlockPool(pool, options, () => new SharedVolumeGroup(pool, nodeId, members));
}

class SharedVolumeGroup implements BlockStore {
  readonly sharing: SanLock;
  readonly otherHosts: OtherHosts = {
    listKeys: async () => (await this.#lun.listKeys()).filter((key) => key !== this.#key),
    peek: () => this.#peek(),
    expel: (keys) => this.#expel(keys),
  };
  readonly #key: string;
  readonly #lun: Lun;
  readonly #guarantees: ArrayGuarantees;
  /** Only under the lock, or to activate a volume, which LVM refuses to do read-only. */
  readonly #writer: VolumeGroup;
  readonly #reader: VolumeGroup;
  readonly #lockPath: string;
  readonly #inspector = new LunInspector(IO_TIMEOUT_MS);
  #catalog: RawDevice | undefined;
  /** During a take-over: the catalog with the flags of the previous owner's nodes, of which this host may have been one. */
  #expelledCatalog: RawDevice | undefined;
  #backedUpSequence = 0;
  /** A command may have been started since the last `drain`, if only by an earlier agent. */
  #hasCommands = true;
  #rescannedAtMs = -Infinity;
  #mostPaths = 0;

  constructor(pool: Pool, nodeId: string, members: PoolMembers) {
    const wwid = parseWwid(pool.settings?.["device"] ?? "") ?? "";
    const name = `roost${hash("sha256", wwid).slice(0, 8)}`;
    this.#key = toKey(nodeId, members.ownNumber % MAX_FLAGS);
    this.#lockPath = `/run/${name}.lock`;
    // Each command holds this file lock until the kernel has ended its I/O. It is the standard input, because LVM closes all other descriptors.
    const wrapper = ["setpriv", "--pdeathsig=KILL", "sh", "-ec", 'exec <>"$0"; flock --shared 0; exec "$@"', this.#lockPath];
    const readSignatures = async () => {
      const isExpelled = this.#expelledCatalog !== undefined;
      const flags =
        (await (this.#expelledCatalog ?? this.#catalog)?.read(CATALOG_BYTES, MAX_FLAGS * BLOCK_BYTES))?.toString("latin1") ?? "";
      const others = [...flags.matchAll(/node (\S+) (\S+)\n/g)].filter(([, id]) => id !== nodeId);
      return others.map(([, id = "", signature = ""]) => ({ nodeId: id, signature, isRemoved: isExpelled || members.isRemoved(id) }));
    };
    const options = { wwid, key: this.#key, wrapper, readSignatures };
    this.#lun = isNvmeWwid(wwid) ? new NvmeLun(options) : new ScsiLun(options);
    this.#guarantees = new ArrayGuarantees(pool, this.#lun, this.#key);
    const args = [`--devices=${this.#lun.path}`, "--nohints"];
    // With the host's `issue_discards`, `lvremove` would discard under the lock, for long enough to get this node evicted.
    this.#writer = new VolumeGroup(name, { args: [...args, `--config=${AS_OWNER} backup/archive=0 devices/issue_discards=0`], wrapper });
    this.#reader = new VolumeGroup(name, { args: [...args, `--config=${READ_ONLY}`] });
    const locateFlag = (key: string): number => CATALOG_BYTES + parseFlagNumber(key) * BLOCK_BYTES;
    const sign = (flag: string): string => `${flag.padEnd(FLAG_BYTES, "\0")}node ${nodeId} ${this.#lun.signature ?? ""}\n`;
    this.sharing = new SanLock({
      key: this.#key,
      reservations: this.#lun,
      readFlags: (keys) => readFlags(this.#catalog!, keys.map(locateFlag)),
      writeFlag: (value) => this.#catalog!.write(locateFlag(this.#key), Buffer.from(sign(value))),
      drain: () => this.#drain(),
      members,
      clock: systemClock,
      random: Math.random,
    });
  }

  async readOwner(): Promise<StorageOwner | null> {
    const catalog = (await this.#readContents())?.openVolume(CATALOG);
    return catalog === undefined ? null : await new CatalogFile(catalog).read();
  }

  async open(mayInitialise: boolean): Promise<RawDevice> {
    const state = await this.#inspect();
    if (state !== "ready") {
      if (!mayInitialise) throw unavailable("pool-unavailable", "its LUN has not been initialized");
      // This node's multipath settings, and a reservation even more, would harm whoever else uses the LUN.
      if (state === "absent") await requireEmptyDisk(await this.#lun.locate(), { isShared: true });
      await this.#requireAlone();
    }
    await this.#connect();
    if (state !== "ready") await this.#initialise();
    const path = await this.activate(CATALOG);
    // The old one knows whether a write is still in flight.
    return (this.#catalog ??= openRawDevice(path, IO_TIMEOUT_MS));
  }

  update(pool: Pool): void {
    this.#guarantees.pool = pool;
  }

  async check(): Promise<StoreHealth> {
    const warnings = await this.#checkPaths();
    await this.#guarantees.require();
    if (performance.now() - this.#rescannedAtMs > RESCAN_INTERVAL_MS) {
      this.#rescannedAtMs = performance.now();
      // It fails while a path is down, which is a warning already.
      await settled(this.#lun.rescan());
    }
    const { sizeBytes, freeBytes, addedBytes, sequence } = await this.#measure();
    warnings.push(...(await this.#backUpMetadata(sequence)));
    return { totalBytes: sizeBytes + addedBytes, freeBytes: freeBytes + addedBytes, warnings };
  }

  async list(): Promise<Map<string, DeviceSize>> {
    const sizes = await retry(() => this.#reader.listSizes());
    return new Map([...sizes].map(([name, sizeBytes]) => [name, { sizeBytes, allocatedBytes: sizeBytes }]));
  }

  create(device: string, sizeBytes: number): Promise<void> {
    const args = [...INACTIVE, "--zero=n", "--wipesignatures=n", `--size=${sizeBytes}b`, `--name=${device}`];
    return this.#allocate((group) => group.run("lvcreate", ...args, group.name));
  }

  grow(device: string, sizeBytes: number): Promise<void> {
    return this.#allocate((group) => group.grow(device, sizeBytes));
  }

  remove(device: string): Promise<void> {
    return this.#write().remove(device);
  }

  /** The volume may be stored in a part of the LUN that this node has not seen yet. */
  activate(device: string): Promise<string> {
    return retry(
      () => this.#write().activate(device),
      () => this.#lun.rescan(),
    );
  }

  deactivate(device: string): Promise<void> {
    return this.#reader.deactivate(device);
  }

  listTags: BlockStore["listTags"] = () => retry(() => this.#reader.listTags());
  setTags: BlockStore["setTags"] = (device, tags) => this.#write().setTags(device, tags);

  async close(): Promise<void> {
    await this.deactivate(CATALOG);
    await this.#lun.disconnect();
  }

  /** Throws if no path works. */
  async #checkPaths(): Promise<StoreHealth["warnings"]> {
    const paths = await this.#lun.checkPaths();
    // The kernel deletes a Fibre Channel path some time after it has failed.
    this.#mostPaths = Math.max(this.#mostPaths, paths.length);
    return assessPaths(paths, this.#mostPaths);
  }

  /** Takes in what the LUN has grown by, once that is needed. */
  async #allocate(work: (group: VolumeGroup) => Promise<unknown>, mayResize = true): Promise<void> {
    await work(this.#write()).catch(async (error: unknown) => {
      if (!/insufficient free/i.test(error instanceof ProgramError ? error.stderr : "")) throw error;
      if (!mayResize || (await this.#measure()).addedBytes === 0)
        throw exhausted("pool-full", "the pool does not have enough free space", "grow its LUN, or delete volumes", { cause: error });
      await this.#write().run("pvresize", this.#lun.path);
      await this.#allocate(work, false);
    });
  }

  async #measure(): Promise<{ sizeBytes: number; freeBytes: number; addedBytes: number; sequence: number }> {
    const fields = ["pv_size", "pv_free", "dev_size", "pe_start", "vg_extent_size", "vg_seqno"] as const;
    const [row] = await retry(() => this.#reader.report("pv", fields, this.#lun.path));
    const [sizeBytes = 0, freeBytes = 0, deviceBytes = 0, startBytes = 0, extentBytes = 0] = fields.map((field) => Number(row?.[field]));
    if (!(extentBytes > 0)) throw unavailable("pool-unavailable", `its LUN no longer has volume group ${this.#reader.name}`);
    return {
      sizeBytes,
      freeBytes,
      addedBytes: Math.max(0, Math.floor((deviceBytes - startBytes - sizeBytes - METADATA_BYTES) / extentBytes)) * extentBytes,
      sequence: Number(row?.vg_seqno),
    };
  }

  /** Every node has a backup, so that one survives the loss of the node that made the last change. */
  async #backUpMetadata(sequence: number): Promise<StoreHealth["warnings"]> {
    if (sequence === this.#backedUpSequence) return [];
    try {
      await this.#reader.backUpMetadata(`${BACKUP_DIR}/${this.#reader.name}`);
    } catch (error) {
      return [{ what: `its LVM metadata cannot be backed up: ${asRoostError(error).message}`, do: `check that ${BACKUP_DIR} is writable` }];
    }
    this.#backedUpSequence = sequence;
    return [];
  }

  async #readContents(): Promise<LunContents | null> {
    const path = await this.#lun.locate();
    return await retry(() => this.#inspector.read(path));
  }

  async #inspect(): Promise<"absent" | "unfinished" | "ready"> {
    const contents = await this.#readContents();
    if (contents?.group.name !== this.#reader.name) return "absent";
    return contents.openVolume(CATALOG) === undefined ? "unfinished" : "ready";
  }

  async #connect(): Promise<void> {
    await this.#lun.connect?.();
    await this.#checkPaths();
  }

  /** @param expected the keys of other hosts that do not count */
  async #requireAlone(expected: readonly string[] = []): Promise<void> {
    const keys = await this.#lun.listKeys();
    if (keys.every((key) => key === this.#key || expected.includes(key))) return;
    if (keys.includes(this.#key)) await this.#lun.unregister();
    throw unavailable("pool-unavailable", "another host is initializing or using its LUN", "if this lasts, see `roost docs san`");
  }

  /** Without flags that can be trusted, the lock is to be the only registered node. */
  async #reserveAlone(expelled: readonly string[] = []): Promise<void> {
    await this.#drain();
    await this.#lun.register();
    await this.#requireAlone(expelled);
    await this.#lun.reserve();
    await this.#guarantees.require().catch(async (error: unknown) => {
      // The last registration takes the reservation with it.
      await settled(this.#lun.unregister());
      throw error;
    });
    if (expelled.length === 0) return;
    for (const key of await this.#lun.listKeys()) if (expelled.includes(key)) await this.#lun.preempt(key);
    await this.#requireAlone();
  }

  async #peek(): Promise<{ group: VolumeGroup; catalog: RawDevice; openDevice: LunContents["openVolume"] }> {
    const contents = await this.#readContents();
    const catalog = contents?.openVolume(CATALOG);
    if (contents === null || catalog === undefined) throw unavailable("pool-unavailable", "its LUN has not been initialized");
    return { group: contents.group, catalog, openDevice: (device) => contents.openVolume(device) };
  }

  async #expel(keys: readonly string[]): Promise<void> {
    await this.#requireAlone(keys);
    await this.#connect();
    const { group, catalog } = await this.#peek();
    this.#expelledCatalog = catalog;
    await this.#reserveAlone(keys).finally(() => (this.#expelledCatalog = undefined));
    if (group.name !== this.#writer.name) {
      // The copy may be all that a disaster has left.
      await group.backUpMetadata(`${BACKUP_DIR}/${this.#writer.name}.original`);
      await this.#write().run("vgimportclone", `--basevgname=${this.#writer.name}`, this.#lun.path);
    }
    await writeZeros(await this.activate(CATALOG), { offset: CATALOG_BYTES, length: MAX_FLAGS * BLOCK_BYTES }, TOOL_TIMEOUT_MS);
  }

  /** It can be repeated after a crash. */
  async #initialise(): Promise<void> {
    await this.#reserveAlone();
    const state = await this.#inspect();
    if (state === "ready") return;
    const group = this.#write();
    if (state === "absent") {
      const metadata = ["--pvmetadatacopies=2", `--metadatasize=${METADATA_BYTES}b`];
      await group.run("vgcreate", "--setautoactivation=n", ...metadata, group.name, this.#lun.path);
    }
    const blank = `${CATALOG}.new`;
    const length = CATALOG_BYTES + MAX_FLAGS * BLOCK_BYTES;
    await group.remove(blank);
    await this.create(blank, length);
    await writeZeros(await this.activate(blank), { offset: 0, length }, TOOL_TIMEOUT_MS);
    await group.run("lvrename", group.name, blank, CATALOG);
  }

  #write(): VolumeGroup {
    this.#hasCommands = true;
    return this.#writer;
  }

  async #drain(): Promise<void> {
    if (this.#hasCommands) await runHostTool("util-linux", "flock", "--exclusive", this.#lockPath, "true");
    this.#hasCommands = false;
    // This is refused while a write to the catalog hangs.
    await this.#catalog?.read(0, BLOCK_BYTES);
  }
}

/** One read covers them all. The nodes' numbers are small, so their flags are close together. */
async function readFlags(device: RawDevice, offsets: readonly number[]): Promise<string[]> {
  const start = Math.min(...offsets);
  const blocks = await device.read(start, Math.max(...offsets) - start + FLAG_BYTES);
  return offsets.map((offset) => blocks.toString("latin1", offset - start, offset - start + FLAG_BYTES).replaceAll("\0", ""));
}

/** A command that holds no lock fails if it reads the metadata while another node is writing it. */
async function retry<T>(read: () => Promise<T>, between?: () => Promise<void>): Promise<T> {
  const first = await settled(read());
  return first === undefined ? await settled(between?.()).then(read) : first;
}

/** The `lvm-thin` pool driver: logical volumes in a thin pool of this node. See docs/how-to/pools.md#lvm-and-zfs. */
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { basename } from "node:path";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { deferAsync } from "../../base/defer.ts";
import { unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { ProgramError } from "../../base/process/run.ts";
import { MIB } from "../../base/units.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { CATALOG_BYTES } from "../block/catalog.ts";
import { formatLocalDisk } from "../block/format.ts";
import { parseSource, requireLocalDisk, runHostTool, TOOL_TIMEOUT_MS, updateHostFile, writeZeros } from "../block/host.ts";
import { openBlockPool } from "../block/pool.ts";
import { openRawDevice, type RawDevice, roundUp } from "../block/raw-device.ts";
import type { BlockStore, DeviceSize, ForeignDevices, StoreHealth, ThinDevices } from "../block/store.ts";
import { INACTIVE, VolumeGroup } from "../lvm/volume-group.ts";
import { type StorageOwner, toOwner } from "../ownership.ts";
import type { ByteRange, ListOptions, ResolvedOpenOptions, StoragePool } from "../pool.ts";
import { openForeignVolumes } from "./foreign.ts";
import { readRaidHealth } from "./raid.ts";

/** The only thin pool that roost creates itself. */
const OWN_THIN_POOL = "roost-thin";
/** Earlier than for data, because a thin pool without metadata space may need a repair. */
const METADATA_WARN_PERCENT = 70;
/** Any command that activates or deactivates a thin pool runs `thin_check`, which can take hours. Killing it would only start it again. */
const THIN_CHECK_TIMEOUT_MS = 24 * 3_600_000;

export async function openThinPool(pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  return openBlockPool(pool, options, () => new ThinPool(pool, toOwner(pool, options.nodeId)));
}

class ThinPool implements BlockStore, ThinDevices {
  readonly thin: ThinDevices = this;
  readonly foreign: ForeignDevices;
  openingDelay: string | null = null;
  readonly #owner: StorageOwner;
  readonly #disk: string | null;
  readonly #group: VolumeGroup;
  readonly #name: string;
  /** `VG/THINPOOL`. */
  readonly #fullName: string;
  readonly #catalog: string;
  readonly #ownerPrefix: string;
  /** The kernel keeps only one snapshot of the metadata. */
  readonly #metadataReads = new SerialQueue();
  /** By device. It cannot change until the device is activated. */
  readonly #inactiveBytes = new Map<string, number>();

  constructor(pool: Pool, owner: StorageOwner) {
    const source = parseSource(pool);
    const [group = "", name = OWN_THIN_POOL] = source.name.split("/");
    this.#owner = owner;
    this.#disk = source.disk;
    this.#group = new VolumeGroup(group, { args: ["--config=backup/archive=0"], changeTimeoutMs: THIN_CHECK_TIMEOUT_MS });
    this.foreign = openForeignVolumes(this.#group, name);
    this.#name = name;
    this.#fullName = `${group}/${name}`;
    this.#catalog = `roost-catalog-${name}`;
    this.#ownerPrefix = `roost.owner.${name}=`;
  }

  /** It is a tag of the volume group. Reading the catalog would activate the thin pool, which destroys it if another host has it active. */
  async readOwner(): Promise<StorageOwner | null> {
    const [tag] = await this.#listOwnerTags();
    if (tag === undefined) return null;
    const [poolId = "", nodeId = ""] = tag.slice(this.#ownerPrefix.length).split(":");
    return { poolId, nodeId };
  }

  async writeOwner(owner: StorageOwner): Promise<void> {
    const tags = await this.#listOwnerTags();
    const wanted = this.#toOwnerTag(owner);
    const stale = tags.filter((tag) => tag !== wanted).map((tag) => `--deltag=${tag}`);
    if (stale.length > 0 || tags.length === 0) await this.#group.run("vgchange", ...stale, `--addtag=${wanted}`, this.#group.name);
  }

  async open(mayInitialise: boolean): Promise<RawDevice> {
    this.openingDelay = `LVM is activating thin pool ${this.#fullName}, and may take hours to check its metadata; do not interrupt \`thin_check\``;
    try {
      if (mayInitialise) await this.#initialise();
      return openRawDevice(await this.activate(this.#catalog), TOOL_TIMEOUT_MS);
    } finally {
      this.openingDelay = null;
    }
  }

  async check(): Promise<StoreHealth> {
    const name = this.#fullName;
    const fields = ["segtype", "zero", "lv_size", "data_percent", "metadata_percent", "lv_health_status"] as const;
    const [row] = await this.#group.report("lv", fields, name);
    if (row?.segtype !== "thin-pool") throw unavailable("pool-unavailable", `${name} is not a thin pool`);
    if (row.zero !== "zero")
      throw unavailable("pool-unavailable", `thin pool ${name} would show guests old data`, `run \`lvchange --zero y ${name}\``);
    const warnings = await this.#checkHealth(row.lv_health_status);
    const totalBytes = Number(row.lv_size);
    const metadataPercent = Math.floor(Number(row.metadata_percent));
    const warning = {
      what: `the metadata of thin pool ${name} is ${metadataPercent}% full`,
      do: `delete snapshots, or run \`lvextend --poolmetadatasize +1G ${name}\``,
    };
    const isShort = metadataPercent >= METADATA_WARN_PERCENT;
    // It is full when either runs out.
    const usedPercent = Math.max(Number(row.data_percent), isShort ? metadataPercent : 0);
    return {
      totalBytes,
      freeBytes: Math.round(totalBytes * (1 - usedPercent / 100)),
      warnings: isShort ? [...warnings, warning] : warnings,
    };
  }

  /** LVM knows only what active volumes take. The others count in full, or are looked up in the thin pool's metadata. */
  async list({ isExact = false }: ListOptions = {}): Promise<Map<string, DeviceSize>> {
    const all = await this.#group.report("lv", ["lv_name", "pool_lv", "lv_size", "data_percent", "thin_id"], this.#group.name);
    const rows = all.filter((row) => row.pool_lv === this.#name && row.lv_name !== this.#catalog);
    const inactive = new Map(rows.flatMap((row) => (row.data_percent === "" ? [[row.lv_name, row.thin_id]] : [])));
    for (const device of this.#inactiveBytes.keys()) if (!inactive.has(device)) this.#inactiveBytes.delete(device);
    if (isExact && inactive.size > this.#inactiveBytes.size) {
      const mapped = await this.#readMappedBytes();
      for (const [device, id] of inactive) this.#inactiveBytes.set(device, mapped.get(id) ?? 0);
    }
    return new Map(
      rows.map((row) => {
        const sizeBytes = Number(row.lv_size);
        const exact = isExact ? this.#inactiveBytes.get(row.lv_name) : undefined;
        return [row.lv_name, { sizeBytes, allocatedBytes: exact ?? Math.round((sizeBytes * Number(row.data_percent || 100)) / 100) }];
      }),
    );
  }

  /** By thin ID. */
  #readMappedBytes(): Promise<Map<string, number>> {
    return this.#withMetadataSnapshot(async (metadata) => {
      const xml = await runHostTool("thin-provisioning-tools", "thin_dump", "--skip-mappings", "--metadata-snap", metadata);
      const devices = xml.matchAll(/<device dev_id="(\d+)" mapped_blocks="(\d+)"/g);
      return new Map(devices.map(([, id = "", blocks]) => [id, Number(blocks) * parseChunkBytes(xml)]));
    });
  }

  /** @param read gets the path of the metadata device */
  #withMetadataSnapshot<T>(read: (metadata: string) => Promise<T>): Promise<T> {
    const path = this.#group.toPath(this.#name);
    const send = (message: string): Promise<string> => runHostTool("dmsetup", "dmsetup", "message", `${path}-tpool`, "0", message);
    return this.#metadataReads.run(async () => {
      // A snapshot survives a power loss. The marker tells one that was left behind from that of another program.
      const marker = `/var/lib/misc/roost-${basename(path)}.snapshot`;
      if (!(await updateHostFile(marker, ""))) await settled(send("release_metadata_snap"));
      await send("reserve_metadata_snap").catch((error: unknown) => rm(marker).then(() => Promise.reject(error as Error)));
      await using _ = deferAsync(() => send("release_metadata_snap").then(() => rm(marker)));
      return await read(`${path}_tmeta`);
    });
  }

  async create(device: string, sizeBytes: number): Promise<void> {
    await this.#group.run("lvcreate", ...INACTIVE, `--virtualsize=${sizeBytes}b`, `--name=${device}`, `--thinpool=${this.#fullName}`);
  }

  async clone(source: string, device: string): Promise<void> {
    await this.#group.run("lvcreate", ...INACTIVE, "--snapshot", "--permission=rw", `--name=${device}`, `${this.#group.name}/${source}`);
  }

  listChanges(since: string | null, device: string): Promise<ByteRange[] | null> {
    return this.#withMetadataSnapshot(async (metadata) => {
      const rows = await this.#group.report("lv", ["lv_name", "thin_id", "origin", "pool_lv"], this.#group.name);
      const [from, to] = [since ?? device, device].map((name) => rows.find((row) => row.lv_name === name)?.thin_id);
      // What a volume with an external origin has not mapped is not zeros.
      const outside = new Set(rows.flatMap((row) => (row.pool_lv === this.#name ? [] : row.lv_name)));
      const hasExternalOrigin = rows.some((row) => row.pool_lv === this.#name && outside.has(row.origin));
      if (!from || !to || hasExternalOrigin) return null;
      const args = ["--metadata-snap", `--snap1=${from}`, `--snap2=${to}`, metadata];
      const xml = await runHostTool("thin-provisioning-tools", "thin_delta", ...args);
      const chunkBytes = parseChunkBytes(xml);
      if (!(chunkBytes > 0) || !xml.includes("</diff>")) return null;
      // Compared with itself, a volume has all of its data in common.
      return [...xml.matchAll(/<(\w+) begin="(\d+)" length="(\d+)"/g)]
        .filter(([, kind]) => since === null || kind !== "same")
        .map(([, , begin, length]) => ({ offset: Number(begin) * chunkBytes, length: Number(length) * chunkBytes }));
    });
  }

  grow: BlockStore["grow"] = (device, sizeBytes) => this.#group.grow(device, sizeBytes);
  listTags: BlockStore["listTags"] = () => this.#group.listTags();
  setTags: BlockStore["setTags"] = (device, tags) => this.#group.setTags(device, tags);
  remove: BlockStore["remove"] = (device) => this.#group.remove(device);
  deactivate: BlockStore["deactivate"] = (device) => this.#group.deactivate(device);

  async close(): Promise<void> {
    await this.deactivate(this.#catalog);
    // Another host may take it over next. A thin pool that roost did not create may have other users here.
    if (this.#name !== OWN_THIN_POOL || !existsSync(`${this.#group.toPath(this.#name)}-tpool`)) return;
    // LVM takes a thin pool that was activated only for its volumes for inactive, and would leave it running.
    await this.activate(this.#name);
    await this.#group.run("lvchange", "--activate=n", this.#fullName);
  }

  #toOwnerTag({ poolId, nodeId = "" }: StorageOwner): string {
    return `${this.#ownerPrefix}${poolId}:${nodeId}`;
  }

  async #listOwnerTags(): Promise<string[]> {
    const group = (await this.#group.report("vg", ["vg_name", "vg_tags"])).find((row) => row.vg_name === this.#group.name);
    return group?.vg_tags.split(",").filter((tag) => tag.startsWith(this.#ownerPrefix)) ?? [];
  }

  /** No other host resizes a volume, so an active one needs no refresh, which LVM refuses while a disk is missing. */
  async activate(device: string): Promise<string> {
    this.#inactiveBytes.delete(device);
    if (existsSync(this.#group.toPath(device))) return this.#group.toPath(device);
    return await this.#group.activate(device).catch(async (error: unknown) => {
      if (!(error instanceof ProgramError && error.stderr.includes("partial LV"))) throw error;
      if ((await readRaidHealth(this.#group, this.#name)) !== "degraded") throw this.#missingDisksError();
      return await this.#group.activate(device, "--activationmode=partial");
    });
  }

  /** Throws if the thin pool is unusable. @param reported its `lv_health_status` */
  async #checkHealth(reported: string): Promise<StoreHealth["warnings"]> {
    const raid = await readRaidHealth(this.#group, this.#name);
    if (reported === "partial" && raid !== "degraded") throw this.#missingDisksError();
    const health = reported === "partial" ? await this.#readKernelHealth() : reported;
    if (!["", "out_of_data"].includes(health))
      throw unavailable("pool-unavailable", `LVM reports thin pool ${this.#fullName} as ${health}`, "see `roost docs lvm-and-zfs`");
    if (raid !== "degraded") return [];
    const what = `the RAID below thin pool ${this.#fullName} is degraded, and LVM creates no volumes or snapshots while a disk is missing`;
    return [{ what, do: "replace the failed disk; see `roost docs lvm-and-zfs`" }];
  }

  /** In LVM's words. LVM itself says only `partial`, whatever else is wrong. */
  async #readKernelHealth(): Promise<string> {
    const status = await runHostTool("dmsetup", "dmsetup", "status", "--noflush", `${this.#group.toPath(this.#name)}-tpool`);
    return / (?:rw|out_of_data_space) /.test(status) ? "" : status.includes(" ro ") ? "metadata_read_only" : "failed";
  }

  #missingDisksError(): Error {
    const hint = "bring back the disks that `pvs` lists as unknown";
    return unavailable("pool-unavailable", `a part of thin pool ${this.#fullName} is on missing disks`, hint);
  }

  /** Creates what is missing, so it can be repeated after a crash. */
  async #initialise(): Promise<void> {
    const group = this.#group;
    if (!(await group.report("vg", ["vg_name"])).some((row) => row.vg_name === group.name)) {
      if (this.#disk === null) throw unavailable("pool-unavailable", `this node has no volume group ${group.name}`);
      // Another host that sees the disk must not activate the thin pool when it boots.
      const args = ["--setautoactivation=n", `--addtag=${this.#toOwnerTag(this.#owner)}`, group.name, this.#disk];
      await formatLocalDisk(this.#disk, this.#owner, () => group.run("vgcreate", ...args));
    }
    const volumes = await group.listSizes();
    if (volumes.has(this.#catalog)) return;
    const disks = await group.report("pv", ["pv_name", "vg_free"], `--select=vg_name="${group.name}"`);
    for (const { pv_name } of disks) await requireLocalDisk(pv_name);
    if (!volumes.has(this.#name)) {
      if (this.#name !== OWN_THIN_POOL) throw unavailable("pool-unavailable", `this node has no thin pool ${this.#fullName}`);
      await this.writeOwner(this.#owner);
      // The rest of the free space lets an operator grow or repair the metadata.
      const sizes = [
        "--extents=97%FREE",
        `--poolmetadatasize=${Math.min(roundUp(Number(disks[0]?.vg_free) / 100, 4 * MIB), 15 * 1024 * MIB)}b`,
      ];
      await group.run("lvcreate", "--yes", "--zero=y", "--errorwhenfull=y", ...sizes, `--thinpool=${this.#fullName}`);
    }
    await this.check();
    await this.writeOwner(this.#owner);
    // Once it has been written, the catalog needs no more space.
    const blank = `${this.#catalog}.new`;
    if (!volumes.has(blank)) await this.create(blank, CATALOG_BYTES);
    await writeZeros(await this.activate(blank), { offset: 0, length: CATALOG_BYTES }, TOOL_TIMEOUT_MS);
    await group.run("lvrename", group.name, blank, this.#catalog);
  }
}

function parseChunkBytes(xml: string): number {
  return 512 * Number(/data_block_size="(\d+)"/.exec(xml)?.[1]);
}

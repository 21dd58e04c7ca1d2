/**
 * The `zfs` pool driver: sparse zvols in a dataset of this node. See docs/how-to/pools.md#lvm-and-zfs.
 *
 * A VM's snapshot is a zvol too, so nothing is ever rolled back, which would destroy newer snapshots. A ZFS snapshot exists only as the origin
 * of a clone, and is named after it.
 */
import { realpath } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { ProgramError } from "../../base/process/run.ts";
import { MIB } from "../../base/units.ts";
import type { PoolWarning } from "../../model/node/node.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { CATALOG_BYTES, CatalogFile } from "../block/catalog.ts";
import { formatLocalDisk } from "../block/format.ts";
import { holdDevice, parseSource, requireEmptyDisk, runHostTool, TOOL_TIMEOUT_MS } from "../block/host.ts";
import { openBlockPool } from "../block/pool.ts";
import { openRawDevice, type RawDevice, roundUp } from "../block/raw-device.ts";
import type { BlockStore, DeviceSize, DeviceTags, ForeignDevices, StoreHealth, ThinDevices } from "../block/store.ts";
import { DEVICE_TAG_KEYS } from "../block/tags.ts";
import { type StorageOwner, toOwner } from "../ownership.ts";
import type { ByteRange, ResolvedOpenOptions, StoragePool } from "../pool.ts";
import { chooseBlockSize } from "./block-size.ts";
import { subtractRanges } from "../copy/ranges.ts";
import { compareSnapshots, scanSnapshotHoles } from "./changes.ts";
import { openForeignZvols } from "./foreign.ts";
import { hideZvolsFromLvm, listRows, loadModule, prepareHost, zfs, zpool, ZVOL_ID } from "./host.ts";
import { findImportable, IMPORT_OPTIONS, toComment } from "./importable.ts";

const CATALOG = "roost-catalog";
/** ZFS never overwrites in place, and admits a write only if many times its size is free. */
const CATALOG_RESERVE_BYTES = 8 * CATALOG_BYTES;
/** The host sees neither their partitions nor their snapshots, and zfs-auto-snapshot skips them. */
const ZVOL_OPTIONS = ["-ovolmode=dev", "-osnapdev=hidden", "-ocom.sun:auto-snapshot=false"];
/** ZFS adds a clone's device before it applies the clone's own options. Only an inherited `volmode` keeps the kernel from reading its partitions. */
const POOL_OPTIONS = ["-oashift=12", "-oautotrim=on", "-Ocompression=on", "-Ovolmode=dev", "-mnone"];
const OWN_SNAPSHOT = /@roost-[\da-f]{12}-/;
/** Marks a removed zvol that is kept for somebody else's snapshots. Its value is the zvol's name, so renaming the zvol rescues it. */
const REMOVED = "roost:removed";
const UDEV_WAIT_MS = 30_000;

export async function openZfsPool(pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  return openBlockPool(pool, options, () => new ZfsDataset(pool, toOwner(pool, options.nodeId), options.limits.copyMs));
}

class ZfsDataset implements BlockStore, ThinDevices {
  readonly thin: ThinDevices = this;
  readonly foreign: ForeignDevices;
  readonly #disk: string | null;
  readonly #name: string;
  readonly #owner: StorageOwner;
  readonly #copyMs: number;
  /** By clone: the holes that the last comparison has found in it. */
  readonly #holes = new Map<string, ByteRange[]>();
  /** The zvols that this process has created, and has not activated yet. */
  readonly #new = new Set<string>();
  #hostWarnings: PoolWarning[] = [];
  #heldCatalog: AsyncDisposable | undefined;

  constructor(pool: Pool, owner: StorageOwner, copyMs: number) {
    ({ disk: this.#disk, name: this.#name } = parseSource(pool));
    this.#owner = owner;
    this.#copyMs = copyMs;
    this.foreign = openForeignZvols(this.#name, (name) => this.activate(name));
  }

  async readOwner(): Promise<StorageOwner | null> {
    await loadModule();
    if (await this.#isImported()) {
      if (!(await this.#hasCatalog())) return null;
      return await new CatalogFile(openRawDevice(await this.activate(CATALOG), TOOL_TIMEOUT_MS)).read();
    }
    // Importing it destroys it if another host has it imported. Its label has no space for the pool's ID, which is checked afterwards.
    const { nodeId } = (await findImportable(this.#name)) ?? {};
    return nodeId === undefined ? null : { poolId: this.#owner.poolId, nodeId };
  }

  async writeOwner({ nodeId = "" }: StorageOwner): Promise<void> {
    if (this.#disk === null || (await zpool("list", "-Ho", "comment", this.#name)).trim() === toComment(nodeId)) return;
    await zpool("set", `comment=${toComment(nodeId)}`, this.#name);
  }

  async open(mayInitialise: boolean): Promise<RawDevice> {
    const isImported = await this.#isImported();
    const isBlank = !isImported && (await findImportable(this.#name)) === null;
    const requireConsent = (): void => {
      if (!mayInitialise) throw unavailable("pool-unavailable", `dataset ${this.#name} has not been initialized`);
    };
    if (isBlank || (isImported && !(await this.#hasCatalog()))) requireConsent();
    // Before anything on the host is changed.
    if (isBlank) await requireEmptyDisk(this.#disk!);
    await prepareHost();
    this.#hostWarnings = await hideZvolsFromLvm();
    const comment = `-ocomment=${toComment(this.#owner.nodeId ?? "")}`;
    if (isBlank) await formatLocalDisk(this.#disk!, this.#owner, () => zpool("create", ...POOL_OPTIONS, comment, this.#name, this.#disk!));
    else if (!isImported) await this.#import();
    if (!(await this.#hasCatalog())) {
      requireConsent();
      await this.create(CATALOG, CATALOG_BYTES, `-oreservation=${CATALOG_RESERVE_BYTES}`);
    }
    return openRawDevice(await this.#holdCatalog(), TOOL_TIMEOUT_MS);
  }

  async check(): Promise<StoreHealth> {
    const [pool = ""] = this.#name.split("/");
    if (this.#hostWarnings.length > 0) this.#hostWarnings = await hideZvolsFromLvm();
    const warnings = [...parseHealth(pool, await zpool("status", pool)), ...this.#hostWarnings];
    const kept = (await this.#listZvols()).find(({ isRemoved }) => isRemoved);
    if (kept !== undefined)
      warnings.push({
        what: `the deleted volume ${this.#toDataset(kept.device)} still takes space, because it has snapshots that roost did not create`,
        do: "destroy those snapshots; the space is freed when the next volume is deleted",
      });
    const [[used, available] = []] = await listRows("used,available", this.#name);
    return { totalBytes: Number(used) + Number(available), freeBytes: Number(available), warnings };
  }

  async list(): Promise<Map<string, DeviceSize>> {
    const zvols = (await this.#listZvols()).filter(({ device, isRemoved }) => device !== CATALOG && !isRemoved);
    return new Map(zvols.map((zvol) => [zvol.device, zvol]));
  }

  /** A zvol's size must be a multiple of its block size. */
  async create(device: string, sizeBytes: number, ...options: string[]): Promise<void> {
    const blockBytes = chooseBlockSize(await zpool("status", this.#name.split("/")[0]!));
    await zfs("create", "-s", `-V${roundUp(sizeBytes, MIB)}`, `-b${blockBytes}`, ...ZVOL_OPTIONS, ...options, this.#toDataset(device));
    this.#new.add(device);
  }

  async grow(device: string, sizeBytes: number): Promise<void> {
    const [[current] = []] = await listRows("volsize", this.#toDataset(device));
    if (Number(current) < sizeBytes) await zfs("set", `volsize=${roundUp(sizeBytes, MIB)}`, this.#toDataset(device));
  }

  async clone(source: string, device: string): Promise<void> {
    const origin = `${this.#toDataset(source)}@${device}`;
    await zfs("snapshot", origin);
    await zfs("clone", ...ZVOL_OPTIONS, origin, this.#toDataset(device));
    this.#new.add(device);
  }

  async listChanges(since: string | null, device: string): Promise<ByteRange[] | null> {
    // A full stream would read all data, only to find out where it is.
    if (since === null) return null;
    const snapshots = await this.#listSnapshots();
    const [from, to] = [since, device].map((clone) => snapshots.find(({ name }) => name.endsWith(`@${clone}`)));
    if (from === undefined || to === undefined) return null;
    const { written, holes } = await compareSnapshots(from.name, to.name, this.#copyMs);
    this.#holes.set(device, holes);
    return [...written, ...subtractRanges(holes, this.#holes.get(since) ?? [])].toSorted((a, b) => a.offset - b.offset);
  }

  async scanHoles(device: string): Promise<ByteRange[]> {
    const origin = (await this.#listSnapshots()).find(
      ({ name, clone }) => clone === this.#toDataset(device) && name.endsWith(`@${device}`),
    );
    return origin === undefined ? [] : await scanSnapshotHoles(origin.name, this.#copyMs);
  }

  async remove(device: string): Promise<void> {
    this.#holes.delete(device);
    this.#new.delete(device);
    for (const zvol of await this.#listZvols())
      if (zvol.isRemoved) await settled(this.#destroy(zvol.device));
      else if (zvol.device === device && !(await this.#destroy(device))) await zfs("set", `${REMOVED}=${device}`, this.#toDataset(device));
    await this.#pruneSnapshots();
  }

  /** udev creates the link some time after the zvol, and an old link can lead to another one. */
  async activate(device: string): Promise<string> {
    const path = `/dev/zvol/${this.#toDataset(device)}`;
    // ZFS applies `volmode` by removing a new zvol's device and adding it again. So its first link is about to disappear.
    if (this.#new.delete(device)) await settled(runHostTool("udev", "udevadm", "settle", `--timeout=${UDEV_WAIT_MS / 1000}`));
    for (const deadlineMs = performance.now() + UDEV_WAIT_MS; performance.now() < deadlineMs; await sleep(20)) {
      const name = await settled(realpath(path).then((node) => runHostTool("zfsutils-linux", ZVOL_ID, node)));
      if (name?.trim() === this.#toDataset(device)) return path;
    }
    // This repairs the links for the next attempt.
    await settled(runHostTool("udev", "udevadm", "trigger", "--sysname-match=zd*"));
    throw unavailable("pool-unavailable", `${path} has not appeared`, "check that udev is running, and that the dataset's key is loaded");
  }

  async listTags(): Promise<Map<string, Partial<DeviceTags>>> {
    const properties = DEVICE_TAG_KEYS.map((key) => `roost:${key}`);
    const rows = await listRows(["name", ...properties].join(), "-tvolume", "-d1", this.#name);
    const toTags = (values: string[]): Partial<DeviceTags> => Object.fromEntries(DEVICE_TAG_KEYS.map((key, i) => [key, values[i]]));
    return new Map(rows.map(([name = "", ...values]) => [name.slice(this.#toDataset("").length), toTags(values)]));
  }

  async setTags(device: string, tags: DeviceTags): Promise<void> {
    await zfs("set", ...DEVICE_TAG_KEYS.map((key) => `roost:${key}=${tags[key]}`), this.#toDataset(device));
  }

  async deactivate(): Promise<void> {}

  /** What hides the zvols from the host stays, because they do. */
  async close(): Promise<void> {
    await this.#releaseCatalog();
    if (this.#disk === null || !(await this.#isImported())) return;
    // udev opens a zvol for a moment after each write.
    await runHostTool("udev", "udevadm", "settle", "--timeout=10");
    await zpool("export", this.#name);
  }

  /** The host itself must import a ZFS pool that roost did not create. */
  async #isImported(): Promise<boolean> {
    return this.#disk === null || (await zpool("list", "-Ho", "name")).split("\n").includes(this.#name);
  }

  async #import(): Promise<void> {
    await zpool("import", ...IMPORT_OPTIONS, this.#name).catch((error: unknown) => {
      if (!hasOutput(error, "in use from")) throw error;
      const hint = `if that host is off, run \`zpool import -f ${IMPORT_OPTIONS.join(" ")} ${this.#name}\``;
      throw unavailable("pool-unavailable", `ZFS pool ${this.#name} was not exported by its previous host`, hint);
    });
  }

  async #hasCatalog(): Promise<boolean> {
    return (await this.#listZvols()).some(({ device }) => device === CATALOG);
  }

  /**
   * Returns its path. The first open of a zvol needs ZFS's global lock, and the last close after a write waits until the whole pool has been
   * synced. Each access to the catalog would do both, also while a guest is paused for a snapshot.
   */
  async #holdCatalog(): Promise<string> {
    await this.#releaseCatalog();
    const path = await this.activate(CATALOG);
    this.#heldCatalog = await holdDevice(path);
    return path;
  }

  async #releaseCatalog(): Promise<void> {
    const held = this.#heldCatalog;
    this.#heldCatalog = undefined;
    await held?.[Symbol.asyncDispose]();
  }

  /** Returns false if it has somebody else's snapshots. */
  async #destroy(device: string): Promise<boolean> {
    const dataset = this.#toDataset(device);
    const snapshots = (await this.#pruneSnapshots()).filter(({ name }) => name.startsWith(`${dataset}@`));
    if (snapshots.some(({ name }) => !OWN_SNAPSHOT.test(name))) return false;
    // A promoted clone takes over its origin and all older snapshots, with their clones.
    const heir = snapshots.at(-1)?.clone;
    if (heir !== undefined)
      await zfs("promote", heir).catch(async (error: unknown) => {
        if (!hasOutput(error, "out of space")) throw error;
        // A full pool still lets the zvol free the blocks that it does not share.
        await runHostTool("util-linux", "blkdiscard", "--force", await this.activate(device));
        await zpool("sync", this.#name.split("/")[0]!);
        await zfs("promote", heir);
      });
    await zfs("destroy", dataset).catch(async (error: unknown) => {
      if (!hasOutput(error, "is busy")) throw error;
      // udev opens each new zvol for a moment.
      await runHostTool("udev", "udevadm", "settle", "--timeout=10");
      await zfs("destroy", dataset);
    });
    return true;
  }

  /** Destroys roost's snapshots that have no clone, and returns all others. One with a hold goes when that is released. */
  async #pruneSnapshots(): Promise<Snapshot[]> {
    const kept = [];
    for (const snapshot of await this.#listSnapshots())
      if (snapshot.clone === undefined && OWN_SNAPSHOT.test(snapshot.name)) await zfs("destroy", "-d", snapshot.name);
      else kept.push(snapshot);
    return kept;
  }

  /** Oldest first. */
  async #listSnapshots(): Promise<Snapshot[]> {
    const rows = await listRows("name,clones", "-tsnapshot", "-d2", "-screatetxg", this.#name);
    return rows.map(([name = "", clones = ""]) => ({ name, clone: clones.split(",").find((one) => one.startsWith(this.#toDataset(""))) }));
  }

  async #listZvols(): Promise<(DeviceSize & { device: string; isRemoved: boolean })[]> {
    const rows = await listRows(`name,volsize,referenced,${REMOVED}`, "-tvolume", "-d1", this.#name);
    return rows.map(([name = "", size, referenced, removed]) => ({
      device: name.slice(this.#toDataset("").length),
      sizeBytes: Number(size),
      allocatedBytes: Number(referenced),
      isRemoved: this.#toDataset(removed ?? "") === name,
    }));
  }

  #toDataset(device: string): string {
    return `${this.#name}/${device}`;
  }
}

interface Snapshot {
  name: string;
  clone: string | undefined;
}

/** Reads the output of `zpool status`. Throws if the pool is unusable. */
function parseHealth(pool: string, status: string): PoolWarning[] {
  const [, state = "in an unknown state"] = /^ *state: (\w+)/m.exec(status) ?? [];
  const see = `see \`zpool status -v ${pool}\``;
  if (state !== "ONLINE" && state !== "DEGRADED") throw unavailable("pool-unavailable", `ZFS pool ${pool} is ${state.toLowerCase()}`, see);
  const warnings = [];
  if (state === "DEGRADED") warnings.push({ what: `ZFS pool ${pool} is degraded`, do: `${see}, and replace the failed disk` });
  if (/^ *scan: .* with [1-9]\d* errors/m.test(status) || !status.includes("No known data errors"))
    warnings.push({
      what: `a scrub or a read has found damaged data in ZFS pool ${pool}`,
      do: `${see}, and restore the volumes that it lists`,
    });
  else if (/ONLINE +(?!0 +0 +0)\d/.test(status))
    warnings.push({ what: `ZFS has corrected errors of a disk in pool ${pool}`, do: `${see}, and replace the disk or clear its errors` });
  return warnings;
}

function hasOutput(error: unknown, text: string): boolean {
  return error instanceof ProgramError && error.stderr.includes(text);
}

/** A pool whose volumes are block devices of a volume manager (./store.ts). See docs/design/block-storage.md. */
import { SerialQueue } from "../../base/async/concurrency.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError, exhausted, invalid, notFound, RoostError, unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import { MIB } from "../../base/units.ts";
import type { PoolStatus } from "../../model/node/node.ts";
import { chooseFormat, type Pool } from "../../model/pool/pool.ts";
import { copyVolume, measureVolume, runQemuImg } from "../copy/copy-volume.ts";
import type { PoolRecords } from "../records.ts";
import { createCatalogRecords } from "./records.ts";
import { createRecordedMarks, type GenerationMarks } from "../generation-marks.ts";
import { removeBitmaps } from "../images/bitmaps.ts";
import { parseImageHeader, requireUsableImage } from "../images/header.ts";
import { checkFileName, checkVolumeName } from "../names.ts";
import type { OwnerProblem } from "../ownership.ts";
import {
  type Adoption,
  type AttachRequest,
  type CallOptions,
  checkSize,
  chooseCopySize,
  type CreateVolumeOptions,
  type DeleteOptions,
  rejectShrinking,
  requireFreeSpace,
  type ListOptions,
  type ResolvedOpenOptions,
  type StoragePool,
  unsupportedError,
  type VolumeFormat,
  type VolumeHolder,
  type VolumeInfo,
  type VolumeLocation,
  whileSpaceLasts,
} from "../pool.ts";
import { createAdoption, endLoans, endWrittenLoans, giveBack } from "./adoption.ts";
import type { BlockVolume, Catalog, DeviceUser } from "./catalog.ts";
import { computeDeviceBytes, Devices, JOB, READER } from "./devices.ts";
import { flushDevice, writeZeros } from "./host.ts";
import { BLOCK_BYTES, openRawDevice } from "./raw-device.ts";
import { createIncrements } from "./increments.ts";
import { ALIAS } from "./removal.ts";
import { createSnapshots } from "./snapshots.ts";
import type { BlockStore, DeviceSize } from "./store.ts";
import { tagDevices } from "./tags.ts";
import { staleError } from "../errors.ts";

/** A check that waits for the pool's lock is slow, but proves nothing. Until it has taken this long, the previous one counts. */
const MAX_CHECK_MS = 90_000;
/** Within these bounds, a good result counts for a few times as long as it took, so that an overloaded host is not kept busy with checks. */
const CHECK_TTL_MS = { min: 2_000, max: 20_000 };

/** An image that has filled its device gets a tenth of its size, but at least this. */
const MIN_EXTENSION_BYTES = 64 * MIB;

/** By node and pool. A pool is opened again whenever its row changes, but must keep its lock and its scratch devices. */
const opened = new Map<string, BlockPool>();

export function openBlockPool(pool: Pool, options: ResolvedOpenOptions, createStore: () => BlockStore): BlockPool {
  const key = `${options.nodeId} ${pool.id}`;
  const block = opened.get(key) ?? new BlockPool(pool, new Devices(pool, createStore(), options));
  block.devices.options = options;
  block.devices.store.update?.(pool);
  opened.set(key, block);
  return block;
}

class BlockPool implements StoragePool {
  readonly pool: Pool;
  readonly devices: Devices;
  readonly marks: GenerationMarks;
  readonly records: PoolRecords;
  readonly needsPolling: boolean;
  readonly fence?: NonNullable<StoragePool["fence"]>;
  readonly extendImage?: NonNullable<StoragePool["extendImage"]>;
  readonly adoption?: Adoption;
  readonly #store: BlockStore;
  readonly #growths = new SerialQueue();
  #checking: { result: Promise<PoolStatus>; startMs: number } | undefined;
  #checked: { status: PoolStatus; untilMs: number } | undefined;

  constructor(pool: Pool, devices: Devices) {
    this.pool = pool;
    this.devices = devices;
    this.#store = devices.store;
    this.needsPolling = pool.shared;
    if (this.#store.foreign) this.adoption = createAdoption(devices, this.#store.foreign);
    this.marks = createRecordedMarks(pool.name, devices.options.nodeId, {
      read: async (owner) => (await devices.read()).marks.get(owner) ?? null,
      update: (owner, change) =>
        devices.transact(({ marks, fences }) => {
          const changed = change(marks.get(owner) ?? null);
          if (changed === null) for (const records of [marks, fences]) records.delete(owner);
          else marks.set(owner, changed);
          return changed;
        }),
    });
    this.records = createCatalogRecords(devices);
    const { thin } = this.#store;
    if (thin !== undefined) Object.assign(this, createSnapshots(devices, thin), { increments: createIncrements(pool, devices, thin) });
    if (thin === undefined) this.extendImage = (name) => this.#growths.run(() => this.#extendImage(name));
    if (pool.shared) this.fence = (holder) => this.#fence(holder);
  }

  get ownerProblem(): OwnerProblem | null {
    return this.devices.ownership.problem;
  }

  async status(): Promise<PoolStatus> {
    if (this.#checked !== undefined && performance.now() < this.#checked.untilMs) return this.#checked.status;
    const { result, startMs } = (this.#checking ??= { result: this.#check(), startMs: performance.now() });
    const status = await withTimeout(result, this.devices.options.limits.statusMs, "checking a pool").catch(ignore("timeout"));
    if (status === undefined && performance.now() - startMs > MAX_CHECK_MS)
      return this.#toFailure(this.#store.openingDelay ?? "its storage is not responding");
    return status ?? this.#checked?.status ?? this.#toFailure("it is being opened");
  }

  async list(options?: ListOptions): Promise<VolumeInfo[]> {
    const { volumes } = await this.devices.read();
    const sizes = await this.#store.list(options);
    const names = [...volumes.keys()].filter((name) => !name.startsWith(".")).toSorted();
    return names.flatMap((name) => toVolumeInfo(name, volumes.get(name)!, sizes) ?? []);
  }

  async stat(name: string): Promise<VolumeInfo | null> {
    checkFileName(name);
    const volume = (await this.devices.read()).volumes.get(name);
    return volume === undefined ? null : toVolumeInfo(name, volume, await this.#store.list());
  }

  computeAllocation(want: { format: VolumeFormat; sizeBytes: number }): number {
    return this.#store.thin === undefined ? computeDeviceBytes(want) : 0;
  }

  async create(name: string, want: { format: VolumeFormat; sizeBytes: number }, options: CreateVolumeOptions): Promise<VolumeInfo> {
    checkSize(want.sizeBytes);
    return await this.#createAtomically(name, options, (device) => this.#createEmpty({ device, ...want }, 0, options));
  }

  async clone(
    source: VolumeLocation,
    name: string,
    want: { format: VolumeFormat; sizeBytes: number | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo> {
    if (want.sizeBytes !== null) checkSize(want.sizeBytes);
    const { devices } = this;
    const { thin } = this.#store;
    return await this.#createAtomically(name, options, async (device) => {
      const own = source.kind === "block" ? devices.findDevice(source.path) : null;
      if (own !== null) {
        await devices.waitForRelease(own, options.signal);
        await devices.transact((catalog) => devices.revoke(catalog, (user) => user.device === own && user.isWriter));
      }
      const limit = { what: `copying a disk to ${name}`, timeoutMs: devices.options.limits.copyMs, signal: options.signal };
      const measured = await measureVolume(source, limit);
      const sizeBytes = chooseCopySize(want.sizeBytes, measured.sizeBytes);
      if (own !== null && thin !== undefined) {
        requireFreeSpace(this.pool, await this.#store.check(), 0);
        await devices.transact(async () => {
          await thin.clone(own, device);
          if (sizeBytes > measured.sizeBytes) await this.#store.grow(device, sizeBytes);
        });
        return { device, format: "raw", sizeBytes };
      }
      // Only a file reliably reports its holes.
      const volume = await this.#createEmpty(
        { device, format: want.format, sizeBytes },
        source.kind === "file" ? measured.dataBytes : 0,
        options,
      );
      const copy = { ...options, ...limit, dataBytes: measured.dataBytes, isTargetZero: true };
      if (this.#store.thin === undefined) await copyVolume(source, this.#locate(volume), copy);
      else await whileSpaceLasts(this, options, (signal) => copyVolume(source, this.#locate(volume), { ...copy, signal }));
      await flushDevice(devices.toPath(device));
      return volume;
    });
  }

  async resize(name: string, sizeBytes: number, options: CallOptions = {}): Promise<VolumeInfo> {
    checkSize(sizeBytes);
    checkFileName(name);
    await this.devices.waitForRelease(this.devices.require(await this.devices.read(), name).device, options.signal);
    await this.devices.transact((catalog) => this.devices.requireIdle(catalog, this.devices.require(catalog, name).device));
    const info = await this.growInUse(name, sizeBytes, options);
    await this.#repairImage(name, this.devices.require(await this.devices.read(), name));
    return info;
  }

  growInUse(name: string, sizeBytes: number, { signal }: CallOptions = {}): Promise<VolumeInfo> {
    const { devices } = this;
    return this.#growths.run(async () => {
      const old = await devices.transact(async (catalog) => {
        const volume = this.devices.require(catalog, name);
        rejectShrinking(name, volume.sizeBytes, sizeBytes);
        // A late growth on another node would zero what the guest has written since.
        await devices.revoke(catalog, (user) => user.device === volume.device && user.nodeId !== devices.options.nodeId);
        await this.#store.grow(volume.device, computeDeviceBytes({ ...volume, sizeBytes }));
        await devices.grant(catalog, volume, JOB);
        await endLoans(devices, catalog, volume);
        return volume;
      });
      const grown = { device: old.device, format: old.format, sizeBytes, ...(old.extraBytes && { extraBytes: old.extraBytes }) };
      const requireUnchanged = (catalog: Catalog): void => {
        const now = this.devices.require(catalog, name);
        if (now.device !== old.device || now.sizeBytes !== old.sizeBytes || (this.pool.shared && !devices.isUser(catalog, old.device)))
          throw unavailable("cancelled", `${name} changed while it was being resized`);
      };
      const alias = this.#needsZeroing(old) && sizeBytes > old.sizeBytes ? old.device + ALIAS : null;
      if (alias !== null) {
        // The guest's own mapping must not show the new part before it is zeroed.
        const path = await devices.transact((catalog) => (requireUnchanged(catalog), devices.map(catalog, grown, alias)));
        await writeZeros(path, { offset: old.sizeBytes, length: sizeBytes - old.sizeBytes }, devices.options.limits.copyMs, signal);
      }
      await devices.transact(async (catalog) => {
        if (alias !== null) await devices.unmap(catalog, alias);
        requireUnchanged(catalog);
        // First, because a disk with 4 KiB sectors refuses some sizes.
        await devices.map(catalog, grown);
        catalog.volumes.set(name, grown);
      });
      return await this.#describe(name);
    });
  }

  async delete(name: string, { stamp }: DeleteOptions = {}): Promise<boolean> {
    checkFileName(name);
    await endWrittenLoans(this.devices);
    return await this.devices.discard(async (catalog) => {
      const volume = catalog.volumes.get(name);
      if (volume === undefined || (stamp !== undefined && (volume.device !== stamp || volume.isPristine !== true))) return false;
      if (await giveBack(this.devices, catalog, name)) return true;
      await this.devices.requireIdle(catalog, volume.device);
      this.devices.retire(catalog, name);
      return true;
    });
  }

  async attach(name: string, { format, exclusive, holder, isLookup, readonly = false }: AttachRequest): Promise<VolumeLocation> {
    checkFileName(name);
    const found = this.devices.require(await this.devices.read(), name);
    if (chooseFormat(this.pool, format ?? found.format) !== found.format)
      throw invalid("format", `${name} is in ${found.format} format, not ${format}`, `set format: ${found.format}`);
    if (isLookup === true) return this.#locate(found);
    if (exclusive) await this.devices.waitForRelease(found.device);
    const volume = await this.devices.transact(async (catalog) => {
      const current = this.devices.require(catalog, name);
      if (holder !== undefined && holder.generation < (catalog.fences.get(holder.owner) ?? 0))
        throw staleError(`pool ${this.pool.name} has fenced generation ${holder.generation} of ${holder.owner}`);
      if (exclusive) await this.devices.requireIdle(catalog, current.device);
      await this.devices.grant(catalog, current, holder ?? (exclusive ? JOB : READER), holder !== undefined && !readonly);
      if (exclusive || (holder !== undefined && !readonly)) delete current.isPristine;
      // A guest may fail to start, or to find its disk. Only its first write ends a loan.
      if (holder === undefined) await endLoans(this.devices, catalog, current);
      return current;
    });
    if (exclusive) await this.#repairImage(name, volume);
    return this.#locate(volume);
  }

  async detach({ owner, generation }: VolumeHolder): Promise<void> {
    const isOwn = (user: DeviceUser): boolean =>
      user.nodeId === this.devices.options.nodeId && user.owner === owner && user.generation === generation;
    if ((await this.devices.read()).users.some(isOwn)) await this.devices.transact((catalog) => this.devices.release(catalog, isOwn));
  }

  tag: NonNullable<StoragePool["tag"]> = (tags) => tagDevices(this.devices, tags);

  async forget(): Promise<void> {
    // After a failure it may still have its lock, of which a node must not have two.
    await this.devices.close();
    this.#unregister();
  }

  async stop(): Promise<void> {
    if (this.devices.store.sharing === undefined) return;
    await this.devices.stop();
    this.#unregister();
  }

  #unregister(): void {
    const key = `${this.devices.options.nodeId} ${this.pool.id}`;
    if (opened.get(key) === this) opened.delete(key);
  }

  async file(name: string): Promise<string> {
    await this.#describe(name);
    throw unsupportedError(this.pool, "using a volume as a file");
  }

  async #fence({ owner, generation }: VolumeHolder): Promise<void> {
    const { devices } = this;
    const isOwn = (user: DeviceUser): boolean => user.nodeId === devices.options.nodeId;
    const isEarlier = (user: VolumeHolder): boolean => user.owner === owner && user.generation < generation;
    const hasEarlier = ({ users }: Catalog): boolean => users.some((user) => isEarlier(user.formerly ?? user));
    // A caller that gave up while the lock was busy must not have to queue for it again.
    const seen = await devices.read();
    if ((seen.fences.get(owner) ?? 0) >= generation && !hasEarlier(seen)) return;
    await devices.transact(async (catalog) => {
      if (catalog.marks.has(owner) || hasEarlier(catalog)) catalog.fences.set(owner, Math.max(generation, catalog.fences.get(owner) ?? 0));
      await devices.release(catalog, (user) => isEarlier(user) && isOwn(user));
      await devices.revoke(catalog, (user) => isEarlier(user.formerly ?? user) && user.isWriter && !isOwn(user));
    });
  }

  /** A thin array that is full reports the same error as a full device. So there is a limit, which no image needs to exceed. */
  async #extendImage(name: string): Promise<void> {
    const { devices } = this;
    const { freeBytes } = await this.#store.check();
    await devices.transact(async (catalog, commit) => {
      const volume = devices.require(catalog, name);
      const { format, sizeBytes, extraBytes = 0 } = volume;
      if (format === "raw" || extraBytes >= sizeBytes || !devices.isUser(catalog, volume.device)) return;
      const stepBytes = Math.min(Math.max(Math.ceil(sizeBytes / 10), MIN_EXTENSION_BYTES), freeBytes);
      if (stepBytes === 0)
        throw exhausted("pool-full", `${name} needs more space, but pool ${this.pool.name} is full`, "grow its LUN, or delete volumes");
      volume.extraBytes = extraBytes + stepBytes;
      await this.#store.grow(volume.device, computeDeviceBytes(volume));
      // First, or a later mapping could be too small for what the guest writes now.
      await commit();
      await devices.map(catalog, volume);
    });
  }

  async #check(): Promise<PoolStatus> {
    let status: PoolStatus;
    try {
      const failures = await this.devices.maintain();
      await endWrittenLoans(this.devices).catch((error: unknown) => failures.push(error));
      const [failure] = failures.map(asRoostError);
      const { warnings, ...space } = await this.#store.check();
      if (failure)
        warnings.push({ what: `a volume cannot be reconnected or cleaned up: ${failure.message}`, do: "if this lasts, check `dmesg`" });
      status = { poolId: this.pool.id, available: true, problem: "", reflink: this.#store.thin !== undefined, ...space, warnings };
    } catch (thrown) {
      this.devices.reopen();
      const { message, hint } = asRoostError(thrown);
      status = this.#toFailure(hint === undefined ? message : `${message}; ${hint}`);
    }
    const ttlMs = status.available && this.needsPolling ? Math.min(4 * (performance.now() - this.#checking!.startMs), CHECK_TTL_MS.max) : 0;
    this.#checking = undefined;
    this.#checked = { status, untilMs: performance.now() + Math.max(ttlMs, CHECK_TTL_MS.min) };
    return status;
  }

  #toFailure(problem: string): PoolStatus {
    return { poolId: this.pool.id, available: false, problem, totalBytes: 0, freeBytes: 0 };
  }

  async #createAtomically(name: string, options: CreateVolumeOptions, fill: (device: string) => Promise<BlockVolume>): Promise<VolumeInfo> {
    checkVolumeName(name);
    const requireFree = async (catalog: Catalog): Promise<void> => {
      if (options.signal?.aborted === true) throw unavailable("cancelled", `creating ${name} was aborted`);
      // A volume whose device an operator has removed can be replaced.
      const taken = catalog.volumes.get(name);
      if (taken !== undefined && (await this.#store.list()).has(taken.device))
        throw new RoostError({ kind: "exists", what: `volume in pool ${JSON.stringify(this.pool.name)}`, name });
    };
    await requireFree(await this.devices.read());
    await using scratch = await this.devices.reserve(name);
    const volume = await fill(scratch.device);
    await options.confirm?.(volume.device);
    await this.devices.transact(async (catalog) => {
      await requireFree(catalog);
      if (catalog.scratch.get(volume.device) !== this.devices.options.nodeId)
        throw unavailable("cancelled", `another node has discarded the unfinished ${name}`);
      catalog.scratch.delete(volume.device);
      if (catalog.volumes.has(name)) this.devices.retire(catalog, name);
      catalog.volumes.set(name, { ...volume, isPristine: true });
    });
    return await this.#describe(name);
  }

  /** @param dataBytes how much is about to be written to it */
  async #createEmpty(wanted: BlockVolume, dataBytes: number, { signal }: CallOptions): Promise<BlockVolume> {
    const volume = { device: wanted.device, format: chooseFormat(this.pool, wanted.format), sizeBytes: wanted.sizeBytes };
    const length = computeDeviceBytes(volume);
    const { copyMs: timeoutMs } = this.devices.options.limits;
    requireFreeSpace(this.pool, await this.#store.check(), this.#store.thin ? dataBytes : length);
    const path = await this.devices.transact(async (catalog) => {
      await this.#store.create(volume.device, length);
      return await this.devices.map(catalog, volume);
    });
    if (this.#needsZeroing(volume)) await writeZeros(path, { offset: 0, length }, timeoutMs, signal);
    if (volume.format === "qcow2") {
      await runQemuImg(["create", "-q", "-f", "qcow2", path, String(volume.sizeBytes)], {
        what: "creating a volume",
        timeoutMs,
        signal,
        trusted: [path],
      });
      await flushDevice(path);
    }
    return volume;
  }

  /** A qcow2 image never reads what it has not written. */
  #needsZeroing({ format }: BlockVolume): boolean {
    return format === "raw" && this.#store.thin === undefined;
  }

  /** Checks a qcow2 header, and finishes what a crash has interrupted. Nothing may have the volume open. */
  async #repairImage(name: string, volume: BlockVolume): Promise<void> {
    if (volume.format === "raw") return;
    const location = this.#locate(volume);
    const { fileMs, toolMs } = this.devices.options.limits;
    const header = parseImageHeader(await openRawDevice(location.path, fileMs).read(0, BLOCK_BYTES), computeDeviceBytes(volume));
    const { sizeBytes, hasBitmaps } = requireUsableImage(name, header, "qcow2");
    if (hasBitmaps === true) await removeBitmaps(location, "broken").catch(ignore(ANY_OPERATIONAL));
    if (sizeBytes < volume.sizeBytes)
      await runQemuImg(["resize", "-q", "-f", "qcow2", location.path, String(volume.sizeBytes)], {
        what: `resizing ${name}`,
        timeoutMs: toolMs,
        write: [location],
      });
  }

  #locate({ device, format }: BlockVolume): VolumeLocation & { kind: "block" } {
    return { kind: "block", path: this.devices.toPath(device), format };
  }

  async #describe(name: string): Promise<VolumeInfo> {
    const info = await this.stat(name);
    if (info === null) throw notFound(`volume in pool ${JSON.stringify(this.pool.name)}`, name);
    return info;
  }
}

/** Null if its device is gone. */
function toVolumeInfo(name: string, volume: BlockVolume, sizes: Map<string, DeviceSize>): VolumeInfo | null {
  const { device, format, sizeBytes } = volume;
  const found = sizes.get(device);
  if (found === undefined) return null;
  const isTruncated = found.sizeBytes < computeDeviceBytes(volume);
  return { name, format, sizeBytes, allocatedBytes: found.allocatedBytes, ...(isTruncated && { isTruncated }) };
}

/**
 * The devices of a block pool, as one node uses them. Programs open a device only through a mapping, which has the volume's exact size, the same
 * path on every node, and can be disconnected. The catalog says who may have it open (docs/design/block-storage.md).
 */
import { hash, randomBytes } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { sleep } from "../../base/async/timeout.ts";
import { conflict, notFound, RoostError, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { MIB } from "../../base/units.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { PoolStalledError } from "../errors.ts";
import { toOwner } from "../ownership.ts";
import type { ResolvedOpenOptions, VolumeHolder } from "../pool.ts";
import {
  type BlockVolume,
  type Catalog,
  CatalogFile,
  createCatalog,
  type DeviceUser,
  listDependents,
  listWithDependents,
} from "./catalog.ts";
import { disconnectMapping, installUdevRules, listMappings, removeMapping, setMapping, toMappingPath } from "./host.ts";
import { Ownership } from "./ownership.ts";
import { roundUp } from "./raw-device.ts";
import { ALIAS, Removals } from "./removal.ts";
import type { BlockStore, Sharing } from "./store.ts";

/** A caller that is not a task has this long to open the device that it has asked for. */
const OPEN_WITHIN_MS = 10_000;
/** That time, and the interval between two checks of a pool. */
const RELEASE_WITHIN_MS = 45_000;
const RELEASE_POLL_MS = 1_000;
const MAX_QUEUE_MS = 300_000;

/** As the owner of a scratch device, it counts as a removed node, so any other removes the device. */
const NO_NODE = "none";

/** Stands for any process of a node that needs a device to itself. It becomes a `READER` once the device is closed. */
export const JOB: VolumeHolder = { owner: ".job", generation: 0 };
/** A reader blocks no other user. It only delays the reuse of a deleted volume's space, so that it never reads another volume's data. */
export const READER: VolumeHolder = { owner: ".reader", generation: 0 };

/** A qcow2 image also needs space for its tables and bitmaps, and for the clusters that a crash leaks. */
export function computeDeviceBytes({ format, sizeBytes, extraBytes = 0 }: Omit<BlockVolume, "device">): number {
  return format === "raw" ? sizeBytes : roundUp(1.1 * sizeBytes + 4 * MIB + extraBytes, MIB);
}

export function createDeviceName(label: string): string {
  return `roost-${randomBytes(6).toString("hex")}-${label.replaceAll(/[^a-z\d]+/gi, ".").slice(0, 52)}`;
}

/** `commit` stores the changes so far. The rest are stored if it resolves. */
type Transaction<T> = (catalog: Catalog, commit: () => Promise<void>) => T | Promise<T>;

export class Devices {
  readonly store: BlockStore;
  readonly ownership: Ownership;
  /** Replaced whenever the pool is opened again. */
  options: ResolvedOpenOptions;
  readonly #pool: Pool;
  readonly #prefix: string;
  readonly #queue = new SerialQueue();
  readonly #removals = new Removals(this);
  #file: CatalogFile | undefined;
  #isOpen = false;
  #hasTriedToClose = false;
  #isStopped = false;
  /** The sizes of the mappings that this process has connected. */
  readonly #connected = new Map<string, number>();
  /** When each mapping was last asked for, and the work on this node that may have done so. */
  readonly #requests = new Map<string, { atMs: number; work: string[] }>();
  /** The scratch devices that this process still needs. */
  readonly #held = new Set<string>();
  /** The removed nodes that this process has evicted. */
  readonly #evicted = new Set<string>();

  constructor(pool: Pool, store: BlockStore, options: ResolvedOpenOptions) {
    this.store = store;
    this.ownership = new Ownership(pool, store);
    this.options = options;
    this.#pool = pool;
    this.#prefix = `roost-${hash("sha256", pool.id).slice(0, 8)}.`;
  }

  /** The result must not be changed. */
  async read(): Promise<Catalog> {
    try {
      return await this.#read();
    } catch (cause) {
      // A volume manager's error does not say which pool it is about.
      if (!(cause instanceof RoostError) || cause.fault.kind !== "unavailable" || cause instanceof PoolStalledError) throw cause;
      throw new RoostError({ ...cause.fault, reason: `pool ${this.#pool.name} is unavailable: ${cause.message}` }, cause.hint, { cause });
    }
  }

  async #read(): Promise<Catalog> {
    return await this.#readOwn(this.#isOpen ? this.#file! : await this.#enqueue(() => this.#open()));
  }

  /** Runs under the pool's lock, which every change to the catalog, the store or a mapping needs. It cannot be nested. */
  transact<T>(work: Transaction<T>): Promise<T> {
    return this.#enqueue(async () => {
      if (this.#isStopped) throw unavailable("cancelled", "the agent is stopping");
      const file = await this.#open();
      return await this.#lock(async () => {
        let stored = await this.#readOwn(file);
        const catalog = structuredClone(stored);
        const commit = async (): Promise<void> => {
          if (!isDeepStrictEqual(catalog, stored)) await file.write((stored = structuredClone(catalog)));
        };
        const result = await work(catalog, commit);
        await commit();
        return result;
      });
    });
  }

  /** Others would evict this node, with all its guests, for a lock or a job that it leaves behind. Afterwards it takes the lock no more. */
  async stop(): Promise<void> {
    const isJob = ({ nodeId, owner }: DeviceUser): boolean => nodeId === this.options.nodeId && owner === JOB.owner;
    const releaseJobs = async ({ users }: Catalog): Promise<void> => {
      const mappings = await this.#listMappings();
      for (const user of users) if (isJob(user) && mappings.get(user.device) !== true) Object.assign(user, READER, { isWriter: false });
    };
    if (this.#isOpen && (await settled(this.read()))?.users.some(isJob) === true) await settled(this.transact(releaseJobs));
    this.#isStopped = true;
    await this.#queue.run(async () => {});
  }

  /** Whether this node has a permission that is checked before others may write. */
  isUser({ users }: Catalog, device: string): boolean {
    return users.some((user) => user.device === device && user.nodeId === this.options.nodeId && user.owner !== READER.owner);
  }

  toPath(device: string): string {
    return toMappingPath(this.#prefix + device);
  }

  /** Null if the path is not of this pool. */
  findDevice(path: string): string | null {
    return path.startsWith(this.toPath("")) ? path.slice(this.toPath("").length) : null;
  }

  /** Needs the lock. Returns the path. */
  async map(catalog: Catalog, volume: BlockVolume, name = volume.device): Promise<string> {
    const sizeBytes = computeDeviceBytes(volume);
    this.#noteRequest(name);
    if (this.#connected.get(name) === sizeBytes) return this.toPath(name);
    const isOpen = (await this.#listMappings()).get(name);
    // Reconnecting it could let a stale guest write after its VM has restarted elsewhere.
    if (isOpen === true && this.store.sharing && !this.#connected.has(name) && !this.isUser(catalog, name))
      throw this.#inUseError(this.options.nodeId);
    await setMapping(this.#prefix + name, await this.#activate(volume.device), sizeBytes, isOpen !== undefined);
    this.#connected.set(name, sizeBytes);
    return this.toPath(name);
  }

  /** The catalog still lists a volume whose device somebody has removed. The volume manager's own error would not say so. */
  async #activate(device: string): Promise<string> {
    try {
      return await this.store.activate(device);
    } catch (error) {
      if ((await settled(this.store.list()))?.has(device) !== false) throw error;
      throw notFound(`device in pool ${JSON.stringify(this.#pool.name)}`, device, "it was removed outside roost; see `roost doctor`");
    }
  }

  /** Needs the lock. Fails while the device is open on this node. */
  async unmap(catalog: Catalog, device: string): Promise<void> {
    this.#connected.delete(device);
    await removeMapping(this.#prefix + device);
    await this.store.deactivate(device);
    this.#requests.delete(device);
    catalog.users = catalog.users.filter((user) => user.device !== device || user.nodeId !== this.options.nodeId);
  }

  /** Needs the lock. Maps the volume, and records that this node may have it open. */
  async grant(catalog: Catalog, volume: BlockVolume, { owner, generation }: VolumeHolder, isWriter = false): Promise<void> {
    await this.map(catalog, volume);
    const user = { device: volume.device, nodeId: this.options.nodeId, owner, generation, isWriter };
    if (this.store.sharing === undefined && !isWriter) return;
    if (!catalog.users.some((other) => isDeepStrictEqual(other, user))) catalog.users.push(user);
  }

  /**
   * Needs the lock. Throws `conflict` if one of these users may have its device open. Those on failed nodes are cut off instead, but a VM only
   * once its claim has ended, because a node can seem to have failed while its guests keep running.
   */
  async revoke(catalog: Catalog, chooses: (user: DeviceUser) => boolean): Promise<void> {
    const { nodeId: ownId, members } = this.options;
    const matches = (user: DeviceUser): boolean => user.owner !== READER.owner && chooses(user);
    const isExpendable = ({ owner, generation, isWriter }: DeviceUser): boolean =>
      (!isWriter && members?.hasClaim({ owner, generation }) !== true) ||
      owner === JOB.owner ||
      generation < (catalog.fences.get(owner) ?? 0) ||
      members?.hasEnded({ owner, generation }) === true;
    const revoked = catalog.users.filter(matches);
    for (const [nodeId, users] of Map.groupBy(revoked, (user) => user.nodeId)) {
      if (nodeId === ownId || this.store.sharing === undefined) await this.#requireClosed(users);
      else if (members?.isRemoved(nodeId) || (members?.listFailed().includes(nodeId) && users.every(isExpendable)))
        await this.store.sharing.evict(nodeId);
      else throw this.#inUseError(nodeId);
    }
    // All users of a device on one node share a mapping. If any of them stayed, the node would reconnect it for the revoked one too.
    const sharesMapping = (user: DeviceUser): boolean =>
      user.owner !== READER.owner && revoked.some(({ device, nodeId }) => device === user.device && nodeId === user.nodeId);
    // A VM that is about to start here has not opened its devices yet.
    catalog.users = catalog.users.filter((user) => !sharesMapping(user) || user.nodeId === ownId);
  }

  /**
   * A node releases a device that a job or its VM has closed, as after an unplug or a resize, only at its next check. This waits for that, so that
   * the caller is not refused. It decides nothing: `revoke` still does.
   */
  async waitForRelease(device: string, signal?: AbortSignal): Promise<void> {
    const { nodeId, members } = this.options;
    if (this.store.sharing === undefined || members?.hasLeft === undefined) return;
    const deadlineMs = performance.now() + RELEASE_WITHIN_MS;
    while (performance.now() < deadlineMs && signal?.aborted !== true) {
      const { users, volumes } = await this.read();
      const [name = ""] = [...volumes].find(([, volume]) => volume.device === device) ?? [];
      const others = users.filter((user) => user.device === device && user.nodeId !== nodeId);
      const isLeaving = (user: DeviceUser): boolean => user.owner === JOB.owner || (user.isWriter && members.hasLeft!(name, user));
      if (!others.some((user) => isLeaving(user) && !members.listFailed().includes(user.nodeId))) return;
      await sleep(RELEASE_POLL_MS, signal);
    }
  }

  /** Needs the lock. Throws `conflict` if any node may have the device open. */
  async requireIdle(catalog: Catalog, device: string): Promise<void> {
    await this.#requireClosed([{ device }]);
    await this.revoke(catalog, (user) => user.device === device && user.nodeId !== this.options.nodeId);
  }

  /** Needs the lock. Gives up permissions of this node. One whose device is open may still have writes in flight, so it passes to `JOB`. */
  async release(catalog: Catalog, matches: (user: DeviceUser) => boolean): Promise<void> {
    const released = catalog.users.filter(matches);
    if (released.length === 0) return;
    const mappings = await this.#listMappings();
    catalog.users = catalog.users.filter((user) => !matches(user));
    // A job, such as a resize, does not explain why the device is still open.
    const withoutJobs = { ...catalog, users: catalog.users.filter(({ owner }) => owner !== JOB.owner) };
    for (const user of released)
      if (user.isWriter && mappings.get(user.device) === true && !this.isUser(withoutJobs, user.device))
        catalog.users.push({ ...user, ...JOB, formerly: { owner: user.owner, generation: user.generation } });
  }

  /** Names a new device, for the caller to create. It is removed on disposal or after a crash, unless it has left `Catalog.scratch`. */
  async reserve(label: string): Promise<{ device: string } & AsyncDisposable> {
    const device = createDeviceName(label);
    this.#held.add(device);
    await this.transact(({ scratch }) => scratch.set(device, this.options.nodeId));
    const release = async (): Promise<void> => {
      this.#held.delete(device);
      await settled(this.read().then((catalog) => this.#removals.remove(catalog, [device])));
    };
    return { device, [Symbol.asyncDispose]: release };
  }

  require({ volumes }: Catalog, name: string): BlockVolume {
    const volume = volumes.get(name);
    if (volume === undefined) throw notFound(`volume in pool ${JSON.stringify(this.#pool.name)}`, name);
    return volume;
  }

  /** Needs the lock. Takes a volume and its dependents out of the catalog, and leaves their devices to `sweep`. */
  retire(catalog: Catalog, name: string): void {
    for (const entry of [...listDependents(catalog, name), name]) {
      catalog.scratch.set(this.require(catalog, entry).device, this.options.nodeId);
      catalog.volumes.delete(entry);
    }
  }

  /** A transaction that retires volumes. What fails after it is left to `maintain`. */
  async discard<T>(work: Transaction<T>): Promise<T> {
    const result = await this.transact(work);
    await settled(this.sweep());
    return result;
  }

  /** Regains write access after an eviction, and cleans up after crashes and finished jobs. Returns what has failed, and will be retried. */
  async maintain(): Promise<unknown[]> {
    const failures: unknown[] = [];
    const catalog = await this.#read();
    if (this.store.sharing !== undefined) {
      await this.#enqueue(() => this.#join());
      // If this fails, the node cannot write at all, which its next check reports or repairs.
      await settled(this.#file?.writeHeartbeat(this.options.nodeId));
      await this.#evictRemoved(this.store.sharing).catch((error: unknown) => failures.push(error));
      const mappings = await this.#listMappings();
      const used = catalog.users.flatMap(({ device, nodeId }) => (nodeId === this.options.nodeId ? device : []));
      // One at a time, so that other nodes get the lock in between. Paused guests are waiting for those in use.
      for (const device of new Set([...used, ...mappings.keys()]))
        if (this.#planMapping(catalog, mappings, device) !== null)
          await this.transact(async (locked) => await this.#planMapping(locked, await this.#listMappings(), device)?.()).catch(
            (error: unknown) => failures.push(error),
          );
    }
    if (this.store.thin !== undefined) await this.#retireOrphans(catalog).catch((error: unknown) => failures.push(error));
    return [...failures, ...(await this.sweep())];
  }

  /** Removes the scratch devices that nobody needs. Returns what has failed. */
  async sweep(): Promise<unknown[]> {
    const catalog = await this.read();
    const unneeded = [...catalog.scratch.keys()].filter((device) => !this.#held.has(device));
    return await this.#removals.remove(catalog, unneeded);
  }

  /** Fails while a device is open on this node. */
  async close(): Promise<void> {
    const isOwn = async (): Promise<boolean> => this.#isOpen || (await this.ownership.isOwn(this.options));
    // Another pool may have taken the store over since an attempt that failed.
    const isInDoubt = this.#file === undefined || this.#hasTriedToClose;
    this.#hasTriedToClose = true;
    // What is active of another pool's local store is that pool's. Of a shared one, a node has only its own key and settings.
    if (!this.#pool.shared && isInDoubt && !(await this.ownership.isOwn(this.options))) return;
    await this.#removals.stop();
    await this.#enqueue(async () => {
      for (const device of (await this.#listMappings()).keys()) await this.unmap(createCatalog(""), device);
    });
    // The host must lose its settings even if the storage is gone.
    if (this.#pool.shared && (await settled(isOwn())) === true) await settled(this.#leave());
    await this.#enqueue(async () => {
      // First, so that a store that is left half closed is opened again before its next use.
      this.#isOpen = false;
      await this.store.close();
      this.#file = undefined;
    });
  }

  /** The other nodes may keep using the pool, and must not wait for this one to release or remove a device. */
  async #leave(): Promise<void> {
    const { nodeId } = this.options;
    const { users, scratch } = await this.read();
    if (!users.some((user) => user.nodeId === nodeId) && ![...scratch.values()].includes(nodeId)) return;
    await this.#enqueue(() => this.#join());
    await this.transact((catalog) => {
      catalog.users = catalog.users.filter((user) => user.nodeId !== nodeId);
      for (const [device, owner] of catalog.scratch) if (owner === nodeId) catalog.scratch.set(device, NO_NODE);
    });
  }

  /** Has the next call open the store again, because an operator may replace a local one that has failed, or reattach a shared one. */
  reopen(): void {
    if (!this.#isOpen || (this.store.sharing !== undefined && this.ownership.problem === null)) return;
    // That consent was for the storage as it was.
    this.options = { ...this.options, mayInitialise: false, takeOver: false };
    this.#isOpen = false;
    this.#connected.clear();
  }

  /** A removed node's key would let it write, and would keep the LUN reserved after the pool is deleted. */
  async #evictRemoved(sharing: Sharing): Promise<void> {
    const { nodeId, members } = this.options;
    for (const id of members?.listFailed() ?? [])
      if (id !== nodeId && members!.isRemoved(id) && !this.#evicted.has(id)) await sharing.evict(id).then(() => this.#evicted.add(id));
  }

  /** Reconnects a device that this node may still use, or releases one that it no longer does. Null if nothing is to be done. */
  #planMapping(catalog: Catalog, mappings: Map<string, boolean>, device: string): (() => unknown) | null {
    const { nodeId, members } = this.options;
    const { atMs, work } = this.#requests.get(device) ?? this.#noteRequest(device);
    const isBusy =
      mappings.get(device) === true || mappings.has(device + ALIAS) || this.#held.has(device) || performance.now() - atMs < OPEN_WITHIN_MS;
    if (!mappings.has(device) || (!isBusy && !members?.listWork().some((id) => work.includes(id))))
      return () => this.unmap(catalog, device);
    const job = catalog.users.find((user) => user.device === device && user.nodeId === nodeId && user.owner === JOB.owner);
    if (job !== undefined && !isBusy) return () => Object.assign(job, READER, { isWriter: false });
    if (this.#connected.has(device) || !this.isUser(catalog, device)) return null;
    const volume = [...catalog.volumes.values()].find((one) => one.device === device);
    return volume === undefined ? null : () => this.map(catalog, volume);
  }

  /** The cluster may forget a volume whose device is gone without deleting it. Until then, its checkpoints may be all that is left of its data. */
  async #retireOrphans(catalog: Catalog): Promise<void> {
    const deleted = (await this.options.members?.listDeleted(listWithDependents(catalog, "checkpoint/"))) ?? [];
    if (deleted.length === 0) return;
    const existing = await this.store.list();
    for (const name of deleted) {
      const { device } = this.require(catalog, name);
      if (!existing.has(device)) await this.transact((locked) => locked.volumes.get(name)?.device === device && this.retire(locked, name));
    }
  }

  async #open(): Promise<CatalogFile> {
    if (this.#isOpen) return this.#file!;
    // A consent that arrives meanwhile must not apply to half of these steps.
    const { options, ownership } = this;
    await ownership.admit(options);
    const device = await this.store.open(options.mayInitialise);
    // The old one knows whether a write is still in flight.
    const file = (this.#file ??= new CatalogFile(device));
    const seen = await file.read();
    const isNew = ownership.planClaim(seen, options) !== null;
    if (!isNew) ownership.requireOwn(seen, options);
    await installUdevRules();
    await this.#join();
    if (isNew)
      await this.#lock(async () => {
        const claimed = ownership.planClaim(await file.read(), options);
        if (claimed !== null) await file.write(claimed);
        await this.#readOwn(file);
      });
    await this.store.writeOwner?.(toOwner(this.#pool, options.nodeId));
    this.#isOpen = true;
    return file;
  }

  async #readOwn(file: CatalogFile): Promise<Catalog> {
    return this.ownership.requireOwn(await file.read(), this.options);
  }

  /** While this node was evicted, others may have taken its volumes. So nothing may write until it has been checked against the catalog. */
  async #join(): Promise<void> {
    await this.store.sharing?.join(async () => {
      this.#connected.clear();
      for (const device of (await this.#listMappings()).keys()) await disconnectMapping(this.#prefix + device);
    });
  }

  #lock<T>(work: () => Promise<T>): Promise<T> {
    return this.store.sharing?.lock(work) ?? work();
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const deadlineMs = performance.now() + MAX_QUEUE_MS;
    return this.#queue.run(async () => {
      if (performance.now() > deadlineMs)
        throw new PoolStalledError({ kind: "timeout", what: `waiting for pool ${this.#pool.name}`, afterMs: MAX_QUEUE_MS });
      return await work();
    });
  }

  #noteRequest(device: string): { atMs: number; work: string[] } {
    const request = { atMs: performance.now(), work: this.options.members?.listWork() ?? [] };
    this.#requests.set(device, request);
    return request;
  }

  async #listMappings(): Promise<Map<string, boolean>> {
    const own = [...(await listMappings())].filter(([name]) => name.startsWith(this.#prefix));
    return new Map(own.map(([name, isOpen]) => [name.slice(this.#prefix.length), isOpen]));
  }

  async #requireClosed(users: readonly { device: string }[]): Promise<void> {
    const mappings = await this.#listMappings();
    if (users.some(({ device }) => mappings.get(device))) throw this.#inUseError(this.options.nodeId);
  }

  #inUseError(nodeId: string): Error {
    const reason = `the volume in pool ${this.#pool.name} is in use on node ${this.options.nodeName?.(nodeId) ?? nodeId}`;
    return conflict("disk-locked", reason, "stop the VM or wait for the task that uses it, then try again");
  }
}

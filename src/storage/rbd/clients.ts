/**
 * Tracks which Ceph clients may write to each volume, and blocklists those that no longer may. QEMU has one client for each disk, with a
 * random address. See docs/design/network-storage.md.
 */
import { sleep } from "../../base/async/timeout.ts";
import { conflict, unavailable } from "../../base/errors.ts";
import { flag, list, objectSchema, record, text, wholeNumber } from "../../base/schema.ts";
import type { AttachRequest, VolumeHolder } from "../pool.ts";
import { staleError } from "../errors.ts";
import { BLOCKLIST_SECONDS, type RbdConnection } from "./connection.ts";

interface Client {
  id: number;
  address: string;
}

/** Who has an image open, according to Ceph. A silent client loses its watch after 30 s, but keeps its lock. */
interface ImageClients {
  header: string;
  hasLock: boolean;
  watchers: Client[];
  lockers: (Client & { cookie: string })[];
}

/** A holder that may write to a volume. It is recorded before its hypervisor learns the volume's address. */
interface Writer extends VolumeHolder {
  /** Of its clients, as far as they are known. */
  addresses: string[];
  /** Other VMs may have the volume open too. */
  isShared: boolean;
}

const writersSchema = list(objectSchema<Writer>({ owner: text, generation: wholeNumber, addresses: list(text), isShared: flag }));

interface OwnerRecord {
  /** Lower generations are fenced. */
  generation: number;
  /** All volumes that have, or had, a writer of this owner. */
  volumes: string[];
}

const ownerSchema = objectSchema<OwnerRecord>({ generation: wholeNumber, volumes: list(text) });

/** By node: the client of its agent, which opens images only briefly and writes no data to a volume in use. */
const agentsSchema = record(wholeNumber);

/** A running client replies in milliseconds. */
const PING_TIMEOUT_MS = 2_000;
const EVICTION_POLL_MS = 10;
const EVICTION_TIMEOUT_MS = 5_000;

export class RbdClients {
  readonly #ceph: RbdConnection;
  /** By holder, then by volume: the addresses that were watching before its hypervisor opened the volume. */
  readonly #opening = new Map<string, Map<string, string[]>>();

  constructor(ceph: RbdConnection) {
    this.#ceph = ceph;
  }

  /** Lets all nodes tell this agent's client from those of guests. */
  async register(): Promise<void> {
    const id = await (await this.#ceph.client()).call<number>("client_id", {});
    await this.#ceph.update("agents", agentsSchema, (agents) => ({ ...agents, [this.#ceph.options.nodeId]: id }));
  }

  /** Returns false if the volume does not exist. */
  async attach(volume: string, { holder, exclusive, readonly, shareable = false }: AttachRequest): Promise<boolean> {
    const found = await this.#list(volume);
    if (found === null) return false;
    const isWriter = holder !== undefined && readonly !== true;
    if (isWriter) await this.#addVolume(holder, volume);
    if (exclusive) await this.#requireUnused(volume, found, isWriter);
    if (holder === undefined) return true;
    if (!isWriter) {
      // The fence of a VM that used to write to it must not take this reader for one of that VM's clients.
      await this.#updateWriters(volume, (writers) => writers.map((writer) => ({ ...writer, isShared: true })));
      return true;
    }
    // The writers would pass the lock back and forth, and blocklist whichever is slow to release it.
    if (shareable && found.hasLock) await this.#ceph.call("disable_lock", { name: this.#ceph.toImage(volume) });
    const writer = { owner: holder.owner, generation: holder.generation, addresses: [], isShared: shareable };
    await this.#updateWriters(volume, (writers) => (writers.some((one) => isSame(one, holder)) ? writers : [...writers, writer]));
    const opening = this.#opening.get(toKey(holder)) ?? new Map<string, string[]>();
    if (!opening.has(volume)) this.#opening.set(toKey(holder), opening.set(volume, toAddresses(found.watchers)));
    return true;
  }

  /** The holder's client is one of the watchers that have appeared since `attach`. If there are several, none is recorded. */
  async recordClients(holder: VolumeHolder): Promise<void> {
    const opening = this.#opening.get(toKey(holder)) ?? new Map<string, string[]>();
    this.#opening.delete(toKey(holder));
    await forAll(opening, async ([volume, before]) => {
      const watchers = toAddresses(await this.#withoutAgents((await this.#list(volume))?.watchers ?? []));
      await this.#updateWriters(volume, (writers) => {
        // The new watcher could be the target of a live migration.
        if (writers.some(({ owner, generation }) => owner === holder.owner && generation > holder.generation)) return writers;
        const added = watchers.filter((address) => !before.includes(address) && !writers.some((one) => one.addresses.includes(address)));
        return writers.map((one) =>
          added.length === 1 && isSame(one, holder) ? { ...one, addresses: [...one.addresses, ...added] } : one,
        );
      });
    });
  }

  /** The holder's hypervisor has exited. If it crashed, its watch and its lock would keep the volume busy for 30 s. */
  async detach(holder: VolumeHolder): Promise<void> {
    this.#opening.delete(toKey(holder));
    await forAll((await this.#ceph.read(`owner.${holder.owner}`, ownerSchema))?.volumes ?? [], async (volume) => {
      const writer = (await this.#readWriters(volume)).find((one) => isSame(one, holder));
      if (writer === undefined) return;
      const found = await this.#list(volume);
      const present = toAddresses([...(found?.watchers ?? []), ...(found?.lockers ?? [])]);
      const own = present.filter((address) => writer.addresses.includes(address));
      await this.#evict(volume, found, own);
      // Any of the remaining clients could be the holder's, so the next fence must still check.
      if (writer.addresses.length === 0 && present.length > 0 && !writer.isShared) return;
      await this.#updateWriters(volume, (writers) => writers.filter((one) => !isSame(one, holder)));
    });
  }

  async fence({ owner, generation }: VolumeHolder, signal: AbortSignal): Promise<void> {
    const record = await this.#ceph.update(`owner.${owner}`, ownerSchema, (now) => ({
      generation: Math.max(generation, now?.generation ?? 0),
      volumes: now?.volumes ?? [],
    }));
    const isStale = (writer: Writer): boolean => writer.owner === owner && writer.generation < generation;
    await forAll(record?.volumes ?? [], async (volume) => {
      if (!(await this.#readWriters(volume)).some(isStale)) return;
      // In this order: a writer is recorded before it opens the volume, so the record accounts for every client on the list.
      const found = await this.#list(volume);
      const writers = await this.#readWriters(volume);
      const stale = writers.filter(isStale);
      const areAllStale = stale.length > 0 && writers.every((writer) => isStale(writer) && !writer.isShared);
      const present = areAllStale && found !== null ? [...(await this.#withoutAgents(found.watchers)), ...found.lockers] : [];
      signal.throwIfAborted();
      await this.#evict(volume, found, [...stale.flatMap(({ addresses }) => addresses), ...toAddresses(present)]);
      await this.#updateWriters(volume, (now) => now.filter((writer) => !stale.some((one) => isSame(one, writer))));
    });
  }

  /**
   * Throws `conflict` while a running client has the volume open. Otherwise evicts all others. Returns false if it does not exist.
   * A writer whose client is not known yet stays on record unless `forgetsAll` is set, because its VM may be about to start.
   */
  async requireUnused(volume: string, { forgetsAll = false } = {}): Promise<boolean> {
    const found = await this.#list(volume);
    if (found !== null) await this.#requireUnused(volume, found, forgetsAll);
    return found !== null;
  }

  /** Evicts writers that have failed, which would delay a snapshot, but no reader. Returns true if a running client may be writing. */
  async evictFailedWriters(volume: string): Promise<boolean> {
    const [found, writers] = await Promise.all([this.#list(volume), this.#readWriters(volume)]);
    if (found === null) return false;
    const known = [...toAddresses(found.lockers), ...writers.flatMap(({ addresses }) => addresses)];
    const clients = [...found.lockers, ...found.watchers].filter(({ address }) => known.includes(address));
    if (clients.length === 0) return false;
    const silent = (await this.#findSilent(volume, found)).filter((address) => known.includes(address));
    await this.#evict(volume, found, silent);
    return (await this.#withoutAgents(clients)).some(({ address }) => !silent.includes(address));
  }

  /** librbd blocklists a silent owner of the lock to take a snapshot. That must not hit a VM which is only waiting for the network. */
  async requireResponsiveWriter(volume: string): Promise<void> {
    const [found, writers] = await Promise.all([this.#list(volume), this.#readWriters(volume)]);
    const owner = found?.lockers[0]?.address;
    if (found === null || owner === undefined) return;
    const mayBeGuest = writers.some(({ addresses }) => addresses.length === 0 || addresses.includes(owner));
    if (mayBeGuest && (await this.#findSilent(volume, found)).includes(owner))
      throw unavailable("pool-unavailable", `the VM that uses volume ${volume} has lost its connection to Ceph`, "try again later");
  }

  /** For an image that only this node's tools have opened, once they have exited. */
  async evictTools(volume: string): Promise<void> {
    const found = await this.#list(volume);
    if (found !== null) await this.#evict(volume, found, toAddresses([...(await this.#withoutAgents(found.watchers)), ...found.lockers]));
  }

  /** For the take-over of another cluster's image. A paused host has lost its watch, but its clients are on record. */
  async evictAll(volume: string): Promise<void> {
    const [found, writers] = await Promise.all([this.#list(volume), this.#readWriters(volume)]);
    const present = toAddresses([...(found?.watchers ?? []), ...(found?.lockers ?? [])]);
    await this.#evict(volume, found, [...present, ...writers.flatMap(({ addresses }) => addresses)]);
    await this.#updateWriters(volume, () => []);
  }

  async forgetOwner(owner: string): Promise<void> {
    await this.#ceph.update(`owner.${owner}`, ownerSchema, () => null);
  }

  async #addVolume({ owner, generation }: VolumeHolder, volume: string): Promise<void> {
    await this.#ceph.update(`owner.${owner}`, ownerSchema, (now) => {
      if (now !== null && now.generation > generation)
        throw staleError(`pool ${JSON.stringify(this.#ceph.pool.name)} has fenced generation ${generation} of ${owner}`);
      return { generation: now?.generation ?? 0, volumes: [...new Set([...(now?.volumes ?? []), volume])] };
    });
  }

  async #requireUnused(volume: string, found: ImageClients, forgetsAll: boolean): Promise<void> {
    const writers = await this.#readWriters(volume);
    const silent = await this.#findSilent(volume, found);
    const user = (await this.#withoutAgents(found.watchers)).find(({ address }) => !silent.includes(address));
    if (user !== undefined)
      throw conflict(
        "disk-locked",
        `volume ${volume} in pool ${this.#ceph.pool.name} is open on ${user.address.replace(/:0\/\d+$/, "")}`,
        "stop the VM or process that is using it, then try again",
      );
    // An earlier writer may be paused, and so have lost its watch.
    await this.#evict(volume, found, [...silent, ...writers.flatMap(({ addresses }) => addresses)]);
    const gone = writers.filter(({ addresses }) => forgetsAll || addresses.length > 0);
    if (gone.length > 0) await this.#updateWriters(volume, (now) => now.filter((one) => !gone.some((old) => isSame(old, one))));
  }

  /** Returns the addresses of the clients that have certainly stopped responding. */
  async #findSilent(volume: string, { header, watchers, lockers }: ImageClients): Promise<string[]> {
    if (watchers.length + lockers.length === 0) return [];
    const haveAllReplied = await this.#ceph.call<boolean>("ping_watchers", { header, timeout_ms: PING_TIMEOUT_MS });
    const now = await this.#list(volume);
    const watching = new Set(toAddresses([...watchers, ...(now?.watchers ?? [])]));
    // Ceph's bindings do not say which of several watchers did not reply.
    if (!haveAllReplied && watching.size === 1) watching.clear();
    return toAddresses([...(now?.watchers ?? []), ...(now?.lockers ?? [])]).filter(
      (address) => !watching.has(address) && toAddresses([...watchers, ...lockers]).includes(address),
    );
  }

  /** Resolves once the OSD with the image's header refuses them. Any other OSD does so before it serves a client that connects from now on. */
  async #evict(volume: string, found: ImageClients | null, addresses: readonly string[]): Promise<void> {
    // Without a nonce, an entry would block the whole host.
    const targets = new Set(addresses.filter((address) => /\/[1-9]\d*$/.test(address)));
    if (targets.size === 0) return;
    const client = await this.#ceph.client();
    // Ceph takes `expire` only as a fraction, and JSON has no way to write 1.0.
    await forAll(targets, (addr) => client.command({ prefix: "osd blocklist", blocklistop: "add", addr, expire: BLOCKLIST_SECONDS + 0.5 }));
    await client.call("wait_for_osd_map", {});
    const isTarget = ({ address }: Client): boolean => targets.has(address);
    for (const { id, cookie } of found?.lockers.filter(isTarget) ?? [])
      await this.#ceph.call("break_lock", { header: found?.header, client: id, cookie });
    for (let waitedMs = 0; (await this.#list(volume))?.watchers.some(isTarget) === true; waitedMs += EVICTION_POLL_MS) {
      if (waitedMs > EVICTION_TIMEOUT_MS)
        throw unavailable("pool-fencing-failed", `Ceph has not disconnected the blocklisted clients of volume ${volume}`);
      await sleep(EVICTION_POLL_MS);
    }
  }

  #list(volume: string): Promise<ImageClients | null> {
    return this.#ceph.find("list_clients", { name: this.#ceph.toImage(volume) });
  }

  async #withoutAgents(clients: readonly Client[]): Promise<Client[]> {
    const agents = clients.length === 0 ? [] : Object.values((await this.#ceph.read("agents", agentsSchema)) ?? {});
    return clients.filter(({ id }) => !agents.includes(id));
  }

  async #readWriters(volume: string): Promise<Writer[]> {
    return (await this.#ceph.read(`writers.${volume}`, writersSchema)) ?? [];
  }

  async #updateWriters(volume: string, change: (writers: Writer[]) => Writer[]): Promise<void> {
    await this.#ceph.update(`writers.${volume}`, writersSchema, (before) => {
      const writers = change(before ?? []);
      return writers.length === 0 ? null : writers;
    });
  }
}

function isSame(a: VolumeHolder, b: VolumeHolder): boolean {
  return a.owner === b.owner && a.generation === b.generation;
}

function toKey({ owner, generation }: VolumeHolder): string {
  return `${owner} ${generation}`;
}

function toAddresses(clients: readonly Client[]): string[] {
  return clients.map(({ address }) => address);
}

async function forAll<T>(items: Iterable<T>, work: (item: T) => Promise<unknown>): Promise<void> {
  await Promise.all([...items].map(work));
}

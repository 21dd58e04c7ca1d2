/** Garbage collection. docs/design/backups.md explains why the order of the steps is safe while other nodes use the store. */
import { randomBytes, randomUUID } from "node:crypto";
import { basename } from "node:path";
import { forEachConcurrently, prefetch } from "../../base/async/concurrency.ts";
import { precondition, RoostError } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { type ObjectInfo, TEMPORARY_PREFIX } from "./backends/backend.ts";
import type { CollectResult, StoreCall } from "./contract.ts";
import { readPage, readPageIds } from "./disk-index.ts";
import { type ChunkId, COLLECTED_KEY, type DiskRoot, isChunkId, PREFIX, toChunkKey, ZERO_ID, CHUNK_BYTES } from "./format.ts";
import { Lease, LEASE_EXPIRY_MS, listByUuid, listLeases, readLease } from "./leases.ts";
import { isDamage, type Repository } from "./repository.ts";
import { removeUnusedNames } from "./names.ts";
import { listDeleted, removeOldTombstones } from "./tombstones.ts";

/** A collector that crashes leaves one announcement of this many ids behind. */
const BATCH_CHUNKS = 2_048;
const LANES = 8;
/** After this long without a renewal, a writer's new chunks are no longer spared. */
const WRITER_SILENCE_MS = 3_600_000;
const MAX_REMEMBERED_PAGES = 100_000;

/**
 * A Bloom filter of 32 MiB, whatever the size of the store. With 25 million chunks in use, it mistakes 1% of the garbage for live. The salt
 * makes that a different 1% each time.
 */
class LiveChunks {
  readonly #bits = new Uint8Array(2 ** 25);
  readonly #salt = randomBytes(4).readInt32BE(0) | 1;

  add(id: ChunkId): void {
    for (const bit of this.#toBits(id)) this.#bits[bit >>> 3]! |= 1 << (bit & 7);
  }

  mayHave(id: ChunkId): boolean {
    return this.#toBits(id).every((bit) => (this.#bits[bit >>> 3]! & (1 << (bit & 7))) !== 0);
  }

  /** The last word includes the copy number. */
  #toBits(id: ChunkId): number[] {
    return [0, 8, 16, 58].map((at) => Math.imul(Number.parseInt(id.slice(at, at + 8), 16), this.#salt) >>> 4);
  }
}

export function collectGarbage(repository: Repository, knownIds: readonly string[], call: StoreCall): Promise<CollectResult> {
  return new Collector(repository, knownIds, call).run();
}

class Collector {
  readonly #repository: Repository;
  readonly #knownIds: readonly string[];
  readonly #call: StoreCall;
  readonly #result: CollectResult = { deletedChunks: 0, freedBytes: 0, usedBytes: 0 };
  readonly #live = new LiveChunks();
  readonly #markedManifests = new Set<string>();
  readonly #vmIds = new Set<string>();
  readonly #markedPages = new Set<ChunkId>();
  /** These times are by the store's clock. They decide only how soon space is freed. */
  #startMs = 0;
  #writingSinceMs = Infinity;
  #examinedBytes = 0;

  constructor(repository: Repository, knownIds: readonly string[], call: StoreCall) {
    this.#repository = repository;
    this.#knownIds = knownIds;
    this.#call = call;
  }

  async run(): Promise<CollectResult> {
    await this.#removeExpired();
    await this.#mark();
    let batch: ObjectInfo[] = [];
    for await (const object of this.#repository.backend.list(PREFIX.chunks)) {
      this.#call.signal?.throwIfAborted();
      const id = basename(object.key);
      if (!isChunkId(id) || object.key !== toChunkKey(id)) continue;
      this.#result.usedBytes += object.sizeBytes;
      this.#reportProgress(object.sizeBytes);
      if (this.#isGarbage(object) && batch.push(object) === BATCH_CHUNKS) {
        await this.#sweep(batch);
        batch = [];
      }
    }
    if (batch.length > 0) await this.#sweep(batch);
    await this.#forgetDamage();
    await removeOldTombstones(this.#repository, this.#startMs);
    await removeUnusedNames(this.#repository, this.#vmIds, this.#startMs);
    await this.#repository.fillReserve();
    return this.#result;
  }

  /** Removes what crashed nodes left behind. A writer that was only paused notices that its lease is gone. */
  async #removeExpired(): Promise<void> {
    const { backend } = this.#repository;
    const probe = new Lease(this.#repository, []);
    try {
      this.#startMs = await this.#repository.withReserve(() => probe.writeAndReadClock());
    } finally {
      await probe.release();
    }
    for (const { key, modifiedMs } of [...(await listLeases(this.#repository)), ...(await listByUuid(this.#repository, TEMPORARY_PREFIX))])
      if (this.#startMs - modifiedMs > LEASE_EXPIRY_MS) await backend.remove(key);
  }

  /** The total is not known in advance. Without this, a long collection would count as stalled. */
  #reportProgress(bytes: number): void {
    this.#examinedBytes += bytes;
    this.#call.progress?.(this.#examinedBytes, 0);
  }

  #isGarbage({ key, modifiedMs }: ObjectInfo): boolean {
    return modifiedMs < this.#writingSinceMs && !this.#live.mayHave(basename(key));
  }

  async #sweep(candidates: readonly ObjectInfo[]): Promise<void> {
    const { backend } = this.#repository;
    const announcement = PREFIX.deleting + randomUUID();
    const ids = candidates.map(({ key }) => basename(key));
    let hasDeleted = false;
    let unsettled = 0;
    try {
      await this.#repository.withReserve(() => this.#repository.writeDocument(announcement, ids));
      await this.#mark();
      const garbage = candidates.filter((object) => this.#isGarbage(object));
      await forEachConcurrently(garbage, LANES, async ({ key, sizeBytes }) => {
        this.#call.signal?.throwIfAborted();
        hasDeleted = true;
        unsettled++;
        const { mayRecur, isLocked } = await backend.remove(key);
        if (!mayRecur) unsettled--;
        if (isLocked === true) return;
        this.#result.deletedChunks++;
        this.#result.freedBytes += sizeBytes;
        this.#result.usedBytes -= sizeBytes;
      });
    } finally {
      // While a delete may still arrive, writers must keep avoiding these ids.
      if (unsettled === 0) {
        // New for each attempt, so that one that arrives late cannot bring back a value that a writer has seen.
        if (hasDeleted) await backend.put(COLLECTED_KEY, () => [Buffer.from(randomUUID())]);
        await backend.remove(announcement);
      }
    }
  }

  /** A writer hands its chunks from a lease to a manifest, and a reader from a manifest to a lease. This order misses neither. */
  async #mark(): Promise<void> {
    this.#writingSinceMs = Infinity;
    await this.#markLeases();
    await this.#requireKnownBackups(await this.#markManifests());
    await this.#markLeases();
  }

  /** Returns the ids of the backups whose chunks are marked. */
  async #markManifests(): Promise<Set<string>> {
    const seen = new Set<string>();
    await forEachConcurrently(await this.#repository.listManifests(), LANES, async ({ backupId, version }) => {
      const isMarked =
        this.#markedManifests.has(`${backupId}/${version}`) ||
        (await this.#markRoots(
          () => this.#readDisks(backupId),
          `garbage collection cannot tell which data backup ${backupId} needs; delete it with \`roost backup delete ${backupId} --now\`, unless a newer version of roost created it`,
        ));
      if (!isMarked) return;
      this.#markedManifests.add(`${backupId}/${version}`);
      seen.add(backupId);
    });
    return seen;
  }

  async #readDisks(backupId: string): Promise<DiskRoot[] | undefined> {
    const manifest = await this.#repository.readManifest(backupId);
    if (manifest !== null) this.#vmIds.add(manifest.vmId);
    return manifest?.disks;
  }

  /** A listing that lacks one of them may lack others too, and their chunks would look like garbage. */
  async #requireKnownBackups(seen: ReadonlySet<string>): Promise<void> {
    const unseen = this.#knownIds.filter((id) => !seen.has(id));
    const deleted = new Set(await listDeleted(this.#repository, unseen));
    const missing = unseen.filter((id) => !deleted.has(id));
    if (missing.length === 0) return;
    throw precondition(
      "backups-missing",
      `garbage collection has stopped, because ${this.#repository.backend.description} lacks ${formatCount(missing.length, "backup")} (${formatList(missing)})`,
      "put the store's `backups` directory back; if the backups are lost, give them up with `roost backup delete --missing`",
    );
  }

  async #markLeases(): Promise<void> {
    for (const { key, modifiedMs } of await listLeases(this.#repository))
      await this.#markRoots(async () => {
        const lease = await readLease(this.#repository, key);
        if (this.#startMs - modifiedMs < WRITER_SILENCE_MS)
          this.#writingSinceMs = Math.min(this.#writingSinceMs, lease?.writingSinceMs ?? Infinity);
        if (lease === null) return undefined;
        if (lease.isReader !== true && this.#startMs - modifiedMs < WRITER_SILENCE_MS) return lease.roots;
        await this.#markReadable(lease.roots);
        return [];
      }, "wait for the running backups to finish, or for an hour if the node of one has failed");
  }

  /**
   * While a damaged backup exists, its manifest stops the collection. Once it has been deleted, the lease of a reader that has crashed must not do
   * the same for another day. Nor must that of a silent writer, whose backup would be damaged even if it were still committed.
   */
  async #markReadable(roots: readonly DiskRoot[]): Promise<void> {
    for (const root of roots)
      await this.#markDisk(root).catch((error: unknown) => {
        if (!isDamage(error)) throw error;
      });
  }

  /**
   * Returns false if their owner is gone. Damage stops the collection, unless the owner was deleted in the meantime and another collector got
   * there first.
   */
  async #markRoots(readRoots: () => Promise<readonly DiskRoot[] | undefined>, hint: string): Promise<boolean> {
    try {
      const roots = await readRoots();
      for (const root of roots ?? []) await this.#markDisk(root);
      return roots !== undefined;
    } catch (error) {
      if (!isDamage(error)) throw error;
      if ((await readRoots().catch(ignore("RoostError", []))) !== undefined) throw new RoostError(error.fault, hint);
      return false;
    }
  }

  async #markDisk(root: DiskRoot): Promise<void> {
    this.#live.add(root.index);
    const pageIds = await readPageIds(this.#repository, root);
    const load = async (page: number): Promise<ChunkId[] | null> => {
      const id = pageIds[page]!;
      return id === ZERO_ID || this.#markedPages.has(id) ? null : await readPage(this.#repository, root.sizeBytes, page, id);
    };
    for await (const [page, ids] of prefetch(pageIds.length, 2, load)) {
      this.#call.signal?.throwIfAborted();
      if (ids === null) continue;
      this.#reportProgress(ids.length * CHUNK_BYTES);
      for (const id of [pageIds[page]!, ...ids]) if (id !== ZERO_ID) this.#live.add(id);
      if (this.#markedPages.size >= MAX_REMEMBERED_PAGES) this.#markedPages.clear();
      this.#markedPages.add(pageIds[page]!);
    }
  }

  async #forgetDamage(): Promise<void> {
    const { backend } = this.#repository;
    for (const id of await this.#repository.listDamaged())
      if (!this.#live.mayHave(id) && !(await backend.has(toChunkKey(id)))) await backend.remove(PREFIX.damaged + id);
  }
}

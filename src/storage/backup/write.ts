/** Writes a backup. docs/design/034-backup-store.md explains why the order of the steps makes it safe from garbage collection. */
import { forEachConcurrently, prefetch } from "../../base/async/concurrency.ts";
import { invalid, precondition, RoostError } from "../../base/errors.ts";
import { validateSchema } from "../../base/schema.ts";
import { formatBytes } from "../../base/units.ts";
import { NbdClient } from "../copy/nbd-client.ts";
import { ALLOCATION, ALLOCATION_CONTEXT, DIRTY } from "../copy/nbd-protocol.ts";
import { ChunkWriter } from "./chunk-writer.ts";
import type { BackupManifest, DiskToStore, PendingBackup, StoreCall } from "./contract.ts";
import { countChunks, countPageEntries, countPages, encodeIds, getChunkLength, readPage, readPageIds } from "./disk-index.ts";
import {
  CHUNK_BYTES,
  type ChunkId,
  CHUNKS_PER_PAGE,
  type DiskRoot,
  FORMAT_VERSION,
  isValidManifest,
  manifestSchema,
  MAX_BACKUP_DISK_BYTES,
  MAX_DOCUMENT_BYTES,
  type StoredDisk,
  type StoredManifest,
  toBackupManifest,
  toChunkKey,
  ZERO_ID,
} from "./format.ts";
import { Lease } from "./leases.ts";
import { isFull, nullIfDamaged, type Repository, toManifestKey } from "./repository.ts";

/** Chunks in flight, each with its own buffer. */
const LANES = 8;
const PAGES_AHEAD = 8;
const MAX_REPAIRS = 5;

/** A set of chunk numbers. It takes 128 KiB for each TiB of the disk. */
class ChunkSet {
  size = 0;
  readonly #bits: Uint8Array;

  constructor(sizeBytes: number) {
    this.#bits = new Uint8Array(Math.ceil(countChunks(sizeBytes) / 8));
  }

  has(chunk: number): boolean {
    return (this.#bits[chunk >> 3]! & (1 << (chunk & 7))) !== 0;
  }

  /** Adds every chunk that overlaps the byte range. */
  addRange(offset: number, length: number): void {
    for (let chunk = Math.floor(offset / CHUNK_BYTES); chunk * CHUNK_BYTES < offset + length; chunk++) {
      if (!this.has(chunk)) this.size++;
      this.#bits[chunk >> 3]! |= 1 << (chunk & 7);
    }
  }
}

/** One pass over a disk produces its index from an earlier one. */
interface Pass {
  disk: DiskToStore;
  client: NbdClient;
  /** Null stands for a disk of zeros. */
  previous: DiskRoot | null;
  /** Where the disk differs from `previous`. */
  changed: ChunkSet;
  /** If set, the chunks of `previous` may have been deleted, except those that it shares with `intact`. */
  recheck?: { intact: DiskRoot | null };
}

export async function writeBackup(repository: Repository, disks: readonly DiskToStore[], call: StoreCall): Promise<PendingBackup> {
  const writer = new BackupWriter(repository, call);
  try {
    return await writer.write(disks);
  } catch (error) {
    call.signal?.throwIfAborted();
    throw error;
  } finally {
    await writer.close();
  }
}

class BackupWriter {
  readonly #repository: Repository;
  readonly #call: StoreCall;
  readonly #chunks: ChunkWriter;
  readonly #lease: Lease;
  readonly #clients: NbdClient[] = [];
  readonly #buffers: Buffer[] = [];
  #readBytes = 0;
  #expectedBytes = 0;

  constructor(repository: Repository, call: StoreCall) {
    this.#repository = repository;
    this.#call = call;
    this.#chunks = new ChunkWriter(repository);
    this.#lease = new Lease(repository, []);
  }

  async write(disks: readonly DiskToStore[]): Promise<PendingBackup> {
    await this.#lease.announceWriter();
    await this.#chunks.refresh();
    const passes: Pass[] = [];
    for (const disk of disks) passes.push(await this.#plan(disk));
    this.#expectedBytes = passes.reduce((sum, { changed, client }) => sum + Math.min(changed.size * CHUNK_BYTES, client.sizeBytes), 0);
    const stored: StoredDisk[] = [];
    for (const pass of passes) stored.push(await this.#writeDisk(pass));

    for (let repairs = 0; repairs < MAX_REPAIRS; repairs++) {
      await this.#chunks.sync();
      const pin = new Lease(this.#repository, stored);
      try {
        await pin.write();
        if (!(await this.#repair(passes, stored))) {
          this.#call.progress?.(this.#readBytes, this.#readBytes);
          return toPendingBackup(this.#repository, pin, { disks: stored, readBytes: this.#readBytes, addedBytes: this.#chunks.addedBytes });
        }
      } catch (error) {
        await pin.release();
        throw error;
      }
      await pin.release();
    }
    throw new RoostError({ kind: "conflict", reason: "garbage collection kept deleting the data of this backup" }, "try again");
  }

  async close(): Promise<void> {
    for (const client of this.#clients) client[Symbol.dispose]();
    await this.#lease.release();
  }

  async #plan(disk: DiskToStore): Promise<Pass> {
    const client = await NbdClient.connect(disk.address, ALLOCATION_CONTEXT, this.#call.signal);
    this.#clients.push(client);
    const { sizeBytes } = client;
    if (sizeBytes > MAX_BACKUP_DISK_BYTES)
      throw precondition(`disk ${disk.target} is too large to back up (the limit is ${formatBytes(MAX_BACKUP_DISK_BYTES)})`);
    const changed = new ChunkSet(sizeBytes);
    const previous = await this.#findBase(disk);
    if (
      disk.base !== null &&
      previous?.sizeBytes === sizeBytes &&
      (await this.#readPageIds(previous)) !== null
    ) {
      // On its own connection, so that QEMU does not also work out the allocation of the whole disk.
      using bitmap = await NbdClient.connect(disk.address, disk.base.changedContext, this.#call.signal);
      if (bitmap.hasContext) {
        for await (const { offset, length, flags } of bitmap.listExtents(0, sizeBytes))
          if ((flags & DIRTY) !== 0) changed.addRange(offset, length);
        return { disk, client, previous, changed };
      }
    }
    if (!client.hasContext) changed.addRange(0, sizeBytes);
    else
      for await (const { offset, length, flags } of client.listExtents(0, sizeBytes))
        if ((flags & ALLOCATION.zero) === 0) changed.addRange(offset, length);
    return { disk, client, previous: null, changed };
  }

  async #findBase({ base, target, volumeId }: DiskToStore): Promise<DiskRoot | null> {
    const manifest = base && (await nullIfDamaged(this.#repository.readManifest(base.backupId)));
    return manifest?.disks.find((disk) => disk.target === target && disk.volumeId === volumeId) ?? null;
  }

  /** Stores again what was deleted, announced for deletion or found damaged while we were writing. Returns false if there was nothing. */
  async #repair(passes: readonly Pass[], stored: StoredDisk[]): Promise<boolean> {
    const { hasNewSuspects, hasCollected } = await this.#chunks.refresh();
    if (!hasNewSuspects && !hasCollected) return false;
    const describeState = (): string => JSON.stringify([stored, this.#chunks.addedBytes]);
    const before = describeState();
    for (const [position, { disk, client }] of passes.entries()) {
      const recheck = hasCollected && { recheck: { intact: await this.#findBase(disk) } };
      const changed = new ChunkSet(client.sizeBytes);
      stored[position] = await this.#writeDisk({ disk, client, previous: stored[position]!, changed, ...recheck });
    }
    return describeState() !== before;
  }

  async #writeDisk(pass: Pass): Promise<StoredDisk> {
    const { sizeBytes } = pass.client;
    const previous = await this.#openIndex(pass.previous, sizeBytes);
    const intact = await this.#openIndex(pass.recheck?.intact ?? null, sizeBytes);
    const pageIds: ChunkId[] = [];
    for await (const [page, old] of prefetch(countPages(sizeBytes), PAGES_AHEAD, previous.readPage)) {
      this.#call.signal?.throwIfAborted();
      const ids = await this.#writePage(pass, page, old?.ids ?? null, pass.recheck && ((await intact.readPage(page))?.ids ?? []));
      const isSame = ids === old?.ids && this.#chunks.isReliable(old.id);
      pageIds.push(isSame ? old.id : await this.#chunks.store(encodeIds(ids), old?.id));
    }
    return { target: pass.disk.target, volumeId: pass.disk.volumeId, sizeBytes, index: await this.#chunks.store(encodeIds(pageIds)) };
  }

  async #readPageIds(root: DiskRoot): Promise<ChunkId[] | null> {
    const pageIds = await nullIfDamaged(readPageIds(this.#repository, root));
    if (pageIds === null) this.#chunks.distrust(root.index);
    return pageIds;
  }

  /** `readPage` returns null for a page that is lost. */
  async #openIndex(root: DiskRoot | null, sizeBytes: number) {
    const index = root?.sizeBytes === sizeBytes ? root.index : ZERO_ID;
    const pageIds = await this.#readPageIds({ sizeBytes, index });
    return {
      readPage: async (page: number): Promise<{ id: ChunkId; ids: ChunkId[] } | null> => {
        const id = pageIds?.[page];
        if (id === undefined) return null;
        const ids = await nullIfDamaged(readPage(this.#repository, sizeBytes, page, id));
        if (ids === null) this.#chunks.distrust(id);
        return ids && { id, ids };
      },
    };
  }

  /** Returns `old` itself if there was nothing to do. With `intact`, it looks up every chunk that is not in there. */
  async #writePage({ client, changed }: Pass, page: number, old: ChunkId[] | null, intact: ChunkId[] | undefined): Promise<ChunkId[]> {
    const first = page * CHUNKS_PER_PAGE;
    const isStale = (entry: number): boolean => old === null || changed.has(first + entry) || !this.#chunks.isReliable(old[entry]!);
    const mayBeGone = (entry: number): boolean => intact !== undefined && old?.[entry] !== ZERO_ID && old?.[entry] !== intact[entry];
    // Decided up front: once a chunk is healed, it no longer looks stale.
    const stale = Array.from({ length: countPageEntries(client.sizeBytes, page) }, (_, entry) => isStale(entry));
    const entries = [...stale.keys()].filter((entry) => stale[entry] === true || mayBeGone(entry));
    if (old !== null && entries.length === 0) return old;
    const ids = [...(old ?? [])];
    await forEachConcurrently(entries, LANES, async (entry, lane) => {
      this.#call.signal?.throwIfAborted();
      if (stale[entry] === false && (await this.#repository.backend.has(toChunkKey(ids[entry]!)))) return;
      const buffer = (this.#buffers[lane] ??= Buffer.allocUnsafeSlow(CHUNK_BYTES));
      const data = buffer.subarray(0, getChunkLength(client.sizeBytes, first + entry));
      await client.read((first + entry) * CHUNK_BYTES, data);
      ids[entry] = await this.#chunks.store(data);
      this.#readBytes += data.length;
      this.#call.progress?.(this.#readBytes, Math.max(this.#readBytes, this.#expectedBytes));
    });
    return ids;
  }
}

function toPendingBackup(
  repository: Repository,
  pin: Lease,
  content: Pick<StoredManifest, "disks" | "readBytes" | "addedBytes">,
): PendingBackup {
  const { backend } = repository;
  let mayBePublished = false;
  const toExpiredError = (): RoostError =>
    new RoostError({ kind: "conflict", reason: "the backup was interrupted for so long that its data may have been deleted" }, "try again");
  return {
    async commit(description): Promise<BackupManifest> {
      const key = toManifestKey(description.id);
      const manifest: StoredManifest = { ...description, ...content, version: FORMAT_VERSION };
      const violation = validateSchema(manifestSchema, manifest);
      if (violation !== null || !isValidManifest(manifest) || Buffer.byteLength(JSON.stringify(manifest)) > MAX_DOCUMENT_BYTES - 1_024)
        throw invalid("", `the backup's manifest is invalid${violation === null ? "" : ` at ${violation}`}`);
      if (await backend.has(key)) throw new RoostError({ kind: "exists", what: "backup", name: description.id });
      if (!(await pin.isHeld())) throw toExpiredError();
      mayBePublished = true;
      try {
        await repository.writeDocument(key, manifest);
        await backend.sync();
        if (!(await pin.isHeld())) throw toExpiredError();
      } catch (error) {
        // Otherwise the pin is left to expire, because the write may still take effect.
        if (isFull(error)) mayBePublished = false;
        // Another attempt at the same job may have used the id in the meantime.
        const current = await repository.readManifest(description.id).catch(() => null);
        if (JSON.stringify(current) === JSON.stringify(manifest)) await backend.remove(key).catch(() => {});
        throw error;
      }
      await pin.release();
      return toBackupManifest(manifest);
    },
    async abort(): Promise<void> {
      if (!mayBePublished) await pin.release();
    },
  };
}

/** How writers, readers and collectors announce themselves to each other (docs/design/backups.md). */
import { randomUUID } from "node:crypto";
import { RoostError, unavailable } from "../../base/errors.ts";
import { ignore, settled } from "../../base/failures.ts";
import { flag, list, nullable, number, objectSchema, optional, text, wholeNumber } from "../../base/schema.ts";
import { listAll, type ObjectInfo } from "./backends/backend.ts";
import { type ChunkId, COLLECTED_KEY, type DiskRoot, isChunkId, isValidRoot, MAX_DOCUMENT_BYTES, PREFIX } from "./format.ts";
import { isDamage, type Repository } from "./repository.ts";

export const LEASE_EXPIRY_MS = 24 * 3_600_000;
const RENEWAL_MS = 600_000;

export interface LeaseDocument {
  /** For an operator who wonders whose lease this is. */
  nodeId: string;
  /** Disks whose chunks must be kept. */
  roots: DiskRoot[];
  /** Chunks that were written since this time, by the store's clock, should be kept. That saves a running backup from writing them again. */
  writingSinceMs: number | null;
  /** Its roots are those of a backup that is being read. */
  isReader?: boolean;
}

const leaseSchema = objectSchema<LeaseDocument>({
  nodeId: text,
  roots: list(objectSchema<DiskRoot>({ sizeBytes: wholeNumber, index: text })),
  writingSinceMs: nullable(number),
  isReader: optional(flag),
});

export class Lease {
  readonly #repository: Repository;
  readonly #key = PREFIX.leases + randomUUID();
  readonly #document: LeaseDocument;
  #renewal: NodeJS.Timeout | undefined;
  #lastWrite: Promise<unknown> = Promise.resolve();

  constructor(repository: Repository, roots: readonly DiskRoot[], { isReader = false } = {}) {
    this.#repository = repository;
    this.#document = {
      nodeId: repository.nodeId,
      roots: roots.map(({ sizeBytes, index }) => ({ sizeBytes, index })),
      writingSinceMs: null,
      ...(isReader && { isReader }),
    };
  }

  write(): Promise<void> {
    const written = this.#repository.writeDocument(this.#key, this.#document);
    this.#lastWrite = settled(written);
    return written;
  }

  /** Returns the store's time. */
  async writeAndReadClock(): Promise<number> {
    await this.write();
    const own = (await listLeases(this.#repository)).find(({ key }) => key === this.#key);
    if (own !== undefined) return own.modifiedMs;
    const hint = "use storage with read-after-write consistency";
    throw unavailable("store-inconsistent", `${this.#repository.backend.description} does not list an object that was just written`, hint);
  }

  async announceWriter(): Promise<void> {
    this.#document.writingSinceMs = await this.writeAndReadClock();
    await this.write();
    this.keepRenewing();
  }

  /** A renewal also recreates a lease that has expired, so `isHeld` proves nothing after this call. */
  keepRenewing(): void {
    this.#renewal = setInterval(() => void this.write().catch(ignore("RoostError")), RENEWAL_MS).unref();
  }

  isHeld(): Promise<boolean> {
    return this.#repository.backend.has(this.#key);
  }

  /** Never rejects, because a lease that is left behind expires. */
  async release(): Promise<void> {
    clearInterval(this.#renewal);
    await this.#lastWrite;
    await settled(this.#repository.backend.remove(this.#key));
  }
}

export function listLeases(repository: Repository): Promise<ObjectInfo[]> {
  return listByUuid(repository, PREFIX.leases);
}

export function readLease(repository: Repository, key: string): Promise<LeaseDocument | null> {
  return repository.readDocument(key, leaseSchema, ({ roots }) => roots.every(isValidRoot));
}

/** What collectors are doing, and have done. */
export interface Deletions {
  /** Chunks that may disappear at any time. */
  announced: Set<ChunkId>;
  /** While this stays the same, every chunk that was deleted is still in `announced`. */
  epoch: string;
}

export async function readDeletions(repository: Repository): Promise<Deletions> {
  const announced = new Set<ChunkId>();
  for (const { key } of await listByUuid(repository, PREFIX.deleting)) {
    const ids = await repository
      .readDocument(key, list(text), (names) => names.every(isChunkId))
      .catch((error: unknown) => {
        throw isDamage(error) ? new RoostError(error.fault, "delete that file while no garbage collection is running") : error;
      });
    for (const id of ids ?? []) announced.add(id);
  }
  // Read last, because a collector changes it before it withdraws its announcement. If it is unreadable, it may have changed.
  const epoch = await repository.backend.get(COLLECTED_KEY, MAX_DOCUMENT_BYTES).catch(ignore("damaged", randomUUID()));
  return { announced, epoch: epoch?.toString() ?? "" };
}

/** Other files are not ours. */
export async function listByUuid({ backend }: Repository, prefix: string): Promise<ObjectInfo[]> {
  return (await listAll(backend, prefix)).filter(({ key }) => /^[0-9a-f-]{36}$/.test(key.slice(prefix.length)));
}

/** Locks all that a new backup needs. That includes the chunks that it reuses, whose locks would otherwise end before its own. */
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { HEADER_KEY } from "./backends/backend.ts";
import type { DiskToStore } from "./contract.ts";
import { diffIndexes, getChunkLength } from "./disk-index.ts";
import { type StoredDisk, toChunkKey, ZERO_ID } from "./format.ts";
import { nullIfDamaged, type Repository, toManifestKey } from "./repository.ts";

const LANES = 16;

/**
 * Returns when the locks end. That is rounded up by as much as half of their duration, so that most backups share it with their base, and
 * have only their new chunks to lock.
 * @param nowMs by the store's clock, because no one can undo a lock that a node's wrong clock has set
 */
export async function lockDisks(
  repository: Repository,
  disks: readonly (StoredDisk & Pick<DiskToStore, "base">)[],
  { nowMs, signal }: { nowMs: number; signal: AbortSignal },
): Promise<number> {
  const locks = repository.backend.locks!;
  const stepMs = Math.ceil(locks.durationMs / 2_000) * 1_000;
  const untilMs = Math.ceil((nowMs + locks.durationMs) / stepMs) * stepMs;
  for (const disk of disks) {
    const base = disk.base && (await nullIfDamaged(repository.readManifest(disk.base.backupId)));
    // A manifest keeps its date, but not its lock, when the store is copied to another bucket.
    const isLocked = base !== null && (base.lockedUntilMs ?? 0) >= untilMs && (await locks.isLocked(toManifestKey(base.id), untilMs));
    const lockedDisks = isLocked ? base.disks : [];
    const locked = lockedDisks.find(({ target, sizeBytes }) => target === disk.target && sizeBytes === disk.sizeBytes);
    for await (const { pageId, chunks } of diffIndexes(repository, disk, locked?.index ?? ZERO_ID)) {
      await forEachConcurrently(new Map(chunks.map(({ id, chunk }) => [id, chunk])), LANES, async ([id, chunk]) => {
        signal.throwIfAborted();
        if (id !== ZERO_ID && !(await locks.extend(toChunkKey(id), untilMs)))
          throw await repository.markDamaged(id, getChunkLength(disk.sizeBytes, chunk));
      });
      await locks.extend(toChunkKey(pageId), untilMs);
    }
    await locks.extend(toChunkKey(disk.index), untilMs);
  }
  await locks.extend(HEADER_KEY, untilMs);
  return untilMs;
}

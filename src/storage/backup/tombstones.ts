/**
 * A backup that is deleted leaves a tombstone. It tells other clusters, and this one after a state restore, that the backup is gone on purpose.
 * Without one, a missing manifest may only be out of sight.
 */
import { ignore } from "../../base/failures.ts";
import { object } from "../../base/schema.ts";
import { DAY_MS } from "../../base/units.ts";
import { listAll } from "./backends/backend.ts";
import { isBackupId, PREFIX } from "./format.ts";
import { nullIfDamaged, type Repository, toManifestKey } from "./repository.ts";

/** A cluster that has not scanned the store for this long reports the backup as missing instead. */
const TOMBSTONE_KEEP_MS = 90 * DAY_MS;

/** Deletes the manifest first, so that this works in a full store. Returns false if the store keeps it locked. */
export async function deleteBackup(repository: Repository, backupId: string): Promise<boolean> {
  const { backend } = repository;
  const { isLocked = false } = await backend.remove(toManifestKey(backupId));
  if (isLocked) return false;
  await repository.withReserve(() => repository.writeDocument(PREFIX.tombstones + backupId, {})).catch(ignore("exhausted"));
  await backend.sync();
  return true;
}

/** Those of these backups that have a tombstone. In an encrypted store, nobody can forge one without the key. */
export async function listDeleted(repository: Repository, backupIds: readonly string[]): Promise<string[]> {
  if (backupIds.length === 0) return [];
  const listed = new Set((await listAll(repository.backend, PREFIX.tombstones)).map(({ key }) => key));
  const deleted: string[] = [];
  for (const id of backupIds.filter((one) => listed.has(PREFIX.tombstones + one))) {
    // A locked backup cannot have been deleted, so its tombstone is forged.
    if ((await repository.backend.locks?.isLocked(PREFIX.backups + id)) === true) continue;
    if ((await nullIfDamaged(repository.readDocument(PREFIX.tombstones + id, object({}), () => true))) !== null) deleted.push(id);
  }
  return deleted;
}

/** For an id that is used again, as when a copy is sent a second time. */
export async function removeTombstone({ backend }: Repository, backupId: string): Promise<void> {
  if (await backend.has(PREFIX.tombstones + backupId)) await backend.remove(PREFIX.tombstones + backupId);
}

/** @param nowMs by the store's clock */
export async function removeOldTombstones({ backend }: Repository, nowMs: number): Promise<void> {
  for (const { key, modifiedMs } of await listAll(backend, PREFIX.tombstones))
    if (isBackupId(key.slice(PREFIX.tombstones.length)) && nowMs - modifiedMs > TOMBSTONE_KEEP_MS) await backend.remove(key);
}

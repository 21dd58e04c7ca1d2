/** Lists the backups in a store. */
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import type { CallOptions } from "../pool.ts";
import type { StoredManifest } from "./format.ts";
import { isDamage, type Repository } from "./repository.ts";

/** Oldest first. */
export async function readManifests(
  repository: Repository,
  call: CallOptions,
): Promise<{ manifests: StoredManifest[]; unreadable: string[] }> {
  const manifests: StoredManifest[] = [];
  const unreadable: string[] = [];
  await forEachConcurrently(await repository.listManifests(), 8, async ({ backupId }) => {
    call.signal?.throwIfAborted();
    try {
      const manifest = await repository.readManifest(backupId);
      if (manifest !== null) manifests.push(manifest);
    } catch (error) {
      if (!isDamage(error)) throw error;
      unreadable.push(backupId);
    }
  });
  return { manifests: manifests.sort((a, b) => a.atMs - b.atMs || a.id.localeCompare(b.id)), unreadable: unreadable.sort() };
}

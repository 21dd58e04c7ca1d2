/** Records how far a store's scrubs have come. */
import { isIntact } from "../../model/backup/backup.ts";
import { isSampled } from "../../model/backup/scrub.ts";
import type { BackupStoreRow } from "../../model/backup/store.ts";
import type { Task } from "../../model/task/task.ts";
import type { JobParams } from "../../model/task/worker-jobs.ts";
import type { Transaction } from "../transaction.ts";

/** Returns the store's row after a scrub that has succeeded. The last part counts for the backups of its VMs. */
export function recordScrub(tx: Transaction, { scrubCursor, ...row }: BackupStoreRow, { jobs, createdAtMs }: Task): BackupStoreRow {
  const { vmIds, part, parts } = jobs[0]!.params as JobParams<"scrub-backups">;
  const startedAtMs = part === 0 ? createdAtMs : (scrubCursor?.startedAtMs ?? 0);
  const store = { ...row, lastScrub: { atMs: tx.atMs, durationMs: Math.max(0, tx.atMs - createdAtMs) } };
  if (part + 1 < parts) return { ...store, scrubCursor: { vmIds, part: part + 1, parts, startedAtMs } };
  for (const { verifiedAtMs: lastReadMs, ...backup } of vmIds.flatMap((id) => tx.find("vmBackups", "byVm", id))) {
    if (backup.storeId !== store.id || backup.missing === true) continue;
    // A later backup consists of chunks that the scrub has covered, and of newer ones. Dates in the future are replaced.
    const checkedAtMs = Math.max(startedAtMs, Math.min(backup.checkedAtMs ?? 0, tx.atMs));
    const wasRead = !isSampled(store) && isIntact(backup) && backup.atMs <= startedAtMs;
    const verifiedAtMs = wasRead ? startedAtMs : lastReadMs && Math.min(lastReadMs, tx.atMs);
    tx.put("vmBackups", backup.id, { ...backup, checkedAtMs, ...(verifiedAtMs !== undefined && { verifiedAtMs }) });
  }
  return store;
}

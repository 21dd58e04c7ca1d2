/** Deleted and expired backups go to the trash. Only the index changes: their manifests and chunks stay in the store until they are purged. */
import { notFound, precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { DAY_MS, formatDuration } from "../../base/units.ts";
import {
  compareBackups,
  indexBackupUses,
  isIntact,
  isLocked,
  isSameBackup,
  type TrashedBackup,
  type VmBackup,
} from "../../model/backup/backup.ts";
import { findTrashedUser } from "../../model/backup/dependencies.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { emitBackupEvent, queueStoreTask, requireBatch, requireStore } from "./store-tasks.ts";
import type { Change } from "../settle.ts";

const LOCK_RECHECK_MS = DAY_MS;

export function trashBackup(tx: Transaction, backup: VmBackup, why: Pick<TrashedBackup, "isExpired"> = {}): TrashedBackup {
  const row = { backup, atMs: tx.atMs, by: tx.envelope.actor, ...why };
  tx.put("vmBackups", backup.id, null);
  tx.put("backupTrash", backup.id, row);
  return row;
}

/** The row stays until a garbage collection has deleted the manifest, so that no crash leaves a backup in the store that was meant to go. */
export function purgeBackup(tx: Transaction, row: TrashedBackup): void {
  if (row.isPurging === true) return;
  tx.put("backupTrash", row.backup.id, { ...row, isPurging: true });
  emitBackupEvent(tx, "backup.purged", row.backup, msg("backup-purged"));
}

/** Returns the ids of those that can still be brought back. */
export function remove(tx: Transaction, { backupIds, now = false, ifInTrash = false }: Command<"backup.delete">): CommandResult {
  requireBatch(backupIds);
  const uses = indexBackupUses(tx.state);
  const storeIds = new Set<string>();
  for (const id of backupIds) {
    const trashed = tx.get("backupTrash", id);
    const backup = tx.get("vmBackups", id) ?? trashed?.backup;
    if (backup === undefined) throw notFound("backup", id);
    if (ifInTrash && trashed === undefined) throw precondition("not-in-trash", `backup ${id} is no longer in the trash`);
    requireDeletable(tx, backup, uses.get(id));
    const row = trashed ?? trashBackup(tx, backup);
    // A missing backup would block garbage collection from the trash too.
    const isGivenUp = backup.missing === true && !now && row.isPurging !== true;
    if (now || isGivenUp || tx.settings["trash.keepMs"] === 0) {
      purgeBackup(tx, { ...row, ...(isGivenUp && { isGivenUp }) });
      storeIds.add(backup.storeId);
    } else if (trashed === undefined) emitBackupEvent(tx, "backup.deleted", backup, msg("backup-trashed"));
  }
  const tasks = [...storeIds].map((id) =>
    queueStoreTask(tx, requireStore(tx, id), { action: "collect-garbage", cause: msg("after-deleted-backups") }),
  );
  return { ids: backupIds.filter((id) => tx.get("backupTrash", id)?.isPurging !== true), taskIds: tasks.map(({ id }) => id) };
}

function requireDeletable(tx: Transaction, backup: VmBackup, users: readonly string[] | undefined): void {
  const { id, missing, lockedUntilMs = 0 } = backup;
  if (users !== undefined) {
    const trashed = findTrashedUser(tx.state, id);
    const hint =
      trashed === undefined
        ? "delete it when it is no longer in use"
        : `if you no longer need VM ${trashed.definition.name}, delete it permanently with \`roost trash delete ${trashed.id}\``;
    throw precondition("backup-in-use", `backup ${id} is in use by ${formatList(users)}`, hint);
  }
  if (!isLocked(backup, tx.atMs) || missing === true) return;
  const left = formatDuration(lockedUntilMs - tx.atMs);
  throw precondition("backup-locked", `backup ${id} is locked for another ${left}`, "delete it when its lock has ended");
}

/** A backup that comes back no longer belongs to its schedule, whose retention would take it again at once. */
export function undelete(tx: Transaction, { backupIds }: Command<"backup.undelete">): CommandResult {
  requireBatch(backupIds);
  for (const id of new Set(backupIds)) {
    const row = tx.get("backupTrash", id);
    if (row === undefined)
      throw notFound("deleted backup", id, "list the backups that can be brought back with `roost backup list --trash`");
    if (row.isPurging === true) throw precondition("backup-being-deleted", `backup ${id} is being deleted permanently`);
    const { schedule: _, ...backup } = row.backup;
    takeFromTrash(tx, backup, msg("backup-untrashed"));
  }
  return { ids: backupIds };
}

function takeFromTrash(tx: Transaction, { verifiedAtMs: _, ...backup }: VmBackup, why: Message): void {
  tx.put("backupTrash", backup.id, null);
  // Nothing has verified it while it was in the trash.
  tx.put("vmBackups", backup.id, backup);
  emitBackupEvent(tx, "backup.changed", backup, why);
}

/**
 * Retention has given up backups because the VM had others. If one of those turns out to be damaged or missing, its expired original or copy
 * comes back, from which it can be sent again. If the VM has no intact backup left, the newest expired one does.
 */
export function recallExpiredBackups(tx: Transaction, { before, after }: Change<VmBackup>): void {
  if (before === undefined || after === undefined || !isIntact(before) || isIntact(after)) return;
  const live = tx.find("vmBackups", "byVm", after.vmId).filter(isIntact);
  const isSame = (backup: VmBackup): boolean => isSameBackup(backup, after);
  if (live.some(isSame)) return;
  const expired = tx
    .find("backupTrash", "byVm", after.vmId)
    .flatMap(({ backup, isExpired, isPurging }) => (isExpired === true && isPurging !== true && isIntact(backup) ? backup : []))
    .toSorted(compareBackups);
  const recalled = expired.find(isSame) ?? (live.length === 0 ? expired[0] : undefined);
  if (recalled !== undefined) takeFromTrash(tx, recalled, msg("backup-recalled", { brokenId: after.id }));
}

/** The collector has left its manifest in place, because that is locked, or is not missing after all. */
export function cancelPurge(tx: Transaction, { isPurging, isGivenUp, ...row }: TrashedBackup): void {
  if (isPurging !== true) return;
  const { missing: _, ...backup } = row.backup;
  if (isGivenUp === true) return takeFromTrash(tx, backup, msg("backup-not-missing"));
  // Only the store knows when the lock ends.
  const lockedUntilMs = (tx.get("trashClock", "self")?.wallMs ?? tx.atMs) + LOCK_RECHECK_MS;
  tx.put("backupTrash", backup.id, { ...row, backup: { ...backup, lockedUntilMs } });
}

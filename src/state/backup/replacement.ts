/** Remembers that a rollback, restore or swap has given a VM disks whose data its backups do not have. */
import { getOrderMs, getOriginalId, listVmBackups } from "../../model/backup/backup.ts";
import type { Transaction } from "../transaction.ts";

/** @param from the backup that the disks were restored from, and whether that was all of them */
export function recordReplacedDisks(tx: Transaction, vmId: string, from?: { backupId: string; isWhole: boolean }): void {
  const [newest] = listVmBackups(tx.state, vmId);
  if (newest === undefined) return;
  const status = tx.get("vmBackupStatus", vmId) ?? {};
  const backupId = from && getOriginalId(from.backupId);
  // One disk from the newest backup changes nothing about the others.
  if (from?.isWhole === false && backupId === getOriginalId(newest.id)) return;
  const replacement = { newestOrderMs: getOrderMs(newest), ...(from?.isWhole === true && { backupId: backupId! }) };
  tx.put("vmBackupStatus", vmId, { ...status, replacement });
}

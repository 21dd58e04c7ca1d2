/** Appliers for VM backups. */
import { notFound, precondition } from "../../base/errors.ts";
import type { BackupTest, VmBackup } from "../../model/backup/backup.ts";
import type { Transaction } from "../transaction.ts";

/** Returns a backup that a task or VM may start to use. It may be damaged, since its other disks can still be restored. */
export function requireBackup(tx: Transaction, id: string): VmBackup {
  const backup = tx.get("vmBackups", id);
  if (backup === undefined) throw notFound("backup", id);
  if (backup.deleting === true) throw precondition(`backup ${id} is being deleted`);
  return backup;
}

export function recordBackupTest(tx: Transaction, backupId: string, test: BackupTest): void {
  const backup = tx.get("vmBackups", backupId);
  if (backup === undefined) return;
  tx.put("vmBackups", backupId, { ...backup, test });
  if (test.passed && tx.get("vms", backup.vmId) !== undefined)
    tx.put("vmBackupStatus", backup.vmId, { ...tx.get("vmBackupStatus", backup.vmId), provenAtMs: test.atMs });
}

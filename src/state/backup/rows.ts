/** Reads and writes backups, whether or not they are in the trash. */
import type { VmBackup } from "../../model/backup/backup.ts";
import type { Transaction } from "../transaction.ts";

export function listAllBackups(tx: Transaction, vmId: string): VmBackup[] {
  return [...tx.find("vmBackups", "byVm", vmId), ...tx.find("backupTrash", "byVm", vmId).map(({ backup }) => backup)];
}

export function putAnyBackup(tx: Transaction, backup: VmBackup): void {
  const trashed = tx.get("backupTrash", backup.id);
  if (trashed === undefined) tx.put("vmBackups", backup.id, backup);
  else tx.put("backupTrash", backup.id, { ...trashed, backup });
}

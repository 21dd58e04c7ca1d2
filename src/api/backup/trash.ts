/** Finds backups in the trash. */
import { invalid, notFound } from "../../base/errors.ts";
import { findRow, rejectShortPrefix } from "../../base/ids.ts";
import { isCopy, type TrashedBackup, type VmBackup } from "../../model/backup/backup.ts";
import type { View } from "../../model/view.ts";
import type { Purpose } from "../lookup.ts";

/** Finds a backup in the trash by its id, or by a prefix that no other backup has. */
export function findTrashedBackup(view: View, text: string, purpose: Purpose = "use"): TrashedBackup | undefined {
  const exact = view.backupTrash.get(text);
  if (exact !== undefined || view.vmBackups.has(text) || view.vmIdByName.has(text)) return exact;
  const found = findRow(new Map([...view.backupTrash].filter(([id]) => !isCopy({ id }))), new Map(), text);
  if (found.kind === "none") return undefined;
  const isAmbiguous = found.kind === "many" || [...view.vmBackups.values()].some((backup) => !isCopy(backup) && backup.id.startsWith(text));
  if (isAmbiguous) throw invalid("backup", `${JSON.stringify(text)} is ambiguous: it matches several IDs`, "use a longer prefix");
  const { id } = found.row.backup;
  if (purpose === "destroy") rejectShortPrefix("backup", text, { id, name: id });
  return found.row;
}

export function requireTrashedBackup(view: View, text: string): TrashedBackup {
  const row = findTrashedBackup(view, text);
  if (row !== undefined) return row;
  throw notFound("deleted backup", text, "list the backups that can be brought back with `roost backup list --trash`");
}

/** @param vm a name or an id; empty for all VMs */
export function listBackupsInTrash(view: View, vm: string): VmBackup[] {
  const vmId = view.vmIdByName.get(vm) ?? vm;
  const backups = [...view.backupTrash.values()].map(({ backup }) => backup);
  return backups.filter((backup) => vm === "" || backup.vmId === vmId || (backup.vmName === vm && !view.vms.has(backup.vmId)));
}

/**
 * A backup goes by the last name of its VM, and not by the one in its manifest. So all backups of a VM have the same `vmName`, and a store has a
 * record of each rename, for other clusters (docs/design/backups.md). Pure.
 */
import { type Infer, object, text, wholeNumber } from "../../base/schema.ts";
import type { View } from "../view.ts";
import { isValidName } from "../vm/validator.ts";
import { getOrderMs, listStoredBackups, MAX_TIMESTAMP_MS, type VmBackup } from "./backup.ts";

/** The VM had this name at that time, and no other VM of its cluster had it later. */
export type NameRecord = Infer<typeof nameRecordSchema>;
export const nameRecordSchema = object({ vmId: text, name: text, atMs: wholeNumber });

/** Records come from a store that anyone may have written to. */
export function isValidNameRecord({ vmId, name, atMs }: NameRecord): boolean {
  return /^[\w-]{1,64}$/.test(vmId) && isValidName(name) && atMs >= 0 && atMs <= MAX_TIMESTAMP_MS;
}

/** The last time at which the backup's VM is known to have had its name. */
export function getNamedAtMs(backup: VmBackup): number {
  return Math.max(getOrderMs(backup), backup.namedAtMs ?? 0);
}

/** Of the VMs of these backups, the one that had its name last. Of several backups that tie, the first. */
export function findLastNamed(backups: readonly VmBackup[]): VmBackup | undefined {
  return backups.reduce<VmBackup | undefined>((last, one) => (last && getNamedAtMs(last) >= getNamedAtMs(one) ? last : one), undefined);
}

/** The records that the store should have, but lacks. Another cluster writes those of its own VMs. */
export function listUnrecordedNames(view: View, storeId: string, recorded: readonly NameRecord[]): NameRecord[] {
  const missing = new Map<string, NameRecord>();
  for (const { vmId, vmName: name, namedAtMs: atMs, foreign } of listStoredBackups(view, storeId))
    if (atMs !== undefined && foreign !== true && atMs > (missing.get(vmId)?.atMs ?? -1)) missing.set(vmId, { vmId, name, atMs });
  for (const { vmId, name, atMs } of recorded)
    if (missing.get(vmId)?.name === name && atMs >= missing.get(vmId)!.atMs) missing.delete(vmId);
  return [...missing.values()];
}

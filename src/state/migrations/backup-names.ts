/** In format 4, a backup has the name that its VM had then. Now all backups of a VM have its last name, which their stores record. */
import { getRows, mapRows, type MigrationStep } from "./migration.ts";

interface Backup {
  id: string;
  storeId: string;
  vmId: string;
  vmName: string;
  atMs: number;
  orderMs?: number;
  foreign?: true;
}

interface Vm {
  definition: { name: string };
}

export const followRenamesInBackups: MigrationStep = (tables) => {
  const trashed = [...getRows<{ backup: Backup }>(tables, "backupTrash").values()].map(({ backup }) => backup);
  const backups = [...getRows<Backup>(tables, "vmBackups").values(), ...trashed].toSorted(
    (a, b) => getTime(a) - getTime(b) || (a.id < b.id ? -1 : 1),
  );
  const newestByVm = new Map(backups.map((backup) => [backup.vmId, backup]));
  const timeByName = new Map(backups.map((backup) => [backup.vmName, getTime(backup)]));
  const changedStores = new Set<string>();
  const rename = (backup: Backup): object => {
    const newest = newestByVm.get(backup.vmId)!;
    const vm = getRows<Vm>(tables, "vms").get(backup.vmId) ?? getRows<{ vm: Vm }>(tables, "trash").get(backup.vmId)?.vm;
    const vmName = vm?.definition.name ?? newest.vmName;
    if (vmName === backup.vmName) return backup;
    if (backup.foreign !== true) changedStores.add(backup.storeId);
    // The time of the rename is unknown. It came after the VM's last backup, and after the last that any VM had under that name.
    const namedAtMs = vmName === newest.vmName ? getTime(newest) : Math.max(getTime(newest), timeByName.get(vmName) ?? 0) + 1;
    return { ...backup, vmName, formerName: backup.vmName, namedAtMs };
  };
  const live = mapRows<Backup>(tables, "vmBackups", rename);
  const all = mapRows<{ backup: Backup }>(live, "backupTrash", (row) => ({ ...row, backup: rename(row.backup) }));
  return mapRows<object>(all, "backupStores", (store, id) => (changedStores.has(id) ? { ...store, namesChangedRevision: 0 } : store));
};

function getTime({ atMs, orderMs = atMs }: Backup): number {
  return orderMs;
}

/** Finds a source for the damaged data in a store: an intact copy in another store, or the VM itself. */
import { DAY_MS } from "../../base/units.ts";
import { isIntact, isSameBackup, listLiveBackups, listVmBackups, MAX_BATCH, toBackupId, type VmBackup } from "../../model/backup/backup.ts";
import { canBackUp } from "../../model/backup/schedule.ts";
import { type BackupStoreRow, isStoreReadable, listTaskNodes } from "../../model/backup/store.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";

/** A repair that has not helped is unlikely to help soon. */
const RETRY_MS = DAY_MS;

export class RepairPlanner {
  readonly #newId: () => string;
  /** For each damaged backup, when each kind of source was last tried. A new leader tries them once more. */
  readonly #attempts = new Map<string, Partial<Record<"copy" | "vm", number>>>();

  constructor(newId: () => string) {
    this.#newId = newId;
  }

  /** Copies come first, because they have all of the data. */
  takeNext(view: View, store: BackupStoreRow, nowMs: number): Command | null {
    for (const id of this.#attempts.keys()) if (view.vmBackups.get(id)?.damaged === undefined) this.#attempts.delete(id);
    if (!isStoreReadable(view, store.id)) return null;
    const damaged = listLiveBackups(view, store.id).filter((backup) => backup.damaged !== undefined && backup.missing !== true);
    const listUntried = (source: "copy" | "vm"): VmBackup[] =>
      damaged.filter(({ id }) => Math.abs(nowMs - (this.#attempts.get(id)?.[source] ?? -Infinity)) >= RETRY_MS);
    const noteAttempt = (source: "copy" | "vm", { id }: VmBackup): void =>
      void this.#attempts.set(id, { ...this.#attempts.get(id), [source]: nowMs });

    const pairs = listUntried("copy").flatMap((backup) => {
      const copy = findIntactCopy(view, store, backup);
      return copy === undefined ? [] : { backup, copy };
    });
    const batch = pairs.filter(({ copy }) => copy.storeId === pairs[0]!.copy.storeId).slice(0, MAX_BATCH);
    for (const { backup } of batch) noteAttempt("copy", backup);
    if (batch.length > 0) return { type: "backup.copy", storeId: store.id, backupIds: batch.map(({ copy }) => copy.id) };

    const backup = listUntried("vm").find((one) => mayVmHaveData(view, one));
    if (backup === undefined) return null;
    noteAttempt("vm", backup);
    return { type: "backup.repair", storeId: store.id, vmId: backup.vmId, backupId: toBackupId(this.#newId()) };
  }
}

function findIntactCopy(view: View, store: BackupStoreRow, backup: VmBackup): VmBackup | undefined {
  return listVmBackups(view, backup.vmId).find(
    (copy) =>
      isSameBackup(copy, backup) && isIntact(copy) && isStoreReadable(view, copy.storeId) && listTaskNodes(view, store, [copy]).length > 0,
  );
}

/** If a later backup in the store is intact, the VM no longer had that data. An unfinished task may be a backup or restore of it. */
function mayVmHaveData(view: View, backup: VmBackup): boolean {
  const vm = view.vms.get(backup.vmId);
  if (vm === undefined || !canBackUp(vm) || backup.foreign === true || backup.damaged?.length === 0) return false;
  const newest = listVmBackups(view, vm.id).find(({ storeId }) => storeId === backup.storeId);
  return newest === backup && !view.tasksByObject.has(vm.id) && !view.tasksByObject.has(backgroundQueue(vm.id));
}

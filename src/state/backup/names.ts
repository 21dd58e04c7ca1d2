/** Gives all backups of a VM its last name, and has their stores record it (model/backup/names.ts). */
import type { VmBackup } from "../../model/backup/backup.ts";
import { findLastNamed, getNamedAtMs, type NameRecord } from "../../model/backup/names.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { listAllBackups, putAnyBackup } from "./rows.ts";
import { requestNameRecords } from "./store-tasks.ts";
import { formatPurgeSuffix } from "../../model/vm/trash.ts";

/** A VM that is renamed, undeleted or deleted is the last to have had its name, whichever VM has the newest backup with it. */
export function renameBackups(tx: Transaction, { key: vmId, before, after }: Change<Vm>): void {
  if (before?.definition.name === after?.definition.name) return;
  const { definition, formerIds = [] } = after ?? before!;
  const { name } = definition;
  // A VM that is purged from the trash has a name of roost's until it is gone.
  if (name.endsWith(formatPurgeSuffix(vmId))) return;
  const inherited = formerIds
    .filter((id) => tx.get("vms", id) === undefined && tx.get("trash", id) === undefined)
    .flatMap((id) => listAllBackups(tx, id).filter(({ vmName }) => vmName === before?.definition.name));
  const own = [...listAllBackups(tx, vmId), ...inherited];
  if (own.length === 0) return;
  const ownMs = getNamedAtMs(findLastNamed(own)!);
  const rival = findLastNamed(tx.find("vmBackups", "byVmName", name).filter((one) => !own.includes(one) && one.foreign !== true));
  const rivalMs = rival === undefined ? -1 : getNamedAtMs(rival);
  if (rivalMs < ownMs && own.every(({ vmName }) => vmName === name)) return;
  requestRecords(tx, setName(tx, own, { vmId, name, atMs: Math.max(Math.round(tx.atMs), ownMs + 1, rivalMs + 1) }));
}

/**
 * For a VM that has got a backup, or whose name a store has recorded. If the VM exists, its name wins. Otherwise the latest does.
 * @returns the backups that have changed
 */
export function reconcileNames(tx: Transaction, vmId: string, recorded?: NameRecord): VmBackup[] {
  const backups = listAllBackups(tx, vmId);
  const last = findLastNamed(backups);
  if (last === undefined) return [];
  const isNewer = recorded !== undefined && recorded.atMs > getNamedAtMs(last);
  const latest = isNewer ? recorded : { vmId, name: last.vmName, atMs: getNamedAtMs(last) };
  const { name = latest.name } = (tx.get("vms", vmId) ?? tx.get("trash", vmId)?.vm)?.definition ?? {};
  if (name !== latest.name) return setName(tx, backups, { vmId, name, atMs: Math.max(Math.round(tx.atMs), latest.atMs + 1) });
  return setName(tx, isNewer ? backups : backups.filter(({ vmName }) => vmName !== name), latest);
}

/** For a backup or copy that has just been written. Its VM may have been renamed since its manifest was. */
export function followNewBackup(tx: Transaction, backup: VmBackup): void {
  requestRecords(tx, [...reconcileNames(tx, backup.vmId), ...(backup.namedAtMs === undefined ? [] : [backup])]);
}

function setName(tx: Transaction, backups: readonly VmBackup[], { name, atMs }: NameRecord): VmBackup[] {
  return backups.map(({ formerName, ...before }) => {
    const original = formerName ?? before.vmName;
    const backup = { ...before, vmName: name, namedAtMs: atMs, ...(original !== name && { formerName: original }) };
    putAnyBackup(tx, backup);
    return backup;
  });
}

function requestRecords(tx: Transaction, backups: readonly VmBackup[]): void {
  const storeIds = new Set(backups.flatMap(({ storeId, foreign }) => (foreign === true ? [] : storeId)));
  for (const storeId of [...storeIds].toSorted()) requestNameRecords(tx, storeId);
}

/** The cluster's list of the backups in each store, as its nodes report them: found, missing, damaged, copied or removed. */
import { exhausted, invalid, precondition } from "../../base/errors.ts";
import {
  compareBackups,
  findInStore,
  indexBackupUses,
  type IndexEntry,
  isIntact,
  isValidIndexEntry,
  limitTargets,
  listVmBackups,
  MAX_BATCH,
  MAX_CLOCK_SKEW_MS,
  MAX_INDEXED_BACKUPS,
  pickFreezeError,
  pickVolumeIds,
  toCopyId,
  type VmBackup,
} from "../../model/backup/backup.ts";
import { isValidNameRecord, type NameRecord } from "../../model/backup/names.ts";
import { type BackupStoreRow, getLockMs } from "../../model/backup/store.ts";
import { nameDeletedVdc } from "../../model/access/vdc-identity.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { type JobParams } from "../../model/task/worker-jobs.ts";
import { listNames, msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import { requireOwnNode } from "../node/transitions.ts";
import type { CommandResult } from "../outcome.ts";
import { requireTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { followNewBackup, reconcileNames } from "./names.ts";
import { requireStoreUser } from "./store-failures.ts";
import { cancelPurge } from "./trash.ts";
import { emitBackupEvent, requireStore, tryQueueStoreTask } from "./store-tasks.ts";
import { getCheckedAtMs } from "../../model/backup/scrub.ts";
import { getVdcName } from "../../model/access/vdc.ts";

/** Each kind of task can make only its own kind of change, and only in its own store. */
export function updateIndex(tx: Transaction, command: Command<"backup.index">): CommandResult {
  const { taskId, attempt, nodeId, added = [], removed = [], spared = [], missing = [], found = [], verified = [], copied } = command;
  const { names = [] } = command;
  const node = requireOwnNode(tx, nodeId);
  const { action, object, jobs, uses = [], createdAtMs } = requireTask(tx, taskId);
  const store = requireStore(tx, object.id);
  if (!jobs.some((job) => job.state === "sent" && job.nodeId === nodeId && job.attempt === attempt))
    throw precondition("job-not-running", `attempt ${attempt} of task ${taskId} is not running on node ${node.name}`);
  if ([added, removed, spared, missing, found, verified, names].flat().length > MAX_BATCH)
    throw invalid("", `expected at most ${MAX_BATCH} backups`);
  const findOwn = (id: string): VmBackup[] => [tx.get("vmBackups", id) ?? []].flat().filter(({ storeId }) => storeId === store.id);
  if (action === "scan-backups") {
    importBackups(tx, store, added, createdAtMs);
    importNames(tx, store, names);
  }
  if (action === "scan-backups" || action === "collect-garbage" || action === "verify-backups" || action === "scrub-backups") {
    // A tenant can have a few backups verified, and that task has no say about the others.
    const { backupIds } = jobs[0]!.params as JobParams<"verify-backups">;
    const isInScope = (id: string): boolean => backupIds?.includes(id) ?? true;
    forgetRemoved(tx, store, removed.filter(isInScope));
    recordPresence(tx, store, { missing: missing.filter(isInScope), found });
  }
  if (action === "copy-backups" && copied !== undefined && uses.some(({ id }) => id === copied.id))
    recordCopy(tx, store, copied, jobs[0]!.params as JobParams<"copy-backups">);
  if (action === "collect-garbage")
    for (const row of spared.flatMap((id) => tx.get("backupTrash", id) ?? [])) if (row.backup.storeId === store.id) cancelPurge(tx, row);
  if (action === "verify-backups")
    for (const { id, damaged } of verified) {
      for (const backup of findOwn(id)) recordDamage(tx, { ...backup, verifiedAtMs: tx.atMs }, damaged);
      // It shares the damaged chunks, and must not come back as intact.
      const trashed = tx.get("backupTrash", id);
      if (trashed?.backup.storeId === store.id && damaged !== null)
        tx.put("backupTrash", id, { ...trashed, backup: { ...trashed.backup, damaged: limitTargets(damaged) } });
    }
  return {};
}

/** Also those in the trash, which a scan must not revive. */
export function isKnownBackup(tx: Transaction, id: string): boolean {
  return tx.get("vmBackups", id) !== undefined || tx.get("backupTrash", id) !== undefined;
}

/** @param requestedAtMs when the scan was requested. That is a voter's clock, and the same for all batches. */
function importBackups(tx: Transaction, store: BackupStoreRow, entries: readonly IndexEntry[], requestedAtMs: number): void {
  if (entries.length > 0 && tx.state.vmBackups.size + tx.state.backupTrash.size + entries.length > MAX_INDEXED_BACKUPS) {
    const hint = "delete backups, or a backup store that you no longer need";
    throw exhausted("too-many-backups", `the cluster cannot list more than ${MAX_INDEXED_BACKUPS} backups`, hint);
  }
  for (const entry of entries.filter(isValidIndexEntry)) {
    const { id, vmId, vmName, atMs, consistency, sizeBytes, addedBytes, schedule, description } = entry;
    if (isKnownBackup(tx, id)) continue;
    const vdc = resolveVdc(tx, entry);
    const options = {
      ...(schedule && { schedule }),
      ...(description && { description }),
      ...pickOrigin(entry),
      ...(entry.foreign === true && entry.vdcId !== undefined && { vdcId: entry.vdcId }),
      ...pickFreezeError(entry),
      ...pickVolumeIds(entry),
      isFound: true as const,
    };
    const row: VmBackup = { id, storeId: store.id, vmId, vmName, vdc, atMs, consistency, sizeBytes, addedBytes, ...options };
    const orderMs = atMs > Math.max(requestedAtMs, tx.atMs) + MAX_CLOCK_SKEW_MS ? Math.round(requestedAtMs) : findLaterOrder(tx, entry);
    if (orderMs !== undefined) row.orderMs = orderMs;
    // It was deleted once, so its chunks may have been collected.
    if (entry.wasDeleted === true) row.damaged = [];
    tx.put("vmBackups", id, { ...row, ...limitLock(tx, store, entry.lockedUntilMs) });
  }
  for (const vmId of new Set(entries.filter(isValidIndexEntry).map((entry) => entry.vmId))) reconcileNames(tx, vmId);
}

/** A store has a say only about the VMs whose backups it has. */
function importNames(tx: Transaction, store: BackupStoreRow, records: readonly NameRecord[]): void {
  for (const record of records.filter(isValidNameRecord))
    if (tx.find("vmBackups", "byVm", record.vmId).some(({ storeId }) => storeId === store.id)) reconcileNames(tx, record.vmId, record);
}

/**
 * A VM that has moved to another vdc has taken its earlier backups along. A later one of another vdc is from a move that a recovery has lost, so its
 * manifest knows better. Those of a deleted vdc get a name that no vdc can have, because its own may pass to another tenant.
 */
function resolveVdc(tx: Transaction, { vmId, vdc, vdcId, atMs, foreign }: IndexEntry): string {
  const vm = tx.get("vms", vmId) ?? tx.get("trash", vmId)?.vm;
  const followsVm = vm !== undefined && (vdc === getVdcName(vm.definition) || atMs <= (vm.movedAtMs ?? vm.createdAtMs));
  if (foreign !== true && followsVm) return getVdcName(vm.definition);
  if (vdc === DEFAULT_VDC || foreign === true) return vdc;
  const present = tx.get("vdcs", vdc);
  const isOwner = vdcId === undefined ? atMs > (present?.ownsUnmarkedBackupsAfterMs ?? Infinity) : vdcId === present?.id;
  return isOwner ? vdc : nameDeletedVdc(vdc);
}

/** After a date in the future, a VM's backups rank later than their dates say. One that is newer than all of them must too. */
function findLaterOrder(tx: Transaction, { vmId, atMs }: IndexEntry): number | undefined {
  const backups = [...(tx.state.vmBackupsByVm.get(vmId) ?? [])].flatMap((id) => tx.state.vmBackups.get(id) ?? []);
  const [newest] = backups.filter((backup) => backup.orderMs !== undefined && backup.orderMs > backup.atMs).toSorted(compareBackups);
  return newest !== undefined && atMs > newest.atMs ? newest.orderMs! + atMs - newest.atMs : undefined;
}

/** What identifies the copy comes from the row of its original, and not from the node. */
function recordCopy(tx: Transaction, store: BackupStoreRow, copied: Required<Command<"backup.index">>["copied"], params: object): void {
  const original = tx.get("vmBackups", copied.id);
  if (original === undefined) return;
  const existing = findInStore(tx.state, original, store);
  if (existing !== undefined) return recordRepair(tx, store, existing, copied.addedBytes);
  const id = toCopyId(copied.id, store);
  if (isKnownBackup(tx, id)) return;
  const { vmId, vmName, vdc, atMs, orderMs, consistency, sizeBytes, description, test, formerName, namedAtMs } = original;
  const addedBytes = Math.max(0, copied.addedBytes);
  const options = {
    ...params,
    ...(orderMs !== undefined && { orderMs }),
    ...(formerName !== undefined && { formerName }),
    ...(namedAtMs !== undefined && { namedAtMs }),
    ...(description && { description }),
    ...(test?.passed === false && { test: { ...test, isInherited: true as const } }),
    ...(original.isFound && { isFound: true as const }),
    ...pickOrigin(original),
    ...pickFreezeError(original),
    ...pickVolumeIds(original),
  };
  const copy = { id, storeId: store.id, vmId, vmName, vdc, atMs, consistency, sizeBytes, addedBytes, ...options };
  emitBackupEvent(tx, "backup.copied", copy, msg("backup-copied", { addedBytes, store: store.name }));
  const check = pickCheck(tx, copy, copied.isChecked === true);
  recordBackup(tx, store, { ...copy, ...check, ...limitLock(tx, store, copied.lockedUntilMs) });
}

/** For a backup that was sent again, and then verified. */
function recordRepair(tx: Transaction, store: BackupStoreRow, before: VmBackup, addedBytes: number): void {
  if (isIntact(before)) return;
  const { damaged: _damaged, missing: _missing, ...backup } = before;
  emitBackupEvent(tx, "backup.repaired", backup, msg("backup-repaired"));
  recordBackup(tx, store, { ...backup, verifiedAtMs: tx.atMs }, Math.max(0, addedBytes));
}

function pickOrigin({ foreign, foreignClusterId }: IndexEntry): Pick<IndexEntry, "foreign" | "foreignClusterId"> {
  return foreign === true ? { foreign, ...(foreignClusterId !== undefined && { foreignClusterId }) } : {};
}

/** A new backup that has checked only a sample of its shared data relies on the check of the one before it. */
export function pickCheck(tx: Transaction, { vmId, storeId }: VmBackup, isChecked: boolean): Pick<VmBackup, "checkedAtMs"> {
  const previous = listVmBackups(tx.state, vmId).find((backup) => backup.storeId === storeId);
  const checkedAtMs = isChecked ? tx.atMs : previous && getCheckedAtMs(previous);
  return checkedAtMs === undefined ? {} : { checkedAtMs };
}

/** For one that has just been written. */
export function recordBackup(tx: Transaction, store: BackupStoreRow, backup: VmBackup, addedBytes = backup.addedBytes): void {
  tx.put("vmBackups", backup.id, backup);
  tx.put("backupStores", store.id, { ...store, usedBytes: (store.usedBytes ?? 0) + addedBytes });
  followNewBackup(tx, backup);
  const others = listVmBackups(tx.state, backup.vmId).filter(({ id }) => id !== backup.id);
  if (others.some(({ storeId, damaged }) => storeId === store.id && damaged !== undefined))
    tryQueueStoreTask(tx, store, { action: "verify-backups", cause: msg("after-possible-repair"), params: { damaged: true } });
  else if (followsDeletedDamage(tx, backup, others))
    tryQueueStoreTask(tx, store, { action: "verify-backups", cause: msg("after-possible-repair"), params: { backupIds: [backup.id] } });
}

/** If the store was full or read-only when the damage was found, its chunks have no mark, and this backup has reused them. */
function followsDeletedDamage(tx: Transaction, { vmId, storeId }: VmBackup, others: readonly VmBackup[]): boolean {
  const trashed = tx.find("backupTrash", "byVm", vmId).map(({ backup }) => backup);
  const [previous] = [...others, ...trashed].filter((backup) => backup.storeId === storeId).toSorted(compareBackups);
  return previous?.damaged !== undefined;
}

/** Otherwise a hostile node or a forged manifest could create a row that can never be deleted. */
export function limitLock(tx: Transaction, store: BackupStoreRow, claimedMs = 0): Pick<VmBackup, "lockedUntilMs"> {
  const lockedUntilMs = Math.min(claimedMs, tx.atMs + 2 * getLockMs(store));
  // A lock that seems to have ended is recorded too, because this clock may be ahead.
  return claimedMs > 0 && getLockMs(store) > 0 ? { lockedUntilMs } : {};
}

/** It only adds damage. A verification is what clears it. */
export function reportDamage(tx: Transaction, { nodeId, storeId, damaged }: Command<"backup.report-damage">): CommandResult {
  requireStoreUser(tx, nodeId, requireStore(tx, storeId));
  if (damaged.length > MAX_BATCH) throw invalid("", `expected at most ${MAX_BATCH} backups`);
  for (const { id, targets } of damaged) {
    const backup = tx.get("vmBackups", id);
    if (backup?.storeId === storeId) recordDamage(tx, backup, [...new Set([...(backup.damaged ?? []), ...targets])]);
    const trashed = tx.get("backupTrash", id);
    if (trashed?.backup.storeId !== storeId) continue;
    const all = limitTargets([...new Set([...(trashed.backup.damaged ?? []), ...targets])]);
    tx.put("backupTrash", id, { ...trashed, backup: { ...trashed.backup, damaged: all } });
  }
  return {};
}

function forgetRemoved(tx: Transaction, store: BackupStoreRow, ids: readonly string[]): void {
  if (ids.length === 0) return;
  const uses = indexBackupUses(tx.state);
  for (const id of ids) {
    const backup = tx.get("vmBackups", id);
    // A VM that still reads from the backup needs the row to find its store.
    if (backup?.storeId === store.id) tx.put("vmBackups", id, uses.has(id) ? { ...backup, missing: true } : null);
    if (tx.get("backupTrash", id)?.backup.storeId === store.id) tx.put("backupTrash", id, null);
  }
}

/** A listing can be wrong for a moment, so a missing backup keeps its row. */
function recordPresence(tx: Transaction, store: BackupStoreRow, { missing, found }: Record<"missing" | "found", readonly string[]>): void {
  const update = (id: string, isMissing: boolean): boolean => {
    const trashed = tx.get("backupTrash", id);
    const before = tx.get("vmBackups", id) ?? trashed?.backup;
    if (before?.storeId !== store.id || (before.missing === true) === isMissing) return false;
    const { missing: _, ...present } = before;
    const backup: VmBackup = isMissing ? { ...present, missing: true } : present;
    if (trashed === undefined) tx.put("vmBackups", id, backup);
    else tx.put("backupTrash", id, { ...trashed, backup });
    return true;
  };
  const back = found.filter((id) => update(id, false));
  const gone = missing.filter((id) => update(id, true));
  if (back.length > 0)
    tx.emit("backup.found", store.id, store.name, msg("backups-found", { count: back.length, backups: listNames(back) }));
  if (gone.length > 0)
    tx.emit("backup.missing", store.id, store.name, msg("backups-missing", { count: gone.length, backups: listNames(gone) }));
}

function recordDamage(tx: Transaction, { damaged: before, ...backup }: VmBackup, found: readonly string[] | null): void {
  const damaged = found === null ? undefined : limitTargets(found);
  tx.put("vmBackups", backup.id, { ...backup, ...(damaged !== undefined && { damaged }) });
  if (before !== undefined && damaged === undefined) emitBackupEvent(tx, "backup.repaired", backup, msg("backup-repaired"));
  if (before === undefined && damaged !== undefined)
    emitBackupEvent(
      tx,
      "backup.damaged",
      backup,
      damaged.length === 0 ? msg("backup-unreadable") : msg("backup-damaged", { disks: damaged }),
    );
}

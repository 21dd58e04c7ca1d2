/** Decides which of a VM's scheduled backups to delete, and which to copy. No applier calls it, because time zone rules can differ between nodes. Pure. */
import { compareBackups, findInStore, getOriginalId, isDateInDoubt, isIntact, listVmBackups, type VmBackup } from "./backup.ts";
import { type BackupScheduleSpec, isScheduledBy, listTiers, type Retention } from "./schedule.ts";
import type { View } from "../view.ts";
import { formatCount } from "../../base/text/words.ts";
import { isStoreReadable } from "./store.ts";
import { isChecked } from "./scrub.ts";

/** A calendar day. `number` counts days from 1970-01-01, and `month` counts months from the year 0. */
export interface LocalDay {
  number: number;
  month: number;
}

export type RetainedBackup = Pick<VmBackup, "id" | "atMs" | "orderMs" | "damaged" | "missing" | "test" | "lockedUntilMs" | "isFound">;

/** 1970-01-01 was a Thursday, and weeks start on Monday. */
const DAYS_SINCE_MONDAY = 3;

/**
 * Returns the backups that no rule keeps. Each rule keeps the newest backup of its last N periods that have one, so nothing expires while a VM
 * is not being backed up. The rules are applied to all backups, to the intact ones, to the trustworthy ones, and to those of them that this cluster
 * knows it has made. So a doubtful backup never displaces a better one, and still stays for its normal time, since the next backup may heal it.
 */
export function listExpired<T extends RetainedBackup>(backups: readonly T[], keep: Retention, toDay: (atMs: number) => LocalDay): T[] {
  if (Object.values(keep).every((count) => count === 0)) return [];
  const all = backups.toSorted(compareBackups);
  const intact = all.filter(isIntact);
  const trustworthy = intact.filter((backup) => !isDateInDoubt(backup) && backup.test?.passed !== false);
  const own = trustworthy.filter((backup) => backup.isFound !== true);
  const kept = new Set([all, intact, trustworthy, own].flatMap((candidates) => candidates.slice(0, keep.last)));
  if (keep.daily + keep.weekly + keep.monthly > 0) {
    const days = new Map(all.map((backup) => [backup, toDay(backup.atMs)]));
    const getDay = (backup: T): LocalDay => days.get(backup)!;
    const consistent = [trustworthy, own].flatMap((candidates) => listConsistentDates(candidates, getDay));
    for (const candidates of [all, intact, trustworthy, own, ...consistent])
      for (const backup of listKeptByCalendar(candidates, keep, getDay)) kept.add(backup);
  }
  return all.filter((backup) => !kept.has(backup));
}

/** @param backups newest first */
function listKeptByCalendar<T>(backups: readonly T[], keep: Retention, getDay: (backup: T) => LocalDay): T[] {
  const listNewest = (count: number, getPeriod: (day: LocalDay) => number): T[] =>
    [...Map.groupBy(backups, (backup) => getPeriod(getDay(backup))).values()].slice(0, count).map(([newest]) => newest!);
  return [
    ...listNewest(keep.daily, ({ number }) => number),
    ...listNewest(keep.weekly, ({ number }) => Math.floor((number + DAYS_SINCE_MONDAY) / 7)),
    ...listNewest(keep.monthly, ({ month }) => month),
  ];
}

/**
 * If a backup has an earlier date than one that was made before it, a clock was wrong for one of the two. Returns the backups that remain if
 * that clock was ahead, and those that remain if it was behind.
 * @param backups newest first
 */
function listConsistentDates<T>(backups: readonly T[], getDay: (backup: T) => LocalDay): T[][] {
  const keepMonotonic = (sequence: readonly T[], direction: 1 | -1): T[] => {
    const kept: T[] = [];
    for (const backup of sequence) {
      const last = kept.at(-1);
      if (last === undefined || direction * (getDay(backup).number - getDay(last).number) >= 0) kept.push(backup);
    }
    return kept;
  };
  return [keepMonotonic(backups, -1), keepMonotonic(backups.toReversed(), 1).toReversed()];
}

/** The VM's backups that no rule of the schedule keeps, in both of its stores. A restore test counts for all copies of its backup. */
export function listExpiredInTiers(
  backups: readonly VmBackup[],
  schedule: BackupScheduleSpec,
  toDay: (atMs: number) => LocalDay,
): VmBackup[] {
  return listTiers(schedule).flatMap((tier) => {
    const own = backups.filter((backup) => isScheduledBy(backup, tier));
    const proven = listLastProven(own);
    return listExpired(inheritFailedTests(own, backups), tier.keep, toDay).flatMap(({ row }) => (proven.includes(row) ? [] : row));
  });
}

/**
 * What retention keeps whatever its rules say: the newest backup that has passed a restore test, and the newest whose data has been checked.
 * @param backups of one VM in one store
 */
export function listLastProven(backups: readonly VmBackup[]): VmBackup[] {
  const intact = backups.filter(isIntact).toSorted(compareBackups);
  const tested = intact.find(({ test }) => test?.passed === true);
  const checked = intact.find((backup) => isChecked(backup) && backup.test?.passed !== false);
  return [tested, checked].filter((backup) => backup !== undefined);
}

/** The row of a copy that a scan has found does not have its original's failure. */
function inheritFailedTests(rows: readonly VmBackup[], all: readonly VmBackup[]): (VmBackup & { row: VmBackup })[] {
  const failed = new Map(all.flatMap(({ id, test }) => (test?.passed === false ? [[getOriginalId(id), test] as const] : [])));
  return rows.map((row) => {
    const test = row.test ?? failed.get(getOriginalId(row.id));
    return { ...row, ...(test !== undefined && { test }), row };
  });
}

/**
 * The VM's backups that the schedule no longer keeps, in both of its stores. Some of them may be locked or in use.
 *
 * An original stays until the second store has an intact copy, or an outage there would leave a hole in its longer history. Likewise, a copy
 * stays while its original is kept but damaged. What is in a store that cannot be read counts as damaged. A missing backup stays too, because only a user may give it up.
 */
export function listUnwanted(view: View, schedule: BackupScheduleSpec, toDay: (atMs: number) => LocalDay, vmId: string): VmBackup[] {
  const backups = listVmBackups(view, vmId);
  const expired = listExpiredInTiers(backups, schedule, toDay);
  if (expired.length === 0) return [];
  const uncopied = listUncopied(view, schedule, toDay, [vmId]);
  const isBroken = (backup: VmBackup): boolean => !isIntact(backup) || !isStoreReadable(view, backup.storeId);
  const keptButBroken = backups.filter((backup) => isBroken(backup) && !expired.includes(backup));
  const needed = new Set([...uncopied, ...keptButBroken].map(({ id }) => getOriginalId(id)));
  return expired.filter((backup) => backup.missing !== true && !needed.has(getOriginalId(backup.id)));
}

/** The schedule's backups of which its second store has no intact copy, newest first. Those that would expire there at once are left out. */
export function listUncopied(
  view: View,
  schedule: BackupScheduleSpec,
  toDay: (atMs: number) => LocalDay,
  vmIds = [...view.vmBackupsByVm.keys()],
): VmBackup[] {
  const [, second] = listTiers(schedule);
  const store = view.backupStores.get(second?.storeId ?? "");
  if (second === undefined || store === undefined) return [];
  const uncopied = vmIds.flatMap((vmId) => {
    const all = listVmBackups(view, vmId);
    const backups = all.filter(isIntact);
    const missing = backups.filter((backup) => isScheduledBy(backup, schedule) && !hasIntactCopy(view, backup, store));
    if (missing.length === 0) return [];
    const candidates = inheritFailedTests([...missing, ...backups.filter((backup) => isScheduledBy(backup, second))], all);
    const expired = new Set(listExpired(candidates, second.keep, toDay).map(({ row }) => row));
    return missing.filter((backup) => !expired.has(backup));
  });
  return uncopied.toSorted(compareBackups);
}

export function hasIntactCopy(view: View, backup: VmBackup, store: { id: string; markerId: string }): boolean {
  const copy = findInStore(view, backup, store);
  return copy !== undefined && isIntact(copy);
}

/** Warnings about the existing backups that a new or changed schedule takes over, or leaves behind. */
export function describeOwnerChanges(view: View, before: BackupScheduleSpec | undefined, after: BackupScheduleSpec): string[] {
  const describe = (tiers: BackupScheduleSpec[], others: BackupScheduleSpec[], verb: string): string[] =>
    tiers.flatMap((tier) => {
      if (others.some(({ storeId }) => storeId === tier.storeId)) return [];
      const ids = [...(view.vmBackupsByStore.get(tier.storeId) ?? [])].filter((id) => isScheduledBy(view.vmBackups.get(id)!, tier));
      const store = view.backupStores.get(tier.storeId)?.name ?? "";
      return ids.length === 0 ? [] : `its retention ${verb} to ${formatCount(ids.length, "existing backup")} in store ${store}`;
    });
  const tiersBefore = before === undefined ? [] : listTiers(before);
  const tiersAfter = listTiers(after);
  return [...describe(tiersAfter, tiersBefore, "now applies"), ...describe(tiersBefore, tiersAfter, "no longer applies")];
}

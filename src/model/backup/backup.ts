/** The cluster's index of VM backups. The stores hold the truth, including each VM's configuration (docs/design/backups.md). Pure. */
import { type FieldSchemas, oneOf, optional, text } from "../../base/schema.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import type { CopyConsistency } from "../volume/copy.ts";
import type { Text } from "../messages/message.ts";
import { indexBackupUsers } from "./dependencies.ts";
import type { View } from "../view.ts";
import { isValidName } from "../vm/validator.ts";
import type { Task } from "../task/task.ts";
import { backupSummaryFields, getJobResult } from "../task/worker-jobs.ts";
import type { CanaryMark } from "../self-test/canaries.ts";

/** What the index takes from a manifest. */
export interface BackupSummary {
  /** When the disks were captured, by the clock of the VM's node. */
  atMs: number;
  consistency: CopyConsistency;
  /** Why it is crash-consistent although the guest had an agent. */
  freezeError?: string;
  /** The volumes that it contains. A disk's target would not identify one, because the next volume that is attached reuses it. */
  volumeIds?: string[];
  /** The total size of its disks. */
  sizeBytes: number;
  addedBytes: number;
  /** Until then, its store refuses to delete it. */
  lockedUntilMs?: number;
}

/** A backup as a scan finds it in its store. */
export interface IndexEntry extends BackupSummary {
  id: string;
  /** The VM may no longer exist. Its vdc is that at the time of the backup. In a row, its name is the last that it had (./names.ts). */
  vmId: string;
  vmName: string;
  vdc: string;
  /** As in the manifest. The index stores it only for another cluster's backup, because a vdc with backups cannot be deleted. */
  vdcId?: string;
  /** The name of the schedule whose retention applies. Absent for a manual backup. */
  schedule?: string;
  description?: string;
  /** Another cluster created it. Its vdc and schedule have nothing to do with those of the same name here. */
  foreign?: true;
  /** Which one, because several may share a store. */
  foreignClusterId?: string;
  /** The store has a record of its deletion, and yet has its manifest. */
  wasDeleted?: true;
}

/** A cluster can have a few hundred thousand of these rows, so keep them small. */
export interface VmBackup extends Omit<IndexEntry, "wasDeleted">, CanaryMark {
  storeId: string;
  /** The name in its manifest, if the VM has been renamed since. */
  formerName?: string;
  /** When the VM was last known to have `vmName`, if its store needs a record to tell that. */
  namedAtMs?: number;
  /** When all of its data was last read. */
  verifiedAtMs?: number;
  /** All of its data has been written or checked since then (./scrub.ts). Before `atMs` if it relies on the check of an earlier backup. */
  checkedAtMs?: number;
  /** The targets of the disks that have damaged or missing chunks. Empty if the manifest itself cannot be read. */
  damaged?: string[];
  /** The latest restore test. */
  test?: BackupTest;
  /** Its store no longer lists it, although nobody has deleted it. It blocks garbage collection until it is back or deleted. */
  missing?: true;
  /** A scan has added it or its original, so whoever can write to that store may have forged it. */
  isFound?: true;
  /** Retention would have taken it, but it was locked or in use. So it is no surprise when many such backups expire together. */
  isOverdue?: true;
  /**
   * Its place among the VM's backups, if `atMs` would give the wrong one. Later than `atMs`: it was created after a backup with a later date.
   * Earlier: its date was in the future when a scan found it.
   */
  orderMs?: number;
}

/** A backup that was deleted or has expired. Its manifest stays in the store, so no cluster collects its chunks. */
export interface TrashedBackup {
  backup: VmBackup;
  atMs: number;
  by: string;
  /** Retention put it here, and not a user. */
  isExpired?: true;
  /** It was here at a recovery, and may have been undeleted in the time that was lost. It never expires. */
  isHeld?: true;
  /** It can no longer be brought back. The row goes once the manifest is gone from the store. */
  isPurging?: true;
  /** It is being purged only because it is missing. If its manifest turns up after all, it comes back. */
  isGivenUp?: true;
}

export interface BackupTest {
  atMs: number;
  /** The revision that recorded it. This, and not the time, says which of two results is the later, because a clock may have been wrong. */
  revision: number;
  passed: boolean;
  /** What proved that the guest booted, or why the test failed. */
  message: Text;
  /** It was another copy of the backup that failed. */
  isInherited?: true;
}

export interface TestResult extends BackupTest {
  backupId: string;
  /** See `getOrderMs`. */
  backupOrderMs: number;
}

/** What must be remembered about a VM's backups after their rows and tasks are gone. It is deleted with the VM. */
export interface VmBackupStatus {
  /** The newest backup that has failed its restore test. Deleting it does not make the later ones boot (./evidence.ts). */
  failedTest?: TestResult;
  /** The newest backup that has passed. Once it is deleted it proves nothing, but the failures before it stay mended. */
  passedTest?: TestResult;
  /**
   * Its disks were replaced when its newest backup had this rank (`getOrderMs`), so only later ones have their data. `backupId`: or this one, from
   * which they were restored.
   */
  replacement?: { newestOrderMs: number; backupId?: string };
  /** The failed backups that no successful one has followed, by store id. */
  failures?: Record<string, { atMs: number; taskId: string; message: Text }>;
}

export const indexEntryFields = {
  ...backupSummaryFields,
  id: text,
  vmId: text,
  vmName: text,
  vdc: text,
  vdcId: optional(text),
  schedule: optional(text),
  description: optional(text),
  foreign: optional(oneOf(true)),
  foreignClusterId: optional(text),
  wasDeleted: optional(oneOf(true)),
} satisfies FieldSchemas<IndexEntry>;

export const MAX_DESCRIPTION_LENGTH = 200;
/** The most backups in one command. */
export const MAX_BATCH = 200;

/** A backup's date is in the future if it is further ahead than this. */
export const MAX_CLOCK_SKEW_MS = 60_000;

/** Every node holds the index in memory, so a scan imports no more than this, whatever a store or a node claims. */
export const MAX_INDEXED_BACKUPS = 500_000;

/** More than a VM can have. */
const MAX_TARGETS = 64;
const MAX_TARGET_LENGTH = 32;

const ID_PATTERN = /^[\w-]{1,64}$/;
/** The start of the year 9999. */
export const MAX_TIMESTAMP_MS = 253_370_764_800_000;

/** Entries come from a store that anyone may have written to, through a node that may be hostile. */
export function isValidIndexEntry({
  id,
  vmId,
  vmName,
  vdc,
  foreignClusterId = "none",
  schedule = "none",
  description = "",
  atMs,
  sizeBytes,
  addedBytes,
}: IndexEntry): boolean {
  return (
    [id, vmId, foreignClusterId].every((one) => ID_PATTERN.test(one)) &&
    [vmName, vdc, schedule].every((name) => typeof name === "string" && isValidName(name)) &&
    description.length <= MAX_DESCRIPTION_LENGTH &&
    [atMs, sizeBytes, addedBytes].every((value) => Number.isSafeInteger(value) && value >= 0) &&
    atMs <= MAX_TIMESTAMP_MS
  );
}

/** For targets that come from a manifest or a node. */
export function limitTargets(targets: readonly string[]): string[] {
  return targets.slice(0, MAX_TARGETS).map((target) => target.slice(0, MAX_TARGET_LENGTH).toWellFormed());
}

export function pickVolumeIds({ volumeIds }: { volumeIds?: readonly string[] | undefined }): Pick<BackupSummary, "volumeIds"> {
  return volumeIds === undefined ? {} : { volumeIds: volumeIds.slice(0, MAX_TARGETS).filter((id) => ID_PATTERN.test(id)) };
}

/** The text comes from a guest, so it is shortened and made printable. */
export function pickFreezeError({ freezeError }: { freezeError?: string | undefined }): Pick<BackupSummary, "freezeError"> {
  return freezeError === undefined ? {} : { freezeError: sanitizeForeign(freezeError).slice(0, MAX_DESCRIPTION_LENGTH).toWellFormed() };
}

/** Why the backup, snapshot or other copy that a task has created is only crash-consistent, although that could have been avoided. */
export function findFreezeError(task: Task): string | undefined {
  if (task.state !== "done") return undefined;
  return pickFreezeError({ ...getJobResult(task, "perform-backup"), ...getJobResult(task, "copy-volumes") }).freezeError;
}

/** Short enough to type. Its 48 bits come from the random start of a version 4 UUID. */
export function toBackupId(uuid: string): string {
  return uuid.replaceAll("-", "").slice(0, 12);
}

/** A copy's id follows from its original and its store, so no job can copy a backup twice. It sorts after the original's. */
export function toCopyId(backupId: string, { markerId }: { markerId: string }): string {
  return `${getOriginalId(backupId)}-${markerId.slice(0, 6)}`;
}

/** The same for a backup and all of its copies. */
export function getOriginalId(backupId: string): string {
  return backupId.replace(/(?<=^[0-9a-f]{12})-.*/, "");
}

export function isCopy({ id }: { id: string }): boolean {
  return getOriginalId(id) !== id;
}

/** The backup itself or a copy of it, if that is in the trash of this store. */
export function findInStoreTrash(view: View, { id }: VmBackup, store: { id: string; markerId: string }): TrashedBackup | undefined {
  return [getOriginalId(id), toCopyId(id, store)].map((one) => view.backupTrash.get(one)).find((row) => row?.backup.storeId === store.id);
}

/** The backup itself or a copy of it, whichever is in this store. */
export function findInStore(view: View, { id }: VmBackup, store: { id: string; markerId: string }): VmBackup | undefined {
  return [getOriginalId(id), toCopyId(id, store)].map((one) => view.vmBackups.get(one)).find((row) => row?.storeId === store.id);
}

export function isLocked({ lockedUntilMs = 0 }: Pick<VmBackup, "lockedUntilMs">, nowMs: number): boolean {
  return lockedUntilMs > nowMs;
}

/** True if it can be restored, as far as the cluster knows. */
export function isIntact({ damaged, missing }: Pick<VmBackup, "damaged" | "missing">): boolean {
  return damaged === undefined && missing === undefined;
}

/** True if a scan found it with a date in the future. It may be older than any other backup that the scan found. */
export function isDateInDoubt({ atMs, orderMs = atMs }: Pick<VmBackup, "atMs" | "orderMs">): boolean {
  return orderMs < atMs;
}

/** Sorts the newest first, in the same order on every replica. */
export function compareBackups(a: Pick<VmBackup, "id" | "atMs" | "orderMs">, b: Pick<VmBackup, "id" | "atMs" | "orderMs">): number {
  return getOrderMs(b) - getOrderMs(a) || b.atMs - a.atMs || (a.id < b.id ? -1 : 1);
}

/** Tells which of a VM's backups is newer, even if a clock was wrong. */
export function getOrderMs({ atMs, orderMs = atMs }: Pick<VmBackup, "atMs" | "orderMs">): number {
  return orderMs;
}

/** Also finds one in the trash. */
export function findAnyBackup({ vmBackups, backupTrash }: Pick<View, "vmBackups" | "backupTrash">, id: string): VmBackup | undefined {
  return vmBackups.get(id) ?? backupTrash.get(id)?.backup;
}

/** The backups in the trash that can still be brought back, in no particular order. */
export function listTrashedBackups({ backupTrash }: Pick<View, "backupTrash">): TrashedBackup[] {
  return [...backupTrash.values()].filter(({ isPurging }) => isPurging !== true);
}

/** True for a backup and its copies. */
export function isSameBackup(a: Pick<VmBackup, "id">, b: Pick<VmBackup, "id">): boolean {
  return getOriginalId(a.id) === getOriginalId(b.id);
}

/** A store's backups, without those in the trash. */
export function listLiveBackups(view: View, storeId: string): VmBackup[] {
  return [...(view.vmBackupsByStore.get(storeId) ?? [])].flatMap((id) => view.vmBackups.get(id) ?? []);
}

/** Every backup whose manifest should be in the store, including those in the trash. */
export function listStoredBackups(view: View, storeId: string): VmBackup[] {
  const live = listLiveBackups(view, storeId);
  const trashed = [...(view.backupTrashByStore.get(storeId) ?? [])].flatMap((id) => view.backupTrash.get(id) ?? []);
  return [...live, ...trashed.flatMap(({ backup, isPurging }) => (isPurging === true ? [] : backup))];
}

/** Returns a VM's backups in all stores, newest first. */
export function listVmBackups(view: Pick<View, "vmBackups" | "vmBackupsByVm">, vmId: string): VmBackup[] {
  return [...(view.vmBackupsByVm.get(vmId) ?? [])].flatMap((id) => view.vmBackups.get(id) ?? []).toSorted(compareBackups);
}

/** The unfinished tasks and the VMs that read each backup, by its id: `task t12`, `VM web1`. Such a backup cannot be deleted or pruned. */
export function indexBackupUses(view: View): Map<string, string[]> {
  const users = indexBackupUsers(view);
  for (const taskId of new Set([...view.tasksByUse.values()].flatMap((ids) => [...ids])))
    for (const { kind, id } of view.tasks.get(taskId)?.uses ?? [])
      if (kind === "backup") users.set(id, [...(users.get(id) ?? []), `task ${taskId}`].toSorted());
  return users;
}

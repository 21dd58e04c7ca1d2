/** Decides what a store verifies next without being asked, so that all of its data is checked within `MAX_UNCHECKED_MS`. Pure. */
import { DAY_MS } from "../../base/units.ts";
import type { View } from "../view.ts";
import { listLiveBackups, type VmBackup } from "./backup.ts";
import type { BackupStoreRow, ScrubPlan } from "./store.ts";

export const MAX_UNCHECKED_MS = 30 * DAY_MS;
/** The rest of the 30 days is for the backlog. */
const INTERVAL_MS = 21 * DAY_MS;
/** For data that a later backup has reused, because damage there spoils every further backup. */
const SHARED_INTERVAL_MS = 7 * DAY_MS;
/** From then on, a scrub neither rests nor gives way to backups. */
const URGENT_MS = 25 * DAY_MS;
/** A store runs one task at a time, so a scrub should end within minutes. */
const SLICE_BYTES = 64 * 2 ** 30;
export const MAX_SCRUB_PARTS = 4_096;
export const MAX_SCRUB_VMS = 50;

/** In a bucket, downloads cost money. So a scrub compares the server's checksums, and reads only a sample. */
export function isSampled({ address }: Pick<BackupStoreRow, "address">): boolean {
  return address.kind === "s3";
}

/** All of the backup's data has been written or checked since then. Undefined if that is not known. */
export function getCheckedAtMs({ checkedAtMs, verifiedAtMs }: Pick<VmBackup, "checkedAtMs" | "verifiedAtMs">): number | undefined {
  return checkedAtMs === undefined ? verifiedAtMs : Math.max(checkedAtMs, verifiedAtMs ?? 0);
}

/** True if the data that it shares with earlier backups was found intact when it was created, or later. */
export function isChecked(backup: Pick<VmBackup, "atMs" | "checkedAtMs" | "verifiedAtMs">): boolean {
  return backup.verifiedAtMs !== undefined || (backup.checkedAtMs ?? -1) >= backup.atMs;
}

/**
 * How long the backup's data has gone unchecked, at least. A date in the future must not postpone a check for ever.
 * One that was never checked counts from when the cluster can first have known it.
 */
function getUncheckedMs(store: BackupStoreRow, backup: VmBackup, nowMs: number): number {
  return Math.abs(nowMs - (getCheckedAtMs(backup) ?? Math.max(store.createdAtMs, Math.min(backup.atMs, nowMs))));
}

function listPresentBackups(view: View, store: BackupStoreRow): VmBackup[] {
  return listLiveBackups(view, store.id).filter(({ missing }) => missing !== true);
}

/** The backups with data that nothing has checked for longer than it should take. */
export function listUnchecked(view: View, store: BackupStoreRow, nowMs: number): VmBackup[] {
  return listPresentBackups(view, store).filter((backup) => getUncheckedMs(store, backup, nowMs) > MAX_UNCHECKED_MS);
}

/** All data in the store has been written or checked since then. Undefined if it has no backups, or one that was never checked. */
export function findStoreCheckedAtMs(view: View, store: BackupStoreRow): number | undefined {
  const oldestMs = listPresentBackups(view, store).reduce((min, backup) => Math.min(min, getCheckedAtMs(backup) ?? -Infinity), Infinity);
  return Number.isFinite(oldestMs) ? oldestMs : undefined;
}

/**
 * The next scrub, or null if none is due. All backups of a VM are checked together, because they share most of their chunks. Small VMs share a
 * scrub, and a large one takes several.
 */
export function planScrub(view: View, store: BackupStoreRow, nowMs: number): { plan: ScrubPlan; isUrgent: boolean } | null {
  const groups = Map.groupBy(listPresentBackups(view, store), ({ vmId }) => vmId);
  const due = [...groups]
    .map(([vmId, backups]) => ({ vmId, ...assess(store, backups, nowMs) }))
    .filter(({ lateMs }) => lateMs >= 0)
    .toSorted((a, b) => Number(b.isUrgent) - Number(a.isUrgent) || b.lateMs - a.lateMs);
  const [first] = due;
  const isUrgent = first?.isUrgent === true;
  if (store.scrubCursor !== undefined) {
    const { vmIds, part, parts } = store.scrubCursor;
    if (vmIds.some((id) => groups.has(id))) return { plan: { vmIds, part, parts }, isUrgent };
  }
  if (first === undefined) return null;
  const vmIds: string[] = [];
  let totalBytes = 0;
  for (const { vmId, bytes } of due.slice(0, MAX_SCRUB_VMS)) {
    if (vmIds.length > 0 && totalBytes + bytes > SLICE_BYTES) break;
    vmIds.push(vmId);
    totalBytes += bytes;
  }
  return { plan: { vmIds, part: 0, parts: Math.min(MAX_SCRUB_PARTS, Math.ceil(totalBytes / SLICE_BYTES) || 1) }, isUrgent };
}

/** `lateMs` is negative until the VM's backups are due. `bytes` estimates their distinct data. */
function assess(store: BackupStoreRow, backups: readonly VmBackup[], nowMs: number): { lateMs: number; isUrgent: boolean; bytes: number } {
  let lateMs = -Infinity;
  let isUrgent = false;
  let largestBytes = 0;
  let addedBytes = 0;
  for (const backup of backups) {
    // Data that was never checked may be as old as the store. One that has just been added is left to the restores at first.
    const ageMs = Math.abs(nowMs - (getCheckedAtMs(backup) ?? store.createdAtMs));
    lateMs = Math.max(lateMs, ageMs - (isChecked(backup) || isSampled(store) ? INTERVAL_MS : SHARED_INTERVAL_MS));
    isUrgent ||= getUncheckedMs(store, backup, nowMs) > URGENT_MS;
    largestBytes = Math.max(largestBytes, backup.sizeBytes);
    addedBytes += backup.addedBytes;
  }
  return { lateMs, isUrgent, bytes: largestBytes + addedBytes };
}

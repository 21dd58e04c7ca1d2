/** Appliers for the runs and the retention of backup schedules. The leader decides, and these check that its decision still holds. */
import { conflict, notFound } from "../../base/errors.ts";
import {
  compareBackups,
  getOriginalId,
  indexBackupUses,
  isIntact,
  isLocked,
  listVmBackups,
  type VmBackup,
} from "../../model/backup/backup.ts";
import { type BackupSchedule, type BackupScheduleSpec, isScheduledBy, listTiers, type RunKind } from "../../model/backup/schedule.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import type { Task } from "../../model/task/task.ts";
import { getBackupParams } from "../../model/task/worker-jobs.ts";
import { listNames, msg, quoteError } from "../../model/messages/message.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { beginRun, endQueuing, recordFailure, recordSkippedVm, requireTriggerable, trackTask } from "../schedule/history.ts";
import type { Transaction } from "../transaction.ts";
import { queueBackup } from "./backups.ts";
import { queueStoreTask, requireStore } from "./store-tasks.ts";
import { trashBackup } from "./trash.ts";
import { hasRecentConsent, holdDeletion } from "../retention/hold.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { isSurge } from "../../model/retention/hold.ts";
import { rejectOverlap } from "../vm/overlaps.ts";
import { listLastProven } from "../../model/backup/retention.ts";

function requireSchedule(tx: Transaction, id: string, isCurrent: (schedule: BackupSchedule) => boolean): BackupSchedule {
  const schedule = tx.get("backupSchedules", id);
  if (schedule === undefined) throw notFound("backup schedule", id);
  if (!isCurrent(schedule)) throw conflict("schedule-changed", `backup schedule ${schedule.name} has changed`);
  return schedule;
}

export function run(tx: Transaction, { scheduleId, kind, lastRunMs }: Command<"backup-schedule.run">): CommandResult {
  const schedule = requireSchedule(tx, scheduleId, ({ lastRuns, paused }) => paused !== true && (lastRuns?.[kind] ?? null) === lastRunMs);
  return begin(tx, schedule, kind, {});
}

export function trigger(tx: Transaction, { scheduleId }: Command<"backup-schedule.trigger">): CommandResult {
  const schedule = requireSchedule(tx, scheduleId, () => true);
  requireTriggerable(tx, schedule, schedule.runId);
  return begin(tx, schedule, "backup", { startedBy: tx.envelope.actor });
}

function begin(tx: Transaction, schedule: BackupSchedule, kind: RunKind, by: { startedBy?: string }): CommandResult {
  const { id: scheduleId, name } = schedule;
  // Restore tests follow from `lastRuns.test` alone, and each backup has its own result.
  const runId = kind === "test" ? "" : beginRun(tx, { scheduleId, action: kind, ...by });
  const lastRuns = { ...schedule.lastRuns, [kind]: tx.atMs };
  tx.put("backupSchedules", scheduleId, { ...schedule, lastRuns, ...(kind === "backup" && { cursor: "", runId }) });
  tx.emit("backup-schedule.ran", scheduleId, name, msg("backup-run-started", { kind }));
  if (kind === "verify") {
    const task = { action: "verify-backups", cause: msg("by-schedule", { schedule: name }), params: { schedule: name } } as const;
    for (const store of listTiers(schedule).map(({ storeId }) => requireStore(tx, storeId)))
      attemptTask(tx, runId, store.name, () => queueStoreTask(tx, store, task));
    endQueuing(tx, runId);
  }
  return { ids: [runId] };
}

/** A target that is refused must not hold up the others. Returns whether it was accepted. */
function attemptTask(tx: Transaction, runId: string, target: string, queueTask: () => Task): boolean {
  const refusal = tx.attempt(() => trackTask(tx, runId, queueTask().id));
  if (refusal !== null) recordFailure(tx, runId, { target, message: quoteError(refusal) });
  return refusal === null;
}

export function queue(tx: Transaction, { scheduleId, cursor, backups, isLast }: Command<"backup-schedule.queue">): CommandResult {
  const { cursor: _, ...schedule } = requireSchedule(tx, scheduleId, (row) => row.cursor === cursor);
  const { name, runId = "" } = schedule;
  const store = requireStore(tx, schedule.storeId);
  const next = isLast || schedule.paused === true ? undefined : backups.at(-1)?.vmId;
  tx.put("backupSchedules", scheduleId, { ...schedule, ...(next !== undefined && { cursor: next }) });
  if (next === undefined) endQueuing(tx, runId);
  if (schedule.paused === true) {
    recordFailure(tx, runId, { target: "", message: msg("run-interrupted") });
    return {};
  }
  for (const { vmId, backupId } of backups) {
    const vm = tx.get("vms", vmId);
    if (vm === undefined) continue;
    // Runs do not pile up behind a slow backup.
    const earlier = tx.listOpenTasks(backgroundQueue(vmId)).find((task) => getBackupParams(task)?.schedule === name);
    const isAccepted = attemptTask(tx, runId, vm.definition.name, () => {
      if (earlier !== undefined) return earlier;
      rejectOverlap(tx, vm, "back-up");
      return queueBackup(tx, vm, store, { backupId, schedule: name });
    });
    if (!isAccepted || earlier !== undefined) recordSkippedVm(tx, runId, getVdcName(vm.definition), vm.definition.name);
  }
  return {};
}

export function expire(tx: Transaction, { scheduleId, revision, backupIds }: Command<"backup-schedule.expire">): CommandResult {
  const schedule = requireSchedule(tx, scheduleId, (row) => row.revision === revision);
  if (!mayDelete(tx.cluster(), "expired backups")) return {};
  const uses = indexBackupUses(tx.state);
  const candidates = [...new Set(backupIds)].flatMap((id) => tx.get("vmBackups", id) ?? []);
  const due = candidates.filter((backup) => isSuperseded(tx, schedule, backup));
  const newlyDue = due.filter(({ isOverdue }) => isOverdue !== true);
  if (isSurge(countLosses(tx, schedule, newlyDue)) && !hasRecentConsent(tx, scheduleId)) {
    holdDeletion(tx, { kind: "surge", schedule: schedule.name, count: newlyDue.length });
    return {};
  }
  const isBlocked = (backup: VmBackup): boolean => uses.has(backup.id) || isLocked(backup, tx.atMs);
  for (const backup of newlyDue.filter(isBlocked)) tx.put("vmBackups", backup.id, { ...backup, isOverdue: true });
  const expired = due.filter((backup) => !isBlocked(backup));
  if (expired.length === 0) return {};
  for (const backup of expired) trashBackup(tx, backup, { isExpired: true });
  const message = msg("backups-expired", { count: expired.length, backups: listNames(expired.map(({ id }) => id)) });
  tx.emit("backup-schedule.pruned", schedule.id, schedule.name, message);
  return {};
}

/** Newer backups may have been deleted or found damaged since the leader decided. */
function isSuperseded(tx: Transaction, schedule: BackupScheduleSpec, backup: VmBackup): boolean {
  const tier = listTiers(schedule).find((one) => isScheduledBy(backup, one));
  if (tier === undefined || backup.missing === true) return false;
  const own = listVmBackups(tx.state, backup.vmId).filter((other) => isScheduledBy(other, tier));
  if (listLastProven(own).some(({ id }) => id === backup.id)) return false;
  return own.some((other) => isIntact(other) && (!isIntact(backup) || compareBackups(other, backup) < 0));
}

/** By VM and store. A backup whose copy stays is no loss, so the backlog after an outage of the second store is not a surge. */
function countLosses(tx: Transaction, { name }: BackupScheduleSpec, expired: readonly VmBackup[]): { expiring: number; total: number }[] {
  const expiredIds = new Set(expired.map(({ id }) => id));
  return [...Map.groupBy(expired, ({ vmId, storeId }) => `${vmId}/${storeId}`).values()].flatMap((group) => {
    const { vmId, storeId } = group[0]!;
    const all = listVmBackups(tx.state, vmId);
    const remaining = new Set(all.flatMap((backup) => (isIntact(backup) && !expiredIds.has(backup.id) ? getOriginalId(backup.id) : [])));
    const expiring = group.filter(({ id }) => !remaining.has(getOriginalId(id))).length;
    return expiring === 0 ? [] : { expiring, total: all.filter((backup) => backup.storeId === storeId && backup.schedule === name).length };
  });
}

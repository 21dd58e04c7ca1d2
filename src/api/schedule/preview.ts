/** What a run of a schedule would do. Its command only starts it, so a dry run cannot see that in the state. */
import { notFound } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { createCalendar } from "../../controllers/schedule/cron.ts";
import { isLocked, listVmBackups } from "../../model/backup/backup.ts";
import { listExpired, type RetainedBackup } from "../../model/backup/retention.ts";
import { type BackupSchedule, isScheduledBy, listScheduledVms, listTiers } from "../../model/backup/schedule.ts";
import { actsOnService, listDisplacedSnapshots, listDueVms, type Schedule } from "../../model/schedule/schedule.ts";
import { describeSnapshot } from "../../model/snapshot/snapshot.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import type { ScheduleRun } from "../../model/schedule/run.ts";
import { mayDelete } from "../../model/retention/deletions.ts";

const formatVms = (vms: readonly Vm[]): string => formatList(vms.map(({ definition }) => definition.name).toSorted(), 20) || "no VM";
const expire = (id: string, what: string): Loss => ({ id, kind: "recoverable", action: `let retention move ${what} to the trash` });

/** A repeated request can name a run that is gone. */
function requireRun(view: View, id: string): ScheduleRun {
  const run = view.scheduleRuns.get(id);
  if (run === undefined) throw notFound("run", id);
  return run;
}

/** Worded to follow "would". */
export function describeRun(view: View, runId: string): string {
  const { scheduleId } = requireRun(view, runId);
  const schedule = view.schedules.get(scheduleId);
  if (schedule === undefined) return `back up ${formatVms(listScheduledVms(view, view.backupSchedules.get(scheduleId)!))}`;
  const { action, service, role, count, holdMs } = schedule;
  if (action === "scale") return `scale role ${role} of service ${service} to ${holdMs > 0 ? "at least " : ""}${count}`;
  return `${action} ${actsOnService(schedule) ? `service ${service}` : formatVms(listDueVms(view, schedule))}`;
}

/** What retention deletes if the run succeeds. */
export function listRunLosses(view: View, runId: string): Loss[] {
  const { scheduleId, atMs } = requireRun(view, runId);
  const schedule = view.schedules.get(scheduleId);
  if (!mayDelete(view.cluster, schedule ? "expired snapshots" : "expired backups")) return [];
  return schedule ? listSnapshotLosses(view, schedule) : listBackupLosses(view, view.backupSchedules.get(scheduleId)!, atMs);
}

function listSnapshotLosses(view: View, schedule: Schedule): Loss[] {
  const bySource = Map.groupBy(view.snapshots.values(), ({ source }) => source.id);
  return listDueVms(view, schedule)
    .flatMap(({ id }) => listDisplacedSnapshots(schedule, bySource.get(id) ?? []))
    .map((snapshot) => expire(snapshot.id, describeSnapshot(snapshot)));
}

function listBackupLosses(view: View, schedule: BackupSchedule, atMs: number): Loss[] {
  const toDay = createCalendar(schedule.timeZone);
  return listScheduledVms(view, schedule).flatMap(({ id, definition }) =>
    listTiers(schedule).flatMap((tier) => {
      const backups = listVmBackups(view, id).filter((backup) => isScheduledBy(backup, tier));
      return listExpired<RetainedBackup>([{ id: "", atMs, orderMs: Infinity }, ...backups], tier.keep, toDay)
        .filter((backup) => backup.id !== "" && !isLocked(backup, atMs))
        .map((backup) =>
          expire(backup.id, `backup ${backup.id} of ${definition.name} (${new Date(backup.atMs).toISOString().slice(0, 10)})`),
        );
    }),
  );
}

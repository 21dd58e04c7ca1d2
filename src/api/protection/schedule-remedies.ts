/**
 * The changes to backup schedules that `roost protection` suggests. A schedule's retention applies to every backup that has its name, so a
 * careless suggestion would delete backups. None of these puts an existing backup under a rule that would expire it.
 */
import { createCalendar } from "../../controllers/schedule/cron.ts";
import { listExpired } from "../../model/backup/retention.ts";
import { type BackupSchedule, isScheduledBy, listScheduledVms, listTiers } from "../../model/backup/schedule.ts";
import type { BackupStoreRow } from "../../model/backup/store.ts";
import { remedy, type Remedy } from "../../model/health/remedy.ts";
import { sortedRows } from "../../model/resource.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { unfiltered } from "../auth/vdc-scope.ts";

export interface ScheduleRemedies {
  /** Creates a schedule for all VMs. */
  scheduleAll: Remedy;
  /** Prefers an existing schedule to a new one. */
  schedule: (vm: Vm) => Remedy;
  /** Null if the schedule cannot simply start to copy there. */
  copyTo: (schedule: BackupSchedule, store: BackupStoreRow) => Remedy | null;
}

/** @param view what the caller may see */
export function createScheduleRemedies(view: View): ScheduleRemedies {
  const { vmBackups, backupTrash, backupSchedules } = unfiltered(view);
  // Those in the trash may be brought back.
  const all = [...vmBackups.values(), ...[...backupTrash.values()].map(({ backup }) => backup)];
  const bySchedule = Map.groupBy(all, ({ schedule }) => schedule);
  const isTaken = (name: string): boolean => bySchedule.has(name) || [...backupSchedules.values()].some((one) => one.name === name);
  let name = "all-vms";
  for (let number = 2; isTaken(name); number++) name = `all-vms-${number}`;
  const scheduleAll = remedy("backup schedule create", [name], { cron: "0 2 * * *", all: "true", "keep-daily": "7" });

  // A disabled schedule expires nothing, so its backups can pile up.
  const hasExpired = (schedule: BackupSchedule): boolean =>
    listTiers(schedule).some((tier) => {
      const backups = (bySchedule.get(tier.name) ?? []).filter((backup) => vmBackups.has(backup.id) && isScheduledBy(backup, tier));
      const toDay = createCalendar(tier.timeZone);
      return [...Map.groupBy(backups, ({ vmId }) => vmId).values()].some((ofVm) => listExpired(ofVm, tier.keep, toDay).length > 0);
    });
  const schedules = sortedRows(view.backupSchedules);
  const resumable = schedules.filter((schedule) => schedule.paused === true && !hasExpired(schedule));
  const enabled = schedules.find(({ paused }) => paused !== true);

  return {
    scheduleAll,
    schedule(vm) {
      const disabled = resumable.find((schedule) => listScheduledVms({ vms: new Map([[vm.id, vm]]) }, schedule).length > 0);
      if (disabled !== undefined) return remedy("backup schedule enable", [disabled.name]);
      return enabled === undefined ? scheduleAll : remedy("backup schedule set", [enabled.name], { "add-vms": vm.definition.name });
    },
    copyTo(schedule, store) {
      const hasEarlierCopies = bySchedule.get(schedule.name)?.some(({ storeId }) => storeId === store.id) === true;
      if (schedule.copy !== undefined || !view.backupSchedules.has(schedule.id) || hasEarlierCopies) return null;
      return remedy("backup schedule set", [schedule.name], { "copy-to": store.name, "copy-keep-daily": "30" });
    },
  };
}

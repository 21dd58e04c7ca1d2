/** Runs everything with a cron expression: backup schedules and scheduled actions. */
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { createBackupRunner } from "../backup/schedules.ts";
import { type ActionEffects, runScheduledAction } from "./actions.ts";
import type { BackupSchedule } from "../../model/backup/schedule.ts";
import type { Schedule } from "../../model/schedule/schedule.ts";

export function createScheduleController(store: Store, effects: ActionEffects): Controller<BackupSchedule | Schedule> {
  const runBackups = createBackupRunner(store, effects);
  return {
    name: "schedules",
    duringReview: "waits",
    leaderOnly: true,
    resyncMs: 1_000,
    *select() {
      for (const schedule of store.view().backupSchedules.values()) yield [`backup schedule ${schedule.name}`, schedule];
      for (const schedule of store.view().schedules.values()) yield [`schedule ${schedule.id}`, schedule];
    },
    reconcile: ({ term }, schedule) =>
      "crons" in schedule ? runBackups(term, schedule) : runScheduledAction({ ...effects, store, term }, schedule),
  };
}

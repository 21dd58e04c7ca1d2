/** Runs the backup schedules and applies their retention, for the leader (../schedule/controller.ts). */
import type { Clock } from "../../base/clock.ts";
import type { Store } from "../../cluster/store.ts";
import { indexBackupUses, isLocked, MAX_BATCH, toBackupId, type VmBackup } from "../../model/backup/backup.ts";
import { listUnwanted } from "../../model/backup/retention.ts";
import { type BackupSchedule, isScheduledBy, listScheduledVms, listTiers, RUN_KINDS, type RunKind } from "../../model/backup/schedule.ts";
import { listStoreNodes } from "../../model/backup/store.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { MAX_CLOCK_ERROR_MS } from "../../model/retention/hold.ts";
import type { View } from "../../model/view.ts";
import { createCalendar, findDueTime } from "../schedule/cron.ts";

const ACTOR = "backup-schedule";
/** These limit the time that one run takes on the main thread. */
const MAX_VMS_PER_RUN = 200;
const MAX_EXPIRED_PER_RUN = 1_000;

type Runner = (term: number, schedule: BackupSchedule) => Promise<void>;

export function createBackupRunner(store: Store, { clock, newId }: { clock: Clock; newId: () => string }): Runner {
  const retention = new RetentionQueue();
  store.subscribe(({ changedIds, view }) => {
    if (store.leadership().leading) retention.noteChanges(view, changedIds);
  });

  /** The applier refuses a run unless `lastRunMs` is current, so a tick runs once even if two leaders see it. */
  const startRun = async (term: number, schedule: BackupSchedule, kind: RunKind): Promise<void> => {
    const run = { type: "backup-schedule.run", scheduleId: schedule.id, kind, lastRunMs: schedule.lastRuns?.[kind] ?? null } as const;
    await store.propose(run, { actor: ACTOR, term });
  };

  const queueBatch = async (term: number, schedule: BackupSchedule, cursor: string): Promise<void> => {
    const vms = listScheduledVms(store.view(), schedule).filter(({ id }) => id > cursor);
    const backups = vms.slice(0, MAX_BATCH).map(({ id }) => ({ vmId: id, backupId: toBackupId(newId()) }));
    const batch = { type: "backup-schedule.queue", scheduleId: schedule.id, cursor, backups, isLast: vms.length <= MAX_BATCH } as const;
    await store.propose(batch, { actor: ACTOR, term });
  };

  return async (term, schedule) => {
    const nowMs = clock.wallMs();
    for (const kind of RUN_KINDS) {
      const isQueuing = kind === "backup" && schedule.cursor !== undefined;
      if (!isQueuing && (findDueTime(schedule, kind, nowMs) ?? Infinity) <= nowMs) await startRun(term, schedule, kind);
    }
    const current = store.view().backupSchedules.get(schedule.id);
    if (current?.cursor !== undefined) await queueBatch(term, current, current.cursor);
    const backupIds = retention.takeExpired(store.view(), schedule, { term, nowMs });
    const expire = { type: "backup-schedule.expire", scheduleId: schedule.id, revision: schedule.revision, backupIds } as const;
    if (backupIds.length > 0) await store.propose(expire, { actor: ACTOR, term });
  };
}

interface PendingVms {
  term: number;
  revision: number;
  vmIds: Set<string>;
}

/**
 * For each schedule, the VMs whose backups have changed since their retention was last applied. Whatever is missed, such as a backup that was in
 * use or locked, is caught up after the VM's next backup.
 */
class RetentionQueue {
  readonly #bySchedule = new Map<string, PendingVms>();

  noteChanges(view: View, changedIds: Iterable<string>): void {
    for (const id of changedIds) {
      if (!view.backupSchedules.has(id)) this.#bySchedule.delete(id);
      const backup = view.vmBackups.get(id);
      if (backup?.schedule === undefined) continue;
      const schedule = [...view.backupSchedules.values()].flatMap(listTiers).find((one) => isScheduledBy(backup, one));
      this.#bySchedule.get(schedule?.id ?? "")?.vmIds.add(backup.vmId);
    }
  }

  /** @param nowMs wall clock */
  takeExpired(view: View, schedule: BackupSchedule, { term, nowMs }: { term: number; nowMs: number }): string[] {
    const { id, revision, timeZone } = schedule;
    if (!mayDelete(view.cluster, "expired backups")) {
      // All VMs are looked at again when the hold has ended.
      this.#bySchedule.delete(id);
      return [];
    }
    let pending = this.#bySchedule.get(id);
    if (pending?.term !== term || pending.revision !== revision) {
      pending = { term, revision, vmIds: new Set(view.vmBackupsByVm.keys()) };
      this.#bySchedule.set(id, pending);
    }
    if (pending.vmIds.size === 0 || schedule.paused === true || !canJudge(view, schedule, nowMs)) return [];
    const toDay = createCalendar(timeZone);
    const uses = indexBackupUses(view);
    const isWaiting = (backup: VmBackup): boolean => backup.isOverdue === true && (uses.has(backup.id) || isLocked(backup, nowMs));
    const backupIds: string[] = [];
    for (const vmId of [...pending.vmIds].slice(0, MAX_VMS_PER_RUN)) {
      if (backupIds.length >= MAX_EXPIRED_PER_RUN) break;
      pending.vmIds.delete(vmId);
      const expired = listUnwanted(view, schedule, toDay, vmId).filter((backup) => !isWaiting(backup));
      backupIds.push(...expired.map((backup) => backup.id));
    }
    return backupIds;
  }
}

/** False while the store cannot be seen, and after a jump of the clock that the next tick of the trash clock will turn into a hold. */
function canJudge(view: View, { storeId }: BackupSchedule, nowMs: number): boolean {
  const store = view.backupStores.get(storeId);
  const tickedAtMs = view.trashClock.get("self")?.wallMs ?? nowMs;
  return store !== undefined && listStoreNodes(view, store).length > 0 && Math.abs(nowMs - tickedAtMs) <= MAX_CLOCK_ERROR_MS;
}

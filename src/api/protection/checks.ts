/** Checks what a VM would survive, and finds what closes each gap (docs/how-to/protection.md). What is not known to work is a gap. */
import { DAY_MS } from "../../base/units.ts";
import type { VmVerdict } from "../../controllers/ha/verdict.ts";
import { listPastTicks } from "../../controllers/schedule/cron.ts";
import { getBackupTimes, isIntact, listVmBackups, type VmBackup } from "../../model/backup/backup.ts";
import { type BackupSchedule, canBackUp, listScheduledVms } from "../../model/backup/schedule.ts";
import { listStoreNodes } from "../../model/backup/store.ts";
import { countHosts } from "../../model/ceph/capacity.ts";
import { isExempt, listOverdueVms } from "../../model/health/backups.ts";
import { remedy, type Remedy, SCHEDULE_ALL_VMS, sharedStorageRemedies } from "../../model/health/remedy.ts";
import { formatText } from "../../model/messages/format.ts";
import type { Aspect } from "../../model/protection/aspects.ts";
import { checkReplicable } from "../../model/replica/replica.ts";
import { sortedRows } from "../../model/resource.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { isOmittedDisk } from "../../model/volume/own-disk.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { createScopedHaEvaluator } from "../messages/ha-verdicts.ts";
import { canTakeOver } from "../../model/volume/disk-move.ts";

/** After this, a restore test says little about what the guest has become. */
const MAX_TEST_AGE_DAYS = 90;
/** How long a new backup may take to reach the second store. */
const MAX_COPY_DELAY_MS = DAY_MS;

/** As `ProtectionCheck` in proto/. */
export interface Check {
  state: "ok" | "warning" | "error" | "skipped";
  label?: string;
  atMs?: number;
  reason?: string;
  detail?: string;
  remedies?: Remedy[];
}

interface Subject {
  /** What the caller may see. Remedies name nothing else. */
  view: View;
  nowMs: number;
  vm: Vm;
  name: string;
  /** Its intact backups, newest first. */
  backups: VmBackup[];
  /** The enabled schedules that apply to it. */
  schedules: BackupSchedule[];
  isOverdue: boolean;
  /** Those of `backups` whose stores can be read. */
  readable: VmBackup[];
  /** The last scheduled time whose backup should have been copied by now. */
  copyDueMs: number;
}

const skipped = (label: string, reason: string): Check => ({ state: "skipped", label, reason });
const warning = (label: string, reason: string, ...remedies: Remedy[]): Check => ({ state: "warning", label, reason, remedies });
const error = (...parts: Parameters<typeof warning>): Check => ({ ...warning(...parts), state: "error" });

/** Returns a function that checks the VMs of this view. */
export function createProtectionChecker(view: View, nowMs: number): (vm: Vm) => Record<Aspect, Check> {
  const judge = createScopedHaEvaluator(view);
  // Tenants do not see the schedules that back up their VMs.
  const enabled = sortedRows(unfiltered(view).backupSchedules).filter(({ paused }) => paused !== true);
  const members = new Map(enabled.map((schedule) => [schedule, new Set(listScheduledVms(view, schedule))]));
  const overdue = new Set(enabled.flatMap((schedule) => listOverdueVms(view, schedule, nowMs, listPastTicks)));
  const copyTicks = new Map(enabled.map((one) => [one, listPastTicks(one.crons.backup, one.timeZone, nowMs - MAX_COPY_DELAY_MS, 1)]));
  const stores = sortedRows(unfiltered(view).backupStores).filter(
    (one) => one.failure?.action !== "scan-backups" && listStoreNodes(unfiltered(view), one).length > 0,
  );
  return (vm) => {
    const backups = listVmBackups(view, vm.id).filter(isIntact);
    const schedules = enabled.filter((schedule) => members.get(schedule)!.has(vm));
    const readable = backups.filter(({ storeId }) => stores.some(({ id }) => id === storeId));
    const copyDueMs = Math.max(0, ...schedules.flatMap((schedule) => copyTicks.get(schedule)!));
    const subject = { view, nowMs, vm, name: vm.definition.name, backups, schedules, isOverdue: overdue.has(vm), readable, copyDueMs };
    const backup = { ...checkBackup(subject), atMs: backups[0]?.atMs ?? 0 };
    const withoutBackup = backup.state === "skipped" || backups.length === 0 ? skipped("", "") : null;
    return {
      failover: checkFailover(subject, judge(vm)),
      backup,
      test: withoutBackup ?? checkRestoreTest(subject),
      copy: withoutBackup ?? checkCopy(subject),
      disks: checkDisks(subject),
    };
  };
}

function checkFailover({ view, vm, name }: Subject, { code, reason }: VmVerdict): Check {
  const gap = (...remedies: Remedy[]): Check => ({ ...warning("no", "it would not restart on another node", ...remedies), detail: reason });
  const addNode = remedy("token create", []);
  switch (code) {
    case "protected":
      return { state: "ok", label: "yes", detail: reason };
    case "not-running":
      return skipped("not running", reason);
    case "ha-off":
      if (vm.instance !== undefined) return skipped("in a cloud", reason);
      return (vm.nextDefinition ?? vm.definition).ha.enabled === false ? skipped("HA is off", reason) : gap(remedy("vm stop", [name]));
    case "local-disk": {
      if (countHosts(view) < 2) return gap(addNode);
      const replicate = checkReplicable(view, vm.definition) === null ? [remedy("vm set", [name], { "max-loss": "5m" })] : [];
      return gap(...sharedStorageRemedies(view, [name]), ...replicate);
    }
    case "quorum":
    case "placement":
      return gap(addNode);
    case "unproven":
      return { ...warning("unknown", "it may not restart on another node", addNode), detail: reason };
    // The hosts need attention, or only time helps.
    case "replica":
    case "image":
    case "storage":
    case "no-proof":
    case "locked":
    case "unreachable":
      return gap();
  }
}

function checkBackup(subject: Subject): Check {
  const { view, vm, name, backups, schedules, isOverdue } = subject;
  if (isExempt(vm)) return skipped("not needed", "it has the label backup=none");
  if (vm.instance !== undefined) return warning("none", "roost cannot back up a VM in a cloud");
  if (!canBackUp(vm))
    return vm.definition.disks.some(isOmittedDisk)
      ? error("none", "it has no disk that can be backed up", ...listTakeOvers(subject))
      : skipped("no data", "it has no disks with data yet");
  const backUp = remedy("backup create", [name]);
  const schedule = schedules.length === 0 ? [chooseSchedule(subject)] : [];
  const remedies = view.backupStores.size === 0 ? [remedy("backup store create", [])] : [...schedule, backUp];
  const newestMs = backups[0]?.atMs ?? 0;
  const failure = Object.values(view.vmBackupStatus.get(vm.id)?.failures ?? {}).find(({ atMs }) => atMs >= newestMs);
  if (failure !== undefined) return { ...error("failed", "its last backup failed", ...remedies), detail: formatText(failure.message) };
  if (listVmBackups(view, vm.id).some(({ damaged, atMs }) => damaged !== undefined && atMs > newestMs))
    return error("damaged", "its newest backup is damaged", ...remedies);
  if (backups.length === 0) return error("none", "it has no backup", ...remedies);
  if (subject.readable[0]?.atMs !== newestMs) return error("unreachable", "the store of its newest backup cannot be read");
  if (isOverdue) return error("overdue", "it has missed a scheduled backup", ...remedies);
  return schedules.length === 0 ? warning("no schedule", "no schedule backs it up", ...schedule) : { state: "ok" };
}

/** Prefers an existing schedule to a new one. */
function chooseSchedule({ view, vm, name }: Subject): Remedy {
  const schedules = sortedRows(view.backupSchedules);
  const disabled = schedules.find((schedule) => listScheduledVms({ vms: new Map([[vm.id, vm]]) }, schedule).length > 0);
  if (disabled !== undefined) return remedy("backup schedule enable", [disabled.name]);
  const other = schedules.find(({ paused }) => paused !== true);
  return other === undefined ? SCHEDULE_ALL_VMS : remedy("backup schedule set", [other.name], { "add-vms": name });
}

function checkRestoreTest({ view, nowMs, vm, name }: Subject): Check {
  const atMs = getBackupTimes(view, vm.id).provenAtMs ?? 0;
  const test = remedy("backup test", [name]);
  const failed = view.vmBackupStatus.get(vm.id)?.failedTest;
  if (failed !== undefined) return { ...error("failed", "its last restore test failed", test), atMs, detail: formatText(failed.message) };
  if (atMs === 0) return warning("never", "no restore has been tested", test);
  if (nowMs - atMs <= MAX_TEST_AGE_DAYS * DAY_MS) return { state: "ok", atMs };
  return { ...warning("outdated", `no restore has been tested for ${MAX_TEST_AGE_DAYS} days`, test), atMs };
}

function checkCopy({ view, nowMs, backups, readable, copyDueMs, schedules: [schedule] }: Subject): Check {
  const atMs = readable.find(({ storeId }) => storeId !== readable[0]!.storeId)?.atMs ?? 0;
  if (atMs === 0 && readable.length < backups.length) return warning("unreachable", "a store with its backups cannot be read");
  const second =
    view.backupStores.get(schedule?.copy?.storeId ?? "") ??
    sortedRows(view.backupStores).find(({ id }) => id !== (schedule ?? backups[0]!).storeId);
  const canSchedule = schedule !== undefined && schedule.copy === undefined && view.backupSchedules.has(schedule.id);
  const fix =
    second === undefined
      ? remedy("backup store create", [])
      : canSchedule
        ? remedy("backup schedule set", [schedule.name], { "copy-to": second.name, "copy-keep-daily": "30" })
        : remedy("backup copy", [backups[0]!.id], { store: second.name });
  if (atMs === 0) return warning("none", "all its backups are in one store", fix);
  // Retention may have deleted the backups that were never copied, so the schedule counts too.
  const isBehind = backups.some((backup) => backup.atMs > atMs && (atMs < copyDueMs || nowMs - backup.atMs > MAX_COPY_DELAY_MS));
  return isBehind ? { ...warning("behind", "its newer backups are in only one store", fix), atMs } : { state: "ok", atMs };
}

function checkDisks(subject: Subject): Check {
  const { vm } = subject;
  const targets = vm.definition.disks
    .filter(isOmittedDisk)
    .map(({ target }) => target)
    .join(", ");
  if (targets === "") return { state: "ok", label: "none" };
  const reason = `backups leave out ${targets}, which it uses in place`;
  return isExempt(vm) ? skipped(targets, reason) : error(targets, reason, ...listTakeOvers(subject));
}

/** At most one, because a VM has one move at a time. */
function listTakeOvers({ view, vm, name }: Subject): Remedy[] {
  const disk = vm.definition.disks.find((one) => canTakeOver(view, one));
  return disk === undefined ? [] : [remedy("vm move-disks", [name], { disk: disk.target, pool: disk.pool })];
}

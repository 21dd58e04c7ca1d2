/** Findings about VM backups. Each covers all affected VMs, so that a failed store raises one alert and not thousands. */
import { formatCount, formatList } from "../../base/text/words.ts";
import { DAY_MS, formatDuration, HOUR_MS } from "../../base/units.ts";
import { compareBackups, isIntact, listStoredBackups, listVmBackups, MAX_CLOCK_SKEW_MS, type VmBackup } from "../backup/backup.ts";
import { type BackupSchedule, canBackUp, isScheduledBy, createScheduledCheck, listScheduledVms } from "../backup/schedule.ts";
import { type BackupStoreRow, forecastFull, listStoreFailures, type StoreFailures } from "../backup/store.ts";
import { sortedRows } from "../resource.ts";
import { formatDaysLeft, listStoreProblems, NEVER_SHRINKS } from "../resources/backup-store.ts";
import { listLeftOutByDefault } from "../backup/contents.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { formatText } from "../messages/format.ts";
import { restoreFindings } from "./restores.ts";
import { type Finding, toScope, findingSubject } from "./finding.ts";
import type { Problem } from "./alert.ts";
import { listUnchecked, MAX_UNCHECKED_MS } from "../backup/scrub.ts";
import { formatBackupCommand } from "../backup/evidence.ts";
import { listSuggestions } from "../../base/text/suggestions.ts";

/** After this, a scheduled backup is overdue instead, and nobody is going to retry a manual one. */
const FAILURE_SHOWN_MS = 2 * DAY_MS;
const FULL_WARNING_MS = 14 * DAY_MS;

/** The last ticks of a cron expression before a time, newest first. It needs time zone data, which the model does not have. */
type ListPastTicks = (expression: string, timeZone: string, beforeMs: number, count: number) => number[];

/** @param nowMs wall clock */
export function backupFindings(view: View, nowMs: number, listPastTicks: ListPastTicks): Finding[] {
  if (view.backupStores.size === 0) return [];
  const stores = sortedRows(view.backupStores);
  const schedules = sortedRows(view.backupSchedules).filter(({ paused }) => paused !== true);
  const isScheduled = createScheduledCheck(schedules);
  // A day leaves time to set up a schedule for a new store or VM.
  const storeSinceMs = Math.min(...stores.map(({ createdAtMs }) => createdAtMs));
  const neglected = listVmsWithoutBackup(view).filter((vm) => !isScheduled(vm) && nowMs - Math.max(vm.createdAtMs, storeSinceMs) > DAY_MS);
  return [
    ...stores.flatMap((store) => damageFindings(view, store)),
    ...stores.flatMap((store) => missingFindings(view, store)),
    ...stores.flatMap((store) => futureFindings(view, store, nowMs)),
    ...stores.flatMap((store) => uncheckedFindings(view, store, nowMs)),
    ...storeFindings(view),
    ...stores.flatMap((store) => spaceFindings(store, nowMs)),
    ...stores.flatMap(versioningFindings),
    ...restoreFindings(view),
    ...stores.flatMap((store) => failureFindings(view, store, nowMs)),
    ...schedules.flatMap((schedule) => overdueFindings(view, schedule, nowMs, listPastTicks)),
    ...noBackupFindings(view, neglected),
    ...unscheduledFindings(view, nowMs),
    ...leftOutFindings(view),
  ];
}

export function isExempt({ definition }: Vm): boolean {
  return definition.backup === "off" || definition.labels["backup"] === "none";
}

/** A rollback or restore can remove the label that a schedule selects, and the VM's old backups then hide that it gets no new ones. */
function unscheduledFindings(view: View, nowMs: number): Finding[] {
  const schedules = [...view.backupSchedules.values()];
  const isScheduled = createScheduledCheck(schedules);
  const vms = [...view.vms.values()].filter((vm) => {
    if (isScheduled(vm) || !canBackUp(vm) || isExempt(vm)) return false;
    const [newest] = listVmBackups(view, vm.id);
    return newest !== undefined && nowMs - newest.atMs > DAY_MS && schedules.some((schedule) => isScheduledBy(newest, schedule));
  });
  if (vms.length === 0) return [];
  const what = `no backup schedule applies to ${formatVms(vms)} any longer`;
  const todo = `compare their labels with \`roost backup schedule list\`; if a VM needs no backup, ${suggestExemption(vms)}`;
  return [{ code: "backup-unscheduled", severity: "warning", where: "cluster", subject: "backups", what, do: todo, scope: toScope(vms) }];
}

/** Schedules skip these disks without an error. */
function leftOutFindings(view: View): Finding[] {
  const vms = [...view.vms.values()].filter((vm) => !vm.desired.deleted && !isExempt(vm) && listLeftOutByDefault(vm.definition).length > 0);
  const [first] = vms.map(({ definition }) => definition).toSorted((a, b) => (a.name < b.name ? -1 : 1));
  if (first === undefined) return [];
  const what = `backups leave out the shareable disks or host block devices of ${formatVms(vms)}`;
  const command = `roost vm set ${first.name} --set-disk ${listLeftOutByDefault(first)[0]!.target},backup=false`;
  const todo = `include each with \`backup: true\`, or confirm that it is left out, as in \`${command}\``;
  return [{ code: "backup-incomplete", severity: "warning", where: "cluster", subject: "backups", what, do: todo, scope: toScope(vms) }];
}

/** The VMs without a backup, while that is not a warning yet. It raises no alert, and does not affect the cluster's health. */
export function backupHints(view: View, findings: readonly Pick<Problem, "code">[]): Finding[] {
  return findings.some(({ code }) => code === "no-backup") ? [] : noBackupFindings(view, listVmsWithoutBackup(view));
}

function listVmsWithoutBackup(view: View): Vm[] {
  const hasBackup = ({ id }: Vm): boolean => [...(view.vmBackupsByVm.get(id) ?? [])].some((one) => isIntact(view.vmBackups.get(one)!));
  return [...view.vms.values()].filter((vm) => canBackUp(vm) && !isExempt(vm) && !hasBackup(vm));
}

function formatVms(vms: readonly Vm[]): string {
  const names = vms.map(({ definition }) => definition.name).toSorted();
  return names.length === 1 ? `VM ${names[0]}` : `${formatCount(names.length, "VM")} (${formatList(names)})`;
}

function suggestExemption(vms: readonly Vm[]): string {
  const [name] = vms.map(({ definition }) => definition.name).toSorted();
  return `say so with \`roost vm set ${name} --backup off\``;
}

function suggestFirstBackup(view: View, vms: readonly Vm[]): string {
  if (view.backupStores.size === 0) return "add a store with `roost backup store create`; see `roost docs backups`";
  const schedules = sortedRows(view.backupSchedules).filter(({ paused }) => paused !== true);
  const isScheduled = createScheduledCheck(schedules);
  const others = vms.filter((vm) => !isScheduled(vm));
  if (others.length > 0) {
    const which = others.length < vms.length ? ` for ${formatVms(others)}` : "";
    return `create a schedule${which} with \`roost backup schedule create\`; if a VM needs no backup, ${suggestExemption(others)}`;
  }
  const [first] = vms.toSorted((a, b) => (a.definition.name < b.definition.name ? -1 : 1));
  const schedule = schedules.find((one) => listScheduledVms(view, one).includes(first!))!;
  const command = formatBackupCommand(view, { id: first!.id, name: first!.definition.name }, schedule.storeId);
  return `wait for the next run of schedule ${schedule.name}, or back up now, as in \`${command}\``;
}

function noBackupFindings(view: View, vms: readonly Vm[]): Finding[] {
  if (vms.length === 0) return [];
  const todo = suggestFirstBackup(view, vms);
  return [
    {
      code: "no-backup",
      severity: "warning",
      where: "cluster",
      subject: "backups",
      what: `there is no backup of ${formatVms(vms)}`,
      do: todo,
      scope: toScope(vms),
    },
  ];
}

export function listOverdueVms(view: View, schedule: BackupSchedule, nowMs: number, listPastTicks: ListPastTicks): Vm[] {
  const { crons, timeZone, storeId, createdAtMs } = schedule;
  // A backup is overdue once the following tick is an hour old, or after a day at the latest.
  const [last = 0, previous = 0] = listPastTicks(crons.backup, timeZone, nowMs - HOUR_MS, 2);
  const dueMs = nowMs - last > DAY_MS ? last : previous;
  // A backup that a wrong clock has dated in the future says nothing about the last run.
  const isCurrent = (atMs: number): boolean => atMs >= dueMs && atMs <= nowMs + HOUR_MS;
  const isOverdue = (vm: Vm): boolean =>
    Math.max(createdAtMs, vm.createdAtMs) < dueMs &&
    !listVmBackups(view, vm.id).some((backup) => backup.storeId === storeId && isCurrent(backup.atMs));
  return listScheduledVms(view, schedule).filter(isOverdue);
}

function overdueFindings(view: View, schedule: BackupSchedule, nowMs: number, listPastTicks: ListPastTicks): Finding[] {
  const { name, copy } = schedule;
  const missed = listOverdueVms(view, schedule, nowMs, listPastTicks);
  const vms = missed.length > 0 || copy === undefined ? missed : listOverdueVms(view, { ...schedule, ...copy }, nowMs, listPastTicks);
  if (vms.length === 0) return [];
  const what = `${formatVms(vms)} missed a scheduled ${missed.length > 0 ? "backup" : "copy to the second store"}`;
  const todo = `see why with \`roost backup schedule runs ${name}\` or \`roost task list\`; if many backups are waiting, raise the setting \`backup.openSession\``;
  const scope = { ...toScope(vms), storeId: missed.length > 0 ? schedule.storeId : copy!.storeId };
  return [
    { code: "backup-overdue", severity: "warning", where: "cluster", ...findingSubject("backup-schedule", name), what, do: todo, scope },
  ];
}

function failureFindings(view: View, store: BackupStoreRow, nowMs: number): Finding[] {
  const failures = [...view.vmBackupStatus].flatMap(([vmId, { failures: byStore = {} }]) => {
    const vm = view.vms.get(vmId);
    const failure = byStore[store.id];
    // Only a later backup ends the finding, so it must be possible.
    if (vm === undefined || failure === undefined || !canBackUp(vm)) return [];
    return nowMs - failure.atMs < FAILURE_SHOWN_MS ? [{ ...failure, id: vmId, vm }] : [];
  });
  const [latest] = failures.toSorted(compareBackups);
  if (latest === undefined) return [];
  const what = `the last backup of ${formatVms([...new Set(failures.map(({ vm }) => vm))])} failed: ${formatText(latest.message)}`;
  // The hint may be to replace a disk, with which the VM has started since.
  const isOutdated = latest.vm.state === "running" && latest.vm.stateSinceMs > latest.atMs;
  const remedy = (!isOutdated && view.tasks.get(latest.taskId)?.error?.hint) || "fix the cause";
  const { name } = latest.vm.definition;
  const isUnplaced = latest.vm.claim === null && latest.vm.pendingReasons.length > 0;
  const first = isUnplaced ? `; a backup waits for its pending start, so make room for it or run \`roost vm stop ${name}\`` : "";
  const todo = `see \`roost task show ${latest.taskId}\`; ${formatText(remedy)}${first}; to back it up again, run \`roost backup create ${name} --store ${store.name}\``;
  const scope = toScope(failures);
  return [
    { code: "backup-failed", severity: "warning", where: "cluster", ...findingSubject("backup-store", store.name), what, do: todo, scope },
  ];
}

function spaceFindings(store: BackupStoreRow, nowMs: number): Finding[] {
  const leftMs = (forecastFull(store) ?? Infinity) - nowMs;
  if (leftMs > FULL_WARNING_MS) return [];
  const what = `at its recent rate, it will be full in ${formatDaysLeft(leftMs)}`;
  const todo = `add space, keep fewer backups, or purge those that \`roost backup list --trash\` shows; then run \`roost backup store scan ${store.name}\``;
  return [
    { code: "backup-store-filling", severity: "warning", where: "cluster", ...findingSubject("backup-store", store.name), what, do: todo },
  ];
}

function versioningFindings({ name, keepsDeletedData }: BackupStoreRow): Finding[] {
  if (keepsDeletedData !== true) return [];
  const { what } = NEVER_SHRINKS;
  const todo = `${NEVER_SHRINKS.todo}; then run \`roost backup store scan ${name}\``;
  return [
    { code: "backup-store-versioned", severity: "warning", where: "cluster", ...findingSubject("backup-store", name), what, do: todo },
  ];
}

/** Such as `2 backups of db, web`. */
function formatBackups(view: View, backups: readonly VmBackup[]): string {
  const names = new Set(backups.map(({ vmId, vmName }) => view.vms.get(vmId)?.definition.name ?? vmName));
  return `${formatCount(backups.length, "backup")} of ${formatList([...names].toSorted())}`;
}

/** A backup cannot be deleted while it is attached. */
function formatDeletion(view: View, { id }: VmBackup): string {
  const readers = [...view.vms.values()].filter(({ backupDisks = [] }) => backupDisks.some(({ backupId }) => backupId === id));
  const detach = readers.map(({ definition }) => `\`roost backup detach ${definition.name}\``).toSorted();
  return formatList([...detach, `\`roost backup delete ${id} --now\``]);
}

function damageFindings(view: View, store: BackupStoreRow): Finding[] {
  const damaged = [...view.vmBackups.values()].filter(
    (backup) => backup.storeId === store.id && backup.damaged !== undefined && backup.missing !== true,
  );
  if (damaged.length === 0) return [];
  const what = `${formatBackups(view, damaged)} cannot be restored in full`;
  const repair =
    "list them with `roost backup list --damaged`; roost repairs what a copy in another store or the VM itself still has; if a VM's newest backup stays damaged, back it up again";
  const todo = `${repair}; delete the backups that stay damaged, as in ${formatDeletion(view, damaged.toSorted(compareBackups).at(-1)!)}`;
  const scope = { vmIds: damaged.map(({ vmId }) => vmId) };
  return [
    { code: "backup-damaged", severity: "error", where: "cluster", ...findingSubject("backup-store", store.name), what, do: todo, scope },
  ];
}

function missingFindings(view: View, { id, name }: BackupStoreRow): Finding[] {
  const missing = listStoredBackups(view, id).filter((backup) => backup.missing === true);
  if (missing.length === 0) return [];
  const what = `it lacks ${formatBackups(view, missing)} that nobody has deleted, so garbage collection frees no space there`;
  const todo = `check the store's storage, and run \`roost backup store scan ${name}\`; if they are lost, give them up with \`roost backup delete --missing --store ${name}\``;
  const scope = { vmIds: missing.map(({ vmId }) => vmId) };
  return [{ code: "backup-missing", severity: "error", where: "cluster", ...findingSubject("backup-store", name), what, do: todo, scope }];
}

function uncheckedFindings(view: View, store: BackupStoreRow, nowMs: number): Finding[] {
  const unchecked = listUnchecked(view, store, nowMs);
  if (unchecked.length === 0) return [];
  const what = `the data of ${formatBackups(view, unchecked)} has not been checked for ${MAX_UNCHECKED_MS / DAY_MS} days`;
  const todo = `roost is catching up, unless \`roost backup store show ${store.name}\` reports a problem; to check all data now, run \`roost backup verify --all --store ${store.name}\``;
  const scope = { vmIds: unchecked.map(({ vmId }) => vmId) };
  return [
    {
      code: "backup-unchecked",
      severity: "warning",
      where: "cluster",
      ...findingSubject("backup-store", store.name),
      what,
      do: todo,
      scope,
    },
  ];
}

function futureFindings(view: View, store: BackupStoreRow, nowMs: number): Finding[] {
  const future = [...view.vmBackups.values()].filter(({ storeId, atMs }) => storeId === store.id && atMs > nowMs + MAX_CLOCK_SKEW_MS);
  const [latest] = future.toSorted((a, b) => b.atMs - a.atMs || compareBackups(a, b));
  if (latest === undefined) return [];
  const what = `a clock is or was wrong, because the dates of ${formatBackups(view, future)} are up to ${formatDuration(latest.atMs - nowMs)} ahead`;
  const todo = `check the clocks of all nodes; if they are right, back up the VMs again, then run \`roost backup delete ${latest.id}\``;
  const scope = { vmIds: future.map(({ vmId }) => vmId) };
  return [
    { code: "backup-future", severity: "warning", where: "cluster", ...findingSubject("backup-store", store.name), what, do: todo, scope },
  ];
}

/** A store's failure stands until the same kind of task succeeds. A scan clears that of a copy, which its schedule then repeats. */
const RETRY_COMMANDS: Readonly<Record<keyof StoreFailures, string>> = {
  read: "store scan",
  "scan-backups": "store scan",
  "copy-backups": "store scan",
  "record-names": "store scan",
  "collect-garbage": "store gc",
  "verify-backups": "verify --all --store",
  "scrub-backups": "verify --all --store",
};

function storeFindings(view: View): Finding[] {
  return sortedRows(view.backupStores).flatMap((store): Finding[] => {
    const what = listStoreProblems(view, store).join("; ");
    const failures = listStoreFailures(store);
    const retries = new Set(failures.length === 0 ? [RETRY_COMMANDS.read] : failures.map(({ action }) => RETRY_COMMANDS[action]));
    // A failure keeps its hint after the backups that it missed have come back.
    const isOutdated = (hint: string): boolean =>
      listSuggestions(hint).some(({ options }) => "missing" in options) &&
      !listStoredBackups(view, store.id).some(({ missing }) => missing);
    const causes = new Set(failures.map(({ hint }) => formatText(hint)).filter((hint) => hint !== "" && !isOutdated(hint)));
    const cause = [...causes].join("; ") || "make sure that every node can reach the store";
    const todo = `${cause}; then run ${[...retries].map((retry) => `\`roost backup ${retry} ${store.name}\``).join(" and ")}`;
    return what === ""
      ? []
      : [{ code: "backup-store", severity: "warning", where: "cluster", ...findingSubject("backup-store", store.name), what, do: todo }];
  });
}

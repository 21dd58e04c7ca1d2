/** Backup schedules. The leader evaluates their cron expressions (src/controllers/backup/schedules.ts). Pure. */
import { getVdcName } from "../access/vdc.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { isBackedUp } from "./contents.ts";
import type { VmBackup } from "./backup.ts";
import { reachesVdc } from "../vm/selector-reach.ts";

/** What a schedule can do periodically. */
export const RUN_KINDS = ["backup", "verify", "test"] as const;
export type RunKind = (typeof RUN_KINDS)[number];

/** How many backups of each VM to keep. All zero: keep every backup. */
export interface Retention {
  last: number;
  daily: number;
  weekly: number;
  monthly: number;
}

export interface BackupScheduleSpec {
  id: string;
  name: string;
  storeId: string;
  crons: { backup: string; verify?: string; test?: string };
  timeZone: string;
  vmIds: string[];
  /** It also applies to the VMs that have all these labels and, if one is given, are in this vdc. So `{ labels: {} }` matches every VM. */
  match?: { labels: Record<string, string>; vdc?: string };
  keep: Retention;
  /** A second store that gets a copy of each backup, and the retention there. */
  copy?: { storeId: string; keep: Retention };
  paused?: true;
}

export interface BackupSchedule extends BackupScheduleSpec {
  /** When each kind of run last began, by the leader's clock. */
  lastRuns?: Partial<Record<RunKind, number>>;
  /** Set while a run is queuing its backups in batches, in order of VM ids: the last VM that it has dealt with, or "" at first. */
  cursor?: string;
  /** The latest run of backups. */
  runId?: string;
  createdAtMs: number;
  revision: number;
}

/** The VMs that the schedule applies to, in order of their ids. VMs that have never been started have no disks to back up. */
export function listScheduledVms({ vms }: Pick<View, "vms">, schedule: BackupScheduleSpec): Vm[] {
  return [...vms.values()].filter(createVmFilter(schedule)).sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** Returns whether any of the schedules applies to a VM. */
export function createScheduledCheck(schedules: readonly BackupScheduleSpec[]): (vm: Vm) => boolean {
  const filters = schedules.map(createVmFilter);
  return (vm) => filters.some((applies) => applies(vm));
}

function createVmFilter({ vmIds, match }: BackupScheduleSpec): (vm: Vm) => boolean {
  const named = new Set(vmIds);
  const labels = Object.entries(match?.labels ?? {});
  const matches = ({ definition }: Vm): boolean =>
    match !== undefined &&
    reachesVdc("backupSchedules", { named: match.vdc === undefined ? undefined : [match.vdc] }, getVdcName(definition)) &&
    labels.every(([key, value]) => definition.labels[key] === value);
  return (vm) => canBackUp(vm) && vm.definition.backup !== "off" && (named.has(vm.id) || matches(vm));
}

export function warnLeftOutVms({ vms }: Pick<View, "vms">, { vmIds }: BackupScheduleSpec): string[] {
  return vmIds.flatMap((id) => {
    const { name, backup } = vms.get(id)?.definition ?? {};
    return backup === "off" ? `it skips ${name}, which has \`backup: off\`; to include it, run \`roost vm set ${name} --backup on\`` : [];
  });
}

export function canBackUp(vm: Vm): boolean {
  return hasLastingDisks(vm) && vm.definition.disks.some(isBackedUp);
}

/** False for a VM that has never had a node, is temporary, or is being deleted. */
export function hasLastingDisks({ desired, homeNodeId, restoreTest, isCanary }: Vm): boolean {
  return !desired.deleted && homeNodeId !== null && restoreTest === undefined && isCanary !== true;
}

/** True if the schedule's retention applies to the backup. */
export function isScheduledBy({ storeId, schedule, foreign }: VmBackup, by: BackupScheduleSpec): boolean {
  return foreign !== true && storeId === by.storeId && schedule === by.name;
}

/** The schedule as it applies to its own store, and to the store of its copies. */
export function listTiers(schedule: BackupScheduleSpec): BackupScheduleSpec[] {
  return schedule.copy === undefined ? [schedule] : [schedule, { ...schedule, ...schedule.copy }];
}

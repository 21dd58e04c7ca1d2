/**
 * Settings that are valid each by itself, but together must run into a limit. The doctor reports them, and so does the change that brings them
 * together (controllers/protection/losses.ts). Each calculation is a lower bound, so that none is a false alarm. Pure.
 */
import { formatCount, formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type { View } from "../view.ts";
import { type Finding, findingSubject, toScope } from "./finding.ts";
import type { Vm } from "../vm/vm.ts";
import { selectScheduledVms, listRetainedSnapshots, findScheduledService, type ScheduleSpec, type Schedule } from "../schedule/schedule.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { SNAPSHOT_LIMITS } from "../snapshot/snapshot.ts";
import { getVdcName, ZERO_USAGE, listExceededQuotas } from "../access/vdc.ts";
import { sumDiskBytes, countAddresses } from "../service/replacement.ts";
import { countCpus } from "../vm/cpu-share.ts";
import { listTiers, listScheduledVms } from "../backup/schedule.ts";
import { isBackedUp } from "../backup/contents.ts";
import { findRole } from "../service/service.ts";

export interface LimitAhead {
  /** Stays the same while only the amounts change. */
  key: string;
  /** The VMs that will be affected. */
  vms: Vm[];
  /** Follows "will". */
  effect: string;
  /** The settings and the limit. */
  cause: string;
  todo: string;
  /** Absent: the cluster. */
  about?: { kind: "vm" | "vdc" | "service"; name: string };
}

const NO_SNAPSHOTS = "stop getting scheduled snapshots";
const LOWER_KEEP = "keep fewer with `roost schedule set NAME --keep COUNT`";

export function listLimitsAhead(view: View): LimitAhead[] {
  const plans = planSnapshots(view);
  return [
    ...plans.flatMap(checkVmSnapshots),
    ...checkClusterSnapshots(view, plans),
    ...checkDiskQuotas(view, plans),
    ...checkBackupQuotas(view),
    ...checkScheduledScaling(view),
  ];
}

export function limitFindings(view: View): Finding[] {
  return listLimitsAhead(view).map(({ key, vms, effect, cause, todo, about }) => ({
    code: "limit-ahead",
    severity: "warning",
    where: "cluster",
    ...(about && findingSubject(about.kind, about.name)),
    subject: key,
    what: `${formatList(vms.map(({ definition }) => definition.name).toSorted())} will ${effect}: ${cause}`,
    do: todo,
    scope: toScope(vms),
  }));
}

interface SnapshotPlan {
  vm: Vm;
  schedules: string[];
  /** Its snapshots that count toward the limits. */
  present: number;
  /** How many more it has once each schedule keeps as many as it may. */
  toCome: number;
}

function planSnapshots(view: View): SnapshotPlan[] {
  const schedules = [...view.schedules.values()].filter(({ action, cron, paused }) => action === "snapshot" && cron !== "" && !paused);
  if (schedules.length === 0) return [];
  const selectors = schedules.map((schedule) => ({ schedule, selects: selectScheduledVms(view, schedule) }));
  const counted = [...view.snapshots.values()].filter(({ kind, inTrash }) => kind === "vm" && inTrash !== true);
  const bySource = Map.groupBy(counted, ({ source }) => source.id);
  return [...view.vms.values()].flatMap((vm) => {
    const own = selectors.flatMap(({ schedule, selects }) => (selects(vm) ? schedule : []));
    if (own.length === 0 || !vm.definition.disks.some(isOwnDisk)) return [];
    const snapshots = bySource.get(vm.id) ?? [];
    const toCome = own.reduce((sum, schedule) => sum + schedule.keep - listRetainedSnapshots(schedule, snapshots).length, 0);
    const present = snapshots.filter(({ state }) => state === "ready").length;
    return { vm, schedules: own.map(({ name }) => name).toSorted(), present, toCome };
  });
}

/** A schedule creates its next snapshot before it deletes its oldest, so one must stay free. */
function checkVmSnapshots({ vm, schedules, present, toCome }: SnapshotPlan): LimitAhead[] {
  if (present + toCome < SNAPSHOT_LIMITS.perSource) return [];
  const { name } = vm.definition;
  const cause = `with ${schedules.length === 1 ? "schedule" : "schedules"} ${formatList(schedules)}, a VM would keep ${present + toCome} snapshots, but at most ${SNAPSHOT_LIMITS.perSource - 1} leave space for the next`;
  const todo = `${LOWER_KEEP}, or delete some with \`roost snapshot delete\``;
  return [{ key: `snapshots of VM ${name}`, vms: [vm], effect: NO_SNAPSHOTS, cause, todo, about: { kind: "vm", name } }];
}

/** The reason if the schedule would take a VM over its limit of snapshots, or further over it. */
export function checkSnapshotLimit(view: View, schedule: ScheduleSpec): string | null {
  const count = ({ present, toCome }: SnapshotPlan): number => present + toCome;
  const before = new Map(planSnapshots(view).map((plan) => [plan.vm.id, count(plan)]));
  const others = [...view.schedules].filter(([, { id }]) => id !== schedule.id);
  const schedules = new Map([...others, [schedule.id, schedule as Schedule]]);
  const grown = planSnapshots({ ...view, schedules }).filter((plan) => count(plan) > (before.get(plan.vm.id) ?? 0));
  const [limit] = grown.flatMap(checkVmSnapshots);
  return limit === undefined ? null : `VM ${limit.about!.name} would ${limit.effect}: ${limit.cause}`;
}

function checkClusterSnapshots(view: View, plans: readonly SnapshotPlan[]): LimitAhead[] {
  if (plans.length === 0) return [];
  const present = [...view.snapshots.values()].filter(({ expiredAtMs }) => expiredAtMs === undefined).length;
  const total = plans.reduce((sum, { toCome }) => sum + toCome, present);
  if (total < SNAPSHOT_LIMITS.total) return [];
  const cause = `the cluster's schedules would keep more than its limit of ${SNAPSHOT_LIMITS.total} snapshots and templates`;
  return [{ key: "snapshots of the cluster", vms: plans.map(({ vm }) => vm), effect: NO_SNAPSHOTS, cause, todo: LOWER_KEEP }];
}

/** Snapshots count in full. A schedule purges expired ones to make space, so those are left out. */
function checkDiskQuotas(view: View, plans: readonly SnapshotPlan[]): LimitAhead[] {
  return [...Map.groupBy(plans, ({ vm }) => getVdcName(vm.definition))].flatMap(([name, own]): LimitAhead[] => {
    const quota = view.vdcs.get(name)?.quota.diskBytes;
    if (quota === undefined) return [];
    const sizes = own.map(({ vm }) =>
      sumDiskBytes(view, { ...vm.definition, disks: vm.definition.disks.filter(({ type }) => type !== "swap") }),
    );
    const trashed = [...view.snapshots.values()]
      .filter(({ vdc, inTrash }) => vdc === name && inTrash === true)
      .flatMap(({ disks }) => disks);
    const used = trashed.reduce((sum, { volumeId }) => sum - (view.volumes.get(volumeId)?.sizeBytes ?? 0), view.vdcUsage(name).diskBytes);
    const needed = own.reduce((sum, { toCome }, i) => sum + toCome * sizes[i]!, used) + Math.max(...sizes);
    if (needed <= quota) return [];
    const cause = `with the snapshots that its schedules keep, vdc ${name} needs ${formatBytes(needed)}, but its disk quota is ${formatBytes(quota)}`;
    const todo = `${LOWER_KEEP}, or ask an admin to run \`roost vdc set ${name} --max-disk SIZE\``;
    return [
      { key: `disk quota of vdc ${name}`, vms: own.map(({ vm }) => vm), effect: NO_SNAPSHOTS, cause, todo, about: { kind: "vdc", name } },
    ];
  });
}

/** The rules of one retention overlap, so only the largest is certain. Without a rule, every backup is kept. */
function checkBackupQuotas(view: View): LimitAhead[] {
  const limited = [...view.vdcs.values()].filter(({ quota }) => quota.backupBytes !== undefined);
  if (limited.length === 0) return [];
  const kept = [...view.backupSchedules.values()].flatMap((schedule) => {
    const counts = listTiers(schedule).map(({ keep }) => Math.max(keep.last, keep.daily, keep.weekly, keep.monthly) || Infinity);
    const count = counts.reduce((sum, one) => sum + one);
    return schedule.paused === true ? [] : listScheduledVms(view, schedule).map((vm) => ({ vm, count }));
  });
  const byVdc = Map.groupBy(kept, ({ vm }) => getVdcName(vm.definition));
  return limited.flatMap(({ name, quota }): LimitAhead[] => {
    const own = byVdc.get(name) ?? [];
    const sizeOf = ({ definition }: Vm): number => sumDiskBytes(view, { ...definition, disks: definition.disks.filter(isBackedUp) });
    const needed = own.reduce((sum, { vm, count }) => sum + (count * sizeOf(vm) || 0), 0);
    if (needed <= quota.backupBytes!) return [];
    const amount =
      needed === Infinity
        ? `a schedule keeps every backup of vdc ${name}`
        : `its schedules keep ${formatBytes(needed)} of backups for vdc ${name}`;
    const cause = `${amount}, but its backup quota is ${formatBytes(quota.backupBytes!)}`;
    const todo = `ask an admin to keep fewer with \`roost backup schedule set NAME\`, or to raise the quota with \`roost vdc set ${name}\``;
    const vms = [...new Set(own.map(({ vm }) => vm))];
    return [
      { key: `backup quota of vdc ${name}`, vms, effect: "stop getting scheduled backups", cause, todo, about: { kind: "vdc", name } },
    ];
  });
}

function checkScheduledScaling(view: View): LimitAhead[] {
  return [...view.schedules.values()].flatMap((schedule): LimitAhead[] => {
    const service = schedule.action === "scale" && !schedule.paused ? findScheduledService(view, schedule) : undefined;
    const role = service && findRole(service, schedule.role);
    const vdc = view.vdcs.get(schedule.vdc);
    if (service === undefined || role === undefined || vdc === undefined) return [];
    const { definition } = role;
    const vms = [...view.vms.values()].filter(({ member }) => member?.serviceId === service.id && member.role === role.name);
    const added = schedule.count - vms.length;
    const more = {
      ...ZERO_USAGE,
      vms: added,
      cpus: added * countCpus(definition),
      memoryMib: added * definition.memoryMib,
      ips: added * countAddresses(definition),
      diskBytes: added * sumDiskBytes(view, definition),
    };
    const over = listExceededQuotas(vdc.quota, more, view.vdcUsage(vdc.name));
    if (over.length === 0 || vms.length === 0) return [];
    const cause = `schedule ${schedule.name} asks for ${formatCount(schedule.count, "member")}, which exceeds the quota of vdc ${vdc.name} (${over.join("; ")})`;
    const todo = `ask for fewer with \`roost schedule set ${schedule.name} --count COUNT\`, or ask an admin to raise the quota with \`roost vdc set ${vdc.name}\``;
    return [
      {
        key: `scaling by schedule ${schedule.name}`,
        vms,
        effect: "not be scaled as scheduled",
        cause,
        todo,
        about: { kind: "service", name: service.name },
      },
    ];
  });
}

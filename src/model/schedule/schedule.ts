/** Scheduled actions (docs/design/tasks.md). The leader evaluates their times (src/controllers/schedule/controller.ts). Pure. */
import { HOUR_MS } from "../../base/units.ts";
import { type Finding, findingSubject } from "../health/finding.ts";
import { hasRole } from "../access/rbac.ts";
import { findUserByName, isRoot } from "../access/user.ts";
import { getVdcName } from "../access/vdc.ts";
import { hasLastingDisks } from "../backup/schedule.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { sortedRows } from "../resource.ts";
import type { Service } from "../service/service.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { describeRunError } from "./run.ts";
import type { Snapshot } from "../snapshot/snapshot.ts";
import { isInHypervisor, isStoppedInCloud } from "../cloud/cloud.ts";
import { reachesVdc } from "../vm/selector-reach.ts";
import { getGuest } from "../vm/guest.ts";

export const SCHEDULE_ACTIONS = ["start", "stop", "snapshot", "scale"] as const;
export type ScheduleAction = (typeof SCHEDULE_ACTIONS)[number];

/** A late snapshot does no harm, but a late shutdown interrupts the people who have come back to work. */
const DEFAULT_MAX_DELAY_MS: Record<ScheduleAction, number> = { start: HOUR_MS, stop: HOUR_MS / 4, snapshot: 24 * HOUR_MS, scale: HOUR_MS };
const FAILURE_SHOWN_MS = 48 * HOUR_MS;

export interface ScheduleSpec {
  id: string;
  name: string;
  /** It acts only on the VMs and services of this vdc. */
  vdc: string;
  /** The user who created it or last changed it. It acts on their authority. */
  author?: string;
  action: ScheduleAction;
  /** Exactly one of `cron` and `at` is not empty. */
  cron: string;
  /** A local time, for a single run: `2027-01-31T18:00:00`. */
  at: string;
  timeZone: string;
  /** When its times were last changed or it was resumed. Earlier ticks are neither run nor missed. */
  armedAtMs: number;
  vmIds: string[];
  /** Empty: no VM is selected by its labels. */
  labels: Record<string, string>;
  /** A name, so that the schedule also applies to a service that is created again. */
  service: string;
  role: string;
  count: number;
  /** For `scale`: how long the autoscaler keeps at least `count` members. */
  holdMs: number;
  /** For `snapshot`: how many of its snapshots each VM keeps. */
  keep: number;
  /** 0: the action's default. */
  maxDelayMs: number;
  paused: boolean;
}

export interface Schedule extends ScheduleSpec {
  lastRun?: RunPosition;
  heldUntilMs?: number;
  revision: number;
}

export interface RunPosition {
  /** Of the `ScheduleRun` that has its results. */
  id: string;
  /** When it began, by the leader's clock. */
  atMs: number;
  /** The tick that it stands for. */
  dueMs: number;
  /** Set while it is in progress, in order of ids: the last VM or service that it has dealt with, or "" at first. */
  cursor?: string;
}

export function getMaxDelayMs({ action, maxDelayMs, holdMs }: ScheduleSpec): number {
  return maxDelayMs || holdMs || DEFAULT_MAX_DELAY_MS[action];
}

/** Its tasks, events and snapshots carry this. */
export function scheduleActor({ name }: Pick<ScheduleSpec, "name">): string {
  return `schedule:${name}`;
}

/** Why the schedule may no longer act; null if it may. */
export function checkAuthor(view: View, { author, vdc }: ScheduleSpec): string | null {
  if (author === undefined || isRoot(author) || view.users.size === 0) return null;
  if (hasRole(findUserByName(view, author)?.grants ?? {}, "operator", vdc)) return null;
  return `it was last changed by ${author}, who is no longer an operator in vdc ${vdc}`;
}

export function findScheduledService(view: Pick<View, "services">, { service, vdc }: ScheduleSpec): Service | undefined {
  return [...view.services.values()].find((row) => row.name === service && row.vdc === vdc && row.power !== "deleted");
}

/** True if it acts on a service as a whole, and not on each of its members. */
export function actsOnService({ service, action }: ScheduleSpec): boolean {
  return service !== "" && action !== "snapshot";
}

/** Returns a test of whether the schedule applies to a VM. */
export function selectScheduledVms(view: Pick<View, "services">, schedule: ScheduleSpec): (vm: Vm) => boolean {
  const named = new Set(schedule.vmIds);
  const labels = Object.entries(schedule.labels);
  const service = findScheduledService(view, schedule);
  return ({ id, definition, desired, member, restoreTest }) =>
    reachesVdc("schedules", { own: [schedule.vdc] }, getVdcName(definition)) &&
    !desired.deleted &&
    restoreTest === undefined &&
    ((service !== undefined && member?.serviceId === service.id) ||
      // A service would start its member again, so only a snapshot applies to a single one.
      ((member === undefined || schedule.action === "snapshot") &&
        (named.has(id) || (labels.length > 0 && labels.every(([key, value]) => definition.labels[key] === value)))));
}

/** True if one undoes the other on a VM or service that both apply to. A hold only sets a minimum. */
export function areOpposed(a: ScheduleSpec, b: ScheduleSpec): boolean {
  if (a.action === "scale") return b.action === "scale" && a.role === b.role && a.count !== b.count && a.holdMs + b.holdMs === 0;
  return (a.action === "start" && b.action === "stop") || (a.action === "stop" && b.action === "start");
}

export function isScheduleTarget(view: Pick<View, "services" | "vms">, schedule: ScheduleSpec, targetId: string): boolean {
  if (actsOnService(schedule)) return findScheduledService(view, schedule)?.id === targetId;
  const vm = view.vms.get(targetId);
  return vm !== undefined && selectScheduledVms(view, schedule)(vm);
}

/** The VMs for which a run has something to do, in order of their ids. */
export function listDueVms(view: View, schedule: ScheduleSpec): Vm[] {
  const { action } = schedule;
  // A VM in a public cloud has no snapshots. The run reports that only if the schedule names the VM.
  const hasDisks = (vm: Vm): boolean =>
    (hasLastingDisks(vm) && vm.definition.disks.some((disk) => isOwnDisk(disk) && disk.type !== "swap")) ||
    (vm.instance?.id !== undefined && (isInHypervisor(view, vm) || schedule.vmIds.includes(vm.id)));
  const isDue = (vm: Vm): boolean => (action === "snapshot" ? hasDisks(vm) : !isSettledAs(vm, action === "start" ? "on" : "off"));
  const vms = [...view.vms.values()].filter(selectScheduledVms(view, schedule)).filter(isDue);
  return vms.toSorted((a, b) => (a.id < b.id ? -1 : 1));
}

/** False if the VM has another power state, or may get one without a further request. */
function isSettledAs(vm: Vm, power: "on" | "off"): boolean {
  if (vm.deferredPower !== undefined) return vm.deferredPower === power;
  if (vm.desired.power !== power) return false;
  if (power === "off") return !isStoppedInCloud(vm) && vm.reservedDefinition === undefined;
  return getGuest(vm).shutdownTimedOutAtMs === undefined && vm.memoryImage?.isComplete !== false;
}

/** Those of one VM's snapshots that the schedule's retention applies to, newest first. */
export function listRetainedSnapshots(schedule: ScheduleSpec, snapshots: readonly Snapshot[]): Snapshot[] {
  if (schedule.action !== "snapshot") return [];
  const isOwn = ({ createdBy, vdc, sequence }: Snapshot): boolean =>
    createdBy === scheduleActor(schedule) && vdc === schedule.vdc && sequence !== undefined;
  return snapshots.filter((row) => isOwn(row) && row.state === "ready").toSorted((a, b) => b.sequence! - a.sequence!);
}

/** Those of one VM's snapshots that expire once the schedule has created another. */
export function listDisplacedSnapshots(schedule: ScheduleSpec, snapshots: readonly Snapshot[]): Snapshot[] {
  return listRetainedSnapshots(schedule, snapshots).slice(schedule.keep - 1);
}

/** The highest count at which a schedule holds this role now. */
export function findScheduledFloor(
  view: Pick<View, "schedules" | "services">,
  serviceId: string,
  role: string,
  nowMs: number,
): { count: number; schedule: string } | null {
  const holds = [...view.schedules.values()].filter(
    (row) => !row.paused && row.role === role && nowMs < (row.heldUntilMs ?? 0) && findScheduledService(view, row)?.id === serviceId,
  );
  const [highest] = holds.toSorted((a, b) => b.count - a.count);
  return highest === undefined ? null : { count: highest.count, schedule: highest.name };
}

export function scheduleFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.schedules).flatMap((schedule): Finding | [] => {
    const { name, paused, lastRun } = schedule;
    if (paused) return [];
    const finding = { code: "schedule-failed", severity: "warning", where: "cluster", ...findingSubject("schedule", name) } as const;
    const refusal = checkAuthor(view, schedule);
    const takeOver = `to take it over, run \`roost schedule disable ${name}\`, and then \`roost schedule enable ${name}\``;
    if (refusal !== null) return { ...finding, what: refusal, do: takeOver };
    const what = describeRunError(view.scheduleRuns.get(lastRun?.id ?? ""));
    if (lastRun === undefined || what === "" || nowMs - lastRun.atMs > FAILURE_SHOWN_MS) return [];
    const todo = `see \`roost schedule runs ${name}\`; fix the cause, and if it cannot wait, run \`roost schedule run ${name}\``;
    return { ...finding, what, do: todo };
  });
}

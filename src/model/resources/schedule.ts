/** The resource kind `schedule`. The API validates its times (src/api/resource-hooks.ts). */
import { exhausted, type Violation } from "../../base/errors.ts";
import { flag, list, number, objectSchema, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { formatDurationExact, MINUTE_MS } from "../../base/units.ts";
import { msg } from "../messages/message.ts";
import type { Schedule__Output } from "../../gen/roost/v1/schedule.ts";
import { getVdcName } from "../access/vdc.ts";
import { formatSelector, VDC_FIELD } from "../resource-fields.ts";
import type { ResourceKind } from "../resource.ts";
import {
  findScheduledService,
  type Schedule,
  SCHEDULE_ACTIONS,
  type ScheduleAction,
  type ScheduleSpec,
  selectScheduledVms,
} from "../schedule/schedule.ts";
import { findRole } from "../service/service.ts";
import { SNAPSHOT_LIMITS } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import { validateLabels } from "../vm/validate.ts";
import { toLastRunFields } from "../schedule/run.ts";

const MAX_NAMED_VMS = 200;
const MAX_PER_VDC = 100;
const DEFAULT_KEEP = 7;

export const SCHEDULE: ResourceKind<Schedule, Schedule__Output, ScheduleSpec> = {
  name: "schedule",
  plural: "schedules",
  description: "Schedules start, shut down, snapshot or scale VMs and services, once or periodically.",
  table: { prefix: "56" },
  onRecovery: "keep",
  limit: 1_000,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator" },
  fields: {
    action: { type: "text", label: "Action", help: "what to do", choices: SCHEDULE_ACTIONS, required: true, immutable: true },
    cron: { type: "text", isCron: true, label: "Repeat", help: "when to run, as a cron expression", example: "0 19 * * mon-fri" },
    at: { type: "text", label: "Run once at", help: "date and time of a single run", example: "2027-01-31 18:00" },
    timeZone: {
      type: "text",
      picks: "time-zones",
      label: "Time zone",
      help: "time zone of the schedule",
      default: "UTC",
      example: "Europe/Berlin",
    },
    vms: { type: "list", picks: "vms", label: "VMs", help: "names of the VMs", example: "web1, web2", refersToVms: true },
    labels: {
      type: "labels",
      picks: "vm-labels",
      label: "Labels",
      help: "also select VMs that have all these labels",
      flag: "-l, --selector",
    },
    service: { type: "text", picks: "services", label: "Service", help: "service to act on, instead of VMs" },
    keep: { type: "integer", label: "Snapshots to keep", help: `for snapshot: how many each VM keeps; ${DEFAULT_KEEP} if not set` },
    role: { type: "text", picks: "roles", label: "Role", help: "for scale: role of the service" },
    count: { type: "integer", label: "Count", help: "for scale: number of members" },
    holdMs: { type: "duration", label: "Hold for", help: "for scale: how long the autoscaler keeps at least that many", example: "10h" },
    maxDelayMs: { type: "duration", label: "Maximum delay", help: "skip a run that is later than this; the default depends on the action" },
    enabled: { type: "boolean", label: "Enabled", help: "whether it runs", default: "true" },
    vdc: VDC_FIELD,
  },
  advancedFields: ["maxDelayMs", "enabled", "vdc"],
  questions: {
    Action: {
      "Start VMs": { sets: { action: "start" }, allows: ["vms", "labels"] },
      "Shut down VMs": { sets: { action: "stop" }, allows: ["vms", "labels"] },
      "Snapshot VMs": { sets: { action: "snapshot" }, allows: ["vms", "labels", "keep"] },
      "Start a service": { sets: { action: "start" }, needs: ["service"] },
      "Stop a service": { sets: { action: "stop" }, needs: ["service"] },
      "Snapshot a service": { sets: { action: "snapshot" }, needs: ["service"], allows: ["keep"] },
      "Scale a service": { sets: { action: "scale" }, needs: ["service", "role", "count"], allows: ["holdMs"] },
    },
    When: { Repeatedly: { needs: ["cron"] }, Once: { needs: ["at"] } },
  },
  columns: [
    { label: "Action", cell: formatAction },
    { label: "Applies to", cell: ({ service, vms, labels }) => (service === "" ? formatSelector(vms, labels) : `service ${service}`) },
    { label: "When", cell: ({ cron, at, timeZone }) => `${cron || at} (${timeZone})` },
    {
      label: "Last run",
      cell: ({ lastRunAtMs, lastResult }, time) => (lastResult === "" ? "never" : `${time.format(lastRunAtMs)}, ${lastResult}`),
    },
    {
      label: "Next run",
      cell: ({ enabled, nextRunAtMs }, time) => (enabled === false ? "disabled" : nextRunAtMs === 0 ? "never" : time.format(nextRunAtMs)),
    },
    { label: "VMs", cell: ({ vmCount }) => String(vmCount), numeric: true, wide: true },
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: ({ lastError }) => (lastError === "" ? [] : [["Problem", lastError]]),
  example: 'evening --action stop -l env=dev --cron "0 19 * * mon-fri" --time-zone Europe/Berlin',
  deleteWarning: "It will no longer run. Its snapshots will be kept until you delete them.",

  schema: objectSchema<ScheduleSpec>({
    id: text,
    name: text,
    vdc: text,
    author: optional(text),
    action: oneOf(...SCHEDULE_ACTIONS),
    cron: text,
    at: text,
    timeZone: text,
    armedAtMs: number,
    vmIds: list(text),
    labels: record(text),
    service: text,
    role: text,
    count: wholeNumber,
    holdMs: wholeNumber,
    keep: wholeNumber,
    maxDelayMs: wholeNumber,
    paused: flag,
  }),
  toSpec: ({ name, vdc, action, cron, at, timeZone, vms, labels, service, role, count, keep, holdMs, maxDelayMs, enabled }, context) => ({
    name,
    vdc,
    cron,
    at,
    labels,
    service,
    role,
    paused: enabled === false,
    id: context.before?.id ?? context.newId(),
    author: context.owner,
    action: action as ScheduleAction,
    timeZone: timeZone || "UTC",
    armedAtMs: context.before?.armedAtMs ?? 0,
    vmIds: [...new Set(vms.map((vm) => context.findVm(vm).id))].toSorted(),
    // -1 fails validation, so that a forgotten count does not scale a role to zero.
    count: count ?? (action === "scale" ? -1 : 0),
    keep: keep ?? (action === "snapshot" ? DEFAULT_KEEP : 0),
    holdMs: holdMs ?? 0,
    maxDelayMs: maxDelayMs ?? 0,
  }),
  toMessage(schedule, view) {
    const { id, name, vdc, action, cron, at, timeZone, labels, service, role, count, keep, holdMs, maxDelayMs, paused, lastRun } = schedule;
    return {
      id,
      name,
      vdc,
      action,
      cron,
      at,
      timeZone,
      labels,
      service,
      role,
      enabled: !paused,
      ...(action === "scale" && { count }),
      ...(keep > 0 && { keep }),
      ...(holdMs > 0 && { holdMs }),
      ...(maxDelayMs > 0 && { maxDelayMs }),
      vms: schedule.vmIds.flatMap((vmId) => view.vms.get(vmId)?.definition.name ?? []).toSorted(),
      vmCount: [...view.vms.values()].filter(selectScheduledVms(view, schedule)).length,
      ...toLastRunFields(view.scheduleRuns.get(lastRun?.id ?? "")),
      nextRunAtMs: 0,
      revision: schedule.revision,
    };
  },
  isAppliedLast: ({ service = "" }) => service !== "",
  warnings: ({ vmCount, service }) => (vmCount === 0 && service === "" ? ["no VM in its vdc matches this schedule yet"] : []),
  validate: (spec, view, before) => [...validateTargets(spec, view, before), ...validateOptions(spec, view)],
  checkConflicts({ vdc }, view, before) {
    if (before !== undefined || [...view.schedules.values()].filter((row) => row.vdc === vdc).length < MAX_PER_VDC) return;
    const reason = `schedule limit reached in vdc ${vdc} (${MAX_PER_VDC})`;
    throw exhausted("too-many-schedules", reason, "delete one with `roost schedule delete NAME`");
  },
  summarize: ({ action, cron, at, timeZone, paused }) =>
    paused ? msg("disabled") : msg("schedule", { action, when: cron || at, timeZone }),
};

function formatAction({ action, role, count, holdMs, keep }: Schedule__Output): string {
  if (action === "snapshot") return `snapshot, keep ${keep}`;
  return action === "scale" ? `scale ${role}=${count}${holdMs ? ` for ${formatDurationExact(holdMs)}` : ""}` : action;
}

function check(isValid: boolean, field: string, message: string): Violation[] {
  return isValid ? [] : [{ field, message }];
}

function validateTargets(spec: ScheduleSpec, view: View, before: Schedule | undefined): Violation[] {
  const { vdc, vmIds, labels, service, action } = spec;
  const hasVms = vmIds.length > 0 || Object.keys(labels).length > 0;
  const isOwn = (id: string): boolean => getVdcName(view.vms.get(id)?.definition ?? { vdc: "" }) === vdc;
  const member = vmIds.map((id) => view.vms.get(id)).find((vm) => action !== "snapshot" && vm?.member !== undefined && isOwn(vm.id));
  // A schedule whose VMs or service were deleted can still be disabled.
  const isFound = service === "" || service === before?.service || findScheduledService(view, spec) !== undefined;
  return [
    ...(action === "scale"
      ? check(service !== "", "service", "is required for the action scale")
      : check(hasVms || service !== "" || before !== undefined, "vms", "expected VM names, labels or a service")),
    ...check(!hasVms || service === "", "service", "cannot be combined with VM names or labels"),
    ...check(isFound, "service", `vdc ${vdc} has no service named ${JSON.stringify(service)}`),
    ...check(vmIds.length <= MAX_NAMED_VMS, "vms", `expected at most ${MAX_NAMED_VMS} VMs; use labels for more`),
    ...check(vmIds.every(isOwn), "vms", `expected VMs in vdc ${vdc}`),
    ...check(member === undefined, "vms", `${member?.definition.name} is a member of a service; schedule the whole service instead`),
    ...validateLabels(labels, "labels"),
  ];
}

function validateOptions(spec: ScheduleSpec, view: View): Violation[] {
  const { action, cron, at, keep, count, holdMs, maxDelayMs } = spec;
  // The new snapshot is created before the oldest is deleted.
  const maxKeep = SNAPSHOT_LIMITS.perSource - 1;
  return [
    ...check(SCHEDULE_ACTIONS.includes(action), "action", `expected one of ${SCHEDULE_ACTIONS.join(", ")}`),
    ...check((cron === "") !== (at === ""), "cron", "expected either a cron expression or the time of a single run"),
    ...check(maxDelayMs === 0 || maxDelayMs >= MINUTE_MS, "maxDelayMs", "expected at least 1m"),
    ...(action === "snapshot"
      ? check(keep >= 1 && keep <= maxKeep, "keep", `expected 1 to ${maxKeep}`)
      : check(keep === 0, "keep", "applies only to the action snapshot")),
    ...(action === "scale"
      ? validateScaling(spec, view)
      : Object.entries({ role: spec.role, count, holdMs }).flatMap(([field, value]) =>
          check(!value, field, "applies only to the action scale"),
        )),
  ];
}

function validateScaling(spec: ScheduleSpec, view: View): Violation[] {
  const { count, holdMs, paused } = spec;
  const service = findScheduledService(view, spec);
  if (count < 0) return [{ field: "count", message: "is required for the action scale" }];
  if (service === undefined || paused) return [];
  const role = findRole(service, spec.role);
  if (role === undefined) return [{ field: "role", message: `expected one of ${service.roles.map(({ name }) => name).join(", ")}` }];
  return [
    ...check(
      role.hasNoRange === true || (count >= role.min && count <= role.max),
      "count",
      `expected ${role.min} to ${role.max}, the range of role ${role.name}`,
    ),
    ...(role.autoscale === undefined
      ? check(holdMs === 0, "holdMs", `applies only to autoscaled roles; scale role ${role.name} back with a second schedule`)
      : check(holdMs >= MINUTE_MS, "holdMs", `expected at least 1m, because the autoscaler would otherwise scale role ${role.name} back`)),
  ];
}

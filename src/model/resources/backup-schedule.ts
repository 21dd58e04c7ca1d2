/** The resource kind `backup-schedule`. The API validates its cron expressions and time zone (src/api/resource-hooks.ts). */
import { invalid, notFound, type Violation } from "../../base/errors.ts";
import { list, object, objectSchema, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { capitalize } from "../../base/text/words.ts";
import { formatPairs } from "../../base/text/option-values.ts";
import { msg } from "../messages/message.ts";
import type { BackupSchedule__Output } from "../../gen/roost/v1/backup.ts";
import { type BackupSchedule, type BackupScheduleSpec, listScheduledVms, type Retention } from "../backup/schedule.ts";
import { formatSelector } from "../resource-fields.ts";
import type { ResourceKind } from "../resource.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { toLastRunFields } from "../schedule/run.ts";

const MAX_NAMED_VMS = 1_000;

const retentionSchema = object({ last: wholeNumber, daily: wholeNumber, weekly: wholeNumber, monthly: wholeNumber });

export const BACKUP_SCHEDULE: ResourceKind<BackupSchedule, BackupSchedule__Output, BackupScheduleSpec> = {
  name: "backup-schedule",
  plural: "backup-schedules",
  command: "backup schedule",
  description: "Backup schedules back up VMs periodically, and move the backups that their retention no longer keeps to the trash.",
  table: { prefix: "63" },
  onRecovery: "keep",
  limit: 200,
  scope: "cluster",
  permissions: { write: "operator" },
  fields: {
    cron: {
      type: "text",
      isCron: true,
      label: "Schedule",
      help: "when to back up, as a cron expression",
      required: true,
      example: "0 2 * * *",
    },
    timeZone: {
      type: "text",
      picks: "time-zones",
      label: "Time zone",
      help: "time zone of the schedule",
      default: "UTC",
      example: "Europe/Berlin",
    },
    store: { type: "text", picks: "backup-stores", isImplied: true, label: "Store", help: "backup store, if there are several" },
    all: { type: "boolean", label: "All VMs", help: "back up all VMs" },
    vms: { type: "list", picks: "vms", label: "VMs", help: "names of the VMs to back up", example: "web1, web2", refersToVms: true },
    labels: {
      type: "labels",
      picks: "vm-labels",
      label: "Labels",
      help: "also back up VMs that have all these labels",
      flag: "-l, --selector",
      example: "backup=daily",
    },
    vdc: {
      type: "text",
      picks: "vdcs",
      label: "Virtual datacenter",
      help: "also back up the VMs of this vdc; with labels, only those that match",
    },
    keepLast: { type: "integer", label: "Keep last", help: "keep this many of each VM's newest backups" },
    keepDaily: { type: "integer", label: "Keep daily", help: "keep the newest backup of this many days" },
    keepWeekly: { type: "integer", label: "Keep weekly", help: "keep the newest backup of this many weeks" },
    keepMonthly: { type: "integer", label: "Keep monthly", help: "keep the newest backup of this many months" },
    copyTo: { type: "text", picks: "backup-stores", label: "Copy to", help: "second store that gets a copy of each backup" },
    copyKeepLast: { type: "integer", label: "Keep last copies", help: "keep this many of each VM's newest copies" },
    copyKeepDaily: { type: "integer", label: "Keep daily copies", help: "keep the newest copy of this many days" },
    copyKeepWeekly: { type: "integer", label: "Keep weekly copies", help: "keep the newest copy of this many weeks" },
    copyKeepMonthly: { type: "integer", label: "Keep monthly copies", help: "keep the newest copy of this many months" },
    verifyCron: {
      type: "text",
      isCron: true,
      label: "Verify schedule",
      help: "when to read all of the backups, besides the store's own checks, as a cron expression",
      example: "0 6 * * sun",
    },
    testCron: {
      type: "text",
      isCron: true,
      label: "Restore test schedule",
      help: "when to test that each VM's newest backup boots, as a cron expression",
      example: "0 8 * * sun",
    },
    enabled: { type: "boolean", label: "Enabled", help: "whether it creates and deletes backups", default: "true" },
  },
  advancedFields: ["vdc", "verifyCron", "testCron", "enabled"],
  questions: {
    "Applies to": { "All VMs": { sets: { all: "true" } }, "Some VMs": { allows: ["vms", "labels", "vdc"] } },
    "Second copy": {
      None: {},
      "Copy each backup to another store": {
        needs: ["copyTo"],
        allows: ["copyKeepLast", "copyKeepDaily", "copyKeepWeekly", "copyKeepMonthly"],
      },
    },
  },
  columns: [
    { label: "Schedule", cell: ({ cron, timeZone }) => `${cron} (${timeZone})` },
    { label: "Store", cell: ({ store, copyTo }) => (copyTo === "" ? store : `${store}, copied to ${copyTo}`) },
    { label: "Applies to", cell: formatTargets },
    { label: "VMs", cell: ({ vmCount }) => String(vmCount), numeric: true },
    { label: "Keeps", cell: (schedule) => formatRetention(schedule, "keep") },
    {
      label: "Last run",
      cell: ({ lastRunAtMs, lastResult }, time) => (lastResult === "" ? "never" : `${time.format(lastRunAtMs)}, ${lastResult}`),
    },
    { label: "Next run", cell: ({ enabled, nextRunAtMs }, time) => (enabled === false ? "disabled" : time.format(nextRunAtMs)) },
  ],
  details: ({ verifyCron, testCron, lastError, ...schedule }) => [
    ["Problem", lastError],
    ["Keeps copies", schedule.copyTo && formatRetention(schedule, "copyKeep")],
    ["Verify", verifyCron || "automatic"],
    ["Restore test", testCron || "never"],
  ],
  example: 'nightly --cron "0 2 * * *" --all --keep-daily 7 --keep-weekly 4 --keep-monthly 6',
  deleteWarning:
    "Its VMs will no longer be backed up. Its existing backups will be kept until you delete them, unless a new schedule of the same name takes them over.",

  schema: objectSchema<BackupScheduleSpec>({
    id: text,
    name: text,
    storeId: text,
    crons: object({ backup: text, verify: optional(text), test: optional(text) }),
    timeZone: text,
    vmIds: list(text),
    match: optional(object({ labels: record(text), vdc: optional(text) })),
    keep: retentionSchema,
    copy: optional(object({ storeId: text, keep: retentionSchema })),
    paused: optional(oneOf(true)),
  }),
  toSpec(input, { view, before, newId, findVm }) {
    const { name, cron, verifyCron, testCron, vms, labels, vdc, all } = input;
    const isMatching = vdc !== "" || Object.keys(labels).length > 0;
    if (all && (isMatching || vms.length > 0)) throw invalid("all", "cannot be combined with VM names, labels or a vdc");
    if (!all && !isMatching && vms.length === 0 && before === undefined)
      throw invalid("vms", "expected VM names, labels, a vdc, or all VMs");
    if (input.copyTo === "" && before?.copy === undefined && formatRetention(input, "copyKeep") !== "all")
      throw invalid("copyTo", "is required to keep copies");
    const storeId = input.store === "" && before !== undefined ? before.storeId : chooseStore(view, input.store).id;
    const copyStoreId = input.copyTo === "" ? undefined : chooseStore(view, input.copyTo).id;
    // When the first store is lost, the second one takes its place.
    const isPromoted = storeId === copyStoreId && copyStoreId === before?.copy?.storeId;
    return {
      id: before?.id ?? newId(),
      name,
      storeId,
      crons: { backup: cron, ...(verifyCron !== "" && { verify: verifyCron }), ...(testCron !== "" && { test: testCron }) },
      timeZone: input.timeZone || "UTC",
      vmIds: [...new Set(vms.map((vm) => findVm(vm).id))].toSorted(),
      ...((all || isMatching) && { match: { labels, ...(vdc !== "" && { vdc }) } }),
      keep: readRetention(input, "keep"),
      ...(copyStoreId !== undefined && !isPromoted && { copy: { storeId: copyStoreId, keep: readRetention(input, "copyKeep") } }),
      ...(input.enabled === false && { paused: true }),
    };
  },
  toMessage(schedule, view) {
    const { id, name, crons, timeZone, match, keep, copy, createdAtMs, revision } = schedule;
    const { labels = {}, vdc = "" } = match ?? {};
    return {
      id,
      name,
      store: view.backupStores.get(schedule.storeId)?.name ?? "",
      cron: crons.backup,
      timeZone,
      vms: schedule.vmIds.flatMap((vmId) => view.vms.get(vmId)?.definition.name ?? []).toSorted(),
      labels,
      vdc,
      all: match !== undefined && vdc === "" && Object.keys(labels).length === 0,
      keepLast: keep.last,
      keepDaily: keep.daily,
      keepWeekly: keep.weekly,
      keepMonthly: keep.monthly,
      copyTo: view.backupStores.get(copy?.storeId ?? "")?.name ?? "",
      copyKeepLast: copy?.keep.last ?? 0,
      copyKeepDaily: copy?.keep.daily ?? 0,
      copyKeepWeekly: copy?.keep.weekly ?? 0,
      copyKeepMonthly: copy?.keep.monthly ?? 0,
      verifyCron: crons.verify ?? "",
      testCron: crons.test ?? "",
      enabled: schedule.paused !== true,
      vmCount: listScheduledVms(view, schedule).length,
      ...toLastRunFields(view.scheduleRuns.get(schedule.runId ?? "")),
      nextRunAtMs: 0,
      createdAtMs,
      revision,
    };
  },
  warnings: (schedule) => [
    ...(schedule.vmCount === 0 ? ["no VM that has been started matches this schedule yet"] : []),
    ...(formatRetention(schedule, "keep") === "all" ? ["no retention is set, so this schedule never deletes a backup"] : []),
    ...(schedule.copyTo !== "" && formatRetention(schedule, "copyKeep") === "all"
      ? ["no retention is set for copies, so all are kept"]
      : []),
  ],
  validate: ({ storeId, vmIds, match, keep, copy }, view) => [
    ...(view.backupStores.has(storeId) ? [] : [{ field: "store", message: "the backup store no longer exists" }]),
    ...(vmIds.length > MAX_NAMED_VMS ? [{ field: "vms", message: `expected at most ${MAX_NAMED_VMS} VMs; use labels for more` }] : []),
    ...(match?.vdc === undefined || match.vdc === DEFAULT_VDC || view.vdcs.has(match.vdc)
      ? []
      : [{ field: "vdc", message: `vdc ${match.vdc} does not exist` }]),
    ...(copy === undefined || (copy.storeId !== storeId && view.backupStores.has(copy.storeId))
      ? []
      : [{ field: "copyTo", message: "expected a store other than the one that the schedule backs up to" }]),
    ...validateRetention(keep, "keep"),
    ...validateRetention(copy?.keep ?? {}, "copyKeep"),
  ],
  summarize: ({ crons, timeZone, paused }) =>
    paused === true ? msg("disabled") : msg("backup-schedule", { cron: crons.backup, timeZone }),
};

/** Returns the store with this name or id or, without one, the only store. @throws RoostError */
export function chooseStore({ backupStores }: View, name: string): { id: string; name: string } {
  const stores = [...backupStores.values()].filter((store) => name === "" || store.name === name || store.id === name);
  if (stores.length === 1) return stores[0]!;
  if (name !== "") throw notFound("backup store", name, "list them with `roost backup store list`");
  if (stores.length === 0) throw invalid("store", "no backup store is available", "have an admin add one with `roost backup store create`");
  const names = stores.map((store) => store.name).toSorted();
  throw invalid("store", `is required, because there are several backup stores: ${names.join(", ")}`);
}

function formatTargets({ all, vms, labels, vdc }: BackupSchedule__Output): string {
  if (all) return "all VMs";
  if (vdc === "") return formatSelector(vms, labels);
  const matching = [formatPairs(labels), `vdc ${vdc}`].filter((part) => part !== "").join(" in ");
  return vms.length === 0 ? matching : `${formatSelector(vms, {})} or ${matching}`;
}

/** The start of the names of a retention's fields. */
type RetentionPrefix = "keep" | "copyKeep";
type RetentionFields = Record<`${RetentionPrefix}${Capitalize<keyof Retention>}`, number>;

function readRetention(from: RetentionFields, prefix: RetentionPrefix): Retention {
  return { last: from[`${prefix}Last`], daily: from[`${prefix}Daily`], weekly: from[`${prefix}Weekly`], monthly: from[`${prefix}Monthly`] };
}

function validateRetention(keep: Partial<Retention>, prefix: RetentionPrefix): Violation[] {
  return Object.entries(keep).flatMap(([rule, n]) => (n < 0 ? { field: prefix + capitalize(rule), message: "expected 0 or more" } : []));
}

function formatRetention(from: RetentionFields, prefix: RetentionPrefix): string {
  const rules = Object.entries(readRetention(from, prefix));
  return rules.flatMap(([rule, count]) => (count === 0 ? [] : [`${count} ${rule}`])).join(", ") || "all";
}

/**
 * A changed rule is a deletion: it makes recovery points expire that exist today. These are its losses, for the check in
 * ../volume/data-loss.ts. Pure.
 */
import { formatCount, formatList } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import { compareBackups, listStoredBackups, listVmBackups, type VmBackup } from "../backup/backup.ts";
import { listExpiredInTiers, listUnwanted, type LocalDay } from "../backup/retention.ts";
import { type BackupScheduleSpec, isScheduledBy, listTiers } from "../backup/schedule.ts";
import { getSettings } from "../placement/constraints.ts";
import { hash32 } from "../placement/hash.ts";
import { listRetainedSnapshots, type ScheduleSpec } from "../schedule/schedule.ts";
import type { View } from "../view.ts";
import type { Loss } from "../volume/data-loss.ts";
import { describeTrashItem, hasExpired, listTrash, TRASH_KINDS, type TrashItem } from "./trash.ts";
import { mayTerminate } from "../cloud/termination.ts";

/** A backup schedule before and after a command. `before` is absent if no rule was in force. */
export interface RuleChange {
  before?: BackupScheduleSpec | undefined;
  after: BackupScheduleSpec;
}

/** Returns a function that tells the calendar day of a time in the zone. */
export type CreateCalendar = (timeZone: string) => (atMs: number) => LocalDay;

/** In one loss. */
const MAX_NAMED = 50;

/** The backups that expire under the new rule, but not under the old one: now, or once they are intact, back in their store, and copied. */
function listNewlyUnwanted(view: View, { before, after }: RuleChange, createCalendar: CreateCalendar): VmBackup[] {
  if (after.paused === true || (before !== undefined && describeRule(before) === describeRule(after))) return [];
  const stored = listTiers(after).flatMap((tier) => listStoredBackups(view, tier.storeId).filter((backup) => isScheduledBy(backup, tier)));
  const toDayBefore = createCalendar(before?.timeZone ?? after.timeZone);
  const toDayAfter = createCalendar(after.timeZone);
  return [...new Set(stored.map(({ vmId }) => vmId))].toSorted().flatMap((vmId) => {
    const backups = listVmBackups(view, vmId);
    const healed = backups.map(({ damaged: _damaged, missing: _missing, ...backup }) => backup);
    const listNew = (list: (schedule: BackupScheduleSpec, toDay: (atMs: number) => LocalDay) => VmBackup[]): string[] => {
      const known = new Set(before === undefined || before.paused === true ? [] : list(before, toDayBefore).map(({ id }) => id));
      return list(after, toDayAfter).flatMap(({ id }) => (known.has(id) ? [] : id));
    };
    const ids = new Set([
      ...listNew((schedule, toDay) => listUnwanted(view, schedule, toDay, vmId)),
      ...listNew((schedule, toDay) => listExpiredInTiers(healed, schedule, toDay)),
    ]);
    return backups.filter(({ id }) => ids.has(id));
  });
}

/** All that decides what a schedule keeps. */
function describeRule(schedule: BackupScheduleSpec): string {
  const tiers = listTiers(schedule).map(({ storeId, keep }) => [storeId, keep.last, keep.daily, keep.weekly, keep.monthly]);
  return JSON.stringify([schedule.name, schedule.timeZone, schedule.paused === true, tiers]);
}

/** One loss for each VM and store. No applier calls this, because time zone rules can differ between nodes. */
export function listBackupRuleLosses(view: View, change: RuleChange, createCalendar: CreateCalendar): Loss[] {
  const expiring = listNewlyUnwanted(view, change, createCalendar);
  const id = toLossId(describeRule(change.after), expiring.toSorted(compareBackups).at(-1)?.id);
  const losses = [...Map.groupBy(expiring, ({ vmId, storeId }) => `${vmId}/${storeId}`).values()].map((backups): Loss => {
    const { vmId, vmName, storeId } = backups[0]!;
    const owner = `VM ${view.vms.get(vmId)?.definition.name ?? vmName} in store ${view.backupStores.get(storeId)?.name ?? ""}`;
    const ids = backups.map((backup) => backup.id);
    const action = `let ${formatCount(ids.length, "backup")} of ${owner} expire (${formatList(ids, MAX_NAMED)})`;
    return { id, kind: "expiry", action, rescue: describeRescue(view, change) };
  });
  return [...losses, ...listUnscannedStores(view, change)];
}

function describeRescue({ backupSchedules }: View, { before, after: { id, name } }: RuleChange): string {
  if (before !== undefined) return "to keep them, keep more backups";
  if (backupSchedules.has(id)) return `to keep them, first raise the retention with \`roost backup schedule set ${name}\``;
  return `schedule ${name} applies to all backups that a schedule of that name has created; to keep them, keep more, or use another name`;
}

/** Until a store has been scanned, nobody knows which backups the rule would apply to. */
function listUnscannedStores(view: View, { before, after }: RuleChange): Loss[] {
  const known = before === undefined ? [] : listTiers(before).map(({ storeId }) => storeId);
  return listTiers(after).flatMap(({ storeId, keep }): Loss | [] => {
    const store = view.backupStores.get(storeId);
    const keepsAll = Object.values(keep).every((count) => count === 0);
    if (store === undefined || store.scannedAtMs !== undefined || known.includes(storeId) || keepsAll || after.paused === true) return [];
    return {
      id: `${storeId}/unscanned`,
      kind: "unknown",
      action: `apply the retention of schedule ${after.name} to the backups in store ${store.name}, which have not been listed yet`,
      rescue: `first run \`roost backup store scan ${store.name} --wait\``,
    };
  });
}

/** The snapshots that exceed the new rule, but not the old one. They expire with the schedule's next run. */
export function listSnapshotRuleLosses(view: View, before: ScheduleSpec | undefined, after: ScheduleSpec): Loss[] {
  const own = listRetainedSnapshots(after, [...view.snapshots.values()]);
  const keptBefore = before?.action !== "snapshot" || before.paused ? Infinity : before.keep;
  const groups = [...Map.groupBy(after.paused ? [] : own, ({ source }) => source.id).values()]
    .map((snapshots) => snapshots.slice(after.keep, keptBefore))
    .filter((expiring) => expiring.length > 0);
  const expiring = new Set(groups.flat());
  const id = toLossId(`${after.name}/${after.keep}`, own.findLast((snapshot) => expiring.has(snapshot))?.id);
  const names = groups.map((snapshots) => {
    const list = formatList(
      snapshots.map(({ name }) => name),
      MAX_NAMED,
    );
    return `${formatCount(snapshots.length, "snapshot")} of VM ${snapshots[0]!.source.name} expire (${list})`;
  });
  if (names.length === 0) return [];
  return [{ id, kind: "expiry", action: `let ${formatList(names.toSorted(), MAX_NAMED)}`, rescue: "to keep them, keep more snapshots" }];
}

/** Everything in the trash was promised the longer time. */
export function listShorterTrashLosses(view: View, keepMs: number): Loss[] {
  if (keepMs >= getSettings(view)["trash.keepMs"]) return [];
  const when = keepMs === 0 ? "at once" : `after only ${formatDuration(keepMs)} in the trash`;
  return toTrashLosses(view, listTrash(view), keepMs, (what) => `permanently delete ${what} ${when}`);
}

/** What only a hold has kept, apart from backups that are not in the trash yet. */
export function listHeldLosses(view: View): Loss[] {
  const schedules = [...view.schedules.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const expired = listTrash(view).filter((item) => hasExpired(view, item));
  return [
    ...schedules.flatMap((schedule) => listSnapshotRuleLosses(view, undefined, schedule)),
    ...toTrashLosses(view, expired, getSettings(view)["trash.keepMs"], (what) => `permanently delete ${what} from the trash`),
    ...listHeldMemberLosses(view),
  ];
}

/** A cloud has no trash, so the services' members there wait for the hold to end. */
function listHeldMemberLosses({ cluster, services, vms }: View): Loss[] {
  return [...vms.values()]
    .toSorted((a, b) => a.number - b.number)
    .flatMap((vm): Loss | [] => {
      const isLeaving = vm.member?.leaving !== undefined || services.get(vm.member?.serviceId ?? "")?.power === "deleted";
      const isDeletable = !vm.desired.deleted && vm.definition.protected !== true;
      if (!isLeaving || !isDeletable || vm.instance === undefined) return [];
      if (mayTerminate(cluster, { by: "service", generation: vm.instance.generation })) return [];
      const action = `let its service permanently delete VM ${vm.definition.name}, which is in a cloud`;
      return { id: `${vm.id}/instance`, kind: "only-copy", action, rescue: `to keep it, run \`roost vm protect ${vm.definition.name}\`` };
    });
}

function toTrashLosses(view: View, items: readonly TrashItem[], keepMs: number, toAction: (what: string) => string): Loss[] {
  return TRASH_KINDS.flatMap((kind): Loss | [] => {
    const ofKind = items.filter((item) => item.kind === kind).toSorted((a, b) => a.enteredAtMs - b.enteredAtMs || (a.id < b.id ? -1 : 1));
    if (ofKind.length === 0) return [];
    const names = ofKind.map((item) => describeTrashItem(view, item));
    return {
      id: toLossId(`${kind}/${keepMs}`, ofKind[0]!.id),
      kind: "only-copy",
      action: toAction(formatList(names, MAX_NAMED)),
      rescue: "first bring back what you need; see `roost trash list`",
    };
  });
}

/** Consent is to a rule, and to how far back it reaches. On a busy cluster, what it takes at the newer end changes faster than anyone can confirm. */
function toLossId(rule: string, oldestId = ""): string {
  return `expiry/${hash32(rule).toString(16)}/${oldestId}`;
}

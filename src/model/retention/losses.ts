/**
 * A changed rule is a deletion: it makes recovery points expire that exist today. These are its losses, for the check in
 * ../volume/data-loss.ts. Pure.
 */
import { formatCount, formatList } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import type { VmBackup } from "../backup/backup.ts";
import { listUnwanted, type LocalDay } from "../backup/retention.ts";
import { type BackupScheduleSpec, listTiers } from "../backup/schedule.ts";
import { getSettings } from "../placement/constraints.ts";
import { hash32 } from "../placement/hash.ts";
import { listRetainedSnapshots, type ScheduleSpec } from "../schedule/schedule.ts";
import type { Snapshot } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import type { Loss } from "../volume/data-loss.ts";
import { describeTrashItem, hasExpired, listTrash, TRASH_KINDS, type TrashItem } from "./trash.ts";

/** A backup schedule before and after a command. `before` is absent if no rule was in force. */
export interface RuleChange {
  before?: BackupScheduleSpec | undefined;
  after: BackupScheduleSpec;
}

/** Returns a function that tells the calendar day of a time in the zone. */
export type CreateCalendar = (timeZone: string) => (atMs: number) => LocalDay;

/** In one loss. Its ID stands for all of them. */
const MAX_NAMED = 50;

/** The backups that expire under the new rule, but not under the old one. */
export function listNewlyUnwanted(view: View, { before, after }: RuleChange, createCalendar: CreateCalendar): VmBackup[] {
  const listAll = (schedule: BackupScheduleSpec | undefined): VmBackup[] => {
    if (schedule === undefined || schedule.paused === true) return [];
    const toDay = createCalendar(schedule.timeZone);
    return [...view.vmBackupsByVm.keys()].toSorted().flatMap((vmId) => listUnwanted(view, schedule, toDay, vmId));
  };
  const unwantedBefore = new Set(listAll(before));
  return listAll(after).filter((backup) => !unwantedBefore.has(backup));
}

/** One loss for each VM and store. No applier calls this, because time zone rules can differ between nodes. */
export function listBackupRuleLosses(view: View, change: RuleChange, createCalendar: CreateCalendar): Loss[] {
  const { name } = change.after;
  const groups = Map.groupBy(listNewlyUnwanted(view, change, createCalendar), ({ vmId, storeId }) => `${vmId}/${storeId}`);
  const losses = [...groups.values()].map((backups): Loss => {
    const { vmId, vmName, storeId } = backups[0]!;
    const owner = `VM ${view.vms.get(vmId)?.definition.name ?? vmName} in store ${view.backupStores.get(storeId)?.name ?? ""}`;
    const ids = backups.map(({ id }) => id);
    return {
      id: toLossId(ids),
      kind: "expiry",
      action: `let ${formatCount(ids.length, "backup")} of ${owner} expire (${formatList(ids, MAX_NAMED)})`,
      rescue:
        change.before === undefined
          ? `schedule ${name} applies to all backups that a schedule of that name has created; to keep them, keep more, or use another name`
          : "to keep them, keep more backups",
    };
  });
  return [...losses, ...listUnscannedStores(view, change)];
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
  const bySource = Map.groupBy(view.snapshots.values(), ({ source }) => source.id);
  return [...bySource.keys()].toSorted().flatMap((sourceId): Loss | [] => {
    const listSurplus = (schedule: ScheduleSpec | undefined): Snapshot[] =>
      schedule === undefined || schedule.paused ? [] : listRetainedSnapshots(schedule, bySource.get(sourceId)!).slice(schedule.keep);
    const surplusBefore = listSurplus(before);
    const expiring = listSurplus(after).filter((snapshot) => !surplusBefore.includes(snapshot));
    if (expiring.length === 0) return [];
    const names = expiring.map(({ name }) => name);
    return {
      id: toLossId(expiring.map(({ id }) => id)),
      kind: "expiry",
      action: `let ${formatCount(names.length, "snapshot")} of VM ${expiring[0]!.source.name} expire (${formatList(names, MAX_NAMED)})`,
      rescue: "to keep them, keep more snapshots",
    };
  });
}

/** Everything in the trash was promised the longer time. */
export function listShorterTrashLosses(view: View, keepMs: number): Loss[] {
  if (keepMs >= getSettings(view)["trash.keepMs"]) return [];
  const when = keepMs === 0 ? "at once" : `after only ${formatDuration(keepMs)} in the trash`;
  return toTrashLosses(view, listTrash(view), (what) => `permanently delete ${what} ${when}`);
}

/** What only a hold has kept, apart from backups that are not in the trash yet. */
export function listHeldLosses(view: View): Loss[] {
  const schedules = [...view.schedules.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const expired = listTrash(view).filter((item) => hasExpired(view, item));
  return [
    ...schedules.flatMap((schedule) => listSnapshotRuleLosses(view, undefined, schedule)),
    ...toTrashLosses(view, expired, (what) => `permanently delete ${what} from the trash`),
  ];
}

function toTrashLosses(view: View, items: readonly TrashItem[], toAction: (what: string) => string): Loss[] {
  return TRASH_KINDS.flatMap((kind): Loss | [] => {
    const ofKind = items.filter((item) => item.kind === kind);
    if (ofKind.length === 0) return [];
    const names = ofKind.map((item) => describeTrashItem(view, item)).toSorted();
    return {
      id: toLossId(ofKind.map(({ id }) => id)),
      kind: "only-copy",
      action: toAction(formatList(names, MAX_NAMED)),
      rescue: "first bring back what you need; see `roost trash list`",
    };
  });
}

function toLossId(ids: readonly string[]): string {
  return `expiry/${ids.length}/${hash32(ids.toSorted().join()).toString(16)}`;
}

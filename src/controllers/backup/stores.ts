/** Keeps the index of each backup store current, finishes deletions, starts copies, repairs and scrubs, and moves a store's tasks off failed nodes. */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { type BackupStoreRow, hasSeenStore, isStoreReadable, listTakeoverNodes, listTaskNodes } from "../../model/backup/store.ts";
import type { View } from "../../model/view.ts";
import { findInStoreTrash, MAX_BATCH } from "../../model/backup/backup.ts";
import { listUncopied } from "../../model/backup/retention.ts";
import type { Command } from "../../state/commands.ts";
import { createCalendar } from "../schedule/cron.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { planScrub } from "../../model/backup/scrub.ts";
import { RepairPlanner } from "./repairs.ts";
import { findReview } from "../../model/recovery/review.ts";

const ACTOR = "backup-store";
/** Finds what other clusters wrote, and backups whose result was lost together with their VM. */
const SCAN_INTERVAL_MS = 86_400_000;
/** Frees the chunks of failed backups, and those that earlier collections had to spare, even if nothing is deleted. */
const COLLECT_INTERVAL_MS = 7 * 86_400_000;
/** A collection reads the whole store's indexes. So while backups are running, those that expire in the trash share one. */
const BUSY_COLLECT_INTERVAL_MS = 3_600_000;
/** After a task that failed or was cancelled. */
const RETRY_MS = 900_000;
/** Looking for backups to copy, repair or scrub reads the whole index. */
const INDEX_CHECK_MS = 60_000;
/** After a scrub, the store rests this many times as long as that took. */
const SCRUB_REST_FACTOR = 3;

export function createBackupStoreController(
  store: Store,
  { clock, newId }: { clock: Clock; newId: () => string },
): Controller<BackupStoreRow> {
  const checkedAtMs = new Map<string, number>();
  const repairs = new RepairPlanner(newId);
  const findDueCommand = (view: View, row: BackupStoreRow, nowMs: number): Command | null => {
    const isRecent = (atMs: number | undefined, withinMs: number): boolean => atMs !== undefined && Math.abs(nowMs - atMs) < withinMs;
    if (isRecent(row.abortedAtMs, RETRY_MS)) return null;
    const action = findDueAction(view, row, nowMs);
    const maintenance = action && ({ type: "backup-store.maintain", storeId: row.id, action } as const);
    // A scan only reads the store.
    if (findReview(view) !== undefined) return action === "scan-backups" ? maintenance : null;
    // Maintenance that keeps failing must not hold up the copies.
    if ((action !== null && row.failures?.[action] === undefined) || isRecent(checkedAtMs.get(row.id), INDEX_CHECK_MS)) return maintenance;
    checkedAtMs.set(row.id, nowMs);
    return (
      findDueCopy(view, row) ?? repairs.takeNext(view, row, nowMs) ?? findDueScrub(view, row, nowMs, maintenance !== null) ?? maintenance
    );
  };
  return {
    name: "backup-stores",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 500,
    select: () => [...store.view().backupStores.values()].map((row) => [row.name, row]),
    async reconcile({ term }, row) {
      const view = store.view();
      const task = view.tasks.get(view.tasksByObject.get(row.id)?.[0] ?? "");
      const nodes = listTakeoverNodes(view, row, task?.uses);
      if (!nodes.some((node) => hasSeenStore(row, node))) return;
      if (task === undefined) {
        const command = findDueCommand(view, row, clock.wallMs());
        if (command !== null) await store.propose(command, { actor: ACTOR, term });
      } else if (!nodes.some(({ id }) => id === task.targetNodeId))
        await store.propose({ type: "backup-store.reassign", taskId: task.id }, { actor: ACTOR, term });
    },
  };
}

function findDueAction(view: View, row: BackupStoreRow, nowMs: number): Command<"backup-store.maintain">["action"] | null {
  const { scannedAtMs, collectedAtMs = row.createdAtMs, failures = {} } = row;
  // Only a scan shows whether a store that could not be read is back, with all its backups.
  if ((failures.read ?? failures["scan-backups"]) !== undefined) return "scan-backups";
  if (scannedAtMs === undefined || Math.abs(nowMs - scannedAtMs) >= SCAN_INTERVAL_MS) return "scan-backups";
  const sinceCollectionMs = Math.abs(nowMs - collectedAtMs);
  // This comes last, because it fails in a full store until a collection has freed space.
  const otherwise = row.namesChangedRevision === undefined ? null : "record-names";
  if (view.backupsPurging.has(row.id)) {
    return isBusy(view, row) && sinceCollectionMs < BUSY_COLLECT_INTERVAL_MS ? otherwise : "collect-garbage";
  }
  // Without a known backup, nothing would show that a listing of the store is wrong.
  const mayCollect = view.vmBackupsByStore.has(row.id) && mayDelete(view.cluster, "unreferenced chunks");
  return mayCollect && sinceCollectionMs >= COLLECT_INTERVAL_MS ? "collect-garbage" : otherwise;
}

function isBusy({ slots }: View, { name }: BackupStoreRow): boolean {
  return slots.keys().some((key) => `${key}/`.startsWith(`backup/${name}/`));
}

/** A scrub gives way to backups and to other maintenance, until it is urgent. */
function findDueScrub(view: View, row: BackupStoreRow, nowMs: number, hasOtherWork: boolean): Command | null {
  const due = isStoreReadable(view, row.id) ? planScrub(view, row, nowMs) : null;
  if (due === null) return null;
  const { atMs = 0, durationMs = 0 } = row.lastScrub ?? {};
  const mustWait = hasOtherWork || isBusy(view, row) || Math.abs(nowMs - atMs) < SCRUB_REST_FACTOR * durationMs;
  return mustWait && !due.isUrgent ? null : { type: "backup-store.scrub", storeId: row.id, ...due.plan };
}

/** Serves the schedule that has waited longest. */
function findDueCopy(view: View, row: BackupStoreRow): Command | null {
  const [backups] = [...view.backupSchedules.values()]
    .filter(({ copy, paused }) => copy?.storeId === row.id && paused !== true)
    .map((schedule) => listUncopied(view, schedule, createCalendar(schedule.timeZone)))
    // A copy that a user has deleted is sent again only once it has left the trash.
    .map((uncopied) => uncopied.filter((backup) => findInStoreTrash(view, backup, row) === undefined).slice(0, MAX_BATCH))
    .filter((batch) => batch.length > 0 && listTaskNodes(view, row, batch).length > 0)
    .toSorted((a, b) => a.at(-1)!.atMs - b.at(-1)!.atMs);
  if (backups === undefined) return null;
  return { type: "backup.copy", storeId: row.id, backupIds: backups.map(({ id }) => id), schedule: backups[0]!.schedule! };
}

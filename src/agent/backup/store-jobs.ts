/** The jobs of a backup store's own tasks. They update the index in batches as they go. */
import { precondition, RoostError } from "../../base/errors.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import { formatBytes } from "../../base/units.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import {
  type IndexEntry,
  isValidIndexEntry,
  listLiveBackups,
  listStoredBackups,
  listVmBackups,
  MAX_BATCH,
  MAX_DESCRIPTION_LENGTH,
  type VmBackup,
} from "../../model/backup/backup.ts";
import { getNamedAtMs, listUnrecordedNames, type NameRecord } from "../../model/backup/names.ts";
import { getBackupParams } from "../../model/task/worker-jobs.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import type { BackupManifest, BackupStore, StoreCall } from "../../storage/backup/contract.ts";
import type { JobContext, JobHandler } from "../jobs/handler.ts";
import { summarizeManifest } from "./backup-job.ts";
import { reportNewDamage } from "./damage.ts";
import { isSampled } from "../../model/backup/scrub.ts";

type IndexChange = Pick<Command<"backup.index">, "added" | "names" | "removed" | "spared" | "missing" | "found" | "verified">;

export const scanBackupsJob: JobHandler<"scan-backups"> = {
  run: (context) =>
    context.backupStores.use(context.task.object.id, async (store) => {
      const { view, step } = context;
      const { index: startIndex } = view();
      const { backups, unreadable, removed, missing } = await compareWithIndex(context, store);
      const inProgress = listBackupsInProgress(view(), startIndex);
      const unknown = backups.filter(({ id }) => !view().vmBackups.has(id) && !view().backupTrash.has(id) && !inProgress.has(id));
      const deleted = new Set(await store.listDeleted(backups.map(({ id }) => id)));
      const unlocked = new Set(await store.listUnlocked(unknown));
      const entries = unknown
        .map((manifest) => (unlocked.has(manifest.id) ? { ...manifest, lockedUntilMs: 0 } : manifest))
        .map((manifest) => toIndexEntry(manifest, view().cluster?.id, deleted.has(manifest.id)));
      const added = entries.filter(isValidIndexEntry);
      await updateIndex(context, added, (batch) => ({ added: batch }));
      const names = await store.readNames({ signal: context.signal });
      const news = names.filter((record) => isNews(view(), record));
      await updateIndex(context, news, (batch) => ({ names: batch }));
      await reportRecordedDamage(context, store, deleted);
      step("store scanned", `${formatCount(backups.length, "backup")}, ${added.length} imported, ${missing.length} missing`);
      return {
        added: added.length,
        removed: removed.length,
        unreadable: unreadable.length + entries.length - added.length,
        ...((await store.keepsDeletedData()) && { keepsDeletedData: true }),
        ...(listUnrecordedNames(view(), context.task.object.id, names).length > 0 && { lacksNames: true }),
      };
    }),
  undo: null,
};

/** This node may not have applied the backups that it has just added, so a VM without any counts too. */
function isNews(view: View, { vmId, atMs }: NameRecord): boolean {
  return listVmBackups(view, vmId).every((backup) => getNamedAtMs(backup) < atMs);
}

export const recordNamesJob: JobHandler<"record-names"> = {
  run: (context) =>
    context.backupStores.use(context.task.object.id, async (store) => {
      const { task, view, signal } = context;
      const recorded = await store.readNames({ signal });
      // After a restart, this node's state may have names that another node has replaced since.
      await context.confirmAttempt();
      const { index: revision } = view();
      const records = listUnrecordedNames(view(), task.object.id, recorded);
      await store.writeNames(records);
      context.step("names recorded", formatCount(records.length, "VM"));
      return { revision };
    }),
  undo: null,
};

/**
 * The store may know of damage that the index does not, because another cluster found it, or an older state was restored.
 * @param deleted backups whose manifests are back after a deletion, which may have collected their chunks
 */
async function reportRecordedDamage(context: JobContext, store: BackupStore, deleted: Iterable<string>): Promise<void> {
  const { task, job, view, report, signal } = context;
  const marked = await store.traceMarks({ signal });
  const found = [...marked, ...Array.from(deleted, (backupId) => ({ backupId, targets: [] }))];
  await reportNewDamage({ nodeId: job.nodeId ?? "", view, report }, task.object.id, found);
}

/** Lists the store, and reports which of the known backups are gone from it, or back. */
async function compareWithIndex(context: JobContext, store: BackupStore) {
  // Only a row that is older than the listing can be missing from it.
  const known = listStoredBackups(context.view(), context.task.object.id);
  const { backups, unreadable } = await store.list({ signal: context.signal });
  const listed = new Set([...backups.map(({ id }) => id), ...unreadable]);
  const found = known.flatMap(({ id, missing }) => (missing === true && listed.has(id) ? id : []));
  await updateIndex(context, found, (batch) => ({ found: batch }));
  const absent = known.flatMap(({ id }) => (listed.has(id) ? [] : id));
  return { backups, unreadable, ...(await reportAbsent(context, store, absent)) };
}

/** Only a tombstone proves that a backup was deleted. Without one, it is missing. */
async function reportAbsent(context: JobContext, store: BackupStore, ids: string[]): Promise<{ removed: string[]; missing: string[] }> {
  const deleted = new Set(await store.listDeleted(ids));
  const removed = ids.filter((id) => deleted.has(id));
  const missing = ids.filter((id) => !deleted.has(id));
  await updateIndex(context, removed, (batch) => ({ removed: batch }));
  await updateIndex(context, missing, (batch) => ({ missing: batch }));
  return { removed, missing };
}

export const verifyBackupsJob: JobHandler<"verify-backups"> = {
  run: (context, { backupIds, schedule, damaged: isOnlyDamaged }) =>
    context.backupStores.use(context.task.object.id, async (store) => {
      const isWanted = (backup: VmBackup): boolean =>
        (backupIds?.includes(backup.id) ?? true) &&
        (schedule === undefined || (backup.schedule === schedule && backup.foreign !== true)) &&
        (isOnlyDamaged !== true || backup.damaged !== undefined);
      const wanted = listLiveBackups(context.view(), context.task.object.id).filter(isWanted);
      const wantedIds = wanted.map(({ id }) => id);
      const { checkedBytes, damaged } = await store.verify(wantedIds, toStoreCall(context, "verifying"));

      const absent = new Set(damaged.flatMap(({ backupId, isMissing }) => (isMissing === true ? backupId : [])));
      const { missing } = await reportAbsent(context, store, [...absent]);
      const present = wanted.filter(({ id }) => !absent.has(id));
      const found = present.flatMap((backup) => (backup.missing === true ? backup.id : []));
      await updateIndex(context, found, (batch) => ({ found: batch }));
      const targets = new Map(damaged.filter(({ backupId }) => !absent.has(backupId)).map((one) => [one.backupId, one.targets]));
      const judged = new Set([...present.map(({ id }) => id), ...targets.keys()]);
      const verified = [...judged].map((id) => ({ id, damaged: targets.get(id) ?? null }));
      await updateIndex(context, verified, (batch) => ({ verified: batch }));
      context.step("backups verified", `${formatCount(present.length, "backup")}, ${formatBytes(checkedBytes)}`);

      // The other affected backups may belong to other tenants.
      const affected = [...missing, ...wantedIds.filter((id) => targets.has(id))];
      if (affected.length === 0) return { checkedBytes };
      throw new RoostError(
        { kind: "damaged", what: `the data of ${affected.length === 1 ? "backup" : "backups"} ${formatList(affected)}` },
        "list all affected backups with `roost backup list --damaged`; back up their VMs again to repair the data that they still have",
      );
    }),
  undo: null,
};

/** Unlike a verification, it succeeds if it finds damage, and never clears any, because it sees only a part of each backup. */
export const scrubBackupsJob: JobHandler<"scrub-backups"> = {
  run: (context, { vmIds, part, parts }) =>
    context.backupStores.use(context.task.object.id, async (store) => {
      const { task, job, view, report } = context;
      const backups = vmIds.flatMap((id) => listVmBackups(view(), id)).filter(({ storeId }) => storeId === task.object.id);
      const ids = backups.map(({ id }) => id);
      const { checkedBytes, damaged } = await store.scrub(ids, { part, parts }, toStoreCall(context, "scrubbing"));
      const absent = damaged.flatMap(({ backupId, isMissing }) => (isMissing === true ? backupId : []));
      await reportAbsent(context, store, absent);
      const present = damaged.filter(({ isMissing }) => isMissing !== true);
      await reportNewDamage({ nodeId: job.nodeId ?? "", view, report }, task.object.id, present);
      const row = view().backupStores.get(task.object.id);
      const method = row !== undefined && isSampled(row) ? " by the server's checksums and a sample" : "";
      const scope = `${formatCount(ids.length, "backup")}, part ${part + 1} of ${parts}`;
      context.step("backups scrubbed", `${scope}: checked ${formatBytes(checkedBytes)}${method}, ${present.length} damaged`);
      return { checkedBytes };
    }),
  undo: null,
};

export const collectGarbageJob: JobHandler<"collect-garbage"> = {
  run: (context) =>
    context.backupStores.use(context.task.object.id, async (store) => {
      const { task, view } = context;
      // After a restart, this node's state may be from before the cluster gave the task to another.
      await context.confirmAttempt();
      const isBlind = await missesLastBackups(context, store);
      const purged = await deletePurgedBackups(context, store);
      if (isBlind) {
        context.step("no space freed", "the store did not list the backups that were to be deleted, so it may not list others either");
        return { freedBytes: 0, usedBytes: view().backupStores.get(task.object.id)?.usedBytes ?? 0 };
      }
      const known = listStoredBackups(view(), task.object.id);
      const { name = "", scannedAtMs } = view().backupStores.get(task.object.id) ?? {};
      // Only the backups that the cluster knows can show that a listing is incomplete.
      if (scannedAtMs === undefined && known.length === 0)
        throw precondition(
          "store-not-scanned",
          `backup store ${name} has not been scanned yet`,
          `first run \`roost backup store scan ${name} --wait\``,
        );
      if (known.some(({ missing }) => missing === true)) await compareWithIndex(context, store);
      try {
        const knownIds = known.map(({ id }) => id);
        const { freedBytes, usedBytes } = await store.collectGarbage(knownIds, toStoreCall(context, "collecting garbage"));
        context.step("garbage collected", `deleted ${formatCount(purged, "backup")}, freed ${formatBytes(freedBytes)}`);
        return { freedBytes, usedBytes };
      } catch (error) {
        if (isExpected(error, "backups-missing")) await compareWithIndex(context, store);
        throw error;
      }
    }),
  undo: null,
};

/** If the cluster is purging its last backups in a store, only those can show that a listing is complete. Another cluster may have more there. */
async function missesLastBackups({ task, view, signal }: JobContext, store: BackupStore): Promise<boolean> {
  const purging = [...(view().backupsPurging.get(task.object.id) ?? [])].filter((id) => view().backupTrash.get(id)?.isGivenUp !== true);
  if (purging.length === 0 || listStoredBackups(view(), task.object.id).length > 0) return false;
  const { backups, unreadable } = await store.list({ signal });
  const listed = new Set([...backups.map(({ id }) => id), ...unreadable]);
  const unlisted = purging.filter((id) => !listed.has(id));
  return (await store.listDeleted(unlisted)).length < unlisted.length;
}

/** Deletes their manifests, and then their rows. Returns how many it has deleted. */
async function deletePurgedBackups(context: JobContext, store: BackupStore): Promise<number> {
  let count = 0;
  await updateIndex(context, [...(context.view().backupsPurging.get(context.task.object.id) ?? [])], async (ids) => {
    const removed: string[] = [];
    const spared: string[] = [];
    for (const id of ids) {
      context.signal.throwIfAborted();
      const isBack = context.view().backupTrash.get(id)?.isGivenUp === true && (await store.read(id).catch(ignore("damaged"))) !== null;
      if (!isBack && (await store.delete(id))) removed.push(id);
      else spared.push(id);
    }
    count += removed.length;
    return { removed, spared };
  });
  return count;
}

/** Backups whose tasks were still open at this index. Their results add the rows, or their rollbacks delete the manifests. */
function listBackupsInProgress({ tasks }: View, sinceIndex: number): Set<string> {
  const recent = [...tasks.values()].filter(({ endedRevision }) => endedRevision === null || endedRevision > sinceIndex);
  return new Set(recent.flatMap((task) => getBackupParams(task)?.backupId ?? []));
}

function toIndexEntry(manifest: BackupManifest, ownClusterId: string | undefined, wasDeleted: boolean): IndexEntry {
  const { id, vmId, clusterId, schedule, config } = manifest;
  const description = sanitize(manifest.description).slice(0, MAX_DESCRIPTION_LENGTH).toWellFormed();
  return {
    ...summarizeManifest(manifest),
    id,
    vmId,
    vmName: config.definition.name,
    vdc: getVdcName(config.definition),
    ...(manifest.vdcId !== undefined && { vdcId: manifest.vdcId.slice(0, 64).toWellFormed() }),
    ...(schedule !== null && { schedule }),
    ...(description !== "" && { description }),
    ...(clusterId !== ownClusterId && { foreign: true, foreignClusterId: clusterId.replaceAll(/[^\w-]/g, "").slice(0, 64) || "unknown" }),
    ...(wasDeleted && { wasDeleted }),
  };
}

async function updateIndex<T>(
  { task, job, report }: JobContext,
  items: readonly T[],
  toChange: (batch: T[]) => IndexChange | Promise<IndexChange>,
): Promise<void> {
  for (let at = 0; at < items.length; at += MAX_BATCH) {
    const change = await toChange(items.slice(at, at + MAX_BATCH));
    await report({ type: "backup.index", taskId: task.id, attempt: job.attempt, nodeId: job.nodeId ?? "", ...change });
  }
}

export function toStoreCall({ signal, progress }: JobContext, what: string): StoreCall {
  return { signal, progress: (done, total) => progress({ what, done, total: total || null, unit: "bytes" }) };
}

/** A store's own tasks: scans, verifications, scrubs, copies into it and garbage collections. They run one at a time, on any node that can reach the store. */
import { exhausted, invalid, notFound, precondition } from "../../base/errors.ts";
import { listStoredBackups, MAX_BATCH, type VmBackup } from "../../model/backup/backup.ts";
import { type BackupStoreRow, extendFreeHistory, listTakeoverNodes, listTaskNodes, type StoreAction } from "../../model/backup/store.ts";
import { FINISHED_STATES, isDispatched, type Task } from "../../model/task/task.ts";
import { getJobResult, type JobParams } from "../../model/task/worker-jobs.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { enqueue, requireTask, updateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { updateFailures } from "./store-failures.ts";
import { recordScrub } from "./scrubs.ts";
import { MAX_SCRUB_PARTS, MAX_SCRUB_VMS } from "../../model/backup/scrub.ts";

/** Half of a store's queue, so that these cannot keep deletions out of it. */
const MAX_LONG_TASKS = 8;
const LONG_ACTIONS: ReadonlySet<string> = new Set(["verify-backups", "copy-backups"]);

export function requireStore(tx: Transaction, id: string): BackupStoreRow {
  const store = tx.get("backupStores", id);
  if (store === undefined) throw notFound("backup store", id);
  return store;
}

export function requireBatch(backupIds: readonly string[]): void {
  if (backupIds.length === 0 || backupIds.length > MAX_BATCH) throw invalid("backups", `expected 1 to ${MAX_BATCH} backups`);
}

interface StoreTask {
  action: StoreAction;
  cause: Message;
  params?: JobParams<"verify-backups"> | JobParams<"scrub-backups">;
  uses?: Task["uses"];
  /** The vdc whose tenants can see the task. By default none can. */
  vdc?: string;
}

/** Returns the waiting task that will do the same, or a new one. @throws RoostError if no node can reach the store, or its queue is full */
export function queueStoreTask(
  tx: Transaction,
  store: BackupStoreRow,
  { action, cause, params = {}, uses = [], vdc = "" }: StoreTask,
): Task {
  const open = tx.listOpenTasks(store.id);
  const same = open.find(
    (task) => task.action === action && task.state === "waiting" && isDeepEqual([task.jobs[0]?.params, task.uses ?? []], [params, uses]),
  );
  if (same !== undefined) return same;
  if (LONG_ACTIONS.has(action) && open.filter((task) => LONG_ACTIONS.has(task.action)).length >= MAX_LONG_TASKS) {
    const hint = "try again when they have finished";
    throw exhausted("too-many-store-tasks", `backup store ${store.name} has too many unfinished tasks (${open.length})`, hint);
  }
  return enqueue(tx, { action, store, vdc, cause, params, uses, connection: store.name, targetNodeId: chooseNode(tx, store, uses) });
}

/** For work that a later task would catch up on. Does nothing if the store cannot take the task now. */
export function tryQueueStoreTask(tx: Transaction, store: BackupStoreRow, task: StoreTask): void {
  tx.attempt(() => queueStoreTask(tx, store, task));
}

/** If the task cannot be queued or fails, the leader tries again. */
export function requestNameRecords(tx: Transaction, storeId: string): void {
  const store = { ...requireStore(tx, storeId), namesChangedRevision: tx.index };
  tx.put("backupStores", storeId, store);
  // A recovered state may have old names.
  if (tx.get("review", "self") === undefined) tryQueueStoreTask(tx, store, { action: "record-names", cause: msg("routine-maintenance") });
}

function chooseNode(tx: Transaction, store: BackupStoreRow, uses: Task["uses"] = []): string {
  const [node] = listTaskNodes(tx.state, store, uses);
  if (node !== undefined) return node.id;
  const hint = `see why with \`roost backup store show ${store.name}\``;
  throw precondition(
    "store-unreachable",
    `no node can reach backup store ${store.name}${uses.length > 0 ? " and the originals" : ""}`,
    hint,
  );
}

export function maintain(tx: Transaction, { storeId, action }: Command<"backup-store.maintain">): CommandResult {
  const cause = tx.envelope.actor.startsWith("user:") ? msg("asked") : msg("routine-maintenance");
  return { ids: [storeId], taskIds: [queueStoreTask(tx, requireStore(tx, storeId), { action, cause }).id] };
}

export function verify(tx: Transaction, { storeId, backupIds }: Command<"backup.verify">): CommandResult {
  const store = requireStore(tx, storeId);
  if (backupIds === undefined) return { taskIds: [queueStoreTask(tx, store, { action: "verify-backups", cause: msg("asked") }).id] };
  requireBatch(backupIds);
  const vdcs = new Set(
    backupIds.map((id) => {
      const backup = tx.get("vmBackups", id);
      if (backup?.storeId !== storeId) throw notFound("backup", id);
      return backup.foreign === true ? "" : backup.vdc;
    }),
  );
  const [vdc = ""] = vdcs.size === 1 ? vdcs : [];
  return { taskIds: [queueStoreTask(tx, store, { action: "verify-backups", cause: msg("asked"), params: { backupIds }, vdc }).id] };
}

export function scrub(tx: Transaction, { storeId, vmIds, part, parts }: Command<"backup-store.scrub">): CommandResult {
  if (vmIds.length > MAX_SCRUB_VMS || part < 0 || part >= parts || parts > MAX_SCRUB_PARTS) throw invalid("", "invalid part of a scrub");
  const task = { action: "scrub-backups", cause: msg("routine-maintenance"), params: { vmIds, part, parts } } as const;
  return { taskIds: [queueStoreTask(tx, requireStore(tx, storeId), task).id] };
}

export function reassign(tx: Transaction, { taskId }: Command<"backup-store.reassign">): CommandResult {
  const task = requireTask(tx, taskId);
  const targetNodeId = listTakeoverNodes(tx.state, requireStore(tx, task.object.id), task.uses)[0]?.id;
  if (FINISHED_STATES.has(task.state) || targetNodeId === undefined || targetNodeId === task.targetNodeId) return {};
  const recalled = task.jobs.filter(isDispatched).reduce((row, { path }) => updateTask(tx, row, { kind: "recalled", path }), task);
  tx.put("tasks", taskId, { ...recalled, targetNodeId });
  return { taskIds: [taskId] };
}

export function emitBackupEvent(
  tx: Transaction,
  kind: `backup.${"created" | "changed" | "copied" | "deleted" | "purged" | "damaged" | "repaired"}`,
  { id, vmName, vdc, foreign }: VmBackup,
  what: Message,
): void {
  tx.emit(kind, id, id, msg("backup-changed", { vm: vmName, what }));
  if (foreign !== true) tx.assignLastEvent(vdc);
}

export function onStoreTaskEnded(tx: Transaction, task: Task): void {
  const { action, object, state } = task;
  const row = tx.get("backupStores", object.id);
  if (row === undefined) return;
  const store = {
    ...(state === "done" && action === "scrub-backups" ? recordScrub(tx, row, task) : row),
    failures: updateFailures(row, task),
  };
  if (state !== "done" && action !== "verify-backups") store.abortedAtMs = tx.atMs;
  if (state === "done" && action === "scan-backups") {
    const { unreadable = 0, keepsDeletedData = false } = getJobResult(task, action);
    store.keepsDeletedData = keepsDeletedData;
    Object.assign(store, { scannedAtMs: tx.atMs, unreadable, freeHistory: extendFreeHistory(tx.state, store, tx.atMs) });
  }
  if (state === "done" && action === "collect-garbage") {
    const { usedBytes = 0 } = getJobResult(task, action);
    Object.assign(store, { collectedAtMs: tx.atMs, usedBytes });
  }
  if (state === "done" && action === "record-names" && (getJobResult(task, action).revision ?? 0) >= (store.namesChangedRevision ?? 0))
    delete store.namesChangedRevision;
  tx.put("backupStores", store.id, store);
  if (state === "done" && action === "scan-backups" && (getJobResult(task, action).lacksNames ?? store.namesChangedRevision) !== undefined)
    requestNameRecords(tx, store.id);
}

/** Deletes no data. Adding the store again brings its backups back. */
export function forgetStore(tx: Transaction, { id, name, keyUnconfirmed }: BackupStoreRow): void {
  if (keyUnconfirmed === true && listStoredBackups(tx.state, id).length > 0)
    throw precondition(
      "key-unconfirmed",
      `the cluster may have the only copy of the key of backup store ${name}, without which its backups cannot be restored`,
      `save the output of \`roost backup store show-key ${name}\`, and enter it with \`roost backup store confirm-key ${name}\``,
    );
  const error = { code: "lost", message: msg("backup-store-deleted"), hint: "" };
  for (const task of tx.listOpenTasks(id)) updateTask(tx, task, { kind: "abandoned", error });
  for (const backupId of [...(tx.state.vmBackupsByStore.get(id) ?? [])].toSorted()) tx.put("vmBackups", backupId, null);
  for (const backupId of [...(tx.state.backupTrashByStore.get(id) ?? [])].toSorted()) tx.put("backupTrash", backupId, null);
}

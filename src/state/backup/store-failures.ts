/** Records what has failed in a backup store. Each kind of failure is kept apart, so that only doing the same work again can clear it. */
import { precondition } from "../../base/errors.ts";
import { type BackupStoreRow, needsStore, type StoreAction, type StoreFailures } from "../../model/backup/store.ts";
import { truncateText } from "../../model/messages/message.ts";
import type { Task } from "../../model/task/task.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Command } from "../commands.ts";
import { requireOwnNode } from "../node/transitions.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

const MAX_TEXT_LENGTH = 512;

/** The store's failures after one of its tasks has ended. */
export function updateFailures({ failures: before = {} }: BackupStoreRow, task: Task): StoreFailures {
  const { id: taskId, state, error } = task;
  const action = task.action as StoreAction;
  if (state === "cancelled") return before;
  const { [action]: previous, ...failures } = before;
  // A verification of some backups says nothing about the others.
  const selection = action === "verify-backups" ? (task.jobs[0]?.params ?? {}) : {};
  const coversPrevious = previous === undefined || isDeepEqual(selection, {}) || isDeepEqual(selection, previous.selection);
  // Damage that a verification or copy finds is recorded with the backups, and is no failure of the store.
  const hasFoundDamage = (action === "verify-backups" || action === "copy-backups") && error?.code === "damaged";
  if (state !== "done" && !hasFoundDamage) {
    const failure = { taskId, message: error?.message ?? "", hint: error?.hint ?? "", ...(coversPrevious && { selection }) };
    return { ...failures, [action]: failure };
  }
  if (!coversPrevious) return before;
  // A verification of all backups does all that a scrub does.
  if (action === "verify-backups" && isDeepEqual(selection, {})) delete (failures as StoreFailures)["scrub-backups"];
  if (action !== "scan-backups") return failures;
  // A scan opens the store and looks for every backup. There may be nothing left to copy, so no copy would ever clear its failure.
  const { read: _read, "copy-backups": _copy, ...others }: StoreFailures = failures;
  return others;
}

export function reportFailure(tx: Transaction, command: Command<"backup-store.report-failure">): CommandResult {
  const { nodeId, storeId, backupId = "", message, hint } = command;
  const store = tx.get("backupStores", storeId);
  if (store === undefined) return {};
  requireStoreUser(tx, nodeId, store);
  const read = { message: truncateText(message, MAX_TEXT_LENGTH), hint: truncateText(hint, MAX_TEXT_LENGTH) };
  // A scan reads no chunks, so only a verification shows that they can be read again.
  const unverified = tx.get("vmBackups", backupId)?.storeId === storeId && {
    "verify-backups": { ...read, selection: { backupIds: [backupId] } },
  };
  tx.put("backupStores", storeId, { ...store, failures: { ...unverified, ...store.failures, read } });
  return {};
}

/** A node may report only on a store that it has a reason to open. */
export function requireStoreUser(tx: Transaction, nodeId: string, store: BackupStoreRow): void {
  const node = requireOwnNode(tx, nodeId);
  if (node.role !== "voter" && !needsStore(tx.state, nodeId, store))
    throw precondition("node-not-assigned", `node ${node.name} is not using backup store ${store.name}`);
}

/** Finds backups, and reads their manifests. */
import { invalid, notFound, precondition, unavailable } from "../../base/errors.ts";
import { findRow, rejectShortPrefix } from "../../base/ids.ts";
import { isCopy, type VmBackup } from "../../model/backup/backup.ts";
import { listStoreNodes } from "../../model/backup/store.ts";
import type { View } from "../../model/view.ts";
import { voterRequiredError } from "../../state/authorization.ts";
import type { BackupManifest } from "../../storage/backup/contract.ts";
import { parseRelayedManifest } from "../../storage/backup/format.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import type { Purpose } from "../lookup.ts";

const LIST_HINT = "list them with `roost backup list`";

/** Finds a backup by its id or a prefix of it. For the name of a VM, see choice.ts. */
export function findBackupById(view: View, text: string, purpose: Purpose = "use"): VmBackup {
  if (text === "") throw invalid("backup", "expected the ID of a backup");
  const exact = view.vmBackups.get(text);
  if (exact !== undefined) return exact;
  if (view.backupTrash.has(text))
    throw precondition("backup-in-trash", `backup ${text} is in the trash`, `bring it back with \`roost backup undelete ${text}\``);
  // The id of a backup is a prefix of those of its copies, which a repeated deletion must not find.
  const found = findRow(new Map([...view.vmBackups].filter(([, backup]) => !isCopy(backup))), new Map(), text);
  if (found.kind === "none") throw notFound("backup", text, LIST_HINT);
  if (found.kind === "many")
    throw invalid("backup", `${JSON.stringify(text)} is ambiguous: it matches ${found.ids.length} IDs`, "use a longer prefix");
  if (purpose === "destroy") rejectShortPrefix("backup", text, { id: found.row.id, name: found.row.id });
  return found.row;
}

/**
 * Reads a backup's manifest from its store, through another node if this one cannot reach it. It comes from outside the cluster, so validate
 * its VM definition before you use it.
 * @throws RoostError for which `isWrongNode` is true if only a voter can read it. That says nothing about the store.
 */
export async function readBackupManifest(context: CallContext, { id, storeId }: VmBackup): Promise<BackupManifest> {
  const view = unfiltered(context.store.view());
  const store = view.backupStores.get(storeId);
  if (store === undefined) throw notFound("backup", id, LIST_HINT);
  const nodes = listStoreNodes(view, store);
  const hasSecrets = Object.keys(store.secrets).length === 0 || context.vault.canRead(view);
  if (hasSecrets && nodes.some((node) => node.id === context.nodeId)) return await context.hooks.backupStores.readManifest(id);
  if (view.nodes.get(context.nodeId)?.role !== "voter")
    throw voterRequiredError(view, context.nodeId, `it cannot read backup store ${store.name}`);
  const node = nodes.find((other) => other.id !== context.nodeId);
  if (node === undefined)
    throw unavailable("store-unreachable", `no node can reach backup store ${store.name}`, `see \`roost backup store show ${store.name}\``);
  const limits = { timeoutMs: timeLeftMs(context), signal: context.signal };
  const { json } = await nodeCaller(context.hooks, node)("BackupService", "GetBackupManifest", { backupId: id }, limits);
  return parseRelayedManifest(json, id, node.name);
}

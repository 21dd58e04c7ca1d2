/** Finds backups, and reads their manifests. */
import { invalid, notFound, precondition, unavailable } from "../../base/errors.ts";
import { findRow, rejectShortPrefix } from "../../base/ids.ts";
import { compareBackups, isCopy, isIntact, listVmBackups, type VmBackup } from "../../model/backup/backup.ts";
import { listStoreNodes } from "../../model/backup/store.ts";
import type { View } from "../../model/view.ts";
import type { BackupManifest } from "../../storage/backup/contract.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import type { Purpose } from "../lookup.ts";

const LIST_HINT = "list them with `roost backup list`";

/** Returns the backups of the VM with this name or id, and of deleted and foreign VMs that had the name, newest first. */
export function listBackupsOfName(view: View, vm: string): VmBackup[] {
  const vmId = view.vmIdByName.get(vm) ?? vm;
  return [...view.vmBackups.values()]
    .filter((backup) => backup.vmId === vmId || (backup.vmName === vm && !view.vms.has(backup.vmId)))
    .toSorted(compareBackups);
}

/**
 * Finds a backup by its id or a prefix of it. Unless it is to be deleted, the name of a VM stands for that VM's newest intact backup. A VM that
 * exists takes precedence over earlier ones of the same name.
 */
export function findBackup(view: View, text: string, purpose: Purpose = "use"): VmBackup {
  if (text === "") throw invalid("backup", "expected the ID of a backup");
  if (purpose === "use" && !view.vmBackups.has(text)) {
    const own = listVmBackups(view, view.vmIdByName.get(text) ?? text);
    const backups = own.length > 0 ? own : listBackupsOfName(view, text);
    const newest = backups.find(isIntact) ?? backups[0];
    if (newest !== undefined) return newest;
    if (view.vmIdByName.has(text))
      throw notFound("backup", text, `VM ${text} has no backup; create one with \`roost backup create ${text}\``);
  }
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
 */
export async function readBackupManifest(context: CallContext, { id, storeId }: VmBackup): Promise<BackupManifest> {
  const view = unfiltered(context.store.view());
  const store = view.backupStores.get(storeId);
  if (store === undefined) throw notFound("backup", id, LIST_HINT);
  const nodes = listStoreNodes(view, store);
  if (nodes.some((node) => node.id === context.nodeId)) return await context.hooks.backupStores.readManifest(id);
  const [node] = nodes;
  if (node === undefined)
    throw unavailable("store-unreachable", `no node can reach backup store ${store.name}`, `see \`roost backup store show ${store.name}\``);
  const limits = { timeoutMs: timeLeftMs(context), signal: context.signal };
  const { json } = await nodeCaller(context.hooks, node)("BackupService", "GetBackupManifest", { backupId: id }, limits);
  return JSON.parse(json) as BackupManifest;
}

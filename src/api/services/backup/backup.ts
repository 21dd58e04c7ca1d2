/** Backups of VMs. */
import { denied, notFound } from "../../../base/errors.ts";
import type { ServiceMethods } from "../../../base/rpc/rpc.ts";
import { decryptStoreSecrets } from "../../../cluster/secrets/backup-secrets.ts";
import type { Backup } from "../../../gen/roost/v1/backup.ts";
import { indexBackupUses, type VmBackup } from "../../../model/backup/backup.ts";
import { needsStore } from "../../../model/backup/store.ts";
import { chooseStore } from "../../../model/resources/backup-schedule.ts";
import type { View } from "../../../model/view.ts";
import { unfiltered } from "../../auth/vdc-scope.ts";
import { type CallContext, readState } from "../../context.ts";
import { paginateByKey } from "../../lookup.ts";
import { findBackup, listBackupsOfName } from "./lookup.ts";

export function toBackup(view: View, backup: VmBackup, uses = indexBackupUses(view)): Backup {
  const { id, vmId, vdc, consistency, sizeBytes, addedBytes, damaged, schedule = "", description = "", verifiedAtMs = 0 } = backup;
  const vm = view.vms.get(vmId);
  return {
    id,
    vm: vm?.definition.name ?? backup.vmName,
    vmId,
    vmExists: vm !== undefined,
    vdc,
    store: unfiltered(view).backupStores.get(backup.storeId)?.name ?? "",
    createdAtMs: backup.atMs,
    state: backup.deleting === true ? "deleting" : damaged === undefined ? "ok" : "damaged",
    consistency,
    schedule,
    description,
    sizeBytes,
    addedBytes,
    foreign: backup.foreign === true,
    verifiedAtMs,
    damagedDisks: damaged ?? [],
    test: backup.test ?? null,
    usedBy: uses.get(id) ?? [],
  };
}

/** Sorts the newest first. */
function toPageKey({ atMs, id }: VmBackup): string {
  return `${2e15 - Math.round(atMs)} ${id}`;
}

export const backupService: ServiceMethods<"BackupService", CallContext> = {
  async ListBackups(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const storeId = request.store === "" ? null : chooseStore(view, request.store).id;
    const keyed = (request.vm === "" ? [...view.vmBackups.values()] : listBackupsOfName(view, request.vm))
      .filter((backup) => (storeId === null || backup.storeId === storeId) && (!request.damaged || backup.damaged !== undefined))
      .map((backup) => ({ backup, key: toPageKey(backup) }));
    const { rows, nextPageToken } = paginateByKey(keyed, ({ key }) => key, request);
    const uses = indexBackupUses(view);
    return { backups: rows.map(({ backup }) => toBackup(view, backup, uses)), nextPageToken, read: info };
  },

  async GetBackup(request, context) {
    const { view, info } = await readState(context, request.consistency);
    return { backup: toBackup(view, findBackup(view, request.backup)), read: info };
  },

  async GetBackupStoreSecrets({ storeId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { identity, vault } = context;
    const store = view.backupStores.get(storeId);
    if (store === undefined) throw notFound("backup store", storeId);
    if (identity.kind !== "node" || view.nodes.get(identity.nodeId)?.state === "removed" || !needsStore(view, identity.nodeId, store))
      throw denied("only nodes that are using a backup store can read its secrets");
    return { secrets: { ...decryptStoreSecrets(vault, view, store) } };
  },

  async GetBackupManifest({ backupId }, context) {
    if (context.identity.kind !== "node") throw denied("only voters can read the manifest of a backup");
    await readState(context, "CONSISTENCY_LINEARIZABLE");
    return { json: JSON.stringify(await context.hooks.backupStores.readManifest(backupId)) };
  },
};

/** Forms for backups and the tasks of their stores. Stores and schedules are resource kinds. */
import { formatBytes } from "../../base/units.ts";
import type { Backup__Output } from "../../gen/roost/v1/backup.ts";
import type { ListBackupStoresResponse__Output } from "../../gen/roost/v1/resource.ts";
import { ApiError, read } from "../client/api.ts";
import { vmsByName } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatTime } from "../format/text.ts";
import { choices, confirmForm, finalForm, form, type Form, post } from "./form.ts";

/** @param name the VM; by default the form asks for it */
export async function createBackup(name?: string): Promise<Form> {
  const { backupStores } = await read<ListBackupStoresResponse__Output>("/backup-stores");
  if (backupStores.length === 0) throw new ApiError(0, "No backup store is available.", { hint: "An admin can add one under Backups." });
  return form({
    title: name === undefined ? "Back up a VM" : `Back up ${name}`,
    about: "The VM keeps running. A manual backup is kept until you delete it.",
    verb: "Create backup",
    fields: {
      vm: { label: "VM", options: choices(name === undefined ? [...vmsByName.value.keys()] : [name]), isNeeded: true },
      store: { label: "Store", options: choices(backupStores.map((store) => store.name)) },
      description: { label: "Description (optional)", isWide: true },
    },
    call: ({ vm, ...body }) => post(`/vms/${encodeURIComponent(vm)}/backups`, body),
    command: ({ vm, store, description }) => formatCommand(["backup", "create", vm], { store, description: description || false }),
  });
}

export async function copyBackup({ id, store: source }: Backup__Output): Promise<Form> {
  const { backupStores } = await read<ListBackupStoresResponse__Output>("/backup-stores");
  const others = backupStores.map(({ name }) => name).filter((name) => name !== source);
  if (others.length === 0) throw new ApiError(0, "There is no other backup store.", { hint: "An admin can add one under Backups." });
  return form({
    title: `Copy backup ${id}`,
    about: "Only the data that the other store lacks is sent. The copy is kept until you delete it.",
    verb: "Copy backup",
    fields: { store: { label: "Store", options: choices(others) } },
    call: ({ store }) => post("/backups/copy", { backups: [id], store }),
    command: ({ store }) => formatCommand(["backup", "copy", id], { store }),
  });
}

export function verifyBackup({ id, sizeBytes }: Backup__Output): Form {
  const about = `Reads the backup's data (up to ${formatBytes(sizeBytes)}) and compares it with its checksums.`;
  return confirmForm(`Verify backup ${id}`, about, post("/backups/verify", { backups: [id] }), ["backup", "verify", id]);
}

export function deleteBackup(backup: Backup__Output): Form {
  const { id, vm, createdAtMs, state, deletedAtMs } = backup;
  if (state === "missing" || deletedAtMs !== 0) return purgeBackup(backup);
  const about = `This moves the backup of ${vm} from ${formatTime(createdAtMs)} to the trash. Other backups are not affected.`;
  return finalForm(`Delete backup ${id}`, about, post("/backups/delete", { backups: [id] }), ["backup", "delete", id]);
}

function purgeBackup({ id, deletedAtMs }: Backup__Output): Form {
  const call = post("/backups/delete", { backups: [id], now: true, ifInTrash: deletedAtMs !== 0 });
  return finalForm(`Permanently delete backup ${id}`, "This cannot be undone.", call, ["backup", "delete", id], { now: true });
}

export function undeleteBackup({ id }: Backup__Output): Form {
  const about = "The backup can be restored again, and is kept until you delete it.";
  return confirmForm(`Undelete backup ${id}`, about, post("/backups/undelete", { backups: [id] }), ["backup", "undelete", id]);
}

/** Its dry run lists what would expire, and asks for consent. */
export function releaseDeletionHold(): Form {
  const about = "Backups, snapshots and trash will expire again, by the rules that are in force now.";
  return finalForm("Release the hold on automatic deletion", about, post("/retention/release"), ["retention", "release"]);
}

export function scanBackupStore(name: string): Form {
  const about = "Updates the list of backups from the store's contents, including those that other clusters have written.";
  return confirmForm(`Scan ${name}`, about, post(`/backup-stores/${name}/scan`), ["backup", "store", "scan", name]);
}

export function collectBackupGarbage(name: string): Form {
  const about = "Deletes the data that no backup needs. This also happens automatically after backups are deleted permanently.";
  return confirmForm(`Free space in ${name}`, about, post(`/backup-stores/${name}/gc`), ["backup", "store", "gc", name]);
}

export function verifyBackupStore(name: string): Form {
  const about = "Reads all backups in the store and compares their data with its checksums.";
  const call = post("/backups/verify", { store: name });
  return confirmForm(`Verify all backups in ${name}`, about, call, ["backup", "verify"], { all: true, store: name });
}

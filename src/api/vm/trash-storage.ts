/** The commands that delete volumes and backups from the trash. One that has to stay does not keep the rest from being deleted. */
import { mapSliced } from "../../base/async/time-slicing.ts";
import { RoostError } from "../../base/errors.ts";
import { isLocked, MAX_BATCH, type VmBackup } from "../../model/backup/backup.ts";
import type { View } from "../../model/view.ts";
import { volumeName } from "../../model/volume/volume.ts";
import type { Command } from "../../state/commands.ts";
import { requireInVdcs } from "../auth/vdc-scope.ts";
import { findRefusal } from "../batches.ts";
import type { CallContext } from "../context.ts";

export interface Kept {
  id: string;
  warning: string;
}

export interface StoragePurge {
  commands: Command[];
  kept: Kept[];
}

export async function planVolumePurge(context: CallContext, view: View, ids: readonly string[]): Promise<StoragePurge> {
  const purge: StoragePurge = { commands: [], kept: [] };
  await mapSliced(context, [...new Set(ids)], (id) => {
    const volume = view.volumes.get(id);
    // It has expired since it was listed, or an earlier attempt has deleted it.
    if (volume === undefined || volume.state === "deleting") return;
    const command: Command = { type: "volume.delete", volumeId: id, ifInTrash: true };
    const refusal = findRefusal(context, command);
    if (refusal === null) purge.commands.push(command);
    else purge.kept.push({ id, warning: `volume ${volumeName(volume)} is kept: ${refusal.message}` });
  });
  return purge;
}

export async function planBackupPurge(context: CallContext, view: View, ids: readonly string[]): Promise<StoragePurge> {
  const purge: StoragePurge = { commands: [], kept: [] };
  const due: string[] = [];
  await mapSliced(context, [...new Set(ids)], (id) => {
    const row = view.backupTrash.get(id);
    if (row === undefined ? !view.vmBackups.has(id) : row.isPurging === true) return;
    const reason = row === undefined ? "it is not in the trash" : findReasonToKeep(context, view, row.backup);
    if (reason === null) due.push(id);
    else purge.kept.push({ id, warning: `backup ${id} is kept: ${reason}` });
  });
  while (due.length > 0) purge.commands.push(toBackupPurge(due.splice(0, MAX_BATCH)));
  return purge;
}

function toBackupPurge(backupIds: string[]): Command {
  return { type: "backup.delete", backupIds, now: true, ifInTrash: true };
}

function findReasonToKeep({ identity, nowMs }: CallContext, view: View, backup: VmBackup): string | null {
  if (isLocked(backup, nowMs()) && backup.missing !== true) return "it is locked";
  try {
    requireInVdcs(identity, view, { command: toBackupPurge([backup.id]), what: "backup.delete" });
    return null;
  } catch (error) {
    // A tenant also sees the backups of their VMs in a store that is not shared with them.
    if (error instanceof RoostError && error.fault.kind === "denied") return "you may not delete it from its store";
    throw error;
  }
}

/** The commands that delete volumes and backups from the trash. One that has to stay does not keep the rest from being deleted. */
import { mapSliced } from "../../base/async/time-slicing.ts";
import { isLocked, MAX_BATCH } from "../../model/backup/backup.ts";
import type { View } from "../../model/view.ts";
import { volumeName } from "../../model/volume/volume.ts";
import type { Command } from "../../state/commands.ts";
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

export function planBackupPurge({ nowMs }: CallContext, view: View, ids: readonly string[]): StoragePurge {
  const purge: StoragePurge = { commands: [], kept: [] };
  const due: string[] = [];
  for (const id of new Set(ids)) {
    const row = view.backupTrash.get(id);
    if (view.vmBackups.has(id)) purge.kept.push({ id, warning: `backup ${id} is kept: it is not in the trash` });
    else if (row === undefined || row.isPurging === true) continue;
    else if (isLocked(row.backup, nowMs()) && row.backup.missing !== true)
      purge.kept.push({ id, warning: `backup ${id} is kept: it is locked` });
    else due.push(id);
  }
  while (due.length > 0) purge.commands.push({ type: "backup.delete", backupIds: due.splice(0, MAX_BATCH), now: true, ifInTrash: true });
  return purge;
}

/** A VM's snapshots, backups and trash on one timeline. */
import { isInRange } from "../../base/time-range.ts";
import type { ListRecoveryPointsRequest__Output, ListRecoveryPointsResponse, RecoveryPoint } from "../../gen/roost/v1/protection.ts";
import { indexBackupUses, isCopy } from "../../model/backup/backup.ts";
import { listBackupsOfName } from "../../model/backup/choose.ts";
import { describeFreezeError } from "../../model/backup/freeze.ts";
import type { View } from "../../model/view.ts";
import { isInternalVolume, volumeName } from "../../model/volume/volume.ts";
import { END_OF_TIME_MS, toBackup } from "../backup/backup.ts";
import type { CallContext } from "../context.ts";
import { paginateByKey } from "../lookup.ts";
import { listSourceSnapshots, toSnapshot } from "../snapshot/snapshot.ts";
import { toTrashed } from "../vm/trash.ts";
import { toVolume } from "../volume/volume.ts";
import { listBackupsInTrash } from "../backup/trash.ts";
import type { Backup__Output } from "../../gen/roost/v1/backup.ts";

type Point = RecoveryPoint & { id: string; atMs: number };

export function listRecoveryPoints(
  view: View,
  request: ListRecoveryPointsRequest__Output,
  context: CallContext,
): ListRecoveryPointsResponse {
  const current = view.vms.get(view.vmIdByName.get(request.vm) ?? request.vm);
  // Names are reused, and going back to another VM's data must not look like an undo.
  const describe = (vmId: string, ...parts: (string | false | null | undefined)[]): string =>
    [...parts, current !== undefined && vmId !== current.id && "of another VM with this name"].filter(Boolean).join(", ");

  const snapshots = listSourceSnapshots(view, "vm", request.vm).map((row): Point => {
    const snapshot = toSnapshot(context, view, row);
    return {
      id: row.id,
      atMs: row.capturedAtMs ?? row.createdAtMs,
      kind: row.inTrash === true ? "trash" : "snapshot",
      description: describe(row.source.id, row.name, snapshot.description, row.freezeError && describeFreezeError(row.freezeError)),
      state: row.state === "making" ? "creating" : "ready",
      sizeBytes: snapshot.sizeBytes!,
      snapshot,
    };
  });
  const uses = indexBackupUses(view);
  const backups = [...listBackupsOfName(view, request.vm), ...listBackupsInTrash(view, request.vm)].map((row): Point => {
    const { id, atMs, sizeBytes, schedule, test } = row;
    const backup = toBackup(view, row, uses);
    const origin = row.foreign === true ? "from another cluster" : schedule && `by schedule ${schedule}`;
    const tested = test && `restore test ${test.passed ? "passed" : "failed"}`;
    const flaw = row.freezeError && describeFreezeError(row.freezeError);
    const description = describe(row.vmId, `${isCopy(row) ? "copied to" : "in"} ${backup.store}`, origin, row.description, tested, flaw);
    return {
      id,
      atMs,
      kind: backup.deletedAtMs === 0 ? "backup" : "trash",
      description,
      state: toPointState(backup.state!),
      sizeBytes,
      backup,
    };
  });
  const deleted = [...view.trash.values()]
    .filter(({ vm }) => [vm.id, vm.definition.name].includes(request.vm))
    .map((row): Point => {
      const deletedVm = toTrashed(view, row);
      const description = describe(row.vm.id, "the state when it was deleted");
      return { id: row.vm.id, atMs: row.atMs, kind: "trash", description, state: "ready", sizeBytes: deletedVm.sizeBytes!, deletedVm };
    });
  const disks = [...view.volumes.values()].flatMap((volume): Point | [] => {
    const { id, removed, lastVmId, state, sizeBytes } = volume;
    if (removed === undefined || state !== "ready" || isInternalVolume(volume)) return [];
    if ((lastVmId === undefined || lastVmId !== current?.id) && removed.vm !== request.vm) return [];
    const description = describe(lastVmId ?? current?.id ?? "", `former disk ${volumeName(volume)}`);
    return { id, atMs: removed.atMs, kind: "trash", description, state, sizeBytes: sizeBytes ?? 0, removedDisk: toVolume(view, volume) };
  });

  const all = [...snapshots, ...backups, ...deleted, ...disks];
  const inRange = all.filter(({ atMs }) => isInRange(atMs, request));
  const { rows, nextPageToken } = paginateByKey(inRange, ({ atMs, id }) => `${END_OF_TIME_MS - atMs} ${id}`, request);
  return { points: rows, nextPageToken };
}

function toPointState(state: Backup__Output["state"]): NonNullable<Point["state"]> {
  return state === "ok" || state === "trash" ? "ready" : state;
}

/** The retention of scheduled snapshots. What expires goes to the trash, but gives way there to the schedule's next snapshot. */
import { alreadyExists, precondition } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import { getSpaceLevel } from "../../model/pool/pool.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { listRetainedSnapshots, scheduleActor } from "../../model/schedule/schedule.ts";
import { type Snapshot, SNAPSHOT_LIMITS } from "../../model/snapshot/snapshot.ts";
import { requireQuotas } from "../access/quotas.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { requireSnapshot } from "../volume/copy-sources.ts";
import { deleteSnapshot } from "./snapshots.ts";

/** Only once the new snapshot is complete, so that failing runs never use up the good ones. */
export function expireOldSnapshots(tx: Transaction, { before, after }: Change<Snapshot>): void {
  if (before?.state !== "making" || after?.state !== "ready" || after.sequence === undefined) return;
  if (!mayDelete(tx.cluster(), "expired snapshots")) return;
  const [schedule] = tx.rows("schedules", (row) => scheduleActor(row) === after.createdBy && row.vdc === after.vdc);
  if (schedule === undefined) return;
  const ofSource = tx.find("snapshots", "byVmOrVolume", after.source.id);
  for (const { sequence: _, ...row } of listRetainedSnapshots(schedule, ofSource).slice(schedule.keep)) {
    tx.put("snapshots", row.id, { ...row, inTrash: true, expiredAtMs: after.createdAtMs, revision: tx.index });
    tx.emit("snapshot.changed", row.id, row.name, msg("snapshot-expired", { schedule: schedule.name }));
  }
}

/**
 * Puts a snapshot that a schedule has just begun under its retention. A snapshot can be a full copy, so a day's worth in the trash could fill the
 * pool or the quota. The oldest of those are then purged early.
 */
export function retainSnapshot(tx: Transaction, snapshotId: string): void {
  const snapshot = requireSnapshot(tx, snapshotId);
  tx.put("snapshots", snapshotId, { ...snapshot, sequence: tx.index });
  if (!mayDelete(tx.cluster(), "expired snapshots that crowd out new ones")) return;
  const isExpired = ({ vdc, expiredAtMs, isHeld }: Snapshot): boolean =>
    vdc === snapshot.vdc && expiredAtMs !== undefined && isHeld !== true;
  const listOldestFirst = (rows: Snapshot[]): Snapshot[] => rows.filter(isExpired).toSorted((a, b) => a.expiredAtMs! - b.expiredAtMs!);
  const purge = (row: Snapshot): unknown => tx.attempt(() => deleteSnapshot(tx, row, msg("purged-for-space")));
  const isOverQuota = (): boolean => tx.attempt(() => requireQuotas(tx))?.fault.kind === "exhausted";

  const own = listOldestFirst(tx.find("snapshots", "byVmOrVolume", snapshot.source.id));
  // One at a time, so that a large number that expired together still has its time in the trash.
  if (own.length >= SNAPSHOT_LIMITS.expiredPerSource || (own.length > 0 && isPoolFillingUp(tx, snapshot))) purge(own[0]!);
  if (!isOverQuota()) return;
  for (const row of listOldestFirst(tx.find("snapshots", "expiredByVdc", snapshot.vdc)).slice(0, SNAPSHOT_LIMITS.expiredPerSource)) {
    purge(row);
    if (!isOverQuota()) return;
  }
}

function isPoolFillingUp(tx: Transaction, { disks }: Snapshot): boolean {
  return disks.some(({ volumeId }) => {
    const { pool = "", nodeId = null } = tx.get("volumes", volumeId) ?? {};
    const statuses = tx.rows("nodes", ({ id }) => nodeId === null || id === nodeId).flatMap(({ info }) => info?.pools ?? []);
    return statuses.some(
      (status) => status.poolId === tx.state.poolIdByName.get(pool) && status.available && getSpaceLevel(status) !== "enough",
    );
  });
}

/** It is then kept until a user deletes it. */
export function undelete(tx: Transaction, { snapshotId }: Command<"snapshot.undelete">): CommandResult {
  const { inTrash, expiredAtMs, isHeld: _, ...snapshot } = requireSnapshot(tx, snapshotId);
  const { name, source } = snapshot;
  if (inTrash !== true) throw precondition("not-in-trash", `snapshot ${name} is not in the trash`);
  if (expiredAtMs === undefined) {
    const hint = `copy a disk out of it with \`roost snapshot copy ${snapshotId} --name NAME\`, or roll back to it`;
    throw precondition("undo-snapshot", `snapshot ${name} holds only the disks that a rollback or restore replaced`, hint);
  }
  const isNameTaken = tx.find("snapshots", "byVmOrVolume", source.id).some((row) => row.name === name && row.inTrash !== true);
  if (isNameTaken) throw alreadyExists("snapshot", name, "delete the other snapshot of that name first");
  tx.put("snapshots", snapshotId, { ...snapshot, revision: tx.index });
  tx.emit("snapshot.changed", snapshotId, name, msg("untrashed"));
  return { ids: [snapshotId] };
}

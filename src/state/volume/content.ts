/**
 * Records in a volume's row whether it may hold the only copy of some data. It does once a start has begun, unless that start was rolled back before
 * the guest ran. Such a volume is never recreated automatically.
 */
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { listDataDisks } from "../../model/volume/data-disks.ts";
import { findAttachedVolume, type Volume } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";
import { toVolumeRows } from "./uses.ts";
import type { Change } from "../settle.ts";

export type Content = Pick<Volume, "writtenSince" | "isGivenUp">;

/** Of a file that came with data. If it is missing, it must never be replaced with an empty one. */
export const HAS_DATA: Content = { writtenSince: 0 };
/** The next start creates the file again, if it is still missing by then. */
export const GIVEN_UP: Content = { isGivenUp: true };

export function withContent(volume: Volume, { writtenSince, isGivenUp }: Content): Volume {
  const { writtenSince: _writtenSince, isGivenUp: _isGivenUp, sourceNodeId, ...row } = volume;
  // A disk without data is copied again, wherever its VM starts next.
  if (writtenSince === undefined) return { ...row, ...(isGivenUp && { isGivenUp }) };
  return { ...row, writtenSince, ...(sourceNodeId !== undefined && { sourceNodeId }) };
}

function updateContent(tx: Transaction, vm: Vm, disks: readonly DiskDefinition[], update: (volume: Volume) => Content): void {
  for (const disk of disks) {
    const volume = findAttachedVolume(toVolumeRows(tx), vm.id, disk);
    const row = volume && withContent(volume, update(volume));
    // What nodes have seen of its file is still true, so the row keeps its revision.
    if (row !== undefined && !isDeepEqual(row, volume)) tx.put("volumes", row.id, row);
  }
}

/** A guest of this generation is about to start, or to get these disks while it runs. */
export function markWritten(tx: Transaction, vm: Vm, generation: number, disks: DiskDefinition[] = vm.definition.disks): void {
  updateContent(tx, vm, listDataDisks({ ...vm.definition, disks }), ({ writtenSince = generation }) => ({ writtenSince }));
}

/** The report that a start has begun can be lost. A guest that is seen running has had its disks in any case. */
export function markRunningWritten(tx: Transaction, { before, after }: Change<Vm>): void {
  if (after?.state !== "running" || after.claim === null || after.instance !== undefined || after.plugging !== undefined) return;
  const { generation } = after.claim;
  if (before?.history.some((entry) => entry.state === "running" && entry.generation === generation) !== true)
    markWritten(tx, after, generation);
}

/** This generation's start was rolled back before the guest ran, or the guest did not get these disks after all. */
export function unmarkWritten(tx: Transaction, vm: Vm, generation: number, disks = listDataDisks(vm.definition)): void {
  updateContent(tx, vm, disks, (volume) => (volume.writtenSince === generation ? {} : volume));
}

/** Writes off these disks' data. */
export function giveUp(tx: Transaction, vm: Vm, disks: readonly DiskDefinition[]): void {
  updateContent(tx, vm, disks, () => GIVEN_UP);
}

/** Until a disk has been created, its definition decides where it will be. Afterwards its row does (`requireMatch`). */
import { listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { successorFileName } from "../../model/volume/names.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { diskVolumeId, type Volume } from "../../model/volume/volume.ts";
import type { Change } from "../settle.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { swapFile } from "./copy-rows.ts";

export function followPlannedDisks(tx: Transaction, { after: vm }: Change<Vm>): void {
  if (vm === undefined) return;
  for (const disk of listDefinitions(vm).flatMap(({ disks }) => disks.filter(isOwnDisk))) {
    const row = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (row?.vmId !== vm.id || row.state !== "planned" || (row.pool === disk.pool && row.format === disk.format)) continue;
    planFile(tx, { ...row, source: disk.source ?? "" }, disk);
  }
}

/** For a volume that has no file. The trash may have one of its present name in that pool, so it gets a new name. */
export function planFile(tx: Transaction, volume: Volume, { pool, format }: Pick<Volume, "pool" | "format">): void {
  const file = successorFileName(volume.id, newVolumeId(tx, `${volume.id}-file`), format ?? "raw");
  swapFile(tx, volume, { ...volume, pool, file, format, nodeId: null }, null, volume);
}

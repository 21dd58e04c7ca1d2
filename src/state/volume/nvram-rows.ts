/** Keeps the rows of a VM's UEFI and TPM state (model/volume/nvram.ts) in step with its definitions. */
import { getVdcName } from "../../model/access/vdc.ts";
import { type DiskDefinition, isSameSpec, type Vm } from "../../model/vm/vm.ts";
import { withMovedDisks } from "../../model/volume/disk-transfer.ts";
import { successorFileName, vmFileName } from "../../model/volume/names.ts";
import { isTpmState, listNvramDisks, listPossibleNvramDisks } from "../../model/volume/nvram.ts";
import { diskVolumeId, type Volume, volumeNodeId, volumeReference } from "../../model/volume/volume.ts";
import type { Change } from "../settle.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { reassessHa } from "../vm/transitions.ts";
import { giveUp } from "./content.ts";
import { swapFile } from "./copy-rows.ts";

/** State that the VM has stopped using keeps its row and its file, and is used again if the VM returns to it. */
export function keepNvramRows(tx: Transaction, { before, after: changed }: Change<Vm>): void {
  if (changed === undefined || (before !== undefined && isSameSpec(before, changed) && before.homeNodeId === changed.homeNodeId)) return;
  const after = before === undefined ? changed : keepUsedState(tx, before, changed);
  if (after !== changed) tx.putVm(reassessHa(tx, after));
  const used = listUsedState(after);
  for (const possible of listPossibleNvramDisks(after.definition.disks)) {
    const disk = used.find(({ target }) => target === possible.target) ?? possible;
    const row = tx.get("volumes", diskVolumeId(after.id, disk));
    if (row?.vmId === after.id && row.pool !== disk.pool) followPool(tx, after, disk, row);
  }
  // A node may create the file as soon as it has the VM.
  const state = after.homeNodeId === null ? "planned" : "ready";
  for (const disk of used) {
    const row = tx.get("volumes", diskVolumeId(after.id, disk)) ?? planRow(tx, after, disk);
    if (row.state === "planned") tx.put("volumes", row.id, { ...row, state, revision: tx.index });
  }
  const hadTpm = before === undefined ? [] : listUsedState(before).filter(isTpmState);
  if (!used.some(isTpmState)) giveUp(tx, after, hadTpm);
}

/** State that has a file, and that the VM goes on using, stays in its pool whichever disk comes first now. Returns `vm` if its definitions say so. */
function keepUsedState(tx: Transaction, before: Vm, vm: Vm): Vm {
  const rows = listUsedState(before).map((disk) => [disk.target, tx.get("volumes", diskVolumeId(vm.id, disk))] as const);
  const pools = new Map(rows.flatMap(([target, row]) => (row?.vmId === vm.id && row.state === "ready" ? [[target, row.pool]] : [])));
  let kept = vm;
  for (const field of ["definition", "nextDefinition", "fallbackDefinition"] as const) {
    const definition = vm[field];
    const stored = definition === undefined ? [] : listNvramDisks(definition).filter(({ target }) => pools.has(target));
    // If a move has taken one of them along, the other has no file.
    if (stored.length > 0 && stored.every(({ target, pool }) => pools.get(target) !== pool))
      kept = { ...kept, [field]: withMovedDisks(definition!, pools) };
  }
  return kept;
}

function listUsedState({ definition, nextDefinition, fallbackDefinition }: Vm): DiskDefinition[] {
  return [definition, nextDefinition, fallbackDefinition].flatMap((one) => (one === undefined ? [] : listNvramDisks(one)));
}

function planRow(tx: Transaction, vm: Vm, disk: DiskDefinition): Volume {
  const file = { id: diskVolumeId(vm.id, disk), pool: disk.pool, file: chooseFile(tx, vm, disk), nodeId: null, format: disk.format };
  const owner = { role: { kind: "disk" }, vdc: getVdcName(vm.definition), vmId: vm.id } as const;
  return { ...file, ...owner, sizeBytes: null, source: "", state: "planned", createdAtMs: tx.atMs, revision: tx.index };
}

/** The first file is named after its VM. The trash may have an earlier one of that name. */
function chooseFile(tx: Transaction, vm: Vm, disk: DiskDefinition): string {
  const file = vmFileName(vm.id, disk);
  if (tx.state.volumes.find("byFile", volumeReference({ pool: disk.pool, file })).length === 0) return file;
  const id = diskVolumeId(vm.id, disk);
  return successorFileName(id, newVolumeId(tx, `${id}-file`), disk.format);
}

/** The VM's first disk has left for another pool without this state, which the VM was not using or has no file of. */
function followPool(tx: Transaction, vm: Vm, disk: DiskDefinition, row: Volume): void {
  const left = { ...row, nodeId: volumeNodeId(tx.state, row) };
  const removed = { vm: vm.definition.name, atMs: tx.atMs };
  const trashed = { id: newVolumeId(tx, `${row.id}/left`), role: { kind: "copy", ownerId: row.id }, vmId: null, lastVmId: vm.id } as const;
  const keeper = row.state === "ready" ? { ...left, ...trashed, removed } : null;
  // A TPM that has data is then reported as lost, and is not silently replaced.
  swapFile(tx, left, { ...row, pool: disk.pool, file: chooseFile(tx, vm, disk), nodeId: null }, keeper, row);
}

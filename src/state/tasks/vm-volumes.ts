/**
 * Rows for the volumes of VMs. They are made and deleted together with the VM. So code that counts or changes disks finds all of them in one table.
 */
import { nodeOf, referenceTo, volumesOf, type Volume } from "../../model/storage/volume.ts";
import { isWritten } from "../../model/storage/written.ts";
import { definitionsOf, type Vm } from "../../model/vm.ts";
import type { Transaction } from "../transaction.ts";

export function addVolumes(tx: Transaction, vm: Vm): void {
  for (const volume of volumesOf(vm, tx.atMs, tx.index)) {
    const isTaken = tx.get("volumes", volume.id) !== undefined;
    if (volume.inPlace === true) keepRemoved(tx, referenceTo(volume));
    // If the file is known already, as an image or from another VM, it has a row.
    if (volume.inPlace === true ? tx.state.volumes.named(referenceTo(volume)).length > 0 : isTaken) continue;
    // The VM had another file there, which other VMs use still.
    const id = isTaken ? `${volume.id}-${tx.index}` : volume.id;
    const [source] = volume.source === "" ? [] : tx.state.volumes.named(volume.source);
    tx.put("volumes", id, { ...volume, id, sizeBytes: volume.sizeBytes ?? source?.sizeBytes ?? null });
  }
}

/** A VM uses a disk that was removed from one. It is an ordinary volume again, and is not deleted by itself. */
function keepRemoved(tx: Transaction, reference: string): void {
  for (const { removed, ...volume } of tx.state.volumes.named(reference))
    if (removed !== undefined) tx.put("volumes", volume.id, { ...volume, revision: tx.index });
}

/** The VM was changed: its disks have other sizes from its next start on. They count at once, so that there is room for them then. */
export function resizeVolumes(tx: Transaction, vm: Vm): void {
  for (const { target, sizeBytes } of vm.definition.disks) {
    const volume = tx.get("volumes", `${vm.id}-${target}`);
    if (volume === undefined || volume.vmId !== vm.id || sizeBytes === null || volume.sizeBytes === sizeBytes) continue;
    tx.put("volumes", volume.id, { ...volume, sizeBytes, revision: tx.index });
  }
}

/** The VM was changed. A disk of its own that it does not have any more is kept for a while, unless it was never made. */
export function forgetVolumes(tx: Transaction, before: Vm, after: Vm): void {
  const all = (vm: Vm): Volume[] => definitionsOf(vm).flatMap((definition) => volumesOf({ ...vm, definition }, tx.atMs, tx.index));
  const kept = new Set(all(after).map(referenceTo));
  for (const volume of all(before)) {
    if (kept.has(referenceTo(volume))) continue;
    if (volume.vmId === null) forget(tx, before, referenceTo(volume));
    else throwAway(tx, before, volume.id);
  }
}

function throwAway(tx: Transaction, vm: Vm, volumeId: string): void {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined || volume.vmId !== vm.id) return;
  if (volume.state === "planned") return tx.put("volumes", volumeId, null);
  const { name } = vm.definition;
  const nodeId = nodeOf(tx.state, { ...volume, vmId: vm.id });
  tx.put("volumes", volumeId, { ...volume, vmId: null, nodeId, removed: { vm: name, atMs: tx.atMs }, revision: tx.index });
  tx.emit("vm.disk", vm.id, name, `its disk ${referenceTo(volume)} was removed and is in the trash`);
}

/** The VM's disks were prepared, or this was undone. Disks to which a guest may have written stay. */
export function volumesPrepared(tx: Transaction, vm: Vm, areThere: boolean): void {
  for (const { target } of vm.definition.disks) {
    const volume = tx.get("volumes", `${vm.id}-${target}`);
    if (volume === undefined || volume.vmId !== vm.id) continue;
    const state = areThere || isWritten(vm, target) ? "ready" : "planned";
    if (state !== volume.state) tx.put("volumes", volume.id, { ...volume, state, revision: tx.index });
  }
}

/** The VM is deleted, with everything that was made for it. Files that it used in place are forgotten if no other VM uses them. */
export function removeVolumes(tx: Transaction, vm: Vm): void {
  for (const volume of volumesOf(vm, tx.atMs, tx.index)) {
    if (volume.vmId !== vm.id) forget(tx, vm, referenceTo(volume));
    else if (tx.get("volumes", volume.id) !== undefined) tx.put("volumes", volume.id, null);
  }
}

function forget(tx: Transaction, { id: vmId }: Vm, reference: string): void {
  const uses = (vm: Vm): boolean =>
    vm.id !== vmId && definitionsOf(vm).some(({ disks }) => disks.some((disk) => !disk.clone && disk.source === reference));
  if ([...tx.state.vms.values()].some(uses)) return;
  for (const volume of tx.state.volumes.named(reference)) if (volume.inPlace === true) tx.put("volumes", volume.id, null);
}

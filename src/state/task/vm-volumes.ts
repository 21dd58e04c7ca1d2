/** Creates, detaches and deletes the rows of a VM's volumes as the VM changes. */
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";
import { NVRAM_TARGETS } from "../../model/volume/nvram.ts";
import { deriveVolumeId, implicitVolumeId } from "../../model/volume/names.ts";
import { diskVolumeId, volumeName, volumeNodeId, volumeReference, buildVmVolumes, type Volume } from "../../model/volume/volume.ts";
import { isWritten } from "../../model/volume/written-disks.ts";
import { type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Change } from "../settle.ts";
import { findVmsByFile } from "../volume/file-owners.ts";
import { takeFromTrash } from "../volume/volumes.ts";
import type { Transaction } from "../transaction.ts";

/** @param key distinguishes the volumes that one command creates */
export function newVolumeId(tx: Transaction, key: string): string {
  const id = deriveVolumeId(`${key}/${tx.index}/${tx.atMs}`);
  return tx.get("volumes", id) === undefined ? id : newVolumeId(tx, id);
}

export function addVolumes(tx: Transaction, vm: Vm): void {
  for (const volume of buildVmVolumes(vm, tx.atMs, tx.index)) {
    const isTaken = tx.get("volumes", volume.id) !== undefined;
    if (volume.role.kind === "in-place") retainRemovedDisk(tx, volumeReference(volume));
    // If the file is known already, as an image or from another VM, it has a row.
    if (volume.role.kind === "in-place" ? tx.state.volumes.find("byFile", volumeReference(volume)).length > 0 : isTaken) continue;
    // The VM had another file there, which other VMs use still.
    const freeId = isTaken ? `${volume.id}-${tx.index}` : volume.id;
    const id = volume.role.kind === "in-place" ? newVolumeId(tx, volume.id) : freeId;
    const [source] = typeof volume.source !== "string" || volume.source === "" ? [] : tx.state.volumes.find("byFile", volume.source);
    tx.put("volumes", id, { ...volume, id, sizeBytes: volume.sizeBytes ?? source?.sizeBytes ?? null });
  }
}

/** A VM now uses a removed disk, so it becomes an ordinary volume again and no longer expires. */
function retainRemovedDisk(tx: Transaction, reference: string): void {
  for (const volume of tx.state.volumes.find("byFile", reference))
    if (volume.removed !== undefined) tx.put("volumes", volume.id, { ...takeFromTrash(tx, volume), revision: tx.index });
}

/** New disk sizes apply at the next start, but count immediately so that the space is available then. Returns the resized files. */
export function resizeVolumes(tx: Transaction, vm: Vm): string[] {
  const resized: string[] = [];
  for (const disk of vm.definition.disks) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume?.vmId !== vm.id) continue;
    const sizeBytes = disk.sizeBytes ?? (volume.state === "planned" && disk.source !== null ? findSourceSize(tx, disk) : volume.sizeBytes);
    if (volume.sizeBytes === sizeBytes) continue;
    tx.put("volumes", volume.id, { ...volume, sizeBytes, revision: tx.index });
    resized.push(volumeReference(volume));
  }
  return resized;
}

export function findSourceSize(tx: Transaction, { source }: DiskDefinition): number | null {
  const sizes = tx.find("volumes", "byFile", source ?? "").flatMap(({ sizeBytes }) => sizeBytes ?? []);
  return sizes.length === 0 ? null : Math.max(...sizes);
}

/** A disk without a size gets the one that its source has when it is copied, so that is what must count toward the quota. */
export function resizePlannedCopies(tx: Transaction, { before, after }: Change<Volume>): void {
  if (after === undefined || after.sizeBytes === null) return;
  const reference = volumeReference(after);
  if (before?.sizeBytes === after.sizeBytes && volumeReference(before) === reference) return;
  // Copies of copies can form a longer chain than reactions may.
  const files = new Set([reference]);
  for (const file of files)
    for (const vm of findVmsByFile(tx, file)) {
      const wanted = vm.nextDefinition ?? vm.definition;
      const disks = wanted.disks.filter(({ source, sizeBytes }) => source === file && sizeBytes === null);
      for (const copy of resizeVolumes(tx, { ...vm, definition: { ...wanted, disks } })) files.add(copy);
    }
}

/** Moves the disks that a change removed to the trash, unless they were never created. */
export function forgetVolumes(tx: Transaction, before: Vm, after: Vm): void {
  const all = (vm: Vm): Volume[] => listDefinitions(vm).flatMap((definition) => buildVmVolumes({ ...vm, definition }, tx.atMs, tx.index));
  const kept = new Set(all(after).map(volumeReference));
  // A rollback or restore can give a volume a file in another pool or format. It has updated the row already.
  const isReplaced = ({ id }: Volume): boolean => {
    const row = tx.get("volumes", id);
    return all(after).some(({ id: other, pool, format }) => other === id && pool === row?.pool && format === row.format);
  };
  // A removal that was pending in a restored state may have been withdrawn since, so it is dated like the trash of that state.
  const wasPending = isRecoveredSince(before.definitionRevision ?? tx.index, tx.index);
  const atMs = wasPending ? (tx.requireCluster().recoveredAtMs ?? tx.atMs) : tx.atMs;
  for (const volume of all(before)) {
    if (kept.has(volumeReference(volume)) || (volume.vmId !== null && isReplaced(volume))) continue;
    if (volume.vmId === null) forgetVolume(tx, before, volumeReference(volume));
    else detach(tx, before, volume.id, atMs);
  }
}

function detach(tx: Transaction, vm: Vm, volumeId: string, atMs = tx.atMs): void {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined || volume.vmId !== vm.id) return;
  if (volume.state === "planned") return tx.put("volumes", volumeId, null);
  const { name } = vm.definition;
  const nodeId = volumeNodeId(tx.state, { ...volume, vmId: vm.id });
  const row: Volume = { ...volume, vmId: null, nodeId, lastVmId: vm.id, revision: tx.index };
  const isLost = tx.get("nodes", nodeId ?? "")?.state === "removed";
  if (volume.role.kind !== "standalone" && !isLost) {
    tx.put("volumes", volumeId, { ...row, removed: { vm: name, atMs } });
    return tx.emit("vm.disk", vm.id, name, msg("disk-removed", { volume: volumeReference(volume) }));
  }
  tx.put("volumes", volumeId, isLost ? null : row);
  tx.emit("vm.disk", vm.id, name, msg(isLost ? "volume-lost" : "volume-detached", { volume: volumeName(volume) }));
}

/** The VM's disks were prepared, or this was undone. Disks to which a guest may have written stay. */
export function setVolumesPrepared(tx: Transaction, vm: Vm, areThere: boolean): void {
  if (vm.instance !== undefined) return;
  for (const disk of vm.definition.disks) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume === undefined || volume.vmId !== vm.id || volume.role.kind === "standalone") continue;
    const state = areThere || isWritten(vm, disk.target) || canFailoverRegain(tx, vm, disk, volume) ? "ready" : "planned";
    if (state !== volume.state) tx.put("volumes", volume.id, { ...volume, state, revision: tx.index });
  }
}

/** True for a disk that was given up, and that the replica still has. A failover would pass over its volume if that were only planned. */
function canFailoverRegain(tx: Transaction, vm: Vm, { target }: DiskDefinition, volume: Volume): boolean {
  const synced = tx.get("diskReplicas", vm.id)?.point?.disks ?? [];
  return volume.state === "ready" && vm.givenUp?.includes(target) === true && synced.some(({ sourceId }) => sourceId === volume.id);
}

/** Removes a deleted VM's volumes. Files that it used in place are forgotten unless another VM uses them. */
export function removeVolumes(tx: Transaction, vm: Vm): void {
  // No node has deleted the files then. Those that are not lost with that node go to the trash.
  const isHomeRemoved = tx.get("nodes", vm.homeNodeId ?? "")?.state === "removed";
  for (const volume of buildVmVolumes(vm, tx.atMs, tx.index)) {
    const row = tx.get("volumes", volume.id);
    if (volume.vmId !== vm.id) forgetVolume(tx, vm, volumeReference(volume));
    else if (row?.role.kind === "standalone" || (isHomeRemoved && row?.vmId === vm.id)) detach(tx, vm, row.id);
    else if (row !== undefined) tx.put("volumes", volume.id, null);
  }
  for (const id of NVRAM_TARGETS.map((target) => implicitVolumeId(vm.id, target)))
    if (tx.get("volumes", id)?.vmId === vm.id) tx.put("volumes", id, null);
}

/** Returns the rows that it has dropped. */
export function forgetVolume(tx: Transaction, { id: vmId }: Vm, reference: string): Volume[] {
  const usesInPlace = ({ disks }: VmDefinition): boolean => disks.some((disk) => !disk.clone && disk.source === reference);
  if (tx.find("vms", "bySourceFile", reference).some((vm) => vm.id !== vmId && listDefinitions(vm).some(usesInPlace))) return [];
  const rows = tx.state.volumes.find("byFile", reference).filter(({ role }) => role.kind === "in-place");
  for (const { id } of rows) tx.put("volumes", id, null);
  return rows;
}

/** Creates, detaches and deletes the rows of a VM's volumes as the VM changes. */
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";
import { NVRAM_TARGETS } from "../../model/volume/nvram.ts";
import { deriveVolumeId, implicitVolumeId } from "../../model/volume/names.ts";
import {
  findAttachedVolume,
  findKeptTpm,
  isPartlyThin,
  diskVolumeId,
  volumeName,
  volumeNodeId,
  volumeReference,
  buildVmVolumes,
  type Volume,
} from "../../model/volume/volume.ts";
import { type DiskDefinition, listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Change } from "../settle.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { getSourceId } from "../../model/volume/sources.ts";
import type { Transaction } from "../transaction.ts";
import { toVolumeRows } from "../volume/uses.ts";
import { HAS_DATA } from "../volume/content.ts";
import { isNameTaken } from "../volume/names.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { hasPolicies } from "../../model/pool/storage-policy.ts";

/** @param key distinguishes the volumes that one command creates */
export function newVolumeId(tx: Transaction, key: string): string {
  const id = deriveVolumeId(`${key}/${tx.index}/${tx.atMs}`);
  return tx.get("volumes", id) === undefined ? id : newVolumeId(tx, id);
}

export function addVolumes(tx: Transaction, vm: Vm): void {
  const disks = vm.definition.disks.filter(isOwnDisk);
  for (const [i, volume] of buildVmVolumes(vm, tx.atMs, tx.index).entries())
    if (tx.get("volumes", volume.id) === undefined)
      tx.put("volumes", volume.id, { ...volume, sizeBytes: volume.sizeBytes ?? findSourceSize(tx, disks[i]!) });
}

/** New disk sizes apply at the next start, but count immediately so that the space is available then. */
export function resizeVolumes(tx: Transaction, vm: Vm): void {
  for (const disk of vm.definition.disks) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume?.vmId !== vm.id) continue;
    const sizeBytes = disk.sizeBytes ?? (volume.state === "planned" && disk.source !== null ? findSourceSize(tx, disk) : volume.sizeBytes);
    if (volume.sizeBytes === sizeBytes) continue;
    tx.put("volumes", volume.id, { ...volume, sizeBytes, revision: tx.index });
  }
}

export function findSourceSize(tx: Transaction, { sourceId = "" }: DiskDefinition): number | null {
  const sizes = tx.state.volumes
    .find("bySourceId", sourceId)
    .flatMap(({ id }) => tx.get("volumes", id) ?? [])
    .flatMap(({ sizeBytes }) => sizeBytes ?? []);
  return sizes.length === 0 ? null : Math.max(...sizes);
}

/** A disk without a size gets the one that its source has when it is copied, so that is what must count toward the quota. */
export function resizePlannedCopies(tx: Transaction, { before, after }: Change<Volume>): void {
  if (after === undefined || after.sizeBytes === null || before?.sizeBytes === after.sizeBytes) return;
  const id = getSourceId(after);
  if (!tx.state.vms.indexes.bySource.has(id) && !tx.state.trash.indexes.bySource.has(id)) return;
  for (const vm of [...tx.find("vms", "bySource", id), ...tx.find("trash", "bySource", id).map((trashed) => trashed.vm)]) {
    const wanted = vm.nextDefinition ?? vm.definition;
    const disks = wanted.disks.filter(({ sourceId, sizeBytes }) => sourceId === id && sizeBytes === null);
    resizeVolumes(tx, { ...vm, definition: { ...wanted, disks } });
  }
}

/** Moves the disks that a change removed to the trash, unless they were never created. */
export function forgetVolumes(tx: Transaction, before: Vm, after: Vm): void {
  const listIds = (vm: Vm): string[] =>
    listDefinitions(vm).flatMap(({ disks }) => disks.filter(isOwnDisk).map((disk) => diskVolumeId(vm.id, disk)));
  const kept = new Set(listIds(after));
  // A removal that was pending in a restored state may have been withdrawn since, so the disk does not expire.
  const wasPending = isRecoveredSince(before.definitionRevision ?? tx.index, tx.index);
  for (const id of listIds(before)) if (!kept.has(id)) detach(tx, before, id, wasPending);
}

function detach(tx: Transaction, vm: Vm, volumeId: string, isHeld = false): void {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined || volume.vmId !== vm.id) return;
  if (volume.state === "planned") return tx.put("volumes", volumeId, null);
  const { name } = vm.definition;
  const nodeId = volumeNodeId(tx.state, { ...volume, vmId: vm.id });
  const row: Volume = { ...volume, vmId: null, nodeId, lastVmId: vm.id, revision: tx.index };
  const isLost = tx.get("nodes", nodeId ?? "")?.state === "removed";
  if (volume.role.kind !== "standalone" && !isLost) {
    tx.put("volumes", volumeId, { ...row, removed: { vm: name, atMs: tx.atMs, ...(isHeld && { isHeld }) } });
    return tx.emit("vm.disk", vm.id, name, msg("disk-removed", { volume: volumeReference(volume) }));
  }
  tx.put("volumes", volumeId, isLost ? null : row);
  if (isLost && volume.role.kind === "standalone") markDetached(tx, nodeId!, row);
  tx.emit("vm.disk", vm.id, name, msg(isLost ? "volume-lost" : "volume-detached", { volume: volumeName(volume) }));
}

/** For a named volume that was detached from a VM of the removed node, and has lost its row. It returns with its pool. */
function markDetached(tx: Transaction, nodeId: string, volume: Volume): void {
  const remains = tx.get("nodeRemains", nodeId);
  if (remains === undefined) return;
  const pools = remains.pools.map((pool) => ({
    ...pool,
    volumes: pool.volumes.map((file) => (file.row.id === volume.id ? { ...file, row: volume, wasDropped: true } : file)),
  }));
  tx.put("nodeRemains", nodeId, { ...remains, pools });
}

/** The VM's disks were prepared, or this was undone. Disks to which a guest may have written stay. */
export function setVolumesPrepared(tx: Transaction, vm: Vm, areThere: boolean): void {
  if (vm.instance !== undefined) return;
  for (const disk of vm.definition.disks) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume === undefined || volume.vmId !== vm.id || volume.role.kind === "standalone") continue;
    const state = areThere || volume.writtenSince !== undefined || canFailoverRegain(tx, vm, volume) ? "ready" : "planned";
    if (state !== volume.state) tx.put("volumes", volume.id, { ...volume, state, revision: tx.index });
  }
}

/** True for a disk that was given up, and that the replica still has. A failover would pass over its volume if that were only planned. */
function canFailoverRegain(tx: Transaction, vm: Vm, volume: Volume): boolean {
  const synced = tx.get("diskReplicas", vm.id)?.point?.disks ?? [];
  return volume.state === "ready" && volume.isGivenUp === true && synced.some(({ sourceId }) => sourceId === volume.id);
}

/** Removes a deleted VM's volumes. */
export function removeVolumes(tx: Transaction, vm: Vm): void {
  // No node has deleted the files then. Those that are not lost with that node go to the trash.
  const isHomeRemoved = tx.get("nodes", vm.homeNodeId ?? "")?.state === "removed";
  for (const volume of buildVmVolumes(vm, tx.atMs, tx.index)) {
    const row = tx.get("volumes", volume.id);
    if (row?.role.kind === "standalone" || (isHomeRemoved && row?.vmId === vm.id)) detach(tx, vm, row.id);
    else if (row !== undefined) tx.put("volumes", volume.id, null);
  }
  const tpm = findKeptTpm(toVolumeRows(tx), vm);
  for (const id of NVRAM_TARGETS.map((target) => implicitVolumeId(vm.id, target)))
    if (tx.get("volumes", id)?.vmId === vm.id) tx.put("volumes", id, null);
  if (tpm !== undefined) keepAsVolume(tx, vm, tpm);
}

/** It gets another ID, because that of TPM state is derived from its VM's. */
function keepAsVolume(tx: Transaction, vm: Vm, { measured: _, ...tpm }: Volume): void {
  const id = newVolumeId(tx, `${tpm.id}/kept`);
  const name = chooseKeptName(tx, vm, "tpm");
  tx.put("volumes", id, { ...tpm, ...HAS_DATA, id, name, role: { kind: "standalone" } });
  detach(tx, vm, id);
}

/** Leaves room for the rest of the name. */
const MAX_NAME_PREFIX = 40;

/** An unused name for a volume that keeps data which the VM leaves behind. */
export function chooseKeptName(tx: Transaction, { definition }: Vm, suffix: string): string {
  const name = `${definition.name.slice(0, MAX_NAME_PREFIX)}-${suffix}`;
  return isNameTaken(tx, getVdcName(definition), name) ? `${name}-${tx.index % 10_000}` : name;
}

/** Space can be allocated only while nothing else can write to the volume, which rules out a running guest and a shareable disk. */
export function markThinGrowth(tx: Transaction, { before, after }: Change<Vm>): void {
  if (before === undefined || after === undefined || before.definition.disks === after.definition.disks) return;
  const isRunning = before.plugging !== undefined;
  for (const disk of after.definition.disks) {
    if (disk.policy?.thick !== true || !hasPolicies(tx.state, disk.pool) || !(isRunning || disk.shareable === true)) continue;
    const earlier = before.definition.disks.find(({ volumeId }) => volumeId === disk.volumeId);
    const volume = findAttachedVolume(toVolumeRows(tx), after.id, disk);
    if (earlier !== undefined && volume?.state === "ready" && (disk.sizeBytes ?? 0) > (earlier.sizeBytes ?? 0) && !isPartlyThin(volume))
      tx.put("volumes", volume.id, { ...volume, thinFile: volumeReference(volume) });
  }
}

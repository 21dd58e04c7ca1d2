/** The rows of disk replicas, and the reports of their syncs (docs/design/044-disk-replicas.md). */
import { denied, RoostError } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";
import { isResponsive } from "../../model/node/node.ts";
import { type DiskReplica, isSameSource, type ReplicaDisk } from "../../model/storage/disk-replica.ts";
import { isLocalPool } from "../../model/storage/disk-transfer.ts";
import { listNvramDisks } from "../../model/storage/nvram.ts";
import { newVolumeFileName } from "../../model/storage/volume-names.ts";
import { diskVolumeId, type Volume, volumeReference } from "../../model/storage/volume.ts";
import { isOwnDisk } from "../../model/storage/written-disks.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import { LEVEL_5 } from "../feature-levels.ts";
import type { CommandResult } from "../outcome.ts";
import { newVolumeId } from "../tasks/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { getDiskVolume } from "./copy-rows.ts";
import { discardVolume } from "./volume-copy-result.ts";
import { getMaxLossMs } from "../../model/vm/max-loss.ts";

const MAX_MESSAGE_LENGTH = 500;
const MAX_CHECKPOINT_LENGTH = 64;

export function assign(tx: Transaction, { vmId, nodeId }: Command<"replica.assign">): CommandResult {
  const { failure: _, ...replica } = requireReplica(tx, vmId);
  const node = tx.requireNode(nodeId);
  tx.put("diskReplicas", vmId, { ...replica, nodeId, revision: tx.index });
  tx.emit("vm.replica", vmId, tx.requireVm(vmId).definition.name, `replicating its disks to ${node.name}`, nodeId);
  return { ids: [vmId] };
}

export function markBehind(tx: Transaction, { vmId, number, isBehind }: Command<"replica.behind">): CommandResult {
  const { isBehind: _, ...replica } = requireReplica(tx, vmId);
  if (replica.point?.number === number) tx.put("diskReplicas", vmId, { ...replica, ...(isBehind && { isBehind }) });
  return { ids: [vmId] };
}

/** This commit is what makes a sync count. Until then, the files that the replica's node has received are ignored. */
export function report(tx: Transaction, { vmId, revision, synced, failure, isLost }: Command<"replica.report">): CommandResult {
  const [vm, replica] = [tx.requireVm(vmId), requireReplica(tx, vmId, revision)];
  const { origin } = tx.envelope;
  if (origin !== vm.homeNodeId && (synced !== undefined || origin !== replica.point?.nodeId))
    throw denied(`node ${origin} does not have the disks of VM ${vm.definition.name}`);
  const row: DiskReplica = { ...replica, revision: tx.index };
  if (failure !== undefined) row.failure = { message: failure.slice(0, MAX_MESSAGE_LENGTH).toWellFormed() };
  if (isLost === true) {
    tx.emit("vm.replica", vmId, vm.definition.name, "a file of its replica is missing, so the disks are copied again", origin);
    Object.assign(row, { point: null, disks: [] });
  }
  tx.put("diskReplicas", vmId, synced === undefined ? row : recordSync(tx, vm, row, synced));
  return { ids: [vmId] };
}

function recordSync(tx: Transaction, vm: Vm, replica: DiskReplica, synced: NonNullable<Command<"replica.report">["synced"]>): DiskReplica {
  const { failure: _failure, isBehind: _isBehind, ...row } = replica;
  const { nodeId, disks, point } = row;
  if (nodeId === null || row.failover !== undefined || synced.checkpoint.length > MAX_CHECKPOINT_LENGTH)
    throw new RoostError({ kind: "conflict", reason: `the replica of VM ${vm.definition.name} is not expecting this sync` });
  for (const { volumeId } of disks.filter(({ target }) => synced.targets.includes(target))) {
    const volume = tx.get("volumes", volumeId);
    if (volume?.state === "making") tx.put("volumes", volumeId, { ...volume, state: "ready", revision: tx.index });
  }
  if (point?.nodeId !== nodeId)
    tx.emit("vm.replica", vm.id, vm.definition.name, `its replica on ${tx.requireNode(nodeId).name} is ready`, nodeId);
  const atMs = Math.min(synced.atMs, tx.atMs);
  const isCurrent = vm.claim === null && synced.stoppedGeneration === vm.generation;
  const isBehind = !isCurrent && (row.stoppedAtMs ?? tx.atMs) - atMs > (getMaxLossMs(vm.definition) ?? Infinity);
  const number = (point?.number ?? 0) + 1;
  return {
    ...row,
    ...(isBehind && { isBehind }),
    point: { nodeId, disks, number, checkpoint: synced.checkpoint, atMs, ...(isCurrent && { isCurrent }) },
  };
}

/** @param revision if given, the row must still have it */
export function requireReplica(tx: Transaction, vmId: string, revision?: number): DiskReplica {
  const { name } = tx.requireVm(vmId).definition;
  const replica = tx.get("diskReplicas", vmId);
  if (replica === undefined)
    throw new RoostError({ kind: "precondition", reason: `VM ${name} has no replica` }, "see `roost docs replicas`");
  if (revision !== undefined && revision !== replica.revision)
    throw new RoostError({ kind: "conflict", reason: `the replica of VM ${name} has changed in the meantime` });
  return replica;
}

/** The VM's disks in local pools that have been created, and its UEFI and TPM state. */
export function listReplicatedDisks(tx: Transaction, { id, definition, homeNodeId }: Vm): DiskDefinition[] {
  const created = definition.disks.filter((disk) => isOwnDisk(disk) && tx.get("volumes", diskVolumeId(id, disk))?.state === "ready");
  if (homeNodeId === null || created.length === 0) return [];
  return [...created, ...listNvramDisks(definition)].filter(({ pool }) => isLocalPool(tx.state, pool));
}

export function isNodeUp(tx: Transaction, nodeId: string | null | undefined): boolean {
  const node = tx.get("nodes", nodeId ?? "");
  return node !== undefined && isResponsive(node);
}

/** Keeps each replica in step with its VM. It runs after every command, so no applier that changes a VM, a disk or a node has to know about them. */
export function settleDiskReplicas(tx: Transaction): void {
  const vmIds = new Set<string>();
  for (const change of tx.changes()) {
    if (change.table === "vms" || change.table === "trash" || change.table === "diskReplicas") vmIds.add(change.key);
    else if (change.table === "volumes") vmIds.add(change.row?.vmId ?? tx.state.volumes.get(change.key)?.replicaOf ?? "");
    else if (change.table === "nodes" && change.row?.state !== tx.state.nodes.get(change.key)?.state) {
      for (const { vmId } of tx.rows("diskReplicas")) vmIds.add(vmId);
      restartRetention(tx, change.key);
    }
  }
  for (const vmId of vmIds) {
    const [before, vm] = [tx.state.diskReplicas.get(vmId), tx.get("vms", vmId)];
    if (before === undefined && (vm?.definition.ha.maxLoss === undefined || !tx.hasLevel(LEVEL_5))) continue;
    const written = tx.get("diskReplicas", vmId) ?? null;
    // The replica of a VM in the trash stays, because the VM's own node may never return.
    const kept = vm ?? tx.get("trash", vmId)?.vm;
    const row = kept === undefined ? null : followVm(tx, kept, written);
    if (!isDeepEqual(row, written)) tx.put("diskReplicas", vmId, row);
    const used = new Set(listVolumeIds(row));
    for (const volume of listVolumeIds(before ?? null).flatMap((id) => (used.has(id) ? [] : (tx.get("volumes", id) ?? []))))
      releaseCopy(tx, before!, volume);
  }
}

/** Deletes a file of the replica, unless it may have the only copy of some data. Without its row, `roost doctor` reports it as an orphan. */
function releaseCopy(tx: Transaction, { vmId, point }: DiskReplica, copy: Volume): void {
  const vm = tx.state.vms.get(vmId) ?? tx.state.trash.get(vmId)?.vm;
  const source = tx.get("volumes", point?.disks.find(({ volumeId }) => volumeId === copy.id)?.sourceId ?? "");
  const isNeeded =
    source?.state === "ready" && source.removed === undefined && (source.standalone ?? tx.get("vms", vmId)?.desired.deleted === false);
  const isOnlyCopy = isNeeded && copy.state === "ready" && !isNodeUp(tx, vm?.homeNodeId);
  if (!isOnlyCopy && !mayHaveFailedOver(tx, copy)) return void discardVolume(tx, copy, "the replica no longer needs it");
  tx.put("volumes", copy.id, null);
  const why = isOnlyCopy ? "the original's node is down" : "the VM may have used it before the cluster was recovered";
  const file = `${volumeReference(copy)} on ${tx.requireNode(copy.nodeId ?? "").name}`;
  tx.emit("vm.replica", vmId, vm?.definition.name ?? "", `kept ${file}, because ${why}; see \`roost doctor\``);
}

/** A recovered or restored state may be older than a failover, which would have made this file the VM's disk. */
function mayHaveFailedOver(tx: Transaction, copy: Volume): boolean {
  return isRecoveredSince(copy.revision, tx.index);
}

function listVolumeIds(replica: DiskReplica | null): string[] {
  return [...new Set([...(replica?.disks ?? []), ...(replica?.point?.disks ?? [])].map(({ volumeId }) => volumeId))];
}

/** Null if the VM needs no replica. */
function followVm(tx: Transaction, vm: Vm, before: DiskReplica | null): DiskReplica | null {
  const sources = listReplicatedDisks(tx, vm);
  const isHomeUp = isNodeUp(tx, vm.homeNodeId);
  // While the VM's node is down, the replica may be the only copy that is left.
  const isWanted = vm.definition.ha.maxLoss !== undefined || (!isHomeUp && (before?.point ?? null) !== null);
  if (sources.length === 0 || !isWanted || (vm.desired.deleted && vm.desired.keepDisks !== true)) return null;
  const row: DiskReplica = { vmId: vm.id, nodeId: null, disks: [], point: null, revision: tx.index, ...before };
  const canHold = (nodeId: string | null): boolean => nodeId !== vm.homeNodeId && tx.get("nodes", nodeId ?? "")?.state !== "removed";
  if (!canHold(row.nodeId)) row.nodeId = null;
  if (row.point !== null && !canHold(row.point.nodeId)) row.point = null;
  if (row.point === null) delete row.isBehind;
  if (isHomeUp || vm.desired.deleted || !isNodeUp(tx, row.point?.nodeId)) delete row.failover;
  row.disks = sources.map((disk) => planDisk(tx, vm, disk, row));
  if (vm.claim === null) row.stoppedAtMs ??= getStopTime(tx, vm);
  else delete row.stoppedAtMs;
  if (vm.claim !== null && row.point?.isCurrent === true) {
    const { isCurrent: _, ...point } = row.point;
    // The disks were the same until now.
    row.point = { ...point, atMs: tx.atMs };
  }
  const describePlan = (one: DiskReplica | null): unknown[] => [one?.nodeId, one?.disks, one?.point?.nodeId, one?.failover];
  return isDeepEqual(describePlan(row), describePlan(before)) ? row : { ...row, revision: tx.index };
}

/** A VM whose claim had no deadline may have kept running until its node was fenced. */
function getStopTime(tx: Transaction, { id, failover }: Vm): number {
  return failover?.proofMs === tx.atMs && tx.state.vms.get(id)?.claim?.deadline === true ? failover.lastHeartbeatMs : tx.atMs;
}

/** A disk that has got a new file gets a new copy, so that the old one stays intact until the next sync is complete. */
function planDisk(tx: Transaction, vm: Vm, disk: DiskDefinition, { nodeId, disks }: DiskReplica): ReplicaDisk {
  const source = getDiskVolume(tx, vm, disk);
  const wanted = {
    target: disk.target,
    sourceId: source.id,
    sourceFile: volumeReference(source),
    sourceGeneration: source.generation ?? 1,
  };
  if (nodeId === null) return { ...wanted, volumeId: "" };
  const existing = tx.get("volumes", disks.find((one) => isSameSource(one, wanted))?.volumeId ?? "");
  if (existing?.nodeId === nodeId && !mayHaveFailedOver(tx, existing)) return { ...wanted, volumeId: existing.id };
  const id = newVolumeId(tx, `${source.id}/replica`);
  const { pool, format } = disk;
  // Like the copies in the cluster storage, it does not count toward quotas, so it has no size.
  const file = { id, pool, file: newVolumeFileName(id, format), nodeId, format, sizeBytes: null, source: "" };
  const owner = { vdc: getVdcName(vm.definition), vmId: null, replicaOf: vm.id };
  tx.put("volumes", id, { ...file, ...owner, state: "making", createdAtMs: tx.atMs, revision: tx.index });
  return { ...wanted, volumeId: id };
}

/** The time in the trash of a disk that a failover left behind counts from when its node is back. */
function restartRetention(tx: Transaction, nodeId: string): void {
  const before = tx.state.nodes.get(nodeId);
  if (before === undefined || isResponsive(before) || !isNodeUp(tx, nodeId)) return;
  for (const volume of tx.rows("volumes", (one) => one.nodeId === nodeId && one.removed?.byFailover === true))
    tx.put("volumes", volume.id, { ...volume, removed: { ...volume.removed!, atMs: tx.atMs }, revision: tx.index });
}

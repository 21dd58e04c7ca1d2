/** The rows of disk replicas, and the reports of their syncs (docs/design/volumes.md). */
import { conflict, denied, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import {
  advanceRefresh,
  type DiskReplica,
  isLate,
  isSameSource,
  type ReplicaDisk,
  type RecoveryPoint,
} from "../../model/replica/replica.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { successorFileName } from "../../model/volume/names.ts";
import { diskVolumeId, type Volume, volumeReference, isGivenUp } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { canRunAgain } from "../../model/vm/trash.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { discardVolume, getDiskVolume } from "../volume/copy-rows.ts";
import { isNodeUp, isCutOffFromDisks, markSourceLost } from "./lost-source.ts";
import { getMaxLossMs } from "../../model/vm/max-loss.ts";
import { isStopRefused } from "../../model/volume/data-loss.ts";
import { cancelVmTasks } from "../task/effects.ts";
import { enqueue } from "../task/queue.ts";
import { isAwaitingNode } from "../../model/retention/trash.ts";
import { msg } from "../../model/messages/message.ts";
import { isStopTask } from "../../model/task/flow.ts";
import { canExpire } from "../../model/ha/proof.ts";
import { toVolumeRows } from "../volume/uses.ts";
import { findVmHold } from "../ha/holds.ts";
import { isHaPaused } from "../../model/ha/pause.ts";

type SyncedDisk = RecoveryPoint["disks"][number];

const MAX_MESSAGE_LENGTH = 500;
const MAX_CHECKPOINT_LENGTH = 64;
/** Any more of a VM's replicas in the trash count toward the quota, or a tenant could fill a pool by turning replication on and off. */
const MAX_UNCOUNTED_REPLICAS = 2;
/** Leaves room for the rest of a kept disk's name. */
export const MAX_NAME_PREFIX = 35;

export function assign(tx: Transaction, { vmId, nodeId }: Command<"replica.assign">): CommandResult {
  const { failure: _, ...replica } = requireReplica(tx, vmId);
  const node = tx.requireNode(nodeId);
  tx.put("diskReplicas", vmId, { ...replica, nodeId, revision: tx.index });
  tx.emit("vm.replica", vmId, tx.requireVm(vmId).definition.name, msg("replicating", { node: node.name }), nodeId);
  return { ids: [vmId] };
}

export function markBehind(tx: Transaction, { vmId, number, isBehind }: Command<"replica.behind">): CommandResult {
  const { isBehind: _, ...replica } = requireReplica(tx, vmId);
  if (replica.point?.number !== number) return { ids: [vmId] };
  const vm = tx.requireVm(vmId);
  const late = isLate(tx.state, vm, replica.point.atMs, tx.atMs) && { lateInTerm: replica.lateInTerm ?? tx.term };
  tx.put("diskReplicas", vmId, { ...replica, ...late, ...(isBehind && { isBehind }) });
  return { ids: [vmId] };
}

/** This commit is what makes a sync count. Until then, the files that the replica's node has received are ignored. */
export function report(tx: Transaction, command: Command<"replica.report">): CommandResult {
  const { vmId, revision, synced, failure, isLost, foundNumber, lostGeneration } = command;
  const vm = tx.requireVm(vmId);
  const replica = requireReplica(tx, vmId, revision);
  const { origin } = tx.envelope;
  if (origin !== vm.homeNodeId && (synced !== undefined || lostGeneration !== undefined || origin !== replica.point?.nodeId))
    throw denied("not-replica-source", `node ${origin} does not have the disks of VM ${vm.definition.name}`);
  const row: DiskReplica = { ...replica, revision: tx.index };
  if (failure !== undefined) row.failure = { message: failure.slice(0, MAX_MESSAGE_LENGTH).toWellFormed() };
  if (failure !== undefined && row.failover !== undefined) row.failover = { ...row.failover, isStuck: true };
  if (foundNumber !== undefined && origin === row.point?.nodeId) row.point = confirmPoint(row.point, foundNumber);
  if (isLost === true) {
    tx.emit("vm.replica", vmId, vm.definition.name, msg("replica-file-missing"), origin);
    Object.assign(row, { point: null, disks: [] });
  }
  tx.put("diskReplicas", vmId, synced === undefined ? row : recordSync(tx, vm, row, synced));
  if (lostGeneration === vm.generation) {
    markSourceLost(tx, vm);
    stopForFailover(tx, vm);
  }
  return { ids: [vmId] };
}

/** The date of an earlier sync is not stored, so files that hold one keep the earliest date that they can have. */
function confirmPoint({ unconfirmed, ...point }: RecoveryPoint, number: number): RecoveryPoint {
  if (unconfirmed === undefined) return point;
  return { ...point, number, atMs: number >= unconfirmed.number ? unconfirmed.atMs : point.atMs };
}

/** QEMU can no longer read the disks. The VM's node ends it and releases the claim, which is the proof for the failover. */
function stopForFailover(tx: Transaction, vm: Vm): void {
  const isRestarting = vm.restartsAfterStop === true && tx.listOpenTasks(vm.id).some(isStopTask);
  const isActive = (vm.state === "running" || vm.state === "paused") && vm.desired.power === "on" && !isRestarting;
  if (!isActive || isStopRefused(vm, tx.atMs) || tx.get("diskReplicas", vm.id)?.sourceLost === undefined) return;
  tx.putVm({ ...vm, restartsAfterStop: true });
  const task = enqueue(tx, { action: "force-shutdown", vm, cause: msg("disks-unreadable"), restarts: true });
  cancelVmTasks(tx, vm.id, msg("task-with-cause", { task: task.id, cause: task.cause }), task);
}

function recordSync(tx: Transaction, vm: Vm, replica: DiskReplica, synced: NonNullable<Command<"replica.report">["synced"]>): DiskReplica {
  const { failure: _failure, isBehind: _isBehind, lateInTerm, ...row } = replica;
  const { nodeId, disks, point } = row;
  if (nodeId === null || row.failover !== undefined || synced.checkpoint.length > MAX_CHECKPOINT_LENGTH)
    throw conflict("unexpected-sync", `the replica of VM ${vm.definition.name} is not expecting this sync`);
  for (const { volumeId } of disks.filter(({ target }) => synced.targets.includes(target))) {
    const volume = tx.get("volumes", volumeId);
    if (volume?.state === "making") tx.put("volumes", volumeId, { ...volume, state: "ready", revision: tx.index });
  }
  if (point?.nodeId !== nodeId)
    tx.emit("vm.replica", vm.id, vm.definition.name, msg("replica-ready", { node: tx.requireNode(nodeId).name }), nodeId);
  const atMs = Math.min(synced.atMs, tx.atMs);
  const isCurrent = vm.claim === null && synced.stoppedGeneration === vm.generation;
  const isBehind = !isCurrent && (row.stoppedAtMs ?? tx.atMs) - atMs > (getMaxLossMs(vm.definition) ?? Infinity);
  const number = (point?.number ?? 0) + 1;
  const sized = disks.map((disk) => ({ ...disk, sizeBytes: tx.get("volumes", disk.sourceId)?.sizeBytes ?? 0 }));
  const refresh = point && { refresh: advanceRefresh(point, atMs, getMaxLossMs(vm.definition) ?? 0) };
  return {
    ...row,
    ...(isBehind && { isBehind }),
    ...(isLate(tx.state, vm, atMs, tx.atMs) && { lateInTerm: lateInTerm ?? tx.term }),
    point: { nodeId, disks: sized, number, checkpoint: synced.checkpoint, atMs, ...refresh, ...(isCurrent && { isCurrent }) },
  };
}

/** @param revision if given, the row must still have it */
export function requireReplica(tx: Transaction, vmId: string, revision?: number): DiskReplica {
  const { name } = tx.requireVm(vmId).definition;
  const replica = tx.get("diskReplicas", vmId);
  if (replica === undefined) throw precondition("no-replica", `VM ${name} has no replica`, "see `roost docs replicas`");
  if (revision !== undefined && revision !== replica.revision)
    throw conflict("replica-changed", `the replica of VM ${name} has changed in the meantime`);
  return replica;
}

/** The VM's disks in local pools that have been created, and its UEFI and TPM state. */
export function listReplicatedDisks(tx: Transaction, { id, definition, homeNodeId }: Vm): DiskDefinition[] {
  const created = definition.disks.filter((disk) => isOwnDisk(disk) && tx.get("volumes", diskVolumeId(id, disk))?.state === "ready");
  if (homeNodeId === null || created.length === 0) return [];
  return [...created, ...listNvramDisks(definition)].filter(({ pool }) => isLocalPool(tx.state, pool));
}

export function updateNodeReplicas(tx: Transaction, { before, after }: Change<Node>): void {
  if (after?.state === before?.state && after?.holds === before?.holds) return;
  for (const { vmId } of tx.rows("diskReplicas")) updateReplica(tx, vmId);
}

/** Keeps the replica in step with its VM, the VM's disks and their nodes. */
export function updateReplica(tx: Transaction, vmId: string): void {
  const vm = tx.get("vms", vmId);
  const stored = tx.state.diskReplicas.get(vmId) ?? null;
  const current = tx.get("diskReplicas", vmId) ?? null;
  if (stored === null && current === null && vm?.definition.ha.maxLoss === undefined) return;
  // The replica of a VM in the trash stays, because the VM's own node may never return.
  const kept = vm ?? tx.get("trash", vmId)?.vm;
  const row = kept === undefined ? null : followVm(tx, kept, current);
  if (!isDeepEqual(row, current)) tx.put("diskReplicas", vmId, row);
  const used = listVolumeIds(row);
  for (const replica of [current, stored].filter((one) => one !== null)) {
    for (const id of listVolumeIds(replica)) {
      const copy = tx.get("volumes", id);
      if (copy?.role.kind === "replica" && copy.state !== "deleting" && !used.includes(id)) releaseCopy(tx, replica, copy);
    }
  }
}

/**
 * A file of the replica goes to the trash, unless no sync has completed it, or its VM is deleted permanently. If it may have the only copy of a disk
 * that is still needed, it must not even expire. Then only its row is deleted, and `roost doctor` reports it as an orphan.
 */
function releaseCopy(tx: Transaction, replica: DiskReplica, copy: Volume): void {
  const { vmId, point } = replica;
  const vm = tx.state.vms.get(vmId) ?? tx.state.trash.get(vmId)?.vm;
  const synced = point?.disks.find(({ volumeId }) => volumeId === copy.id);
  const source = tx.get("volumes", synced?.sourceId ?? "");
  const isLive = tx.get("vms", vmId)?.desired.deleted === false;
  const isCutOff = vm === undefined || isCutOffFromDisks(tx, vm, replica);
  if (vm !== undefined && synced !== undefined && copy.state === "ready") {
    // Whatever has taken the disk from its VM could not put it into a trash that anyone can reach.
    const isSourceGone = isCutOff && (source === undefined || source.removed !== undefined) && !isPurge(tx.envelope.command);
    if ((isSourceGone && !mayHaveFailedOver(tx, copy)) || (isLive && point?.isOnlyCopy === true))
      return trashCopy(tx, vm, point!, synced, copy);
  }
  const isNeeded = source?.state === "ready" && source.removed === undefined && (source.role.kind === "standalone" || isLive);
  const isOnlyCopy = isNeeded && copy.state === "ready" && isCutOff;
  if (!isOnlyCopy && !mayHaveFailedOver(tx, copy)) {
    const owner = tx.get("vms", vmId) ?? tx.get("trash", vmId)?.vm;
    const isPurged = (owner === undefined || !canRunAgain(owner)) && !isNeeded;
    if (vm === undefined || synced === undefined || copy.state !== "ready" || isPurged)
      return void discardVolume(tx, copy, msg("replica-not-needed"));
    return trashCopy(tx, vm, point!, synced, copy, countUncounted(tx, vm, copy) >= MAX_UNCOUNTED_REPLICAS * point!.disks.length);
  }
  tx.put("volumes", copy.id, null);
  const file = { file: volumeReference(copy), node: tx.requireNode(copy.nodeId ?? "").name };
  tx.emit("vm.replica", vmId, vm?.definition.name ?? "", msg("replica-kept", { ...file, isOnlyCopy }));
}

function isPurge(command: Command | undefined): boolean {
  if (command?.type === "vm.desire") return command.action === "delete" && command.keepDisks !== true && command.keepVolumes !== true;
  return command?.type === "trash.purge" || command?.type === "trash.expire";
}

function countUncounted(tx: Transaction, { id }: Vm, { vdc }: Volume): number {
  if (tx.get("vdcs", vdc)?.quota.diskBytes === undefined) return 0;
  return tx.rows("volumes", ({ lastVmId, removed }) => lastVmId === id && removed?.uncountedBytes !== undefined).length;
}

/** @param counts toward the quota, like a disk. That is so if the file has data that the VM's disk no longer has. */
function trashCopy(tx: Transaction, { id, definition }: Vm, point: RecoveryPoint, disk: SyncedDisk, copy: Volume, counts = true): void {
  const { target, sourceId, sizeBytes: syncedBytes } = disk;
  const name = `${definition.name.slice(0, MAX_NAME_PREFIX)}-${target}-replica`;
  const bytes = tx.get("volumes", sourceId)?.sizeBytes ?? (syncedBytes === 0 ? null : syncedBytes);
  const sizeBytes = counts ? bytes : null;
  const removed = { vm: definition.name, atMs: tx.atMs, ...(!counts && bytes !== null && { uncountedBytes: bytes }) };
  const released = { lastVmId: id, role: { kind: "standalone" }, unmergedSync: point.number } as const;
  tx.put("volumes", copy.id, { ...copy, ...released, name, sizeBytes, removed, revision: tx.index });
  tx.emit("vm.replica", id, definition.name, msg("replica-trashed", { target, volume: name }));
}

/** After a failover, the guest may need the data of a disk that was deleted since the last sync. */
export function trashCopiesOfDeletedDisks(tx: Transaction, vm: Vm, point: RecoveryPoint): void {
  for (const disk of point.disks) {
    const source = tx.get("volumes", disk.sourceId);
    if (source?.state !== "ready" || source.removed !== undefined) trashSyncedCopy(tx, vm, point, disk);
  }
}

function trashSyncedCopy(tx: Transaction, vm: Vm, point: RecoveryPoint, disk: SyncedDisk): void {
  const copy = tx.get("volumes", disk.volumeId);
  if (copy?.role.kind === "replica" && copy.state === "ready" && !mayHaveFailedOver(tx, copy)) trashCopy(tx, vm, point, disk, copy);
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
  // While the VM's own disks are out of reach, the replica may be the only copy that is left.
  const isWanted = vm.definition.ha.maxLoss !== undefined || (isCutOffFromDisks(tx, vm, before) && (before?.point ?? null) !== null);
  if (sources.length === 0 || !isWanted || !canRunAgain(vm)) return null;
  const row: DiskReplica = { vmId: vm.id, nodeId: null, disks: [], point: null, revision: tx.index, ...before };
  const canHold = (nodeId: string | null): boolean => nodeId !== vm.homeNodeId && tx.get("nodes", nodeId ?? "")?.state !== "removed";
  if (!canHold(row.nodeId)) row.nodeId = null;
  followHandover(tx, vm, sources, row);
  protectPoint(tx, vm, sources, row);
  if (row.point !== null && !canHold(row.point.nodeId)) row.point = null;
  if (row.point === null) for (const key of ["isBehind", "lateInTerm", "sourceLost"] as const) delete row[key];
  const isDeleted = vm.desired.deleted || tx.get("trash", vm.id) !== undefined;
  if (!isCutOffFromDisks(tx, vm, row) || vm.claim !== null || isDeleted || !isNodeUp(tx, row.point?.nodeId)) delete row.failover;
  row.disks = sources.map((disk) => planDisk(tx, vm, disk, row));
  if (vm.claim === null || findVmHold(tx, vm) !== undefined) row.stoppedAtMs ??= getStopTime(tx, vm, row);
  else delete row.stoppedAtMs;
  if (vm.claim !== null && row.point?.isCurrent === true) {
    const { isCurrent: _, ...point } = row.point;
    // The disks were the same until now.
    row.point = { ...point, atMs: tx.atMs };
  }
  const describePlan = (one: DiskReplica | null): unknown[] => [one?.nodeId, one?.disks, one?.point?.nodeId, one?.failover];
  return isDeepEqual(describePlan(row), describePlan(before)) ? row : { ...row, revision: tx.index };
}

/**
 * A live migration gives the disks new files with the same content, so the replica still is an earlier state of them. The new files have no dirty
 * bitmaps, which makes the next sync compare the disks.
 */
function followHandover(tx: Transaction, vm: Vm, sources: readonly DiskDefinition[], row: DiskReplica): void {
  const migration = tx.state.vms.get(vm.id)?.migration;
  const isHandover = migration?.phase === "incoming" && vm.claim?.generation === migration.claim.generation;
  if (!isHandover || row.failure !== undefined || row.sourceLost !== undefined) return;
  const wanted = sources.map((disk) => toSource(tx, vm, disk));
  const follow = <T extends ReplicaDisk>(disk: T): T => {
    // The row of the migration's copy has got the old file in exchange.
    const oldFile = tx.get("volumes", migration.copies?.find(({ target }) => target === disk.target)?.copyId ?? "");
    const now = wanted.find((one) => isSameSource(one, { ...disk, sourceFile: one.sourceFile }));
    return oldFile !== undefined && now !== undefined && disk.sourceFile === volumeReference(oldFile) ? { ...disk, ...now } : disk;
  };
  row.disks = row.disks.map(follow);
  if (row.point !== null) row.point = { ...row.point, disks: row.point.disks.map(follow) };
}

/** Keeps a disk that was recreated, or replaced while its old content was in doubt, from being synced over that content. */
function protectPoint(tx: Transaction, vm: Vm, sources: readonly DiskDefinition[], row: DiskReplica): void {
  const { point, sourceLost, failure } = row;
  const isReplaced = sources.some((disk) => {
    const wanted = toSource(tx, vm, disk);
    return row.disks.some((known) => known.target === disk.target && !isSameSource(known, wanted));
  });
  const wasInDoubt = failure !== undefined || isCutOffFromDisks(tx, tx.state.vms.get(vm.id) ?? vm, row);
  const hasGivenUp = sources.some((disk) => isGivenUp(toVolumeRows(tx), vm, disk) && !isGivenUp(tx.state, vm, disk));
  if (point !== null && (sourceLost !== undefined || hasGivenUp || (isReplaced && wasInDoubt))) row.point = { ...point, isOnlyCopy: true };
  if (hasGivenUp) delete row.failover;
  const hasRunSince = vm.state === "running" && vm.generation > (sourceLost?.generation ?? 0);
  if (isReplaced || hasRunSince) delete row.sourceLost;
}

/**
 * The latest time at which the VM may have written. On a node that was only cut off, it runs until its claim ends. It may have run until the proof if
 * that had no deadline, or if its node was parked or paused, or its claims cannot expire.
 */
function getStopTime(tx: Transaction, { id, definition, failover, claim: heldClaim }: Vm, { point, lateInTerm }: DiskReplica): number {
  const claim = tx.state.vms.get(id)?.claim;
  const node = tx.state.nodes.get(claim?.nodeId ?? "");
  const wasPaused = isHaPaused(node) || (node?.haPauseRanOutMs ?? 0) > (point?.atMs ?? 0);
  const endedWithHeartbeats = claim?.deadline === true && node?.parkedMs === 0 && !wasPaused && canExpire(node);
  const { command } = tx.envelope;
  // A held claim counts from the expiry that left it out.
  const proven = heldClaim !== null && command?.type === "node.expire" ? command : failover?.proofMs === tx.atMs ? failover : null;
  if (proven === null || !endedWithHeartbeats) return tx.atMs;
  const { longestClaimMs, outage } = tx.requireCluster();
  // Only the leaders before the outage have renewed the claim, and none of them found the replica late.
  const wasInTime =
    outage !== undefined && command?.type === "node.expire" && command.wasNeverAcked === true && (lateInTerm ?? tx.term) === tx.term;
  const limitMs = wasInTime && point !== null ? point.atMs + (getMaxLossMs(definition) ?? Infinity) : Infinity;
  return Math.min(tx.atMs, proven.lastHeartbeatMs + longestClaimMs, limitMs);
}

/** A disk that has got a new file gets a new copy, so that the old one stays intact until the next sync is complete. */
function planDisk(tx: Transaction, vm: Vm, disk: DiskDefinition, { nodeId, disks, point }: DiskReplica): ReplicaDisk {
  const wanted = toSource(tx, vm, disk);
  if (nodeId === null) return { ...wanted, volumeId: "" };
  // A move to another node may be given up, and the files of the last sync are then still there.
  const copies = [...disks, ...(point?.disks ?? [])].filter((one) => isSameSource(one, wanted));
  const existing = copies.map(({ volumeId }) => tx.get("volumes", volumeId)).find((copy) => copy?.nodeId === nodeId);
  const isFrozen = point?.isOnlyCopy === true && point.disks.some(({ volumeId }) => volumeId === existing?.id);
  if (existing !== undefined && !isFrozen && !mayHaveFailedOver(tx, existing)) return { ...wanted, volumeId: existing.id };
  const id = newVolumeId(tx, `${wanted.sourceId}/replica`);
  const { pool, format } = disk;
  // Like the copies in the cluster storage, it does not count toward quotas, so it has no size.
  const file = { id, pool, file: successorFileName(wanted.sourceId, id, format), nodeId, format, sizeBytes: null, source: "" };
  const owner = { vdc: getVdcName(vm.definition), vmId: null, role: { kind: "replica", ownerId: vm.id } } as const;
  tx.put("volumes", id, { ...file, ...owner, state: "making", createdAtMs: tx.atMs, revision: tx.index });
  return { ...wanted, volumeId: id };
}

function toSource(tx: Transaction, vm: Vm, disk: DiskDefinition): Omit<ReplicaDisk, "volumeId"> {
  const source = getDiskVolume(tx, vm, disk);
  return { target: disk.target, sourceId: source.id, sourceFile: volumeReference(source), sourceGeneration: source.generation ?? 1 };
}

/** The time in the trash of a disk that a failover left behind counts from when its node and its pool are back. */
export function restartRetention(tx: Transaction, { key: nodeId, before, after }: Change<Node>): void {
  const countUsable = (node: Node): number =>
    isResponsive(node) ? 1 + (node.info?.pools.filter(({ available }) => available).length ?? 0) : 0;
  if (before === undefined || after === undefined || countUsable(after) <= countUsable(before)) return;
  for (const volume of tx.rows("volumes", (one) => one.nodeId === nodeId && one.removed?.byFailover === true))
    if (isAwaitingNode(tx.state, volume))
      tx.put("volumes", volume.id, { ...volume, removed: { ...volume.removed!, atMs: tx.atMs }, revision: tx.index });
}

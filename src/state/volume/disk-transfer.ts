/**
 * Moves of a VM's disks to another pool, and migrations with local disks. Whether the VM is running or not, they all work alike:
 *
 * 1. Each disk gets a copy: a row that is `making`, and a file name that has never been used. The VM's row lists these copies.
 * 2. A node fills the files. It only reads the originals, and deletes nothing.
 * 3. One command swaps the files of each disk and its copy. The copy's row then describes the old file, in the trash. A file that
 *    was used in place is kept instead, and the path of a file that was lost is left alone.
 * 4. However the task ends, separate tasks delete the copies that are still `making`, so that no VM waits for an absent node.
 */
import { precondition } from "../../base/errors.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { backgroundQueue, isDiskReader } from "../../model/task/conflicts.ts";
import { canStartJob, findJob } from "../../model/task/flow.ts";
import { getJobResult } from "../../model/task/worker-jobs.ts";
import { isLocalPool, listLocalDisks, findPoolWithoutSpace, resolveTransfers, withMovedDisks } from "../../model/volume/disk-transfer.ts";
import { chooseFormat, type Pool } from "../../model/pool/pool.ts";
import { isNvram, listPossibleNvramDisks } from "../../model/volume/nvram.ts";
import { diskVolumeId, toDiskSize, type Volume } from "../../model/volume/volume.ts";
import type { ResourceUse, Task, StoredError } from "../../model/task/task.ts";
import type { Claim, DiskDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import type { DiskMove, DiskTransfer } from "../../model/vm/records.ts";
import type { Change } from "../settle.ts";
import { abandonTask, enqueue, requireTask, tryUpdateTask, updateTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { reassessHa } from "../vm/transitions.ts";
import {
  addCopy,
  addMigrationCopies,
  discardVolume,
  getDiskVolume,
  keepOriginal,
  swapFile,
  takeOverCopy,
  toCopyUses,
} from "./copy-rows.ts";
import { planFile } from "./planned-disks.ts";
import { withPoolFormats } from "../../model/volume/disk-move.ts";
import { findLostPool } from "../../model/replica/replica.ts";
import { listNames, type Message, msg } from "../../model/messages/message.ts";
import { getVolumePool } from "./volumes.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { rejectOverlap } from "../vm/overlaps.ts";
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";

/** The path of `switch-disks` in its task. */
const SWITCH_JOB = "1";

/** @param rescued the targets of those disks that only QEMU holds */
export function startLiveMove(
  tx: Transaction,
  vm: Vm,
  claim: Claim,
  pool: Pool,
  disks: readonly DiskDefinition[],
  rescued: string[],
): Task {
  if (rescued.length > 0) cancelSlowTasks(tx, vm, msg("disk-rescue", { disk: listNames(rescued) }));
  // A rescued disk is counted already, and leaves nothing in the trash. So no quota can cost a tenant their data.
  const copies = disks.map((disk) => addCopy(tx, vm, disk, pool.name, claim.nodeId, !(rescued.includes(disk.target) && isOwnDisk(disk))));
  const targets = listNames(disks.map(({ target }) => target));
  const cause =
    rescued.length === disks.length ? msg("rescue-disk", { disk: targets }) : msg("disks-to-pool", { disks: targets, pool: pool.name });
  const where = { targetNodeId: claim.nodeId, targetPool: pool.name };
  const task = enqueue(tx, { action: "live-move-disks", vm, cause, ...where, uses: toCopyUses(copies) });
  tx.putVm({
    ...vm,
    diskMove: { taskId: task.id, generation: claim.generation, phase: "copying", copies, ...(rescued.length > 0 && { rescued }) },
  });
  return task;
}

/** They share the move's queue, may wait for their store for days, and can be repeated. A snapshot cannot, so it goes first. */
function cancelSlowTasks(tx: Transaction, vm: Vm, by: Message): void {
  for (const task of tx.listOpenTasks(backgroundQueue(vm.id))) if (isDiskReader(task)) tryUpdateTask(tx, task, { kind: "cancel", by });
}

export function startStoppedMove(tx: Transaction, vm: Vm, node: Node, pool: Pool, disks: readonly DiskDefinition[]): Task {
  const copies = disks.map((disk) => addCopy(tx, vm, disk, pool.name, node.id, !isNvram(disk)));
  const cause = msg("move-to-pool", { pool: pool.name, node: node.name });
  const task = enqueue(tx, { action: "move-disks", vm, cause, targetNodeId: node.id, targetPool: pool.name, uses: toCopyUses(copies) });
  tx.putVm({ ...vm, diskMove: { taskId: task.id, generation: null, phase: "copying", copies } });
  return task;
}

export function startColdMigration(tx: Transaction, vm: Vm, home: Node, node: Node): Task {
  const { name } = vm.definition;
  rejectOverlap(tx, vm, "move-disks");
  const hasReplica = (tx.get("diskReplicas", vm.id)?.point ?? null) !== null;
  const orFailOver = hasReplica ? `, or start the VM from its replica with \`roost vm failover ${name}\`` : "";
  if (!isResponsive(home)) {
    const hint = `${home.state === "removed" ? "if its disks have survived, see `roost docs reinstall`" : "bring the node back online"}${orFailOver}`;
    throw precondition("node-unreachable", `the local disks of VM ${name} are on node ${home.name}, which is ${home.state}`, hint);
  }
  const lostPool = findLostPool(tx.state, vm);
  if (lostPool !== null) {
    const hint = `repair the pool${orFailOver}`;
    throw precondition("pool-unreachable", `the disks of VM ${name} are in pool ${lostPool}, which ${home.name} cannot use`, hint);
  }
  const full = findPoolWithoutSpace(tx.state, vm, node, "any");
  if (full !== undefined) {
    const hint = "free up space there, or choose another node";
    throw precondition("pool-full", `pool ${full} on ${node.name} is too full for the disks of VM ${name}`, hint);
  }
  const copies = addMigrationCopies(tx, vm, node.id);
  const sources = listLocalDisks(tx.state, vm).map((disk) => getDiskVolume(tx, vm, disk));
  const uses = [...toCopyUses(copies), ...sources.map(({ id }): ResourceUse => ({ kind: "volume", id, access: "shared" }))];
  const task = enqueue(tx, { action: "cold-migrate", vm, cause: msg("to-node", { node: node.name }), targetNodeId: node.id, uses });
  tx.putVm({ ...vm, diskMove: { taskId: task.id, generation: null, phase: "copying", copies } });
  return task;
}

/**
 * Swaps the files of each disk and its copy, and moves the old ones to the trash. The caller stores the result.
 * @param fromNodeId the node that has the old files
 */
export function switchToCopies(tx: Transaction, vm: Vm, copies: readonly DiskTransfer[], fromNodeId: string | null): Vm {
  const transfers = listTransfers(tx, vm, copies);
  const removed = { vm: vm.definition.name, atMs: tx.atMs };
  let moved = withDiskPools(tx, vm, new Map(transfers.map(({ disk, copy }) => [disk.target, copy.pool])));
  for (const { disk, copy } of transfers) {
    const volume = getDiskVolume(tx, vm, disk);
    const old = { ...volume, nodeId: isLocalPool(tx.state, volume.pool) ? fromNodeId : null };
    if (!isOwnDisk(disk)) {
      keepOriginal(tx, vm, disk, old.nodeId);
      moved = takeOverCopy(tx, moved, disk.target, copy, toDiskSize(findCopiedSize(tx, vm, disk) ?? copy.sizeBytes));
      continue;
    }
    // The trash would delete whatever somebody has put at the path of a lost file.
    const isRescued = vm.diskMove?.rescued?.includes(disk.target) === true;
    const trashed: Volume | null = isRescued ? null : { ...copy, source: old.source, state: "ready", removed };
    if (trashed === null) tx.put("volumes", copy.id, null);
    swapFile(tx, old, { ...copy, sizeBytes: old.sizeBytes, nodeId: null }, trashed, old);
  }
  return moved;
}

function findCopiedSize(tx: Transaction, { diskMove, claim }: Vm, { target }: DiskDefinition): number | null {
  const { sizes } = getJobResult(requireTask(tx, diskMove?.taskId ?? ""), claim === null ? "copy-disks" : "mirror-disks");
  return Math.max(0, sizes?.[target] ?? 0) || null;
}

function listTransfers(tx: Transaction, vm: Vm, copies: readonly DiskTransfer[]): ReturnType<typeof resolveTransfers> {
  return resolveTransfers({ volumes: { get: (id) => tx.get("volumes", id) } }, vm, copies);
}

/** @param pools by target */
function withDiskPools(tx: Transaction, vm: Vm, pools: ReadonlyMap<string, string>): Vm {
  const { definition, nextDefinition } = vm;
  const disks = [...definition.disks, ...listPossibleNvramDisks(definition.disks)];
  if (disks.every((disk) => !pools.has(disk.target) || (isOwnDisk(disk) && pools.get(disk.target) === disk.pool))) return vm;
  const move = (one: VmDefinition): VmDefinition => withPoolFormats(tx.state, withMovedDisks(one, pools));
  const next = nextDefinition === undefined ? {} : { nextDefinition: move(nextDefinition) };
  return reassessHa(tx, { ...vm, definition: move(definition), ...next, definitionRevision: tx.index });
}

/** Assigns disks that have no files yet to another pool, where the VM's next start creates them. The caller stores the result. */
export function reassignDisks(tx: Transaction, vm: Vm, disks: readonly DiskDefinition[], pool: Pool): Vm {
  for (const disk of disks) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume?.vmId !== vm.id) continue;
    planFile(tx, volume, { pool: pool.name, format: chooseFormat(pool, volume.format ?? disk.format) });
  }
  return withDiskPools(tx, vm, new Map(disks.map(({ target }) => [target, pool.name])));
}

export function onStoppedMoveEnded(tx: Transaction, task: Task): void {
  if (task.state === "done") {
    const vm = tx.requireVm(task.object.id);
    const pool = getVolumePool(tx, { pool: task.targetPool ?? "" });
    const [made, absent] = takeCopiedDisks(tx, vm, task);
    tx.putVm(reassignDisks(tx, switchToCopies(tx, vm, made, task.targetNodeId), absent, pool));
    tx.emit("vm.disk", vm.id, vm.definition.name, msg("disks-moved", { pool: pool.name, copied: made.length }));
  }
  onDiskMoveEnded(tx, task);
}

/** Returns the copies that the node has verified, and the disks that had no file to copy. The rows for those copies are dropped. */
function takeCopiedDisks(tx: Transaction, vm: Vm, task: Task): [DiskTransfer[], DiskDefinition[]] {
  const [made, unused] = partition(vm.diskMove?.copies ?? [], getJobResult(task, "copy-disks").copied ?? []);
  const absent = listTransfers(tx, vm, unused).map(({ disk }) => disk);
  for (const { copyId } of unused) tx.put("volumes", copyId, null);
  return [made, absent.filter(isOwnDisk)];
}

export function onColdMigrationEnded(tx: Transaction, task: Task): void {
  if (task.state === "done") onDisksFetched(tx, task);
  onDiskMoveEnded(tx, task);
}

function onDisksFetched(tx: Transaction, task: Task): void {
  const vm = tx.requireVm(task.object.id);
  const node = tx.requireNode(task.targetNodeId ?? "");
  const [made] = takeCopiedDisks(tx, vm, task);
  for (const disk of listLocalDisks(tx.state, vm)) {
    const volume = tx.get("volumes", diskVolumeId(vm.id, disk));
    if (volume !== undefined) tx.put("volumes", volume.id, { ...volume, nodeId: null, revision: tx.index });
  }
  tx.putVm({ ...switchToCopies(tx, vm, made, vm.homeNodeId), homeNodeId: node.id });
  tx.emit("vm.rehomed", vm.id, vm.definition.name, msg("cold-migrated-with-disks", { node: node.name }), node.id);
}

function partition(copies: readonly DiskTransfer[], targets: readonly string[]): [DiskTransfer[], DiskTransfer[]] {
  return [copies.filter(({ target }) => targets.includes(target)), copies.filter(({ target }) => !targets.includes(target))];
}

/** Once every copy is in sync, the VM's row drives the move, and it can no longer be cancelled. */
export function beginDiskSwitch(tx: Transaction, task: Task): void {
  if (!canStartJob(task, findJob(task, SWITCH_JOB)!)) return;
  const vm = tx.requireVm(task.object.id);
  if (vm.diskMove?.taskId !== task.id || vm.claim === null) return;
  const { nodeId, generation } = vm.claim;
  updateTask(tx, task, { kind: "sent", path: SWITCH_JOB, attempt: 1, undo: false, nodeId, generation, slot: null });
  tx.putVm({ ...vm, diskMove: { ...vm.diskMove, phase: "switching" } });
}

/** @param targets the disks for which QEMU has the copy open. The guest has been paused since before it opened them. */
export function onDisksSwitched(tx: Transaction, vm: Vm, { nodeId }: Claim, targets: readonly string[]): Vm {
  const { diskMove } = vm;
  if (diskMove?.phase !== "switching") return vm;
  const [switched] = partition(diskMove.copies, targets);
  if (switched.length > 0) {
    const moved = { disks: listNames(switched.map(({ target }) => target)), pool: requireTask(tx, diskMove.taskId).targetPool ?? "" };
    const isRescue = switched.every(({ target }) => diskMove.rescued?.includes(target) === true);
    const message = isRescue ? msg("disk-rescued", { disk: moved.disks, pool: moved.pool }) : msg("disks-switched", moved);
    tx.emit("vm.disk", vm.id, vm.definition.name, message, nodeId);
  }
  return { ...switchToCopies(tx, vm, switched, nodeId), diskMove: { ...diskMove, phase: "resuming" } };
}

export function onDiskMoveResumed(tx: Transaction, vm: Vm): Vm {
  if (vm.diskMove?.phase === "resuming") finishSwitch(tx, vm.diskMove);
  return vm;
}

function finishSwitch(tx: Transaction, { taskId, copies }: DiskMove): void {
  const task = requireTask(tx, taskId);
  const left = copies.filter(({ copyId }) => tx.get("volumes", copyId)?.state === "making").map(({ target }) => target);
  const message = msg("mirror-failed", { disks: listNames(left) });
  const error: StoredError = { code: "unavailable", message, hint: msg("check-target-pool") };
  // Failing the job would have it retried.
  if (left.length > 0) updateTask(tx, task, { kind: "abandoned", error });
  else updateTask(tx, task, { kind: "answered", path: SWITCH_JOB, attempt: 1, outcome: { ok: true }, steps: [] });
}

function listUnusedCopies(tx: Transaction, copies: readonly DiskTransfer[]): Volume[] {
  return copies.flatMap(({ copyId }) => tx.get("volumes", copyId) ?? []).filter(({ state }) => state === "making");
}

/** Cleans up after a migration that has ended, and ends a move whose claim has. */
export function endDiskTransfers(tx: Transaction, { before, after }: Change<Vm>): void {
  const { copies = [], claim } = before?.migration ?? {};
  // Not at the abort, but once the target has nothing left that could create or open the files.
  if (after?.migration === undefined)
    for (const copy of listUnusedCopies(tx, copies)) discardVolume(tx, copy, msg("cleanup-after-migration"), claim?.nodeId);
  const move = (after ?? before)?.diskMove;
  if (move === undefined || (after !== undefined && (after.claim?.generation ?? null) === move.generation)) return;
  const task = requireTask(tx, move.taskId);
  if (move.phase === "resuming" && task.endedAtMs === null) finishSwitch(tx, move);
  else abandonTask(tx, task, msg("stopped-during-move"));
}

/** Deletes the copies that the VM has not switched to. */
export function onDiskMoveEnded(tx: Transaction, task: Task): void {
  const found = tx.get("vms", task.object.id);
  const move = (found ?? tx.state.vms.get(task.object.id))?.diskMove;
  if (move?.taskId !== task.id) return;
  const vm = found && completeRescue(tx, found, move, task);
  for (const copy of listUnusedCopies(tx, move.copies)) {
    // The copy is complete. If the old file had been deleted while it was open, there is no other.
    // After a recovery, the guest may be running on it.
    const removed = { vm: task.object.name, atMs: tx.atMs, ...(isRecoveredSince(copy.revision, tx.index) && { isHeld: true as const }) };
    if (move.phase === "switching") tx.put("volumes", copy.id, { ...copy, state: "ready", removed, revision: tx.index });
    else if (task.jobs.every(({ attempt }) => attempt === 0)) tx.put("volumes", copy.id, null);
    else discardVolume(tx, copy, msg("cleanup-after-task", { task: task.id }), task.targetNodeId);
  }
  if (vm === undefined) return;
  const { diskMove: _, ...row } = vm;
  tx.putVm(row);
}

/** If QEMU has ended just before the switch, the complete copy is all that is left of a rescued disk. The caller stores the result. */
function completeRescue(tx: Transaction, vm: Vm, { rescued = [], phase, generation, copies }: DiskMove, { targetNodeId }: Task): Vm {
  if (rescued.length === 0 || phase !== "switching" || vm.claim?.generation === generation) return vm;
  const [saved] = partition(copies, rescued);
  const own = saved.filter(({ target }) => vm.definition.disks.some((disk) => disk.target === target && isOwnDisk(disk)));
  return switchToCopies(tx, vm, own, targetNodeId);
}

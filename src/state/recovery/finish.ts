/** Ends a review, and writes what model/recovery/take-over.ts has planned. */
import { precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { msg } from "../../model/messages/message.ts";
import { getVmOverheadMib } from "../../model/placement/capacity.ts";
import { takesFile } from "../../model/recovery/compare.ts";
import { describePlace, isReviewClean, listMissingFirewalls } from "../../model/recovery/holds.ts";
import { findVmOrTrashed, listAwaitedPlaces } from "../../model/recovery/places.ts";
import { parseRecordName } from "../../model/recovery/records.ts";
import type { Difference } from "../../model/recovery/review.ts";
import { type PlannedVm, planTakeOver, type TakeOverPlan } from "../../model/recovery/take-over.ts";
import { newVm } from "../../model/vm/new-vm.ts";
import { listDefinitions, type Vm, type VmDefinition, VM_LIMITS } from "../../model/vm/vm.ts";
import { deriveVolumeId } from "../../model/volume/names.ts";
import { claimBackups } from "../backup/vdc.ts";
import type { Command } from "../commands.ts";
import { reallocateLeases, relinkLeases } from "../network/leases.ts";
import { releaseLeases } from "../network/release.ts";
import type { CommandResult } from "../outcome.ts";
import { forgetVm } from "../placement/policies.ts";
import { removeVm } from "../task/effects.ts";
import { abandonTask, enqueue } from "../task/queue.ts";
import { leaveCloud } from "../cloud/move-home.ts";
import type { Transaction } from "../transaction.ts";
import { discardImage } from "../vm/suspend.ts";
import { reassessHa } from "../vm/transitions.ts";
import { findUnregisteredFile, settle } from "./differences.ts";
import { notePassedGeneration } from "./take-back.ts";
import { updateGuest } from "../../model/vm/guest.ts";
import { holdUnconfirmedTrash } from "./trash.ts";

export function finish(tx: Transaction, command: Command<"recovery.finish">): CommandResult {
  const cluster = tx.requireCluster();
  const awaited = listAwaitedPlaces(tx.state).map((place) => describePlace(tx.state, place));
  if (awaited.length > 0 && !command.discard) {
    const hint = "wait a moment, and check the pools with `roost pool list`; to finish without them, pass `--discard`";
    throw precondition("pools-unsearched", `the records in ${formatList(awaited)} have not been compared with the state yet`, hint);
  }
  const plan = planTakeOver(tx.state, command, { atMs: tx.atMs, revision: tx.index });
  const differences = tx.rows("differences", ({ is, revision }) => is !== "settled" && revision <= command.seenAt);
  const refused = differences.filter(({ name }) => plan.obstacles.has(name));
  holdUnconfirmedTrash(tx);
  applyPlan(tx, plan);
  for (const row of differences)
    if (row.is === "newer" && !plan.obstacles.has(row.name)) notePassedGeneration(tx, row.stored.stamp.generation);
  for (const row of differences) if (command.discard || !(plan.obstacles.has(row.name) || isUnresolved(tx, row, refused))) settle(tx, row);
  for (const vm of tx.rows("vms", ({ awaitedFirewalls }) => awaitedFirewalls !== undefined)) {
    const { awaitedFirewalls: _, ...row } = vm;
    if (command.withoutFirewalls || listMissingFirewalls(tx.state, vm).length === 0) tx.putVm(row);
  }
  tx.put("review", "self", null);
  const counts = { vms: plan.vms.length, volumes: plan.volumes.length, snapshots: plan.snapshots.length };
  tx.emit("cluster.reviewed", cluster.id, cluster.name, msg("review-finished", counts));
  return { ids: plan.vms.map(({ record }) => record.id) };
}

export function end(tx: Transaction): CommandResult {
  const cluster = tx.requireCluster();
  if (!isReviewClean(tx.state)) throw precondition("review-open", "the review needs an admin");
  holdUnconfirmedTrash(tx);
  for (const row of tx.rows("differences")) settle(tx, row);
  tx.put("review", "self", null);
  tx.emit("cluster.reviewed", cluster.id, cluster.name, msg("review-clean"));
  return {};
}

/** True for a disk with newer data somewhere else, in a file that has no row yet. Its VM keeps waiting. */
function isUnresolved(tx: Transaction, row: Difference, refused: readonly Difference[]): boolean {
  const volume = row.is === "missing" ? tx.get("volumes", parseRecordName(row.name)!.id) : undefined;
  if (volume === undefined) return false;
  const isTaken = refused.some((one) => one.is === "newer" && takesFile(tx.state, one, one.stored.record, volume));
  return isTaken || findUnregisteredFile(tx, row) !== undefined;
}

function applyPlan(tx: Transaction, plan: TakeOverPlan): void {
  for (const { id, name } of plan.vdcs) {
    const pools = [...new Set(plan.volumes.filter(({ vdc }) => vdc === name).map(({ pool }) => pool))].toSorted();
    const identity = { id: id ?? deriveVolumeId(`vdc/${name}/${tx.index}`), name, createdAtMs: tx.atMs, createdRevision: tx.index };
    tx.put("vdcs", name, { ...identity, quota: {}, pools, partitions: [], revision: tx.index });
    tx.emit("vdc.created", name, name, msg("taken-from-record"));
  }
  for (const id of [
    ...plan.removedVmIds,
    ...plan.stoppedVmIds.filter((id) => !tx.get("vms", id)?.claim),
    ...plan.vms.map(({ record }) => record.id),
    ...plan.volumes.map(({ id }) => id),
  ])
    for (const task of tx.listOpenTasks(id)) abandonTask(tx, task, msg("superseded-by-record"));
  for (const id of plan.removedVmIds) {
    removeVm(tx, findVmOrTrashed(tx.state, id)!);
    tx.put("trash", id, null);
  }
  for (const vm of plan.stoppedVmIds.flatMap((id) => tx.get("vms", id) ?? []).filter(({ desired }) => desired.power === "on")) {
    const row: Vm = { ...vm, desired: { ...vm.desired, power: "off" }, pendingReasons: [] };
    const why = msg("may-be-outdated");
    // Only its node can say whether the guest is still running.
    tx.putVm(vm.claim === null ? tx.transitionVm(row, "stopped", why, why) : updateGuest(vm, { staysOff: true }));
  }
  for (const id of plan.removedVolumeIds) tx.put("volumes", id, null);
  for (const volume of plan.volumes) tx.put("volumes", volume.id, volume);
  for (const snapshot of plan.snapshots) tx.put("snapshots", snapshot.id, snapshot);
  dropOutdatedPoints(tx);
  // All first, because an address may have passed from one of them to another.
  for (const planned of plan.vms) {
    const vm = tx.get("vms", planned.record.id);
    if (vm !== undefined) releaseLeases(tx, vm, planned.power === "trash" ? [] : listPlannedDefinitions(planned));
  }
  const numbers = new Set([...tx.rows("vms"), ...tx.rows("trash").map(({ vm }) => vm)].map(({ number }) => number));
  for (const planned of plan.vms) takeOverVm(tx, planned, numbers);
  for (const planned of plan.vms) if (planned.power !== "trash") connectVm(tx, planned);
}

/** A replica's file may since have become the VM's disk, or gone to the trash. */
function dropOutdatedPoints(tx: Transaction): void {
  const isLost = ({ volumeId }: { volumeId: string }): boolean => tx.get("volumes", volumeId)?.role.kind !== "replica";
  for (const replica of tx.rows("diskReplicas", ({ point }) => point?.disks.some(isLost) === true))
    tx.put("diskReplicas", replica.vmId, { ...replica, point: null, revision: tx.index });
}

function listPlannedDefinitions({ config, nextDefinition }: PlannedVm): VmDefinition[] {
  return [config.definition, ...(nextDefinition === undefined ? [] : [nextDefinition])];
}

/** @param numbers those that VMs have */
function takeOverVm(tx: Transaction, planned: PlannedVm, numbers: Set<number>): void {
  const { id } = planned.record;
  const live = tx.get("vms", id);
  const trashed = tx.get("trash", id);
  // Only a VM on the hosts has a record, so one that the state has in a cloud has moved home.
  const known = live?.instance === undefined ? (live ?? trashed?.vm) : leaveCloud(tx, live);
  const vm = buildVm(tx, planned, known ?? createVm(tx, planned, numbers));
  numbers.add(vm.number);
  if (known === undefined) claimBackups(tx, vm);
  const { name } = vm.definition;
  if (planned.power === "trash") {
    const policyIds = trashed?.policyIds ?? tx.rows("policies", ({ members }) => members.includes(id)).map((policy) => policy.id);
    forgetVm(tx, id);
    tx.put("trash", id, { vm, policyIds, atMs: trashed?.atMs ?? tx.atMs, by: trashed?.by ?? tx.envelope.actor });
    if (live === undefined) return;
    tx.put("vms", id, null);
    return tx.emit("vm.deleted", id, name, msg("deleted-to-trash"));
  }
  tx.put("trash", id, null);
  for (const policy of (trashed?.policyIds ?? []).flatMap((policyId) => tx.get("policies", policyId) ?? []))
    tx.put("policies", policy.id, { ...policy, members: [...policy.members, id], revision: tx.index });
  tx.putVm(vm);
}

/** Gives it its addresses, and starts it. All other VMs have their new NICs by now. */
function connectVm(tx: Transaction, planned: PlannedVm): void {
  const { id } = planned.record;
  const vm = tx.requireVm(id);
  const isNew = !tx.state.vms.has(id);
  const unlinked = tx.attempt(() => tx.putVm(leaseAddresses(tx, vm, isNew)));
  if (unlinked !== null) {
    releaseLeases(tx, vm);
    const { nextDefinition: _, ...row } = vm;
    tx.putVm({
      ...row,
      definition: { ...vm.definition, nics: vm.definition.nics.filter(({ network }) => network === undefined) },
      reason: msg("nics-left-out"),
    });
  }
  tx.emit(isNew ? "vm.created" : "vm.changed", id, vm.definition.name, msg("taken-from-record"));
  if (planned.power === "off" || unlinked !== null) return;
  const row = tx.requireVm(id);
  tx.putVm(tx.transitionVm({ ...row, desired: { ...row.desired, power: "on" } }, "pending", msg("taken-from-record")));
  enqueue(tx, { action: "deploy", vm: row, cause: msg("taken-from-record") });
}

function leaseAddresses(tx: Transaction, vm: Vm, isNew: boolean): Vm {
  const definition = (isNew ? reallocateLeases : relinkLeases)(tx, vm.id, vm.definition);
  const nextDefinition = vm.nextDefinition && relinkLeases(tx, vm.id, vm.nextDefinition);
  const row = { ...vm, definition, ...(nextDefinition && { nextDefinition }) };
  releaseLeases(tx, vm, listDefinitions(row));
  return row;
}

function createVm(tx: Transaction, { record, config, isFromOtherCluster }: PlannedVm, numbers: ReadonlySet<number>): Vm {
  const cluster = tx.requireCluster();
  // A recovery skips the numbers that the lost history may have given out.
  const keepsNumber = !isFromOtherCluster && !numbers.has(record.number) && record.number > 0 && record.number < cluster.nextVmNumber;
  if (!keepsNumber) tx.put("cluster", "self", { ...cluster, nextVmNumber: cluster.nextVmNumber + 1 });
  const wish = { id: record.id, number: keepsNumber ? record.number : cluster.nextVmNumber, definition: config.definition };
  const by = { cluster, overheadMib: getVmOverheadMib(tx.state), atMs: tx.atMs, index: tx.index, actor: tx.envelope.actor };
  return newVm({ ...wish, hold: false, nodeId: null, power: "off" }, [], by);
}

/** The VM as its record has it, stopped. */
function buildVm(tx: Transaction, { record, config, nextDefinition, homeNodeId, generation }: PlannedVm, before: Vm): Vm {
  const isSuspended = before.memoryImage !== undefined && before.memoryImage.volumeId === record.memoryId;
  const {
    nextDefinition: _next,
    fallbackDefinition: _fallback,
    booking: _booking,
    deferredPower: _deferred,
    ...current
  } = isSuspended ? before : discardImage(tx, before);
  const { hardware: _hardware, layout: _layout, instanceId: _instanceId, awaitedFirewalls: _firewalls, ...kept } = current;
  const { layout, ...machine } = config;
  const state = isSuspended ? "suspended" : "stopped";
  const entry = { state, atMs: tx.atMs, nodeId: null, generation, why: msg("taken-from-record") } as const;
  return reassessHa(tx, {
    ...kept,
    ...machine,
    ...(layout !== undefined && { layout: { ...layout, generation: 0 } }),
    ...(nextDefinition !== undefined && { nextDefinition }),
    ...(record.firewalls.length > 0 && { awaitedFirewalls: record.firewalls }),
    desired: { power: "off", how: "graceful", deleted: false, hold: false, nodeId: null },
    state,
    stateSinceMs: tx.atMs,
    reason: null,
    pendingReasons: [],
    history: [...before.history, entry].slice(-VM_LIMITS.historyEntries),
    failover: null,
    failures: 0,
    retryAtMs: 0,
    // A VM without one counts as having no files.
    homeNodeId: homeNodeId ?? tx.envelope.origin,
    generation,
    definitionRevision: tx.index,
  });
}

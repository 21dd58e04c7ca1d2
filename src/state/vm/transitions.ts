/** VM transitions shared by several commands: its node becomes unreachable, or its claim ends. */
import { assert, RoostError } from "../../base/errors.ts";
import { endClaim, releaseProof, type UnclaimedVm } from "../../model/ha/claim.ts";
import { computeHaStatus } from "../../model/vm/new-vm.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { listPersistentPools } from "../../model/placement/constraints.ts";
import type { Proof } from "../../model/ha/proof.ts";
import { type Claim, listDefinitions, type VmSpec, type Vm, isFailingOver } from "../../model/vm/vm.ts";
import { releaseLeases } from "../network/release.ts";
import { onClaimEnded, failTrial } from "../task/claim-ended.ts";
import { failMigrationTask, isMigrationThrottled } from "../task/migration.ts";
import { abandonTask, requireTask, updateTask, enqueue } from "../task/queue.ts";
import { forgetVolumes, setVolumesPrepared } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { isSaved } from "../../model/vm/memory-image.ts";
import { listHostDisks } from "../../model/volume/host-disk.ts";
import { type Message, msg, type Text } from "../../model/messages/message.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { findRestartBooking, isStoppedForMaintenance, isToRunAgain } from "./bookings.ts";
import { toProvenSpec, toStoppedSpec, toTrialSpec } from "../../model/vm/next-run.ts";
import { toBooking } from "../../model/placement/holds.ts";
import { toVolumeRows } from "../volume/uses.ts";
import { assignAllWorkers } from "../task/assign.ts";
import { chooseWorker } from "../../model/task/worker.ts";
import { isMeantToRun } from "../../model/vm/guest.ts";

/** After this much uptime, a VM's earlier failures no longer count. */
const STABLE_UPTIME_MS = 60_000;

/** Reads the history, because the VM's present state may be `unknown` or `shutdown` although it ran before. */
export function hasRunStably(tx: Transaction, vm: Vm, { generation }: Claim): boolean {
  const last = vm.history.findLastIndex((entry) => entry.state === "running" && entry.generation === generation);
  return vm.history.some((entry, i) => {
    const endMs = i === last ? tx.atMs : (vm.history[i + 1]?.atMs ?? tx.atMs);
    return entry.state === "running" && entry.generation === generation && endMs - entry.atMs > STABLE_UPTIME_MS;
  });
}

/** It is not known whether the VM runs. In `prolog` nothing of its generation has run yet. */
export function markVmUnknown(tx: Transaction, vm: Vm, why: Message): Vm {
  // During a handover, `migrating` is more informative. The outcome becomes known when either node returns.
  const handedOver = vm.state === "migrating" && vm.migration?.phase !== "incoming";
  if (vm.state === "running" || vm.state === "paused" || vm.state === "boot" || vm.state === "shutdown" || handedOver) {
    return tx.transitionVm(vm, "unknown", why, why);
  }
  return vm;
}

/** From now on the VM stays with its source. The target must destroy what has arrived. */
export function abandonMigration(tx: Transaction, vm: Vm, why: Message): Vm {
  const { migration } = vm;
  if (migration?.phase !== "incoming") return vm;
  tx.emit("vm.migration", vm.id, vm.definition.name, msg("migration-aborted", { why }), migration.claim.nodeId);
  const to = tx.get("nodes", migration.claim.nodeId)?.name ?? migration.claim.nodeId;
  const reason = msg("migration-to-node-aborted", { node: to, why });
  const claim = vm.claim !== null && isMigrationThrottled(tx, vm.id) ? { ...vm.claim, unconvergedAtMs: tx.atMs } : vm.claim;
  failMigrationTask(tx, vm.id, reason);
  return { ...vm, claim, reason, migration: { ...migration, phase: "aborting", why } };
}

export function withoutMigration(vm: Vm): Vm {
  const { migration: _, ...rest } = vm;
  return rest;
}

/** All except `recover` follow a report of the node with the claim. This report is the proof. */
export type ReleaseOutcome =
  /** Run the VM elsewhere, with proof that it runs nowhere: its node is gone, or what `why` says. `retryAtMs` absent: at once. */
  | { to: "recover"; proof: Proof; lastHeartbeatMs: number; leaderChanged: boolean; suspectMs: number; why?: Message; retryAtMs?: number }
  /** Run it again on any node, not before `retryAtMs`. A failover in progress remains one. */
  | { to: "restart"; why: Message; retryAtMs: number; failures: number }
  /** Like `restart`, but not counted as a failure. */
  | { to: "wait"; why: Message; retryAtMs: number }
  | { to: "stop"; why: Message }
  | { to: "fail"; why: Message };

/** Drops the VM's claim. The desired state overrides `outcome`: a deleted VM goes to `epilog`, a powered-off one to `stopped`. */
export function releaseVm(tx: Transaction, claimed: Vm, requested: ReleaseOutcome): Vm {
  const vm: Vm = isMeantToRun(claimed) ? claimed : { ...claimed, desired: { ...claimed.desired, power: "off" } };
  const hasTrialFailed = vm.fallbackDefinition !== undefined && vm.desired.power === "on" && !vm.desired.deleted;
  const failure = requested.why ?? msg("its-node-failed");
  const outcome: ReleaseOutcome =
    hasTrialFailed && requested.to !== "recover" ? { to: "wait", why: msg("change-failed", { why: failure }), retryAtMs: 0 } : requested;
  const after = applyRelease(tx, vm, outcome);
  const max = tx.settings["ha.maxFailures"];
  if (hasTrialFailed) {
    tx.emit("vm.changed", vm.id, vm.definition.name, msg("change-failed", { why: failure }));
    failTrial(tx, vm, msg("change-failed", { why: failure }));
  }
  if (outcome.to === "recover") {
    const cause = describeClaimEnd(tx, outcome.proof);
    onClaimEnded(tx, after, failure, cause);
  } else {
    const { why } = outcome;
    onClaimEnded(tx, after, why, after.failures > 0 ? msg("start-attempt", { attempt: after.failures + 1, max, why }) : why);
  }
  return after;
}

/** For a VM without a claim whose new definition no node takes. */
export function fallBack(tx: Transaction, vm: Vm, why: Text): Vm {
  const reason = msg("change-failed", { why });
  tx.emit("vm.changed", vm.id, vm.definition.name, reason);
  const row = { ...redefineVm(tx, vm, toProvenSpec(toVolumeRows(tx), vm)), reason };
  failTrial(tx, vm, reason);
  enqueue(tx, { action: "deploy", vm: row, cause: reason });
  return row;
}

/** Gives a VM whose claim has just ended the definition and the place of its next run. */
function prepareNextRun(tx: Transaction, vm: Vm, claim: Claim, outcome: ReleaseOutcome, isRequested: boolean): Vm {
  const isSettled = (vm.nextDefinition ?? vm.fallbackDefinition ?? vm.plugging) === undefined;
  const redefine = (spec: VmSpec): Vm => (isSettled && vm.definitionRevision === undefined ? vm : redefineVm(tx, vm, spec));
  const endsByItself = vm.desired.power === "on" && !isRequested && (outcome.to === "stop" || outcome.to === "fail");
  // A stop that has timed out leaves the power on, but its drain still starts the VM again.
  const staysOff = !isToRunAgain(tx, vm) || (endsByItself && !isStoppedForMaintenance(tx, vm));
  if (vm.instance !== undefined || staysOff) return redefine(toStoppedSpec(vm));
  const rows = toVolumeRows(tx);
  const trial = isRequested ? toTrialSpec(rows, vm) : undefined;
  // A guest that was slow to shut down has lost its booking.
  const booking = trial?.fallbackDefinition === undefined ? null : (vm.booking ?? findRestartBooking(tx, { ...vm, claim }, trial));
  if (trial !== undefined && booking !== null) return { ...redefine(trial), booking };
  if (trial?.fallbackDefinition !== undefined)
    tx.emit("vm.changed", vm.id, vm.definition.name, msg("change-failed", { why: msg("change-not-placed") }));
  const proven = redefine(toProvenSpec(rows, vm));
  const needsOtherNode = vm.booking === undefined && endsByItself && tx.get("nodes", claim.nodeId)?.drain !== undefined;
  const elsewhere = needsOtherNode ? findRestartBooking(tx, { ...proven, claim }, { definition: proven.definition }) : null;
  return { ...proven, booking: vm.booking ?? elsewhere ?? toBooking(proven, claim.nodeId, claim.cpus) };
}

function describeClaimEnd(tx: Transaction, proof: Proof): Message {
  const node = tx.get("nodes", proof.nodeId)?.name ?? proof.nodeId;
  switch (proof.kind) {
    case "release":
      return msg("claim-released", { node });
    case "expiry":
      return msg("claim-expired", { node });
    case "fence":
      return msg("claim-fenced", { node });
    case "operator":
      return msg("claim-ended-by-operator", { user: proof.user, node });
  }
}

function applyRelease(tx: Transaction, vm: Vm, outcome: ReleaseOutcome): Vm {
  assert(vm.claim !== null, `vm ${vm.id}: no claim ends`);
  const { backupDisks: _, restartsAfterStop, ...rest } = vm;
  const ended = { ...rest, failures: hasRunStably(tx, vm, vm.claim) ? 0 : vm.failures };
  // A failed node may have created disks without reporting it.
  if (outcome.to === "recover") setVolumesPrepared(tx, vm, true);
  const unclaimed = endClaim(
    abandonMigration(tx, ended, msg("stopped-on-source")),
    outcome.to === "recover" ? outcome.proof : releaseProof(vm.claim),
  );
  const isRequested = restartsAfterStop === true && outcome.to !== "recover" && vm.desired.power === "on";
  const released = prepareNextRun(tx, unclaimed, vm.claim, outcome, isRequested);
  if (vm.desired.deleted) return tx.transitionVm(released, "epilog", msg("being-deleted"));
  const staysOff = vm.desired.power === "off" || outcome.to === "stop" || outcome.to === "fail";
  if (isSaved(vm) && staysOff) {
    const failure = outcome.to === "fail" ? msg("resume-failed", { why: outcome.why, vm: vm.definition.name }) : null;
    const off = { failures: 0, retryAtMs: 0, desired: { ...vm.desired, power: "off" as const } };
    return tx.transitionVm({ ...released, ...off }, "suspended", failure ?? msg("memory-saved"), failure);
  }
  if (vm.desired.power === "off") {
    const reason = outcome.to === "recover" ? msg("its-node-failed") : msg("shut-down");
    return tx.transitionVm({ ...released, failures: 0, retryAtMs: 0 }, "stopped", reason);
  }
  if (isRequested) return tx.transitionVm({ ...released, failures: 0, retryAtMs: 0 }, "pending", msg("restarting-for-changes"));
  switch (outcome.to) {
    case "recover": {
      const { proof, lastHeartbeatMs, leaderChanged, suspectMs } = outcome;
      const failover = {
        fromNodeId: proof.nodeId,
        toNodeId: null,
        proof,
        lastHeartbeatMs,
        leaderChanged,
        suspectMs,
        proofMs: tx.atMs,
        plannedMs: null,
        startedMs: null,
        runningMs: null,
      };
      tx.emit(
        "failover.proof",
        vm.id,
        vm.definition.name,
        msg("with-generation", { what: describeClaimEnd(tx, proof), generation: vm.generation }),
        proof.nodeId,
      );
      const arriving = tx.get("nodes", released.migration?.claim.nodeId ?? "")?.name;
      const waits = arriving === undefined ? null : msg("awaiting-incoming-cleanup", { node: arriving });
      const { why = describeClaimEnd(tx, proof), retryAtMs = 0 } = outcome;
      // If the requested node has failed during the start, the VM does not wait for it, unless its hypervisor could start it too.
      const desired = { ...vm.desired, nodeId: vm.definedOn ?? null };
      return tx.transitionVm({ ...released, desired, failover, retryAtMs }, "recovering", why, waits ?? outcome.why ?? null);
    }
    case "restart":
    case "wait": {
      const { why, retryAtMs } = outcome;
      const failures = outcome.to === "restart" ? outcome.failures : released.failures;
      return tx.transitionVm({ ...released, retryAtMs, failures }, isFailingOver(vm) ? "recovering" : "pending", why, why);
    }
    case "stop":
      return tx.transitionVm({ ...released, desired: { ...vm.desired, power: "off" } }, "stopped", outcome.why);
    case "fail":
      return tx.transitionVm({ ...released, desired: { ...vm.desired, power: "off" } }, "failed", outcome.why, outcome.why);
  }
}

/** Applies a new spec, releasing the addresses and files that it no longer uses. Removed disks go to the trash. */
export function redefineVm(tx: Transaction, vm: Vm, shape: VmSpec): Vm {
  const { nextDefinition: _, fallbackDefinition: _fallback, plugging: _plugging, ...rest } = vm;
  const row: Vm = { ...rest, ...shape };
  releaseLeases(tx, vm, listDefinitions(row));
  forgetVolumes(tx, vm, row);
  return reassessHa(tx, row);
}

/**
 * Recomputes `underHa` and the warnings from the VM's definition. A VM with a claim can gain HA, and its node then arms the claim's deadline. It
 * loses HA only if that is turned off, and its node then drops the deadline (docs/design/never-twice.md, rule 40).
 */
export function reassessHa(tx: Transaction, vm: Vm): Vm {
  if (vm.instance !== undefined) return vm;
  const { underHa, warnings } = computeHaStatus(vm.definition, listLocalPools(tx, vm));
  if (vm.claim === null) return { ...vm, warnings, underHa };
  if (!vm.underHa || vm.definition.ha.enabled !== false) return { ...vm, warnings, underHa: vm.underHa || underHa };
  const disarm = (claim: Claim): Claim => ({ ...claim, deadline: false, disarmed: { revision: tx.index, isPending: true } });
  const migration = vm.migration && { ...vm.migration, claim: disarm(vm.migration.claim) };
  return { ...vm, warnings, underHa: false, claim: disarm(vm.claim), ...(migration && { migration }) };
}

/** True if all of the VM's files and disks are in shared pools. */
export function hasOnlySharedStorage(tx: Transaction, vm: Pick<Vm, "definition">): boolean {
  return listLocalPools(tx, vm).length === 0;
}

/** Names of the VM's pools that are local to a node, and the paths of its host block devices. */
export function listLocalPools(tx: Transaction, vm: Pick<Vm, "definition">): string[] {
  const names = [...listPersistentPools(vm.definition), ...listHostDisks(vm.definition)];
  return names.filter((name) => tx.get("pools", tx.state.poolIdByName.get(name) ?? "")?.shared !== true);
}

/**
 * Deletes a VM without a claim: at once if it never had volumes, otherwise by the agent of a node that reaches them (`epilog` on `homeNodeId`).
 * Returns null if the row can be deleted now.
 */
export function startCleanup(tx: Transaction, vm: UnclaimedVm): Vm | null {
  if (vm.instance !== undefined) return tx.transitionVm(vm, "epilog", msg("being-deleted"));
  if (vm.homeNodeId === null) return null;
  const home = tx.get("nodes", vm.homeNodeId);
  const keepsData = vm.desired.keepDisks === true && hasDataOnOtherNodes(tx, vm);
  // Its local disks are gone together with their node.
  if (home?.state === "removed" && !keepsData && findCleanupNode(tx, vm) === vm.homeNodeId) return null;
  const homeNodeId = home !== undefined && !isUnavailable(home) ? vm.homeNodeId : findCleanupNode(tx, vm);
  return tx.transitionVm({ ...vm, homeNodeId }, "epilog", msg("being-deleted"), homeNodeId === vm.homeNodeId ? null : vm.reason);
}

function hasDataOnOtherNodes(tx: Transaction, { id, definition }: Vm): boolean {
  const hasReplica = (tx.get("diskReplicas", id)?.point ?? null) !== null;
  return hasReplica || definition.disks.some((disk) => isOwnDisk(disk) && !isLocalPool(tx.state, disk.pool));
}

function isUnavailable(node: Node): boolean {
  return node.state === "fenced" || node.state === "unreachable" || node.state === "removed";
}

/** Reassigns VMs and unattached volumes that an absent node was to delete to another node that can reach their pools, if any. */
export function reassignCleanup(tx: Transaction): void {
  assignAllWorkers(tx);
  abortStuckDiskMoves(tx);
  for (const vm of tx.rows("vms", (row) => row.state === "epilog" && row.claim === null)) {
    if (vm.homeNodeId === null) continue;
    const home = tx.get("nodes", vm.homeNodeId);
    const away = home === undefined || isUnavailable(home);
    const homeNodeId = away ? findCleanupNode(tx, vm) : vm.homeNodeId;
    if (homeNodeId === vm.homeNodeId) continue;
    tx.putVm({ ...vm, homeNodeId });
    for (const task of tx.listOpenTasks(vm.id))
      for (const job of task.jobs)
        if (job.name === "unconfigure" && job.state === "sent") updateTask(tx, task, { kind: "recalled", path: job.path });
  }
}

/** A stopped VM must not be kept from starting by a node that is gone. It waits for an unreachable one, which may return soon. */
function abortStuckDiskMoves(tx: Transaction): void {
  for (const { diskMove } of tx.rows("vms", (vm) => vm.diskMove?.generation === null)) {
    const task = requireTask(tx, diskMove?.taskId ?? "");
    const node = tx.get("nodes", task.targetNodeId ?? "");
    if (node === undefined || isResponsive(node) || node.state === "unreachable") continue;
    abandonTask(tx, task, msg("node-in-state", { node: node.name, state: node.state }), msg("original-disks-kept"));
  }
}

/** A node that reaches all of the VM's pools. For local volumes this is the node that has them. */
function findCleanupNode(tx: Transaction, vm: Vm): string {
  if (vm.homeNodeId === null) throw new RoostError({ kind: "internal", reason: `VM ${vm.id} has no home node to clean up` });
  if (!hasOnlySharedStorage(tx, vm)) return vm.homeNodeId;
  return chooseWorker(tx.state, tx.rows("nodes"), { pools: listPersistentPools(vm.definition) }, null)?.id ?? vm.homeNodeId;
}

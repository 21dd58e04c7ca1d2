/**
 * Live migration in the replicated state. The log orders the two commands that can decide it: the source's `handed-over` moves the claim, and
 * `not-migrated`, from any party, aborts. Whichever comes second has no effect, so the two sides never both believe that they may run the VM
 * (docs/design/migration.md).
 */
import { formatGeneration } from "../../base/units.ts";
import { conflict, precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { shouldHaveDeadline } from "../../model/ha/claim.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster/cluster.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import { findSourceBlocker, findTargetBlocker } from "../../model/placement/migration-blockers.ts";
import { verifyPlacement } from "../../model/placement/constraints.ts";
import type { Proof } from "../../model/ha/proof.ts";
import type { Claim, Migration, Vm } from "../../model/vm/vm.ts";
import { switchToCopies } from "../volume/disk-transfer.ts";
import type { VmObservation } from "./commands.ts";
import type { CommandResult } from "../outcome.ts";
import { recordMigrationDecision } from "./decisions.ts";
import { JOBS } from "../../model/task/definitions.ts";
import { isDispatched, type StoredError, toStoredError } from "../../model/task/task.ts";
import { enqueue, updateTask } from "../task/queue.ts";
import { startMigrationTask, cancelMigrationTask, recordHandover, findMigrationTask, findWaitingMigration } from "../task/migration.ts";
import type { Transaction } from "../transaction.ts";
import { abandonMigration, withoutMigration } from "./transitions.ts";
import type { Command } from "../commands.ts";
import { withoutHomeNode } from "../../model/volume/disk-transfer.ts";
import { type Message, msg, quote } from "../../model/messages/message.ts";
import { addMigrationCopies, toCopyUses } from "../volume/copy-rows.ts";
import { updateGuest } from "../../model/vm/guest.ts";
import { listCaptures } from "../task/volumes.ts";
import { pick } from "../../base/pick.ts";

export function migrate(tx: Transaction, command: Command<"vm.migrate">): CommandResult {
  const waiting = findWaitingMigration(tx, command.vmId);
  if (waiting === undefined) return startMigration(tx, command, listCaptures(tx, command.vmId).length > 0);
  if (waiting.targetNodeId === command.nodeId) return { ids: [command.vmId], taskIds: [waiting.id] };
  const hint = `cancel that with \`roost task cancel ${waiting.id}\``;
  throw precondition("migration-queued", `VM ${waiting.object.name} is already waiting to migrate to another node`, hint);
}

/** Called when a capture of the VM has ended. The migration is checked again, because nothing was reserved for it. */
export function startWaitingMigration(tx: Transaction, vmId: string): void {
  const task = findWaitingMigration(tx, vmId);
  if (task === undefined || listCaptures(tx, vmId).some(({ number }) => number < task.number)) return;
  const refusal = tx.attempt(() => startMigration(tx, task.jobs[0]!.params as Command<"vm.migrate">, false));
  if (refusal !== null) updateTask(tx, task, { kind: "abandoned", error: toStoredError("not-migrated", refusal) });
}

function startMigration(tx: Transaction, command: Command<"vm.migrate">, mustWait: boolean): CommandResult {
  const vm = tx.requireVm(command.vmId);
  const target = tx.requireNode(command.nodeId);
  // The migration is under way or done. A repeated request must not fail.
  if (vm.claim?.nodeId === target.id) return migrationResult(tx, vm);
  if (vm.migration?.phase === "incoming" && vm.migration.claim.nodeId === target.id) return migrationResult(tx, vm);
  const unknown = listExcludedNodes(tx.state);
  if (unknown.length > 0) {
    throw precondition(
      "nodes-excluded",
      `VMs cannot migrate until the cluster knows what is running on ${formatList(unknown.map(({ name }) => name))}`,
      "bring each node back with `roost cluster rejoin`, or run `roost node fence` to confirm that it is powered off",
    );
  }
  const blocker = findSourceBlocker(tx.state, vm);
  if (blocker !== null || vm.claim === null) throw precondition("migration-blocked", blocker?.detail ?? "");
  if (vm.claim.generation !== command.generation)
    throw conflict("vm-rescheduled", `VM ${vm.definition.name} was rescheduled after this migration was planned`);
  // The state in which the migration begins decides whether the guest runs afterwards.
  if (vm.state === "paused" && tx.listOpenTasks(vm.id).some(({ action }) => action === "pause" || action === "unpause"))
    throw precondition("pause-in-progress", `VM ${vm.definition.name} is being paused or unpaused`, "try again in a moment");
  const { cpus } = command;
  const free: Vm = { ...withoutHomeNode(tx.state, vm), desired: { ...vm.desired, nodeId: null } };
  const refusal = verifyPlacement(tx.state, free, target, { cpus }, { usage: tx.state.usage }) ?? findTargetBlocker(tx.state, vm, target);
  if (refusal !== null) throw precondition("node-unsuitable", refusal.detail);
  const cause = command.why === "" ? msg("asked") : quote(command.why);
  if (mustWait)
    return { ids: [vm.id], taskIds: [enqueue(tx, { action: "migrate", vm, cause, targetNodeId: target.id, params: command }).id] };
  const floor = tx.requireCluster().generation * GENERATIONS_PER_CLUSTER_GENERATION;
  const generation = Math.max(vm.generation, floor) + 1;
  const claim: Claim = {
    nodeId: target.id,
    generation,
    deadline: shouldHaveDeadline(tx.state, vm, command.nodeId),
    sinceMs: tx.atMs,
    ...(cpus === undefined ? {} : { cpus }),
    ...(vm.claim.cpu !== undefined && { cpu: vm.claim.cpu }),
  };
  const copies = addMigrationCopies(tx, vm, target.id);
  const from = tx.get("nodes", vm.claim.nodeId)?.name ?? vm.claim.nodeId;
  const why =
    command.why === "" ? msg("requested-by", { actor: findWaitingMigration(tx, vm.id)?.actor ?? tx.envelope.actor }) : quote(command.why);
  tx.emit("vm.migration", vm.id, vm.definition.name, msg("migrating", { from, to: target.name, generation }), target.id);
  tx.putVm(
    tx.transitionVm(
      {
        ...vm,
        generation,
        migration: {
          phase: "incoming",
          claim,
          why: null,
          ...(copies.length > 0 && { copies }),
          decided: { index: tx.index, atMs: tx.atMs, for: why },
        },
      },
      "migrating",
      msg("live-migration", { node: target.name, why }),
    ),
  );
  tx.touchClaims(target.id);
  const task = startMigrationTask(tx, vm, vm.claim, claim, cause, toCopyUses(copies));
  return { ids: [vm.id], taskIds: [task.id] };
}

function migrationResult(tx: Transaction, vm: Vm): CommandResult {
  const task = findMigrationTask(tx, vm.id);
  return { ids: [vm.id], taskIds: task === undefined ? [] : [task.id] };
}

export function abort(tx: Transaction, command: Command<"vm.abort-migration">): CommandResult {
  const vm = tx.requireVm(command.vmId);
  const { taskIds = [] } = migrationResult(tx, vm);
  if (vm.migration?.phase === "incoming") cancelMigration(tx, vm, quote(command.why));
  else if (findWaitingMigration(tx, vm.id) !== undefined) cancelMigrationTask(tx, vm.id);
  return { ids: [vm.id], taskIds };
}

/** Aborts the migration, which is possible until the handover. */
export function cancelMigration(tx: Transaction, vm: Vm, why: Message): void {
  cancelMigrationTask(tx, vm.id);
  tx.putVm(abandonMigration(tx, vm, why));
}

/**
 * The source hands the VM over: from now on the claim belongs to the target.
 * @param claim the source's; the caller has checked that the report comes from it
 */
export function onHandover(tx: Transaction, vm: Vm, claim: Claim, observed: VmObservation & { kind: "handed-over" }): Vm {
  const { migration } = vm;
  const { generation, isStoppedByHost = false } = observed;
  if (migration?.phase !== "incoming" || migration.claim.generation !== generation) {
    throw precondition("migration-aborted", `this migration of VM ${vm.definition.name} was already aborted`);
  }
  const target = migration.claim.nodeId;
  const name = tx.get("nodes", target)?.name ?? target;
  tx.emit("vm.migration", vm.id, vm.definition.name, msg("handed-over", { node: name }), target);
  tx.touchClaims(claim.nodeId);
  tx.touchClaims(target);
  recordHandover(tx, vm.id, claim, migration.claim);
  // Jobs sent to the source move to the target. A non-repeatable job ends here instead: the source could fail before it responds, which
  // would block the VM's later tasks forever.
  const error: StoredError = { code: "lost", message: msg("migrated-during-task"), hint: msg("try-again") };
  for (const task of tx.listOpenTasks(vm.id)) {
    for (const job of task.jobs) {
      if (!isDispatched(job) || job.nodeId !== claim.nodeId) continue;
      if (JOBS[job.name].repeatable) updateTask(tx, task, { kind: "recalled", path: job.path });
      else updateTask(tx, task, { kind: "claim-ended", again: false, error });
    }
  }
  // The VM is still migrating. It is paused until the target reports that it runs.
  const switched = switchToCopies(tx, vm, migration.copies ?? [], claim.nodeId);
  // A guest that its host has asked to power off may obey on the target. So the request goes along, as one to restart.
  const leaving = isStoppedByHost ? updateGuest(vm, { rebootRequest: { generation: claim.generation, atMs: tx.atMs } }).claim! : claim;
  const arrived: Claim = { ...migration.claim, sinceMs: tx.atMs, ...pick(leaving, ["guest"]) };
  const row: Vm = { ...withoutMigration(switched), claim: arrived, homeNodeId: target, reason: null };
  // The guest is the same, so its service keeps a ready member.
  if (row.member?.readyGeneration === claim.generation) row.member = { ...row.member, readyGeneration: generation };
  const { decided } = migration;
  return decided === undefined ? row : { ...row, ...recordMigrationDecision(vm, target, decided) };
}

/** What the target reports about the arriving VM. */
export function observeIncoming(tx: Transaction, vm: Vm, migration: Migration, observed: VmObservation): Vm {
  switch (observed.kind) {
    case "not-migrated":
      return abandonMigration(tx, vm, quote(observed.detail));
    case "incoming-gone": {
      const { nodeId, generation } = migration.claim;
      tx.touchClaims(nodeId);
      return endIncoming(tx, abandonMigration(tx, vm, quote(observed.detail)), { kind: "release", nodeId, generation });
    }
    default:
      throw precondition(
        "unexpected-report",
        `unexpected report "${observed.kind}" for the incoming migration of VM ${vm.definition.name} (generation ${formatGeneration(migration.claim.generation)})`,
      );
  }
}

/** The incoming domain is proven gone. If the VM has lost its source too, both proofs together allow placing it again. */
export function endIncoming(tx: Transaction, vm: Vm, proof: Proof): Vm {
  const ended = withoutMigration(abandonMigration(tx, vm, proof.kind === "release" ? msg("target-released") : msg("target-fenced")));
  if (ended.state !== "recovering" || ended.failover === null) return ended;
  return { ...ended, reason: null, failover: { ...ended.failover, incomingProof: proof } };
}

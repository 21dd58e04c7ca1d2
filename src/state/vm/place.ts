/**
 * Applies a plan of the scheduler: grants each waiting VM a claim on its node, which completes the first job of its start task. The task
 * controller then dispatches `configure` and `power-on` to that node.
 */
import { grantClaim, shouldHaveDeadline, isUnclaimed, type UnclaimedVm } from "../../model/ha/claim.ts";
import { isStartBlocked, isWaitingToStart, withReplicaHome } from "../../model/replica/replica.ts";
import { precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster/cluster.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import { verifyPlacement, checkPlacement } from "../../model/placement/constraints.ts";
import type { Task } from "../../model/task/task.ts";
import type { Claim, Vm } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { findStartTask } from "../task/effects.ts";
import { listTaskDevices } from "../task/devices.ts";
import { updateTask, enqueue, setDeviceJobs } from "../task/queue.ts";
import { createDecisionRecorder } from "./decisions.ts";
import type { Command } from "../commands.ts";
import { CloudPlacer, mergeReasons, describeChoice } from "../../model/cloud/bursting.ts";
import { grantCloudClaim } from "../cloud/instances.ts";
import { assignDevices } from "../../model/placement/host-devices.ts";
import { joinMessages, type Message, msg } from "../../model/messages/message.ts";
import { Reservations } from "../../model/placement/reservations.ts";
import { withoutBooking } from "../../model/placement/holds.ts";
import { tryBooking } from "./bookings.ts";
import { fallBack } from "./transitions.ts";
import { withdrawLocalChanges } from "./local-changes.ts";
import { getNodeLimits, nodeUsage } from "../../model/placement/capacity.ts";
import { findHold } from "../../model/recovery/holds.ts";

type Placement = Command<"vm.place">["placements"][number];
type Rejection = Command<"vm.place">["rejections"][number];

/** What the VMs of one command share. */
interface Batch {
  /** By node, what the command has placed so far. The state's sums do not include it yet. */
  reserved: Reservations;
  recordDecision: ReturnType<typeof createDecisionRecorder>;
  clouds: CloudPlacer;
  mayUseClouds: boolean;
}

export function place(tx: Transaction, command: Command<"vm.place">): CommandResult {
  const excluded = listExcludedNodes(tx.state);
  if (command.placements.length > 0 && excluded.length > 0) {
    throw precondition(
      "nodes-excluded",
      `VMs cannot be placed until the cluster knows what is running on ${formatList(excluded.map(({ name }) => name))}`,
      "bring each node back with `roost cluster rejoin`, or run `roost node fence` to confirm that it is powered off",
    );
  }
  const batch: Batch = {
    reserved: new Reservations(),
    recordDecision: createDecisionRecorder(tx, command.planRecord),
    clouds: new CloudPlacer(tx.state, tx.atMs),
    mayUseClouds: excluded.length === 0,
  };
  const placedIds: string[] = [];
  const refused: NonNullable<CommandResult["refused"]> = [];
  for (const booking of command.bookings ?? []) bookReplicaNode(tx, booking, batch);
  for (const placement of command.placements) {
    const refusal = placeOnNode(tx, placement, batch);
    if (refusal === null) placedIds.push(placement.vmId);
    else refused.push({ vmId: placement.vmId, code: refusal.code, detail: refusal.detail });
  }
  for (const nodeId of batch.reserved.byNode.keys()) tx.touchClaims(nodeId);
  for (const rejection of command.rejections) if (applyRejection(tx, rejection, batch) === "in-cloud") placedIds.push(rejection.vmId);
  return { ids: placedIds, refused };
}

function bookReplicaNode(tx: Transaction, { vmId, nodeId }: { vmId: string; nodeId: string }, { reserved }: Batch): void {
  const vm = tx.get("vms", vmId);
  const node = tx.get("nodes", nodeId);
  if (vm === undefined || !isWaitingToStart(vm) || node === undefined) return;
  const booking = tryBooking(tx, withReplicaHome(tx.state, vm), node, reserved, "preferred");
  if (booking !== null) tx.putVm({ ...vm, booking });
}

/** The scheduler planned on an earlier state, so each placement is checked again. Returns null if it was granted. */
function placeOnNode(tx: Transaction, placement: Placement, batch: Batch): { code: string; detail: string } | null {
  const { vmId, nodeId, cpus, unpinned } = placement;
  const vm = findWaitingVm(tx, placement);
  if (vm === undefined || !isUnclaimed(vm) || vm.migration !== undefined || vm.desired.power !== "on")
    return { code: "not-waiting", detail: "the VM changed after the placement was planned" };
  const node = tx.get("nodes", nodeId);
  if (node === undefined) return { code: "node-unknown", detail: "the node no longer exists" };
  const refusal = verifyPlacement(tx.state, vm, node, { cpus, unpinned }, { usage: tx.state.usage, inFlight: batch.reserved.byNode });
  if (refusal !== null) return refusal;

  const hostDevices = assignDevices({ view: tx.state, inFlight: batch.reserved.byNode }, vm, node);
  batch.reserved.addPlacement(vm, placement);
  const generation = chooseNextGeneration(tx, vm);
  const claim: Claim = {
    nodeId,
    generation,
    deadline: shouldHaveDeadline(tx.state, vm, nodeId),
    sinceMs: tx.atMs,
    ...(cpus !== undefined && { cpus }),
    ...(unpinned !== undefined && { unpinned }),
    ...(hostDevices.length > 0 && { hostDevices }),
  };
  const isFailover = vm.state === "recovering";
  const failover = isFailover && vm.failover !== null ? { ...vm.failover, toNodeId: nodeId, plannedMs: tx.atMs } : vm.failover;
  const moved = (vm.homeNodeId ?? nodeId) === nodeId ? vm : withdrawLocalChanges(tx, vm);
  const placed = grantClaim(
    { ...withoutBooking(moved), claim: vm.claim, ...batch.recordDecision(vm), homeNodeId: nodeId, pendingReasons: [], failover },
    claim,
  );
  if (isFailover) tx.emit("failover.planned", vmId, vm.definition.name, msg("failover-planned", { node: node.name, generation }), nodeId);
  const task = beginStart(tx, placed, msg("placed-on-node", { node: node.name }));
  // A failover skips `configure` if the VM ran under the claim that has ended, because its disks exist. `power-on` checks them again.
  updateTask(tx, task, { kind: "placed", nodeId, generation, prepared: task.action === "recover" && hasRunInLastGeneration(vm) });
  return null;
}

/** No node can take the VM. It goes to a cloud if a policy allows that, and otherwise learns why it waits. */
function applyRejection(tx: Transaction, rejection: Rejection, batch: Batch): "in-cloud" | "waiting" | "stale" {
  const vm = findWaitingVm(tx, rejection);
  if (vm === undefined) return "stale";
  const row = { ...vm, ...batch.recordDecision(vm) };
  const verdict = batch.clouds.choose(vm, rejection.reasons);
  if (verdict.choice !== null && isUnclaimed(row) && batch.mayUseClouds) {
    const generation = chooseNextGeneration(tx, vm);
    const why = describeChoice(tx.state, vm, verdict.choice, verdict.reasons);
    const task = beginStart(tx, grantCloudClaim(tx, row, verdict.choice, generation), why);
    updateTask(tx, task, { kind: "placed", nodeId: verdict.choice.cloudId, generation, prepared: vm.instance !== undefined });
    return "in-cloud";
  }
  const pendingReasons = mergeReasons(vm, rejection.reasons, verdict);
  const details = pendingReasons.map(({ detail }) => detail);
  // Its booked node has failed, or no longer suits it. Another one may suit the definition that last ran.
  if (vm.fallbackDefinition !== undefined) tx.putVm(fallBack(tx, row, joinMessages(details, "; ")));
  else tx.putVm(reviewBooking(tx, { ...row, pendingReasons }));
  tx.emit("vm.pending", vm.id, vm.definition.name, joinMessages(details, "; "));
  return "waiting";
}

/** For a VM that the scheduler has refused. If its node has shrunk, the bookings there would keep each other from starting, so they end. */
function reviewBooking(tx: Transaction, vm: Vm): Vm {
  if (vm.booking === undefined) return vm;
  const { isRefused: _, ...booking } = vm.booking;
  const node = tx.requireNode(booking.nodeId);
  const { code = "" } = checkPlacement(tx.state, vm, node, { usage: tx.state.usage }) ?? {};
  // It waits for its replica, or for its turn.
  if (["", "home-node", "start-order", "outage"].includes(code)) return { ...vm, booking };
  const used = nodeUsage(tx.state.usage, node.id);
  const limits = getNodeLimits(node, tx.settings, used.exclusiveCpus);
  const isOverbooked =
    (code === "memory" && used.memoryMib > limits.memoryMib) ||
    (code === "cpus" && used.cpus > limits.cpus) ||
    ["pinning", "host-device-in-use", "huge-pages"].includes(code);
  return isOverbooked ? withoutBooking(vm) : { ...vm, booking: { ...booking, isRefused: true } };
}

/** The VM, if it is still waiting for a node as it was when the scheduler saw it. */
function findWaitingVm(tx: Transaction, { vmId, generation }: { vmId: string; generation: number }): Vm | undefined {
  const vm = tx.get("vms", vmId);
  if (vm?.generation !== generation) return undefined;
  const isWaiting = vm.state === "pending" || vm.state === "recovering";
  return isWaiting && !isStartBlocked(tx.state, vm) && findHold(tx.state, vm) === null ? vm : undefined;
}

/** After a recovery of the cluster, it is also higher than any that the other nodes may have given without this state knowing. */
function chooseNextGeneration(tx: Transaction, vm: Vm): number {
  return Math.max(vm.generation, tx.requireCluster().generation * GENERATIONS_PER_CLUSTER_GENERATION) + 1;
}

/** Stores a VM that has just been granted a claim, and returns the task that will start it. */
function beginStart(tx: Transaction, { awaitedFirewalls: _, ...vm }: Vm, why: Message): Task {
  const { nodeId, generation } = vm.claim!;
  tx.emit("vm.placed", vm.id, vm.definition.name, msg("with-generation", { what: why, generation }), nodeId);
  tx.putVm(tx.transitionVm(vm, "prolog", why));
  // Every waiting VM has a start task, except in a cluster that was written as a file.
  const task = findStartTask(tx, vm.id) ?? enqueue(tx, { action: "deploy", vm, cause: msg("placed") });
  return setDeviceJobs(tx, task, listTaskDevices(tx, task.action, vm));
}

function hasRunInLastGeneration({ history, generation }: UnclaimedVm): boolean {
  return history.some((entry) => entry.state === "running" && entry.generation === generation);
}

/**
 * The invariant of restarts: a VM that is to run again has a booked place (docs/design/placement.md#bookings). A command that stops a VM in order
 * to start it again books first, or is refused. Any other end of a claim books the node that the VM was on (transitions.ts). Reactions end a
 * booking when its reason is gone, so no command has to remember that.
 */
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatCauses } from "../../base/text/words.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { Node } from "../../model/node/node.ts";
import { getNodeLimits, nodeUsage } from "../../model/placement/capacity.ts";
import { checkPlacement, findLocalDefinition } from "../../model/placement/constraints.ts";
import { chooseCpus, isPinned, listPinnedCpus } from "../../model/placement/cpu-pinning.ts";
import { toBooking, withoutBooking } from "../../model/placement/holds.ts";
import { listRejections } from "../../model/placement/rejections.ts";
import { Reservations } from "../../model/placement/reservations.ts";
import { listDrainedCompanions } from "../../model/placement/same-node.ts";
import { getGuest } from "../../model/vm/guest.ts";
import type { Vm, VmSpec } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import type { Booking } from "../../model/vm/records.ts";

/** True unless somebody has stopped it. A drain and a cluster shutdown stop a VM only to start it again. */
export function isToRunAgain(tx: Transaction, vm: Vm): boolean {
  return !vm.desired.deleted && (vm.desired.power === "on" || isStoppedForMaintenance(tx, vm));
}

export function isStoppedForMaintenance(tx: Transaction, { id, history }: Vm): boolean {
  // A cluster shutdown also lists VMs that were still waiting for their first start.
  const hasRun = history.some(({ state }) => state === "running");
  return isEvicted(tx, id) || (hasRun && isListedInShutdown(tx, id));
}

/** True if a drain or a cluster shutdown has yet to start the VM. */
export function isStartOwed(tx: Transaction, vmId: string): boolean {
  return isEvicted(tx, vmId) || isListedInShutdown(tx, vmId);
}

function isEvicted(tx: Transaction, vmId: string): boolean {
  return tx.rows("nodes", (node) => listEvicted(node).includes(vmId)).length > 0;
}

function isListedInShutdown(tx: Transaction, vmId: string): boolean {
  return tx.cluster()?.shutdown?.vms.includes(vmId) === true;
}

export function listEvicted(node: Node | undefined): string[] {
  return [...(node?.restarting ?? []), ...(node?.drain?.restarting ?? [])];
}

/** Null if the node could not start the VM. @param reserved what this command has booked so far; the booking is added to it */
export function tryBooking(tx: Transaction, vm: Vm, node: Node, reserved = new Reservations(), pinning?: "preferred"): Booking | null {
  const { state } = tx;
  if (checkPlacement(state, vm, node, { usage: state.usage, inFlight: reserved.byNode, pinning }) !== null) return null;
  const cpus = isPinned(vm) ? chooseCpus(node, vm, listPinnedCpus(state, vm, node.id, reserved.byNode)) : null;
  reserved.addPlacement(vm, { nodeId: node.id, cpus: cpus ?? undefined });
  return toBooking(vm, node.id, cpus);
}

/** A place for the VM with another spec: on its present node if possible, or else on the one with the most free memory. */
export function findRestartBooking(tx: Transaction, vm: Vm, spec: VmSpec): Booking | null {
  const restarted = withSpec(vm, spec);
  const presentId = vm.claim?.nodeId ?? vm.booking?.nodeId;
  const getRank = (node: Node): number =>
    node.id === presentId ? Number.MAX_VALUE : getNodeLimits(node, tx.settings).memoryMib - nodeUsage(tx.state.usage, node.id).memoryMib;
  for (const node of listHosts(tx).toSorted((a, b) => getRank(b) - getRank(a))) {
    const booking = tryBooking(tx, restarted, node);
    if (booking !== null) return booking;
  }
  return null;
}

/** For a running VM that is about to be stopped. @throws RoostError `precondition` if it could not start again */
export function requireRestartBooking(tx: Transaction, vm: Vm, spec: VmSpec): Booking {
  const booking = findRestartBooking(tx, vm, spec);
  if (booking !== null) return booking;
  throw notRestartableError(vm, formatCauses(listRejections(tx.state, withSpec(vm, spec), listHosts(tx))));
}

export function notRestartableError({ definition: { name } }: Vm, why: string): RoostError {
  const hint = `it is still running, and nothing was changed; to accept that it stays off, first run \`roost vm stop ${name} --wait\``;
  return precondition("no-suitable-node", `no node could start VM ${name} again: ${why}`, hint);
}

function withSpec({ plugging: _plugging, fallbackDefinition: _fallback, ...vm }: Vm, spec: VmSpec): Vm {
  return { ...vm, ...spec, desired: { ...vm.desired, nodeId: null } };
}

function listHosts(tx: Transaction): Node[] {
  return tx.rows("nodes", ({ state, witness }) => state !== "removed" && witness !== true);
}

export function dropNeedlessBooking(tx: Transaction, vmId: string): void {
  const vm = tx.get("vms", vmId);
  if (vm?.booking !== undefined && !needsBooking(tx, vm, vm.booking)) tx.putVm(withoutBooking(vm));
}

function needsBooking(tx: Transaction, vm: Vm, { nodeId }: Booking): boolean {
  if (vm.instance !== undefined || tx.get("nodes", nodeId)?.state === "removed" || !isToRunAgain(tx, vm)) return false;
  if (vm.claim === null) {
    // A replica whose files cannot be merged must not keep other VMs from failing over to its node.
    if (tx.get("diskReplicas", vm.id)?.failover?.isStuck === true) return false;
    // When a failed node returns, restart priorities decide among the VMs that could have run elsewhere.
    const { outage, shutdown } = tx.requireCluster();
    return tx.get("nodes", nodeId)?.state !== "fenced" || (outage ?? shutdown ?? findLocalDefinition(tx.state, vm)) !== undefined;
  }
  // Its guest has ignored the request to shut down. If it still does so, the end of its claim books a place.
  if (vm.state !== "shutdown" && getGuest(vm).shutdownTimedOutAtMs !== undefined && tx.listOpenTasks(vm.id).length === 0) return false;
  if (vm.restartsAfterStop === true || vm.desired.power === "off") return true;
  // It leaves a drained node with its same-node group.
  return tx.get("nodes", vm.claim.nodeId)?.drain !== undefined && vm.claim.nodeId !== nodeId;
}

/** The first VM of a `must` same-node group that leaves a drained node books the place of all, which also outlasts an aborted migration. */
export function bookCompanions(tx: Transaction, { before, after }: Change<Vm>): void {
  if (before === undefined || after === undefined || after.claim === null) return;
  const getTargetId = ({ migration, booking }: Vm): string => (migration?.phase === "incoming" ? migration.claim : booking)?.nodeId ?? "";
  const node = tx.get("nodes", getTargetId(after));
  if (node === undefined || node.id === getTargetId(before) || node.id === after.claim.nodeId) return;
  const reserved = new Reservations();
  reserved.addExpected(tx.state, before, node);
  // The state does not show this command yet, so a policy would still tie them to no node.
  const companions = listDrainedCompanions(tx.state, before);
  if (companions.length > 0 && after.booking === undefined)
    tx.putVm({ ...after, booking: toBooking(after, node.id, after.migration?.claim.cpus) });
  for (const { id } of companions) {
    const companion = tx.requireVm(id);
    const free = { ...companion, homeNodeId: null };
    const booking = companion.booking?.nodeId === node.id ? null : tryBooking(tx, free, node, reserved);
    if (booking !== null) tx.putVm({ ...companion, booking });
  }
}

/** The VMs whose reason to run again, or whose booked node, this change may have ended. */
export function listAffectedByNode(tx: Transaction, { key, before, after }: Change<Node>): string[] {
  const isSame = before?.drain === after?.drain && before?.restarting === after?.restarting;
  if (isSame && (before?.state === after?.state || (after?.state !== "removed" && after?.state !== "fenced"))) return [];
  const { claimsByNode, bookingsByNode } = tx.state;
  return [...new Set([...listEvicted(before), ...(claimsByNode.get(key) ?? []), ...(bookingsByNode.get(key) ?? [])])].toSorted();
}

export function listAffectedByCluster({ before, after }: Change<Cluster>): string[] {
  if (before?.shutdown === after?.shutdown) return [];
  const left = new Set(after?.shutdown?.vms);
  return (before?.shutdown?.vms ?? []).filter((id) => !left.has(id));
}

/** A VM holds no capacity on the node to which a restart will move it. So two restarts must not count on the same place. Pure. */
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import { checkPlacement, type PlacementOptions } from "../placement/constraints.ts";
import { isPinned } from "../placement/cpu-pinning.ts";
import { needsScarceHardware } from "../placement/huge-pages.ts";
import { Reservations } from "../placement/reservations.ts";
import type { View } from "../view.ts";
import { getGuest } from "../vm/guest.ts";
import { hasRunSinceStop } from "../vm/lifecycle.ts";
import type { Vm } from "../vm/vm.ts";

/** The comparison is quadratic, and runs in an applier. With more restarts than this under way, another one has to wait. */
const MAX_RIVALS = 64;

/** The VM as the scheduler will see it after the shutdown, which applies its pending changes. */
export function toRestarted(vm: Vm, definition = vm.nextDefinition ?? vm.definition): Vm {
  return { ...vm, definition, claim: null, desired: { ...vm.desired, nodeId: null } };
}

/**
 * True if restarting the VM now could leave it, or another VM that is restarting, without the node that it would otherwise have.
 * @param vm from `toRestarted`
 */
export function competesWithRestarts(view: View, vm: Vm): boolean {
  if (holdsItsPlace(view, vm)) return false;
  const others = listRestartingVms(view).filter(({ id }) => id !== vm.id);
  if (others.length === 0) return false;
  if (others.length > MAX_RIVALS) return true;
  const losesNode = (one: Vm, before: readonly Vm[], after: readonly Vm[]): boolean =>
    !holdsItsPlace(view, one) && !isSureOfNode(view, one, after) && isSureOfNode(view, one, before);
  const all = [...others, vm];
  return losesNode(vm, [], others) || others.some((other) => losesNode(other, others, all));
}

function listRestartingVms(view: View): Vm[] {
  const evicted = new Set([...view.nodes.values()].flatMap(({ drain }) => drain?.restarting ?? []));
  const isRestarting = (vm: Vm): boolean => {
    if (vm.state === "pending") return vm.pendingReasons.length === 0 && (hasRunSinceStop(vm) || vm.desired.isReturning === true);
    const isIgnored = vm.state !== "shutdown" && getGuest(vm).shutdownTimedOutAtMs !== undefined;
    return !isIgnored && (vm.restartsAfterStop === true || evicted.has(vm.id));
  };
  const vms = [...view.vms.values()].filter(isRestarting).toSorted((a, b) => a.number - b.number);
  return vms.map((vm) => toRestarted(vm, vm.reservedDefinition));
}

/** A claim reserves the memory and vCPUs of pending changes, but not their other hardware. */
function holdsItsPlace(view: View, vm: Vm): boolean {
  const now = view.vms.get(vm.id) ?? vm;
  const node = view.nodes.get(now.claim?.nodeId ?? "");
  const needsMore = (needsScarceHardware(vm) && !needsScarceHardware(now)) || (isPinned(vm) && !isPinned(now));
  return node !== undefined && !needsMore && fits(view, vm, node);
}

/** The scheduler places each rival without regard to the VM, so a rival counts on every node that could take it. */
function isSureOfNode(view: View, vm: Vm, rivals: readonly Vm[]): boolean {
  return listNodes(view.nodes.values(), { state: "ready" }).some((node) => {
    if (!fits(view, vm, node)) return false;
    const isCounted = (rival: Vm): boolean => view.vms.get(rival.id)?.claim?.nodeId === node.id && holdsItsPlace(view, rival);
    const arriving = rivals.filter((rival) => rival.id !== vm.id && !isCounted(rival) && fits(view, rival, node));
    const reserved = new Reservations();
    for (const rival of arriving) reserved.addExpected(view, rival, node);
    // In one check, host devices would count twice.
    return fits(view, vm, node, { inFlight: reserved.byNode }) && fits(view, vm, node, { where: reserved.where });
  });
}

function fits(view: View, vm: Vm, node: Node, options: PlacementOptions = {}): boolean {
  return checkPlacement(view, vm, node, { usage: view.usage, ...options }) === null;
}

/**
 * A VM that waits to fail over to its disk replica can run only on the replica's node, and the scheduler does not place it until then. The VMs
 * that recover meanwhile must leave it the capacity that the forecast has promised it. Pure.
 */
import { Reservations } from "../../model/placement/reservations.ts";
import { checkAutomaticFailover, getFailoverTime, withReplicaHome } from "../../model/replica/replica.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { compareHaOrder } from "../../scheduler/items.ts";
import { planPlacements } from "../../scheduler/plan.ts";
import { viewAfterFailure } from "../../scheduler/tolerance/after-failure.ts";
import type { PlanRequest } from "../../scheduler/types.ts";

/**
 * Plans the waiting VMs together with those of a recovery, as the forecast does. Returns the request with capacity reserved for the waiting VMs
 * that got a place.
 */
export function reserveForReplicaFailovers(view: View, request: PlanRequest, seed: string): PlanRequest {
  const waiting = request.kind === "recover" ? listAwaitingFailover(view).map((vm) => withReplicaHome(view, vm)) : [];
  if (waiting.length === 0) return request;
  const byId = new Map([...request.vms.map((id) => view.vms.get(id)!), ...waiting].map((vm) => [vm.id, vm]));
  const vms = [...byId.values()].toSorted(compareHaOrder).map(({ id }) => id);
  const { placements } = planPlacements(viewAfterFailure(view, [], waiting), { ...request, vms }, seed);
  const reserved = new Reservations([...(request.inFlight ?? [])]);
  for (const vm of waiting) {
    const placement = placements.find(({ vmId }) => vmId === vm.id);
    if (placement !== undefined) reserved.addPlacement(vm, placement);
  }
  return { ...request, inFlight: reserved.byNode };
}

/** Leaves out the VMs that need an operator, because those could hold the capacity forever. */
function listAwaitingFailover(view: View): Vm[] {
  return [...view.diskReplicas.values()].flatMap((replica) => {
    const vm = view.vms.get(replica.vmId);
    if (vm?.state !== "recovering" || vm.desired.hold) return [];
    if (replica.failover !== undefined) return vm;
    // The loss no longer grows once the VM has stopped, so the time of the failover makes no difference.
    const atMs = getFailoverTime(view, vm, replica);
    return atMs !== null && checkAutomaticFailover(view, vm, replica, atMs) === null ? vm : [];
  });
}

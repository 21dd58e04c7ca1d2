/**
 * A VM that waits to fail over to its disk replica can run only on the replica's node, and the scheduler does not place it until then. The VMs
 * that recover meanwhile must leave it the capacity that the forecast has promised it. Pure.
 */
import { Reservations } from "../../model/placement/reservations.ts";
import { listAwaitingFailover, withReplicaHome } from "../../model/replica/replica.ts";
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
  const waiting = request.kind === "recover" ? listAwaitingFailover(view) : [];
  if (waiting.length === 0) return request;
  const others = request.vms.map((id) => view.vms.get(id)!).filter((vm) => !waiting.includes(vm));
  const all = [...others, ...waiting.map((vm) => withReplicaHome(view, vm))]
    .map((vm) => preferIfDecided(view, vm))
    .toSorted(compareHaOrder);
  const { placements } = planPlacements(viewAfterFailure(view, [], all), { ...request, vms: all.map(({ id }) => id) }, seed);
  const reserved = new Reservations([...(request.inFlight ?? [])]);
  for (const vm of waiting) {
    const placement = placements.find(({ vmId }) => vmId === vm.id);
    if (placement !== undefined) reserved.addPlacement(vm, placement);
  }
  return { ...request, inFlight: reserved.byNode };
}

/** A VM that has given up its last writes must run. Its replica's node had the capacity when that was decided. */
function preferIfDecided(view: View, vm: Vm): Vm {
  if (vm.failover?.lossMs === undefined && view.diskReplicas.get(vm.id)?.failover === undefined) return vm;
  return { ...vm, definition: { ...vm.definition, ha: { ...vm.definition.ha, priority: Number.MAX_SAFE_INTEGER } } };
}

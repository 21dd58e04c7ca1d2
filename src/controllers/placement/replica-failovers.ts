/** A VM that waits to fail over to its disk replica can run only on the replica's node, so it is booked there meanwhile. Pure. */
import { Reservations } from "../../model/placement/reservations.ts";
import { listAwaitingFailover, withReplicaHome } from "../../model/replica/replica.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { compareHaOrder } from "../../scheduler/items.ts";
import { planPlacements } from "../../scheduler/plan.ts";
import { viewAfterFailure } from "../../scheduler/tolerance/after-failure.ts";
import type { PlannedPlacement, PlanRequest } from "../../scheduler/types.ts";

/**
 * Plans the waiting VMs together with those of a recovery, as the forecast does, so that their priorities decide. The request that it returns
 * counts the new bookings.
 */
export function planReplicaBookings(
  view: View,
  request: PlanRequest,
  seed: string,
): { request: PlanRequest; bookings: PlannedPlacement[] } {
  const isUnbooked = (vm: Vm): boolean => vm.booking?.nodeId !== withReplicaHome(view, vm).homeNodeId;
  const isRecovery = request.kind === "recover";
  // A VM that was pending when its node failed is part of no recovery, so any plan books its place first.
  const waiting = listAwaitingFailover(view).filter(
    (vm) => isUnbooked(vm) && (isRecovery || (request.kind === "start" && vm.state === "pending")),
  );
  if (waiting.length === 0) return { request, bookings: [] };
  const others = isRecovery ? request.vms.map((id) => view.vms.get(id)!).filter((vm) => !waiting.includes(vm)) : [];
  const all = [...others, ...waiting.map((vm) => withReplicaHome(view, vm))]
    .map((vm) => preferIfDecided(view, vm))
    .toSorted(compareHaOrder);
  const { placements } = planPlacements(
    viewAfterFailure(view, [], all),
    { ...request, kind: "recover", vms: all.map(({ id }) => id) },
    seed,
  );
  const bookings = placements.filter(({ vmId }) => waiting.some(({ id }) => id === vmId));
  const reserved = new Reservations([...(request.inFlight ?? [])]);
  for (const booking of bookings) reserved.addPlacement(view.vms.get(booking.vmId)!, booking);
  return { request: { ...request, inFlight: reserved.byNode }, bookings };
}

export function toBookingRequests(bookings: readonly PlannedPlacement[]): { vmId: string; nodeId: string }[] {
  return bookings.map(({ vmId, nodeId }) => ({ vmId, nodeId }));
}

/** A VM that has given up its last writes must run. Its replica's node had the capacity when that was decided. */
function preferIfDecided(view: View, vm: Vm): Vm {
  if (vm.failover?.lossMs === undefined && view.diskReplicas.get(vm.id)?.failover === undefined) return vm;
  return { ...vm, definition: { ...vm.definition, ha: { ...vm.definition.ha, priority: Number.MAX_SAFE_INTEGER } } };
}

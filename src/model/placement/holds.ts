/** What a VM holds on a node, by a claim or by a booking. Everything that counts capacity reads it here. Pure. */
import { listClaims } from "../ha/claim.ts";
import type { View } from "../view.ts";
import { getVmSize, type Vm } from "../vm/vm.ts";
import type { Booking } from "../vm/records.ts";

export interface Hold {
  nodeId: string;
  memoryMib: number;
  cpus: number;
  /** Logical CPUs that are dedicated to the VM. */
  pinnedCpus: readonly number[];
}

export type HoldsView = Pick<View, "vms" | "claimsByNode" | "bookingsByNode">;

const NO_CPUS: readonly number[] = [];

/** One for each node. A booking on the node of a claim is for the run that follows it, so the larger of both counts. */
export function listHolds(vm: Vm): Hold[] {
  const { memoryMib, cpus } = getVmSize(vm);
  const holds = listClaims(vm).map((claim): Hold => ({ nodeId: claim.nodeId, memoryMib, cpus, pinnedCpus: claim.cpus ?? NO_CPUS }));
  const { booking } = vm;
  if (booking === undefined) return holds;
  const same = holds.find(({ nodeId }) => nodeId === booking.nodeId);
  const booked: Hold = {
    nodeId: booking.nodeId,
    memoryMib: Math.max(booking.memoryMib, same?.memoryMib ?? 0),
    cpus: Math.max(booking.cpus, same?.cpus ?? 0),
    pinnedCpus: [...new Set([...(same?.pinnedCpus ?? []), ...(booking.pinnedCpus ?? [])])],
  };
  return [...holds.filter((hold) => hold !== same), booked];
}

export function findHold(vm: Vm | undefined, nodeId: string): Hold | undefined {
  return vm && listHolds(vm).find((hold) => hold.nodeId === nodeId);
}

/** The VMs with a claim or a booking on the node. */
export function listHoldingVms({ vms, claimsByNode, bookingsByNode }: HoldsView, nodeId: string): Vm[] {
  const claimed = claimsByNode.get(nodeId);
  const booked = [...(bookingsByNode?.get(nodeId) ?? [])].filter((id) => claimed?.has(id) !== true && findBooking(vms.get(id), nodeId));
  return [...(claimed ?? []), ...booked].flatMap((id) => vms.get(id) ?? []);
}

export function findBooking(vm: Vm | undefined, nodeId: string): Booking | undefined {
  return vm?.booking?.nodeId === nodeId ? vm.booking : undefined;
}

/** The booking that lets the VM start on the node as it is defined. */
export function toBooking(vm: Vm, nodeId: string, pinnedCpus?: readonly number[] | null): Booking {
  const { memoryMib, hugePages, hostDevices } = vm.definition;
  return {
    nodeId,
    ...getVmSize(vm),
    ...(pinnedCpus && { pinnedCpus: [...pinnedCpus] }),
    ...(hostDevices && { hostDevices }),
    ...(hugePages === true && { hugePagesMib: memoryMib }),
  };
}

export function withoutBooking<Row extends Vm>(vm: Row): Row {
  if (vm.booking === undefined) return vm;
  const { booking: _, ...rest } = vm;
  return rest as Row;
}

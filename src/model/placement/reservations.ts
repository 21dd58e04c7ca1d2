/** Capacity that VMs are about to take, which the view does not show yet. Pure. */
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import { getVmSize, type Vm } from "../vm/vm.ts";
import type { Reservation } from "./capacity.ts";
import { chooseCpus, isPinned, listPinnedCpus, numaMemoryMib } from "./cpu-pinning.ts";
import type { LocationOverrides } from "./policy.ts";
import { findBooking } from "./holds.ts";

/** It takes whole VMs, so that no caller can forget one of their resources. */
export class Reservations {
  readonly #byNode: Map<string, Reservation>;
  readonly #where = new Map<string, string>();

  constructor(byNode: readonly (readonly [nodeId: string, reserved: Reservation])[] = []) {
    this.#byNode = new Map(byNode);
  }

  /** For `PlacementOptions.where`, by which policies and huge pages are checked. */
  get where(): LocationOverrides {
    return this.#where;
  }

  /** For `PlacementOptions.inFlight`. */
  get byNode(): ReadonlyMap<string, Reservation> {
    return this.#byNode;
  }

  /** Adds a placement of the scheduler, which has chosen the VM's dedicated `cpus`. */
  addPlacement(vm: Vm, { nodeId, cpus }: { nodeId: string; cpus?: readonly number[] | undefined }): void {
    this.#where.set(vm.id, nodeId);
    const before = this.#byNode.get(nodeId);
    const size = getVmSize(vm);
    // The view counts its booking already.
    const booked = findBooking(vm, nodeId);
    const added = cpus?.filter((cpu) => booked?.pinnedCpus?.includes(cpu) !== true) ?? [];
    const pinned = added.length === 0 ? [] : [{ cpus: added, memoryMib: numaMemoryMib(vm) }];
    this.#byNode.set(nodeId, {
      memoryMib: (before?.memoryMib ?? 0) + Math.max(0, size.memoryMib - (booked?.memoryMib ?? 0)),
      cpus: (before?.cpus ?? 0) + Math.max(0, size.cpus - (booked?.cpus ?? 0)),
      pinned: [...(before?.pinned ?? []), ...pinned],
      hostDevices: [...(before?.hostDevices ?? []), ...(booked?.hostDevices === undefined ? (vm.definition.hostDevices ?? []) : [])],
    });
  }

  /** Adds a VM that the scheduler has yet to place on the node, with the dedicated CPUs that it would get. */
  addExpected(view: View, vm: Vm, node: Node): void {
    const cpus = isPinned(vm) ? chooseCpus(node, vm, listPinnedCpus(view, vm, node.id, this.#byNode)) : null;
    this.addPlacement(vm, { nodeId: node.id, cpus: cpus ?? undefined });
  }
}

/** Which waiting VMs are planned together. The leader's loop and its forecasts share this, so that they decide alike. Pure. */
import { getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";

/** Most VMs in one plan. Limits the time for planning and the size of the command. */
const MAX_BATCH = 500;

/** Even with the scheduler disabled, VMs fail over, and are placed on the nodes that an external scheduler requests. */
export function mayBePlaced(view: View, { state, desired, instance, definition }: Vm): boolean {
  const hasTarget = desired.nodeId !== null || (instance ?? definition.target) !== undefined;
  return state === "recovering" || hasTarget || getSettings(view)["scheduler.enabled"] === "on";
}

/** Booked VMs come first, because the search for a better packing cannot use what a VM in the same plan holds. */
export function* toBatches(vms: readonly Vm[]): Generator<readonly Vm[]> {
  const isRestarting = (vm: Vm): boolean => vm.state === "pending" && vm.booking !== undefined;
  for (const group of [vms.filter(isRestarting), vms.filter((vm) => !isRestarting(vm))])
    for (let i = 0; i < group.length; i += MAX_BATCH) yield group.slice(i, i + MAX_BATCH);
}

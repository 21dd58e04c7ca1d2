/** Derives from the view alone what the loop asks of the scheduler, so that a replay asks the same. Pure. */
import { isAwaitingReboot } from "../../model/cluster/cluster.ts";
import { checkPlacement, getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";

/**
 * Nodes that each VM should avoid while others have capacity. A crashed VM restarts on its node, and elsewhere after too many failures. A VM whose
 * node failed or is shutting down is not put back there. One that a rolling reboot has restarted is spared a second restart.
 */
export function nodesToAvoid(view: View, vmIds: readonly string[]): ReadonlyMap<string, readonly string[]> {
  const inPlace = getSettings(view)["ha.restartsInPlace"];
  const avoid = new Map<string, readonly string[]>();
  const unrebooted = view.cluster?.reboot?.nodeIds.filter((nodeId) => isAwaitingReboot(view, nodeId)) ?? [];
  for (const id of vmIds) {
    const vm = view.vms.get(id);
    if (vm === undefined || vm.homeNodeId === null) continue;
    if (vm.state === "recovering") {
      avoid.set(id, [vm.homeNodeId]);
      continue;
    }
    if (vm.failures === 0) {
      if (unrebooted.length > 0 && view.cluster?.reboot?.vmIds.includes(id) === true) avoid.set(id, unrebooted);
      continue;
    }
    const home = view.nodes.get(vm.homeNodeId);
    const stays = vm.failures <= inPlace && home !== undefined && checkPlacement(view, vm, home) === null;
    avoid.set(id, stays ? [...view.nodes.keys()].filter((nodeId) => nodeId !== vm.homeNodeId).toSorted() : [vm.homeNodeId]);
  }
  return avoid;
}

/** Which VMs stand still, and which are ended, when their node has had no quorum for as long as a claim lasts. */
import { splitReference } from "../vm/validate.ts";
import { getSettings } from "../placement/constraints.ts";
import { getCacheMode } from "../storage/disk.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm } from "../vm/vm.ts";

/** What a node's keeper does with the VMs whose deadline comes near. */
export interface DeadlineRules {
  /** How long before the deadline it begins to kill. */
  killLeadMs: number;
  /** Ids of the VMs that it freezes; the others are ended. */
  freezable: readonly string[];
  /** A VM that was frozen for this long is ended. */
  freezeMs: number;
}

/** Null if the state is not here yet. */
export function deadlineRules(view: View, nodeId: string): DeadlineRules | null {
  if (view.cluster === null) return null;
  const settings = getSettings(view);
  const freezable = [...(view.claimsByNode.get(nodeId) ?? [])].filter((vmId) => {
    const vm = view.vms.get(vmId);
    // Thawing may run a paused guest for a moment, which an incoming claim does not allow.
    return vm?.claim?.nodeId === nodeId && checkFreezable(view, vm, nodeId) === null;
  });
  return { killLeadMs: settings["ha.killLeadMs"], freezable: freezable.toSorted(), freezeMs: settings["ha.freezeMs"] };
}

/** Why the VM is ended at its deadline on this node, and not frozen; null if it is frozen. */
export function checkFreezable(view: View, vm: Vm, nodeId: string): string | null {
  const { onQuorumLoss } = vm.definition.ha;
  if (onQuorumLoss === "kill") return "its on-quorum-loss is set to kill";
  if (onQuorumLoss !== "freeze" && getSettings(view)["ha.onQuorumLoss"] !== "freeze") return "ha.onQuorumLoss is set to kill";
  const node = view.nodes.get(nodeId);
  const name = node?.name ?? nodeId;
  if (node?.info?.actions?.includes("freeze") !== true) return `${name} cannot freeze VMs`;
  // The host would have to write its cache before the VM stands still, which may take longer than there is time.
  const cached = vm.definition.disks.find((disk) => !disk.readonly && isCached(view, disk));
  return cached === undefined ? null : `its disk ${cached.target} uses the host's cache; set \`cache: none\` to allow freezing`;
}

function isCached(view: View, disk: DiskDefinition): boolean {
  const inPlace = disk.source !== null && !disk.clone ? splitReference(disk.source) : null;
  const pool = view.pools.get(view.poolIdByName.get(inPlace?.pool ?? disk.pool) ?? "");
  return getCacheMode(disk, { shared: pool?.shared === true }) !== "none";
}

/** Decides which VMs are frozen and which are killed when their node loses quorum and its claims expire. */
import { splitReference } from "../vm/validate.ts";
import { getSettings } from "../placement/constraints.ts";
import { getCacheMode } from "../storage/disk.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm } from "../vm/vm.ts";

/** What a node's keeper does with VMs that approach their deadline. */
export interface DeadlineRules {
  /** How long before the deadline it starts killing. */
  killLeadMs: number;
  /** Ids of the VMs to freeze; the others are killed. */
  freezable: readonly string[];
  /** A VM that stays frozen this long is killed. */
  freezeMs: number;
}

/** Null until the state has been loaded. */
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

/** Why the VM would be killed at its deadline instead of frozen, or null if it would be frozen. */
export function checkFreezable(view: View, vm: Vm, nodeId: string): string | null {
  const { onQuorumLoss } = vm.definition.ha;
  if (onQuorumLoss === "kill") return "its on-quorum-loss setting is kill";
  if (onQuorumLoss !== "freeze" && getSettings(view)["ha.onQuorumLoss"] !== "freeze") return "ha.onQuorumLoss is set to kill";
  const node = view.nodes.get(nodeId);
  const name = node?.name ?? nodeId;
  if (node?.info?.actions?.includes("freeze") !== true) return `${name} cannot freeze VMs`;
  // The host would have to flush its cache before the VM is frozen, which may not finish by the deadline.
  const cached = vm.definition.disks.find((disk) => !disk.readonly && isCached(view, disk));
  return cached === undefined ? null : `its disk ${cached.target} uses the host's cache; set \`cache: none\` to allow freezing`;
}

function isCached(view: View, disk: DiskDefinition): boolean {
  const inPlace = disk.source !== null && !disk.clone ? splitReference(disk.source) : null;
  const pool = view.pools.get(view.poolIdByName.get(inPlace?.pool ?? disk.pool) ?? "");
  return getCacheMode(disk, { shared: pool?.shared === true }) !== "none";
}

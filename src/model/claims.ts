/** Which nodes hold claims of a VM: its own claim and, during a migration, that of the target. */
import { clusterLevel, LEVEL_5 } from "./feature-level.ts";
import type { View } from "./view.ts";
import type { Claim, Vm } from "./vm.ts";

/** All claims of the VM. Each takes room on its node, is in the node's claim set, and needs a proof to end. */
export function listClaims(vm: Pick<Vm, "claim" | "migration">): Claim[] {
  const incoming = vm.migration?.claim;
  return [...(vm.claim === null ? [] : [vm.claim]), ...(incoming === undefined ? [] : [incoming])];
}

/** The node's claim of the VM, whether the node may run the VM or only receive it; null if it has none. A VM never migrates to its own node. */
export function findClaim(vm: Pick<Vm, "claim" | "migration">, nodeId: string): Claim | null {
  if (vm.claim?.nodeId === nodeId) return vm.claim;
  return vm.migration?.claim.nodeId === nodeId ? vm.migration.claim : null;
}

/** True if the VM's claims must expire unless heartbeats renew them, so that HA can restart it without fencing its node. */
export function needsDeadline({ underHa, definition }: Pick<Vm, "underHa" | "definition">): boolean {
  return underHa && definition.ha.onQuorumLoss !== "keep";
}

/** True if the VM's claim on this node has a deadline: the VM needs one, and the node's keeper can enforce it. */
export function hasDeadline(view: Pick<View, "cluster" | "nodes">, vm: Vm, nodeId: string): boolean {
  return needsDeadline(vm) && canKeeperKill(view, nodeId);
}

export function canKeeperKill(view: Pick<View, "cluster" | "nodes">, nodeId: string): boolean {
  return view.nodes.get(nodeId)?.info?.keeperCannotKill !== true || clusterLevel(view) < LEVEL_5;
}

/** Another node holds the VM under exactly this generation: what runs of it on a host that they share is the other's. */
export function isClaimedByOtherNode(vm: Pick<Vm, "claim" | "migration">, generation: number, nodeId: string): boolean {
  return listClaims(vm).some((claim) => claim.nodeId !== nodeId && claim.generation === generation);
}

/**
 * How a claim begins and ends in the replicated state. It is given only to a VM that has none, and ended only by a proof about its holder.
 * The types ensure both, and test/tidy.test.ts checks that no other code under src/state removes a claim. (In a live migration the holder itself
 * hands the claim over, src/state/vm/migration.ts.)
 */
import { assert } from "../../base/errors.ts";
import { clusterLevel, LEVEL_5 } from "../cluster/feature-level.ts";
import type { View } from "../view.ts";
import type { Claim, Vm } from "../vm/vm.ts";
import type { Proof } from "./proof.ts";

/** A VM that no node has the right to run. */
export type UnclaimedVm = Vm & { claim: null };

export function isUnclaimed(vm: Vm): vm is UnclaimedVm {
  return vm.claim === null;
}

export function grantClaim(vm: UnclaimedVm, claim: Claim): Vm {
  return { ...vm, claim, generation: claim.generation };
}

/** Ends the VM's claim. A proof about another node than the holder is a bug of the caller. */
export function endClaim(vm: Vm, proof: Proof): UnclaimedVm {
  assert(vm.claim === null || vm.claim.nodeId === proof.nodeId, `vm ${vm.id}: a ${proof.kind} of ${proof.nodeId} ends no claim of another`);
  return { ...vm, claim: null };
}

/** The proof by which the holder confirms that nothing of the VM runs any more. */
export function releaseProof(claim: Claim): Proof & { kind: "release" } {
  return { kind: "release", nodeId: claim.nodeId, generation: claim.generation };
}

// Which nodes hold claims of a VM: its own claim and, during a migration, that of the target.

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

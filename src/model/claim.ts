/**
 * How a claim begins and ends in the replicated state (HA-4). It is given only to a VM that has none, and ended only by a proof about its holder.
 * The types ensure both, and test/tidy.test.ts checks that no other code under src/state removes a claim. (In a live migration the holder itself
 * hands the claim over, src/state/appliers/vm-migration.ts.)
 */
import { assert } from "../base/assert.ts";
import type { Proof } from "./proof.ts";
import type { Claim, Vm } from "./vm.ts";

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

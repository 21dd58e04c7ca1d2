/** What the keeper must know about a VM to freeze or kill it without the agent. */
import type { DomainRef, Driver } from "../../hypervisor/driver.ts";
import { findClaim, shouldHaveDeadline } from "../../model/ha/claim.ts";
import { checkSignalFreeze } from "../../model/ha/quorum-loss.ts";
import type { View } from "../../model/view.ts";
import type { Registration } from "../keeper/protocol.ts";
import { sharedDiskPaths } from "./disks/pending-writes.ts";

/** Null if the node has no claim on this generation. An incoming claim counts. */
export function buildRegistration(
  view: View,
  { vmId, generation }: DomainRef,
  { nodeId, killRecipe }: { nodeId: string; killRecipe: NonNullable<Driver["killRecipe"]> },
): Registration | null {
  const vm = view.vms.get(vmId);
  const claim = vm === undefined ? null : findClaim(vm, nodeId);
  if (vm === undefined || claim?.generation !== generation) return null;
  const deadline = claim.deadline || shouldHaveDeadline(view, vm, nodeId);
  // At least 1. A keeper without a claim set (revision 0) trusts the agent until it receives one.
  const revision = Math.max(1, view.nodes.get(nodeId)?.claimRevision ?? 0);
  const hasStorageFence = checkSignalFreeze(view, vm) === null;
  const recipe = { ...killRecipe({ vmId, generation }), disks: sharedDiskPaths(view, vm), ...(hasStorageFence && { hasStorageFence }) };
  return { vmId, generation, revision, deadline, recipe };
}

/**
 * What a new keeper may take over from the one before it (docs/design/never-twice.md, rules 33 and 34). Pure: the simulator runs the same code.
 *
 * The old keeper takes no part. Everything follows from its status and the cluster's state, so it can be of any release, or dead.
 */
import type { DomainRef } from "../../hypervisor/driver.ts";
import { findClaim } from "../../model/ha/claim.ts";
import { deadlineRules } from "../../model/ha/quorum-loss.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { listClaimedVms } from "../../model/vm/vm.ts";
import { toEdgeId } from "../../model/edge/edge.ts";
import type { Handover, KeeperStatus, Registration } from "./protocol.ts";

/** Until then, the keeper with this status freezes nothing, and kills nothing that the node has a claim on. CLOCK_BOOTTIME, ms. */
export function computeQuietUntilMs(keeper: KeeperStatus, view: View): number {
  // A VM that has migrated away is killed as soon as the keeper learns of that, which says nothing about the others.
  if (!keeper.settled || keeper.vms.some(({ phase, why }) => phase !== "live" && why !== "not-claimed")) return 0;
  // Freezing starts at most one kill lead before killing does.
  return keeper.deadlineMs - 2 * getSettings(view)["ha.killLeadMs"];
}

export interface HandoverInput {
  view: View;
  nodeId: string;
  /** The old keeper's current status. */
  keeper: KeeperStatus;
  /** The agent is working on a VM, or is starting or stopping an edge. */
  isBusy: boolean;
  /** Null if the node has no claim on it. */
  buildRegistration: (ref: DomainRef) => Registration | null;
}

/** The newest heartbeat was acknowledged if no more than this many heartbeat intervals of the claim have passed. */
const FRESH_HEARTBEATS = 1.5;

/** Plans the replacement of a running keeper. A string says what the node is busy with instead. */
export function planHandover({ view, nodeId, keeper, isBusy, buildRegistration }: HandoverInput): Handover | string {
  const vms = listClaimedVms(view, nodeId);
  const migrating = vms.find(({ migration, state }) => migration !== undefined || state === "migrating");
  if (migrating !== undefined) return `VM ${migrating.definition.name} is migrating`;
  const starting = vms.find(({ state }) => state === "prolog" || state === "boot");
  if (starting !== undefined) return `VM ${starting.definition.name} is starting`;
  if (keeper.vms.some(({ phase }) => phase !== "live")) return "a VM is frozen, or is being stopped";
  const rules = deadlineRules(view, nodeId);
  const registrations = keeper.vms.flatMap((ref) => buildRegistration(ref) ?? []);
  if (isBusy || rules === null || !keeper.settled || registrations.length < keeper.vms.length)
    return "an operation on a VM or an edge is in progress";
  const { "ha.claimMs": grantedMs, "ha.heartbeatMs": heartbeatMs } = getSettings(view);
  if (!keeper.armed) return { rules, grantedMs, registrations, validUntilMs: Number.MAX_SAFE_INTEGER };
  // The replacement can cost a heartbeat, and the VMs must not need that one.
  if (keeper.deadlineMs - keeper.nowMs < grantedMs - FRESH_HEARTBEATS * heartbeatMs)
    return "the node's heartbeats are not acknowledged in time";
  return { rules, grantedMs, registrations, validUntilMs: computeQuietUntilMs(keeper, view) };
}

/**
 * The VMs that may be running after a keeper has failed, without asking the hypervisor: those in its last status, and any that may have started
 * since. Null if the old keeper may have frozen a VM, which only the hypervisor can tell.
 * @param busyIds the VMs that the agent is working on
 */
export function listVmsToRestore(
  view: View,
  nodeId: string,
  last: KeeperStatus,
  nowMs: number,
  busyIds: Iterable<string>,
): DomainRef[] | null {
  if (nowMs >= computeQuietUntilMs(last, view)) return null;
  const known = last.vms.filter(({ vmId }) => toEdgeId(vmId) === null).map(({ vmId, generation }) => ({ vmId, generation }));
  const busy = new Set(busyIds);
  // A migration whose source has not connected yet has no domain here.
  const claimed = listClaimedVms(view, nodeId)
    .filter(({ id, claim }) => claim?.nodeId === nodeId || busy.has(id))
    .map((vm) => ({ vmId: vm.id, generation: findClaim(vm, nodeId)!.generation }));
  const generations = new Map(known.map(({ vmId, generation }) => [vmId, generation]));
  return [...known, ...claimed.filter(({ vmId, generation }) => generations.get(vmId) !== generation)];
}

/**
 * The one answer to "may this node or VM be disrupted now, and what would it cost?" (docs/explanation/safeguards.md#disruptions). Pure.
 *
 * Every disruption that roost schedules asks `assessDisruption`: when it is planned, in its dry run, and again just before it happens. What an
 * operator commands directly is never held up: `vm stop`, `vm migrate` and `cluster shutdown`. Neither are the keeper, a failover and a fence.
 */
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { applyConsent, type Consent, type Cost } from "./cost.ts";
import { Evictions } from "./evictions.ts";
import { listMemberCosts } from "./members.ts";
import {
  listEdgeCosts,
  listJobCosts,
  listProcedureCosts,
  listQuorumCosts,
  listReplicaCosts,
  listStorageCosts,
  listUnmanagedCosts,
  type NodeDisruption,
} from "./nodes.ts";
import { listBackupCosts, listConnectionCosts, listDowntimeCosts, listReplicaTargetCosts } from "./vms.ts";

export type Disruption =
  /** A live migration. The guest keeps running, so its service keeps a member. */
  | { kind: "migrate-vm"; vm: Vm; target: Node }
  /** A drain shuts the VM down, and starts it wherever it can run. `evictions`: what its plan does first, beyond what the state shows. */
  | { kind: "evict-vm"; vm: Vm; evictions?: Evictions }
  /** A service update removes the VM for good. */
  | { kind: "replace-member"; vm: Vm }
  | NodeDisruption;

/**
 * The disruption may go ahead unless `findObstacle` finds one among the costs. Those of a node leave out the VMs that run on it, because a drain
 * asks for each of them.
 * @param accepted the causes that the operator has accepted
 */
export function assessDisruption(view: View, disruption: Disruption, accepted: readonly Consent[] = []): Cost[] {
  return applyConsent(listCosts(view, disruption), accepted);
}

function listCosts(view: View, disruption: Disruption): Cost[] {
  switch (disruption.kind) {
    case "migrate-vm": {
      const { vm, target } = disruption;
      return [...listBackupCosts(view, vm), ...listReplicaTargetCosts(view, vm, target), ...listConnectionCosts(view, vm)];
    }
    case "evict-vm": {
      const { vm, evictions = new Evictions(view) } = disruption;
      return [...listDowntimeCosts(view, vm, evictions), ...listMemberCosts(view, vm, evictions), ...listBackupCosts(view, vm)];
    }
    case "replace-member":
      return [...listMemberCosts(view, disruption.vm, new Evictions(view)), ...listBackupCosts(view, disruption.vm)];
    case "restart-agent":
      // VMs, edges and replicas do without the agent for a while, and its jobs are sent again.
      return [
        ...listQuorumCosts(view, disruption),
        ...listProcedureCosts(view, disruption),
        ...listStorageCosts(view, disruption),
        ...listJobCosts(view, disruption.node).map(toNotice),
      ];
    case "drain-node":
      // A drain stops nothing. It only tells the operator that the host may be stopped, and they can deal with their own VMs first.
      return [...listHostCosts(view, disruption), ...listUnmanagedCosts(disruption.node).map(toNotice)];
    case "reboot-host":
      return [...listHostCosts(view, disruption), ...listUnmanagedCosts(disruption.node)];
  }
}

function listHostCosts(view: View, disruption: NodeDisruption): Cost[] {
  const { node } = disruption;
  return [
    ...listQuorumCosts(view, disruption),
    ...listProcedureCosts(view, disruption),
    ...listStorageCosts(view, disruption),
    ...listReplicaCosts(view, node),
    ...listJobCosts(view, node),
    ...listEdgeCosts(view, node),
  ];
}

function toNotice(cost: Cost): Cost {
  return { ...cost, status: "notice" };
}

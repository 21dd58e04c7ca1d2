/** Which nodes can hold a VM's disk replica. Pure. */
import { isInVmPartition } from "../access/grants.ts";
import { isAwaitingReboot } from "../cluster/cluster.ts";
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import { checkPlacement, PLACEMENT_CHECKS } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { findPoolWithoutSpace } from "../volume/disk-transfer.ts";

/** The node with the last complete sync, and the one that receives the next. They differ while a replica moves. */
export function listReplicaNodeIds({ diskReplicas }: Pick<View, "diskReplicas">, vmId: string): string[] {
  const { nodeId = null, point = null } = diskReplicas.get(vmId) ?? {};
  return [...new Set([point?.nodeId ?? null, nodeId])].filter((id) => id !== null);
}

export function canHoldReplica(vm: Vm, node: Node): boolean {
  const isMember = node.witness !== true && node.state !== "removed" && node.removing === undefined;
  return isMember && node.id !== vm.homeNodeId && isInVmPartition(node, vm.definition);
}

/** The node that the VM's definition asks for, if it can hold the replica. */
export function findWantedReplicaNode(view: View, vm: Vm): Node | undefined {
  const wanted = view.nodes.get(view.nodeIdByName.get(vm.definition.ha.replicaNode ?? "") ?? "");
  return wanted !== undefined && canHoldReplica(vm, wanted) ? wanted : undefined;
}

/**
 * The nodes on which the VM could run after a failover, best first.
 * @param counts how many replicas each node has
 */
export function listReplicaCandidates(view: View, vm: Vm, counts?: ReadonlyMap<string | null, number>): Node[] {
  const free: Vm = { ...vm, homeNodeId: null, desired: { ...vm.desired, nodeId: null } };
  const findRefusal = (node: Node) => checkPlacement(view, free, node, { usage: view.usage })?.code;
  // Capacity may be free by the time of a failover. The other obstacles will stay.
  const isLasting = (refusal: string | undefined): boolean => PLACEMENT_CHECKS.find(({ code }) => code === refusal)?.kind === "fixed";
  return listNodes(view.nodes.values(), {
    state: "member",
    where: (node) => canHoldReplica(vm, node) && !isLasting(findRefusal(node)),
    rank: (node) => [
      findPoolWithoutSpace(view, vm, node, "all") !== undefined,
      findRefusal(node) !== undefined,
      isAwaitingReboot(view, node.id),
      counts?.get(node.id) ?? 0,
    ],
  });
}

/** Where a drain of the node would copy the VM's replica, best first. That ends the syncs to the old copy, so a full pool will not do. */
export function listDrainTargets(view: View, vm: Vm, { id }: Node, counts?: ReadonlyMap<string | null, number>): Node[] {
  const wanted = findWantedReplicaNode(view, vm);
  const candidates = wanted === undefined ? listReplicaCandidates(view, vm, counts) : [wanted];
  return candidates.filter((other) => other.id !== id && findPoolWithoutSpace(view, vm, other, "any") === undefined);
}

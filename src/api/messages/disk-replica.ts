/** Describes a VM's disk replica in responses. */
import { formatDuration } from "../../base/units.ts";
import type { DiskReplica as ReplicaMessage } from "../../gen/roost/v1/vm.ts";
import { nodeName } from "../../model/placement/constraints.ts";
import { checkAutomaticFailover, checkLossAllowed, checkReplicable, findLostPool, getFailoverTime } from "../../model/replica/replica.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { isInVmPartition } from "../../model/access/grants.ts";

export function toDiskReplica(view: View, vm: Vm): ReplicaMessage | null {
  const replica = view.diskReplicas.get(vm.id);
  if (replica === undefined) return null;
  const { point, isBehind, failover, failure, stoppedAtMs = 0 } = replica;
  const nodeId = point?.nodeId ?? replica.nodeId;
  const { replicaNode = "" } = vm.definition.ha;
  const node = view.nodes.get(view.nodeIdByName.get(replicaNode) ?? "");
  const isIgnored = replicaNode !== "" && (!isInVmPartition(node, vm.definition) || node?.witness === true || node?.state === "removed");
  const problems = [
    failure?.message,
    point === null ? checkReplicable(view, vm.definition) : checkLossAllowed(view, vm, replica, null),
    isIgnored ? `replica-node is ignored, because there is no node ${replicaNode} that runs VMs in its partition` : null,
  ];
  const freshness = isBehind === true ? "behind" : point?.isCurrent === true ? "current" : "ok";
  return {
    node: nodeId === null ? "" : nodeName(view, nodeId),
    state: failover !== undefined ? "failing-over" : point !== null ? freshness : nodeId === null ? "pending" : "copying",
    syncedAtMs: point?.atMs ?? 0,
    stoppedAtMs,
    problem: problems.filter((text) => typeof text === "string").join("; "),
  };
}

/** Returns a phrase that follows "waiting for", or null unless the VM's node or pool is gone and the VM has a replica. */
export function describeReplicaWait(view: View, vm: Vm, nowMs: number): string | null {
  const replica = view.diskReplicas.get(vm.id);
  const atMs = replica === undefined ? null : getFailoverTime(view, vm, replica);
  if (replica === undefined || atMs === null) return null;
  const { point, failover, failure } = replica;
  const node = nodeName(view, vm.homeNodeId ?? "");
  const target = nodeName(view, point?.nodeId ?? "");
  const pool = findLostPool(view, vm);
  const home = pool === null ? node : `pool ${pool} on ${node}`;
  if (failover !== undefined) return `${target} to prepare its replica${failure === undefined ? "" : ` (${failure.message})`}`;
  const obstacle = checkAutomaticFailover(view, vm, replica, nowMs);
  if (obstacle === null)
    return `${home} to return; otherwise it fails over to its replica on ${target} in ${formatDuration(Math.max(0, atMs - nowMs))}, or at once with \`roost vm failover ${vm.definition.name}\``;
  return `${home} to return (${obstacle})${point === null ? "" : `, or for \`roost vm failover ${vm.definition.name}\``}`;
}

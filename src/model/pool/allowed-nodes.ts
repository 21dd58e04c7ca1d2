/** The rule for changing which nodes a pool is limited to. Pure. */
import { precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { listClaims } from "../ha/claim.ts";
import { listNodes } from "../node/choose.ts";
import { listRequiredPools } from "../placement/constraints.ts";
import { FINISHED_STATES, isDispatched, type Task } from "../task/task.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { volumeName, volumeNodeId, listVmsWithTrashed } from "../volume/volume.ts";
import { findStorageNode, getBackingName } from "./backing.ts";
import { isPoolAllowedOn, type Pool } from "./pool.ts";

const MAX_LISTED = 5;

/** @throws RoostError `precondition` if a node that would lose the pool has data, a running VM or a task in it */
export function requireDroppedNodesIdle(view: View, before: Pool, after: Pick<Pool, "nodeIds">): void {
  for (const node of listNodes(view.nodes.values(), { state: "member" })) {
    if (!isPoolAllowedOn(before, node.id) || isPoolAllowedOn(after, node.id)) continue;
    const users = listUsers(view, before, node.id);
    if (users.length === 0) continue;
    const reason = `node ${node.name} still uses pool ${before.name} for ${formatList(users, MAX_LISTED)}`;
    throw precondition(
      "pool-used-on-node",
      reason,
      "move or delete them first, also from the trash, and wait for tasks to end; or keep the node in `--nodes`",
    );
  }
}

function listUsers(view: View, { name, shared }: Pool, nodeId: string): string[] {
  const isOnNode = (vm: Vm): boolean => listClaims(vm).some((claim) => claim.nodeId === nodeId) || (!shared && vm.homeNodeId === nodeId);
  const usesPool = (vm: Vm): boolean => listDefinitions(vm).some((definition) => listRequiredPools(definition).includes(name));
  const vms = listVmsWithTrashed(view).filter((vm) => isOnNode(vm) && usesPool(vm));
  const volumes = [...view.volumes.values()].filter(
    (volume) => volume.pool === name && volumeNodeId(view, volume) === nodeId && !vms.some(({ id }) => id === volume.vmId),
  );
  const isServedHere = (pool: Pool): boolean => (shared ? isPoolAllowedOn(pool, nodeId) : findStorageNode(view, pool)?.id === nodeId);
  const served = [...view.pools.values()].filter((pool) => getBackingName(pool) === name && isServedHere(pool));
  const isInPool = (id: string): boolean => view.volumes.get(id)?.pool === name || (view.vms.has(id) && usesPool(view.vms.get(id)!));
  const tasks = [...view.tasks.values()].filter(
    (task) => isWorkingOn(task, nodeId) && (task.targetPool === name || listTouchedIds(task).some(isInPool)),
  );
  return [
    ...tasks.map(({ id }) => `task ${id}`),
    ...served.map((pool) => `pool ${pool.name}`),
    ...vms.map(({ definition }) => `VM ${definition.name}`),
    ...volumes.map((volume) => `volume ${volumeName(volume)}`),
  ].toSorted();
}

function isWorkingOn({ state, targetNodeId, jobs }: Task, nodeId: string): boolean {
  return !FINISHED_STATES.has(state) && (targetNodeId === nodeId || jobs.some((job) => isDispatched(job) && job.nodeId === nodeId));
}

/** Includes the VMs and volumes that it reads or writes. */
function listTouchedIds({ object, uses = [], copy }: Task): string[] {
  return [object.id, ...uses.map(({ id }) => id), ...(copy?.disks.flatMap(({ volumeId, from }) => [volumeId, from]) ?? [])];
}

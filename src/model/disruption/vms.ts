/** What it costs to migrate or stop one VM. See assess.ts. Pure. */
import { describeConnectionLoss } from "../edge/nat.ts";
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import type { Reservation } from "../placement/capacity.ts";
import { checkPlacement, findLocalPool, nodeName } from "../placement/constraints.ts";
import { listReplicaNodeIds } from "../replica/placement.ts";
import { backgroundQueue, isCaptureTask } from "../task/conflicts.ts";
import { isDispatched, type Task } from "../task/task.ts";
import type { View } from "../view.ts";
import { getVmSize, type Vm } from "../vm/vm.ts";
import type { Cost } from "./cost.ts";

export function listConnectionCosts(view: View, vm: Vm): Cost[] {
  const effect = describeConnectionLoss(view, vm);
  return effect === null ? [] : [{ cause: "connections", status: "notice", subject: vm.definition.name, effect }];
}

/** A replica on the VM's own node is useless, so it is deleted. */
export function listReplicaTargetCosts(view: View, vm: Vm, target: Node): Cost[] {
  if (!listReplicaNodeIds(view, vm.id).includes(target.id)) return [];
  const effect = `lose its disk replica on ${target.name}, and be unable to fail over until another node has a full copy`;
  return [{ cause: "failover", status: "refused", subject: vm.definition.name, effect }];
}

/** A backup that has not started yet follows its VM. */
export function listBackupCosts({ tasks, tasksByObject }: View, vm: Vm): Cost[] {
  const background = (tasksByObject.get(backgroundQueue(vm.id)) ?? []).flatMap((id) => tasks.get(id) ?? []);
  return background.filter((task) => isCaptureTask(task) || task.jobs.some(isDispatched)).map(toInterruption);
}

export function toInterruption({ id, action, object }: Task): Cost {
  return { cause: "backup", status: "waiting", subject: `task ${id} (${action} of ${object.name})`, effect: "be interrupted" };
}

export function listDowntimeCosts(view: View, vm: Vm, after: readonly Vm[]): Cost[] {
  if (canRestartElsewhere(view, vm, after)) return [];
  const effect = `be down until ${nodeName(view, vm.claim?.nodeId ?? "")} is back in service`;
  return [{ cause: "downtime", status: "refused", subject: vm.definition.name, effect }];
}

/** The VMs that drains have shut down, and have not started again yet. */
export function listEvictedVms({ nodes, vms }: View): Vm[] {
  const ids = listNodes(nodes.values(), { state: "member" }).flatMap(({ drain, restarting = [] }) => [
    ...(drain?.restarting ?? []),
    ...restarting,
  ]);
  return ids.flatMap((id) => vms.get(id) ?? []);
}

/**
 * True if another node would start the VM after a shutdown. The VMs that were evicted before it hold no capacity yet, but take theirs first.
 * @param after further VMs that go first
 */
export function canRestartElsewhere(view: View, vm: Vm, after: readonly Vm[]): boolean {
  const inFlight = new Map<string, Reservation>();
  const readyNodes = listNodes(view.nodes.values(), { state: "ready" });
  const reserveNode = (one: Vm): boolean => {
    if (findLocalPool(view, one.definition) !== null) return false;
    const stopped = { ...one, claim: null, desired: { ...one.desired, nodeId: null } };
    const fits = (node: Node): boolean => checkPlacement(view, stopped, node, { usage: view.usage, inFlight }) === null;
    const node = readyNodes.find((other) => other.id !== one.claim?.nodeId && fits(other));
    if (node === undefined) return false;
    const size = getVmSize(one);
    const { memoryMib = 0, cpus = 0 } = inFlight.get(node.id) ?? {};
    inFlight.set(node.id, { memoryMib: memoryMib + size.memoryMib, cpus: cpus + size.cpus });
    return true;
  };
  for (const earlier of [...listEvictedVms(view), ...after]) {
    if (earlier.id === vm.id) break;
    reserveNode(earlier);
  }
  return reserveNode(vm);
}

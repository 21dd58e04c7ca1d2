/** To which node a job goes, and under which generation. The orchestrator and the appliers use the same answer. */
import { findJobConnection, isSlotFree, getJobSlot, type Slot } from "./limits.ts";
import { isStopTask } from "./flow.ts";
import { JOBS } from "./definitions.ts";
import type { Job, Task } from "./task.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { isResponsive, type Node } from "../node/node.ts";
import type { Vm, VmState } from "../vm/vm.ts";

/** In these states a VM has no node yet, or its disks may not be ready there. */
const STARTING: ReadonlySet<VmState> = new Set<VmState>(["pending", "recovering", "prolog", "boot"]);

export interface JobTarget {
  nodeId: string;
  generation: number;
}

/**
 * For a VM's job: the node of the claim; without a claim the VM's home, which has the volumes to delete. For any other job: the node that the task
 * names. Null: no node now.
 *
 * @param vm the VM of the task; undefined if the task is about something else, or the VM does not exist any more
 */
export function getJobTarget(vm: Vm | undefined, task: Task, job: Job): JobTarget | null {
  if (task.object.kind !== "vm") return task.targetNodeId === null ? null : { nodeId: task.targetNodeId, generation: 0 };
  if (vm === undefined) return null;
  if (JOBS[job.name].background === true && STARTING.has(vm.state)) return null;
  if (job.name === "copy-disks") return task.targetNodeId === null ? null : { nodeId: task.targetNodeId, generation: vm.generation };
  // It is on its way into the trash.
  if (vm.desired.keepDisks === true && job.name === "unconfigure") return null;
  // Both nodes must have the same devices until it has arrived.
  if (vm.state === "migrating" && job.name === "reconfigure") return null;
  if (vm.claim !== null) return { nodeId: vm.claim.nodeId, generation: vm.claim.generation };
  if (vm.homeNodeId !== null && isStopTask(task) && job.name === "unconfigure") return { nodeId: vm.homeNodeId, generation: vm.generation };
  // Jobs for a VM that is off: its entries on a device, or its backup.
  if (vm.homeNodeId !== null && JOBS[job.name].pool !== "compute") return { nodeId: vm.homeNodeId, generation: vm.generation };
  return null;
}

/** Why a job cannot be sent to that node, in words, or the slot that it would hold. */
export function admitJob(
  cluster: Cluster | null,
  task: Task,
  job: Job,
  node: Node,
  used: (key: string) => number,
): { ok: true; slot: Slot | null } | { ok: false; why: string; slot: Slot | null } {
  // A job for a node that does not answer would only hold a slot.
  if (!isResponsive(node)) return { ok: false, why: `node ${node.name} is ${node.state}`, slot: null };
  if (JOBS[job.name].pool === null) return { ok: true, slot: null };
  const connection = findJobConnection(task, job, node);
  if (connection === null)
    return { ok: false, why: `node ${node.name} has no ${JOBS[job.name].pool} ${task.connection ?? ""}`, slot: null };
  const slot = getJobSlot(cluster, task, job, connection);
  if (isSlotFree(slot, used)) return { ok: true, slot };
  return { ok: false, why: `no free slot in ${slot?.key ?? ""} (limit ${slot?.size ?? 0})`, slot };
}

/** Chooses a job's node and generation. Shared by the orchestrator and the appliers, so that they agree. */
import { findJobConnection, isSlotFree, getJobSlot, type Slot, type Executor, isCloud } from "./limits.ts";
import { CLOUD_JOBS } from "./cloud-tasks.ts";
import { isStopTask } from "./flow.ts";
import { JOBS } from "./definitions.ts";
import type { Job, Task } from "./task.ts";
import type { View } from "../view.ts";
import { isResponsive } from "../node/node.ts";
import type { Vm, VmState } from "../vm/vm.ts";
import type { JobParams } from "./worker-jobs.ts";
import { isCaptureTask, isDiskReader } from "./conflicts.ts";
import { canCapture } from "../backup/steady.ts";

/** In these states a VM has no node yet, or its disks may not be ready there. */
const STARTING: ReadonlySet<VmState> = new Set<VmState>(["pending", "recovering", "prolog", "boot"]);

/** True if the task's jobs go wherever its VM is. Its `targetNodeId` then only stands in for the home node of a VM that is not running. */
export function followsVm(task: Task): boolean {
  return task.object.kind === "vm" && (isDiskReader(task) || isCaptureTask(task) || task.action === "finish-restore");
}

/** A start that no node can take may wait for days, and its VM's disks are at rest meanwhile. */
function isAboutToStart(vm: Vm, task: Task): boolean {
  const isHeldUp = vm.claim === null && vm.migration === undefined && (vm.pendingReasons.length > 0 || vm.desired.hold);
  return STARTING.has(vm.state) && vm.startsAfter === undefined && !(isHeldUp && isDiskReader(task));
}

export interface JobTarget {
  nodeId: string;
  generation: number;
}

/**
 * A VM's job goes to the node with the claim or, without one, to the VM's home node, which has the volumes to delete. Any other job goes to the node
 * that the task names. Null if there is currently no target.
 *
 * @param vm the task's VM; undefined if the task is about something else, or the VM no longer exists
 */
export function getJobTarget(vm: Vm | undefined, task: Task, job: Job): JobTarget | null {
  if (task.object.kind !== "vm") return task.targetNodeId === null ? null : { nodeId: task.targetNodeId, generation: 0 };
  if (vm === undefined) return null;
  if (task.copy !== undefined && task.targetNodeId !== null && !followsVm(task)) return { nodeId: task.targetNodeId, generation: 0 };
  if (JOBS[job.name].background === true && isAboutToStart(vm, task)) return null;
  if (job.name === "copy-disks") return task.targetNodeId === null ? null : { nodeId: task.targetNodeId, generation: vm.generation };
  // It is on its way into the trash.
  if (vm.desired.keepDisks === true && job.name === "unconfigure") return null;
  // Both nodes must have the same devices until the migration finishes.
  if ((vm.state === "migrating" || vm.diskMove !== undefined) && job.name === "reconfigure") return null;
  if (vm.claim !== null) return { nodeId: vm.claim.nodeId, generation: vm.claim.generation };
  const saveNodeId = job.name === "save-disk" ? (job.params as JobParams<"save-disk">).nodeId : undefined;
  if (saveNodeId !== undefined) return { nodeId: saveNodeId, generation: vm.generation };
  if (vm.instance !== undefined && (job.name === "unconfigure" || job.name in CLOUD_JOBS))
    return { nodeId: vm.instance.cloudId, generation: vm.generation };
  if (vm.homeNodeId !== null && isStopTask(task) && job.name === "unconfigure") return { nodeId: vm.homeNodeId, generation: vm.generation };
  // Jobs for a stopped VM, such as its backup.
  const nodeId = (followsVm(task) ? task.targetNodeId : null) ?? vm.homeNodeId;
  return nodeId === null || JOBS[job.name].pool === "compute" ? null : { nodeId, generation: vm.generation };
}

/** True if the job could only wait on its node, where it would hold a slot. It is sent once its VM has stopped changing. */
export function isWaitingForVm(view: View, { object }: Task, { name, state }: Job): boolean {
  const vm = name === "perform-backup" && state === "waiting" ? view.vms.get(object.id) : undefined;
  return vm !== undefined && !canCapture(view, vm);
}

/** The slot that the job would hold on that node, or why it cannot be sent there. */
export function admitJob(
  view: View,
  task: Task,
  job: Job,
  node: Executor,
  used: (key: string) => number,
): { ok: true; slot: Slot | null } | { ok: false; why: string; slot: Slot | null } {
  // A job sent to an unreachable node would only tie up a slot.
  if (!isCloud(node) && !isResponsive(node)) return { ok: false, why: `node ${node.name} is ${node.state}`, slot: null };
  const connection = findJobConnection(view, task, job, node);
  if (connection === null) return { ok: true, slot: null };
  const slot = getJobSlot(view.cluster, task, job, connection);
  if (isSlotFree(slot, used)) return { ok: true, slot };
  return { ok: false, why: `no free slot in ${slot?.key ?? ""} (limit ${slot?.size ?? 0})`, slot };
}

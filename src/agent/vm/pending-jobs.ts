/** The jobs that are waiting for this node's result, in the form that the reconciler needs. */
import { isGrantedBeforeRecovery } from "../../model/cluster/cluster.ts";
import { isHypervisorJob, JOBS } from "../../model/task/definitions.ts";
import { WORKERLESS_JOBS } from "../../model/task/flow.ts";
import { type HypervisorJob, isDispatched, type Job, type Task } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { DispatchedJob } from "./plan.ts";
import { wasSuspended } from "../../model/vm/memory-image.ts";

/** Placeholder for an agent run that the recovered state does not know. */
const PRE_RECOVERY_RUN = "before the recover";

/** By VM. The tasks of an object run one after the other, and at most one job of a task at a time is for the hypervisor. */
export function listDispatchedJobs(view: View, nodeId: string): Map<string, DispatchedJob> {
  const jobs = new Map<string, DispatchedJob>();
  for (const taskId of view.tasksByNode.get(nodeId) ?? []) {
    const task = view.tasks.get(taskId);
    for (const job of task?.jobs ?? []) {
      const { name } = job;
      if (task === undefined || !isDispatched(job) || job.nodeId !== nodeId || !isHypervisorJob(name) || WORKERLESS_JOBS.has(name))
        continue;
      jobs.set(task.object.id, toDispatchedJob(view, task, { ...job, name }));
    }
  }
  return jobs;
}

function toDispatchedJob(view: View, task: Task, job: Job & { name: HypervisorJob }): DispatchedJob {
  const vm = view.vms.get(task.object.id);
  // Loading a guest's memory takes about as long as saving it.
  const loadsMemory = job.name === "power-on" && vm !== undefined && wasSuspended(vm);
  const setting = JOBS[loadsMemory ? "save" : job.name].limit ?? "vm.operationTimeoutMs";
  const limit = view.cluster?.settings[setting];
  return {
    key: { taskId: task.id, path: job.path, attempt: job.attempt },
    name: job.name,
    undo: job.state === "undo-sent",
    generation: job.generation,
    begunBy: job.begunBy ?? (mayHaveBegun(view, job) ? PRE_RECOVERY_RUN : null),
    cancel: task.cancel !== null,
    limitMs: typeof limit === "number" ? limit : 15_000,
    setting,
  };
}

/** A claim whose start was pending in an earlier cluster generation. The start may have finished, so the guest may have written. */
function mayHaveBegun(view: View, { name, generation }: Job): boolean {
  return (name === "configure" || name === "power-on") && isGrantedBeforeRecovery(generation, view.cluster?.generation ?? 1);
}

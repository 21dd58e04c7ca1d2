/** Appliers for tasks: dispatch by the orchestrator, results from workers, and cancellation by users. */
import { getSettings } from "../../model/placement/constraints.ts";
import { JOBS } from "../../model/task/definitions.ts";
import { invalid, precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import { isStopTask, isStartTask, findJob, canRunGuest, WORKERLESS_JOBS } from "../../model/task/flow.ts";
import { admitJob, getJobTarget, isWaitingForVm } from "../../model/task/target.ts";
import { queueKey, findBlockingTask, isCaptureTask } from "../../model/task/conflicts.ts";
import {
  FINISHED_STATES,
  INTERRUPTED,
  POOL_STALLED,
  TASK_LIMITS,
  type Job,
  type JobKey,
  type Step,
  type Task,
  VM_BUSY,
} from "../../model/task/task.ts";
import { isVmJob, isWorkerJob, validateJobData } from "../../model/task/worker-jobs.ts";
import type { CommandResult } from "../outcome.ts";
import { onJobResult, onJobDispatched, releaseIfDue, withdrawStop } from "./effects.ts";
import { updateTask, enqueue, requireTask } from "./queue.ts";
import { type JobOutcome, reduce, RETRY_MAX_MS } from "./reduce.ts";
import type { Transaction } from "../transaction.ts";
import { cancelServiceTask } from "../service/services.ts";
import { cancelStorageTask } from "../ceph/tasks.ts";
import { requireOwnNode } from "../node/transitions.ts";
import { recordAgentRun } from "../node/node.ts";
import { onStartBegun } from "../vm/disks.ts";
import { VM_LIMITS } from "../../model/vm/vm.ts";
import { withdrawDiskChanges } from "../vm/refused-disks.ts";
import { onHotplugDone, onHotplugStarted } from "../vm/hotplug.ts";
import { cancelMigration } from "../vm/migration.ts";
import type { Command } from "../commands.ts";
import { getOffState } from "../../model/vm/memory-image.ts";
import { requireResumeCancellable } from "../vm/suspend.ts";
import { requireDeletionCancellable } from "./volumes.ts";
import { findExecutor } from "../../model/task/limits.ts";
import { msg, quoteVerdict, truncateText } from "../../model/messages/message.ts";
import { requireLeader } from "../cloud/clouds.ts";
import { NOT_REPEATED_HINT } from "../snapshot/captures.ts";
import { findAwaitedImageCopy } from "../../model/task/awaited-image.ts";

/** Longest text of a step or an error that is kept. */
const MAX_TEXT_LENGTH = 512;

export function start(tx: Transaction, { vmId, job, params }: Command<"task.start">): CommandResult {
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  if (!isVmJob(job)) throw invalid("job", `unknown job ${JSON.stringify(job)}`, "list the jobs with `roost task start --help`");
  const problem = validateJobData(job, "params", params);
  if (problem !== null) throw invalid("", problem, "list the parameters with `roost task start --help`");
  if (vm.homeNodeId === null) {
    const hint = `start it first with \`roost vm start ${name}\``;
    throw precondition("vm-not-placed", `VM ${name} has never been started, so no node can run the job`, hint);
  }
  return { ids: [vm.id], taskIds: [enqueue(tx, { action: job, vm, cause: msg("asked"), params }).id] };
}

/** Marks jobs as sent. No call is made: each agent finds its jobs in the state (`listDispatchedJobs`). */
export function dispatch(tx: Transaction, command: Command<"task.dispatch">): CommandResult {
  tx.requireTerm(tx.envelope.term);
  const unsent: NonNullable<CommandResult["unsent"]> = [];
  const taken = new Map<string, number>();
  const used = (key: string): number => (tx.state.slots.get(key) ?? 0) + (taken.get(key) ?? 0);
  for (const send of command.sends) {
    const detail: string | null = checkDispatch(tx, send, used);
    if (detail !== null) {
      unsent.push({ taskId: send.taskId, path: send.path, detail });
      continue;
    }
    if (send.slot !== null) taken.set(send.slot, (taken.get(send.slot) ?? 0) + 1);
    const task = updateTask(tx, requireTask(tx, send.taskId), { kind: "sent", ...send });
    const job = findJob(task, send.path);
    if (job !== undefined) onJobDispatched(tx, task, job, send.undo);
  }
  return unsent.length === 0 ? {} : { unsent };
}

/** Each job is checked again, because the view on which the orchestrator decided may be older. */
function checkDispatch(tx: Transaction, send: Command<"task.dispatch">["sends"][number], used: (key: string) => number): string | null {
  const task = tx.get("tasks", send.taskId);
  if (task === undefined) return "the task no longer exists";
  const job = findJob(task, send.path);
  const vm = tx.get("vms", task.object.id);
  const node = findExecutor(tx.state, send.nodeId);
  if (job === undefined || (vm === undefined && task.object.kind === "vm") || node === undefined)
    return "the job, its VM or the node no longer exists";
  const [head] = tx.listOpenTasks(queueKey(task));
  const before = head?.id === task.id ? findBlockingTask(tx.state, task) : head;
  if (before !== undefined || head === undefined) return `task ${before?.id ?? ""} must finish first`;
  const target = getJobTarget(vm, task, job);
  if (target?.nodeId !== send.nodeId || target.generation !== send.generation) return "the VM's claim has changed";
  if (isWaitingForVm(tx.state, task, job)) return "the VM is being changed";
  if (findAwaitedImageCopy(tx.state, task, job) !== undefined) return "its image is still being copied";
  if (canRunGuest(job, send.undo) && listExcludedNodes(tx.state).length > 0)
    return "VMs cannot start until the nodes left out of the cluster recovery have rejoined or been fenced";
  const admitted = admitJob(tx.state, task, job, node, used);
  if (!admitted.ok) return admitted.why;
  if ((admitted.slot?.key ?? null) !== send.slot) return "the limits have changed";
  const reduced = reduce(task, { kind: "sent", ...send }, { atMs: tx.atMs, revision: tx.index });
  return reduced.ok ? null : reduced.why;
}

export function begin(tx: Transaction, command: Command<"task.begin">): CommandResult {
  const { path, attempt, run } = command;
  if (!tx.state.clouds.has(command.nodeId)) {
    // Reports of an earlier run of the agent do not count for what this job starts.
    const node = tx.requireNode(command.nodeId);
    const present = recordAgentRun(node, command);
    if (present !== node) tx.putNode(present);
  }
  const task = requireWorkerTask(tx, command);
  const job = findJob(task, path);
  const unknown = listExcludedNodes(tx.state);
  // The job was sent before the recovery. The old voters may since have ended this claim and placed the VM elsewhere.
  if (job !== undefined && canRunGuest(job, false) && unknown.length > 0) {
    throw precondition(
      "nodes-excluded",
      `VMs cannot start until the cluster knows what is running on ${formatList(unknown.map(({ name }) => name))}`,
      "bring each node back with `roost cluster rejoin`, or run `roost node fence` to confirm that it is powered off",
    );
  }
  updateTask(tx, task, { kind: "begun", path, attempt, run });
  const vm = tx.get("vms", task.object.id);
  if (job?.name === "power-on" && vm !== undefined) onStartBegun(tx, vm);
  if (job?.name === "reconfigure" && vm !== undefined) onHotplugStarted(tx, vm);
  return {};
}

export function progress(tx: Transaction, command: Command<"task.progress">): CommandResult {
  const { path, attempt } = command;
  // The source reports a migration's progress, but the VM's row determines its outcome.
  const task = requireDispatchedTask(tx, command);
  updateTask(tx, task, { kind: "progress", path, attempt, steps: truncateSteps(command.steps), progress: command.progress });
  return {};
}

const PREPARING_JOBS: ReadonlySet<Job["name"]> = new Set(["configure", "power-on", "reconfigure"]);

export function recordResult(tx: Transaction, command: Command<"task.answer">): CommandResult {
  const { path, attempt } = command;
  const task = requireWorkerTask(tx, command);
  const job = findJob(task, path);
  if (job?.generation !== command.generation)
    throw precondition("wrong-generation", `job ${path} of task ${task.id} belongs to a different generation of the VM`);
  let outcome = checkOutcome(job, command);
  if (!outcome.ok && outcome.error.code === INTERRUPTED) {
    if (isCaptureTask(task)) outcome = { ok: false, error: { ...outcome.error, hint: NOT_REPEATED_HINT } };
    else if (isRetryDue(task, job, attempt)) return { taskIds: [updateTask(tx, task, { kind: "recalled", path }).id] };
  }
  if (!outcome.ok && [POOL_STALLED, VM_BUSY].includes(outcome.error.code) && canWaitForPools(tx, task, job, attempt))
    return { taskIds: [updateTask(tx, task, { kind: "stalled", path, error: outcome.error }).id] };
  const steps = truncateSteps(command.steps);
  const refused = outcome.ok && PREPARING_JOBS.has(job.name) ? (command.refusedDisks ?? []).slice(0, VM_LIMITS.disks) : [];
  const [failure] = withdrawDiskChanges(
    tx,
    task.object.id,
    refused.map((disk) => truncateText(disk, MAX_TEXT_LENGTH)),
  );
  if (outcome.ok && job.name === "reconfigure") onHotplugDone(tx, task.object.id, command.left ?? []);
  if (failure !== undefined && job.name === "reconfigure") {
    // The task fails, but its other changes stay, so nothing is rolled back.
    const reported = updateTask(tx, task, { kind: "progress", path, attempt, steps, progress: null });
    const error = { code: "precondition", message: failure, hint: msg("other-changes-kept") };
    return { taskIds: [updateTask(tx, reported, { kind: "abandoned", error }).id] };
  }
  const { mayHaveStarted = false } = command;
  const after = updateTask(tx, task, { kind: "answered", path, attempt, outcome, steps, mayHaveStarted });
  onJobResult(tx, after, path);
  return { taskIds: [task.id] };
}

function isCurrentAttempt({ state }: Task, job: Job, attempt: number): boolean {
  return state === "running" && job.state === "sent" && job.attempt === attempt;
}

function isRetryDue(task: Task, job: Job, attempt: number): boolean {
  return isCurrentAttempt(task, job, attempt) && JOBS[job.name].background === true && attempt - (job.stalls ?? 0) < TASK_LIMITS.attempts;
}

function canWaitForPools(tx: Transaction, task: Task, job: Job, attempt: number): boolean {
  const { waitsForPools, limit } = JOBS[job.name];
  if (waitsForPools !== true || limit === null || !isCurrentAttempt(task, job, attempt)) return false;
  // The delays are added up, because the clocks of the nodes that answer may be hours apart.
  return (job.stalls ?? 0) * RETRY_MAX_MS < Number(getSettings(tx.state)[limit]);
}

/** Bounds what a node has sent. An invalid result fails the job, because a refused answer would leave it running for ever. */
function checkOutcome({ name }: Job, { outcome, result }: Command<"task.answer">): JobOutcome {
  if (!outcome.ok) {
    return { ok: false, error: truncateText(outcome.error, MAX_TEXT_LENGTH) };
  }
  if (result === undefined || !isWorkerJob(name)) return { ok: true };
  const problem = validateJobData(name, "result", result);
  if (problem === null) return Object.keys(result).length === 0 ? { ok: true } : { ok: true, result };
  return {
    ok: false,
    error: {
      code: "invalid",
      message: msg("invalid-result", { problem: quoteVerdict("invalid", problem.slice(0, MAX_TEXT_LENGTH)) }),
      hint: "",
    },
  };
}

/** The same as requireDispatchedTask(). In addition, this node must be the one that begins and answers the job. */
function requireWorkerTask(tx: Transaction, key: JobKey & { nodeId: string }): Task {
  const task = requireDispatchedTask(tx, key);
  const job = findJob(task, key.path);
  if (job === undefined || WORKERLESS_JOBS.has(job.name))
    throw precondition("not-a-node-job", `job ${key.path} of task ${task.id} is not run by a node`);
  return task;
}

/** The task of a job that was sent to exactly this node, because no node can report for another. */
function requireDispatchedTask(tx: Transaction, { taskId, path, nodeId }: JobKey & { nodeId: string }): Task {
  const cloud = tx.get("clouds", nodeId);
  if (cloud !== undefined) requireLeader(tx);
  const node = cloud ?? requireOwnNode(tx, nodeId);
  const task = requireTask(tx, taskId);
  if (findJob(task, path)?.nodeId !== nodeId)
    throw precondition("job-not-sent", `job ${path} of task ${taskId} was not sent to node ${node.name}`);
  return task;
}

function truncateSteps(steps: readonly Step[]): Step[] {
  return steps
    .slice(-TASK_LIMITS.stepsPerJob)
    .map((step) => ({ ...step, name: step.name.slice(0, MAX_TEXT_LENGTH), detail: step.detail.slice(0, MAX_TEXT_LENGTH) }));
}

export function cancel(tx: Transaction, { taskId }: Command<"task.cancel">): CommandResult {
  const task = requireTask(tx, taskId);
  if (FINISHED_STATES.has(task.state)) throw precondition("task-finished", `task ${task.id} has already finished (${task.state})`);
  const parent = tx.get("tasks", task.parentId ?? "");
  // The rollback or restore withdraws its own stop, and sees to it that the VM stays on.
  if (parent?.copy !== undefined && !FINISHED_STATES.has(parent.state)) return cancel(tx, { type: "task.cancel", taskId: parent.id });
  const vm = tx.get("vms", task.object.id);
  if (vm !== undefined && task.action === "migrate" && task.state !== "waiting") {
    if (vm.migration?.phase !== "incoming")
      throw precondition(
        "task-committed",
        `task ${task.id} can no longer be cancelled, because the VM was already handed over to the target node`,
        "migrate the VM back instead",
      );
    cancelMigration(tx, vm, msg("task-cancelled-by", { task: task.id, actor: tx.envelope.actor }));
    return { taskIds: [task.id] };
  }
  if (task.object.kind === "service") cancelServiceTask(tx, task);
  if (task.object.kind === "storage") cancelStorageTask(tx, task);
  if (vm !== undefined) requireResumeCancellable(vm, task);
  requireDeletionCancellable(tx, task);
  const after = updateTask(tx, task, { kind: "cancel", by: tx.envelope.actor });
  if (vm === undefined) return { taskIds: [task.id] };
  // Change the desired state too, or the restart policy would start the VM again.
  if (isStartTask(task)) {
    const row = { ...vm, desired: { ...vm.desired, power: "off" as const } };
    tx.putVm(
      vm.claim === null && vm.state !== "epilog"
        ? tx.transitionVm(
            { ...row, pendingReasons: [] },
            getOffState(vm),
            msg("task-cancelled-by", { task: task.id, actor: tx.envelope.actor }),
          )
        : row,
    );
  } else if (isStopTask(task) && vm.claim !== null)
    withdrawStop(tx, vm, task, msg("task-cancelled-by", { task: task.id, actor: tx.envelope.actor }));
  releaseIfDue(tx, after);
  return { taskIds: [task.id] };
}

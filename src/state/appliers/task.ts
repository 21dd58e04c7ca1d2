/** Tasks: jobs that the orchestrator sends, answers of workers, and cancelling by users. */
import { invalid, RoostError } from "../../base/errors.ts";
import { someOf } from "../../base/some-of.ts";
import { leftOutNodes } from "../../model/node.ts";
import { isEnd, isStart, jobAt, mayRun, TOLD } from "../../model/task/task-flow.ts";
import { admit, targetOf } from "../../model/task/task-target.ts";
import { queueKey, taskBefore } from "../../model/task/task-turn.ts";
import { FINISHED, TASK_LIMITS, type Job, type JobKey, type Step, type Task } from "../../model/task/task.ts";
import { isVmJob, isWorkerJob, type JobResult, validateJobData, type WorkerJob } from "../../model/task/worker-jobs.ts";
import { clusterLevel, HARDENED_LEVEL } from "../levels.ts";
import type { CommandResult } from "../outcome.ts";
import { jobAnswered, jobSent, releaseIfDue, stillOn } from "../tasks/effects.ts";
import { change, enqueue, needTask } from "../tasks/queue.ts";
import { type JobOutcome, reduce } from "../tasks/reduce.ts";
import { volumeMade } from "../tasks/volumes.ts";
import type { Transaction } from "../transaction.ts";
import { disksCopied } from "./disk-move.ts";
import { ownNode } from "./node-moves.ts";
import { withRun } from "./node.ts";
import { startBegun } from "./vm-disks.ts";
import { plugged, pluggingBegun } from "./vm-devices.ts";
import { callOff } from "./vm-migration.ts";
import { rehomeCleaning } from "./vm-moves.ts";
import type { Command } from "../commands.ts";

/** Longest text of a step or an error that is kept. */
const TEXT_MAX = 512;

export function start(tx: Transaction, { vmId, job, params }: Command<"task.start">): CommandResult {
  const vm = tx.needVm(vmId);
  const { name } = vm.definition;
  if (!isVmJob(job)) throw invalid("job", `there is no job ${JSON.stringify(job)}`, "roost task start --help lists the jobs");
  const problem = validateJobData(job, "params", params);
  if (problem !== null) throw invalid("", problem, "roost task start --help lists the parameters");
  if (vm.desired.deleted) throw new RoostError({ kind: "precondition", reason: `vm ${name} is being deleted` });
  if (vm.homeNodeId === null)
    throw new RoostError(
      { kind: "precondition", reason: `vm ${name} has never been started, so no node can run the job` },
      `start it first: roost vm start ${name}`,
    );
  return { ids: [vm.id], taskIds: [enqueue(tx, { action: job, vm, cause: "asked", params }).id] };
}

export function dispatch(tx: Transaction, command: Command<"task.dispatch">): CommandResult {
  if (tx.envelope.term !== tx.term) {
    throw new RoostError({ kind: "conflict", reason: `decided in term ${tx.envelope.term}, not in ${tx.term}` });
  }
  const unsent: NonNullable<CommandResult["unsent"]> = [];
  const taken = new Map<string, number>();
  const used = (key: string): number => (tx.state.slots.get(key) ?? 0) + (taken.get(key) ?? 0);
  for (const send of command.sends) {
    const detail: string | null = whyNot(tx, send, used);
    if (detail !== null) {
      unsent.push({ taskId: send.taskId, path: send.path, detail });
      continue;
    }
    if (send.slot !== null) taken.set(send.slot, (taken.get(send.slot) ?? 0) + 1);
    const task = change(tx, needTask(tx, send.taskId), { kind: "sent", ...send });
    const job = jobAt(task, send.path);
    if (job !== undefined) jobSent(tx, task, job, send.undo);
  }
  return unsent.length === 0 ? {} : { unsent };
}

/** Each job is checked again, because the view on which the orchestrator decided may be older. */
function whyNot(tx: Transaction, send: Command<"task.dispatch">["sends"][number], used: (key: string) => number): string | null {
  const task = tx.get("tasks", send.taskId);
  if (task === undefined) return "the task is gone";
  const job = jobAt(task, send.path);
  const vm = tx.get("vms", task.object.id);
  const node = tx.get("nodes", send.nodeId);
  if (job === undefined || (vm === undefined && task.object.kind === "vm") || node === undefined)
    return "the job, its VM or the node is gone";
  const [head] = tx.tasksOf(queueKey(task));
  const before = head?.id === task.id ? taskBefore(tx.state, task) : head;
  if (before !== undefined || head === undefined) return `task ${before?.id ?? ""} comes first`;
  const target = targetOf(vm, task, job);
  if (target?.nodeId !== send.nodeId || target.generation !== send.generation) return "the VM's claim is another one";
  if (mayRun(job, send.undo) && leftOutNodes(tx.state).length > 0)
    return "nothing starts before it is known what runs on nodes that were left out";
  const admitted = admit(tx.cluster() ?? null, task, job, node, used);
  if (!admitted.ok) return admitted.why;
  if ((admitted.slot?.key ?? null) !== send.slot) return "the limits have changed";
  const reduced = reduce(task, { kind: "sent", ...send }, { atMs: tx.atMs, revision: tx.index });
  return reduced.ok ? null : reduced.why;
}

export function begin(tx: Transaction, command: Command<"task.begin">): CommandResult {
  const { path, attempt, run } = command;
  // Reports of an earlier run of the agent do not count for what this job starts.
  const node = tx.needNode(command.nodeId);
  const present = withRun(node, command);
  if (present !== node) tx.putNode(present);
  const task = workersTask(tx, command);
  const job = jobAt(task, path);
  const unknown = leftOutNodes(tx.state);
  // The job was sent before the recover. The other nodes may have ended this claim, and given the VM to another one since.
  if (job !== undefined && mayRun(job, false) && unknown.length > 0) {
    throw new RoostError(
      { kind: "precondition", reason: `nothing starts before it is known what runs on ${someOf(unknown.map(({ name }) => name))}` },
      "let each rejoin (roost cluster rejoin), or confirm that it is off (roost node fence)",
    );
  }
  change(tx, task, { kind: "begun", path, attempt, run });
  const vm = tx.get("vms", task.object.id);
  if (job?.name === "power-on" && vm !== undefined) startBegun(tx, vm);
  if (job?.name === "reconfigure" && vm !== undefined) pluggingBegun(tx, vm);
  return {};
}

export function progress(tx: Transaction, command: Command<"task.progress">): CommandResult {
  const { path, attempt } = command;
  // The source reports how far a migration is. The VM's row says how it ends.
  change(tx, sentTo(tx, command), { kind: "progress", path, attempt, steps: bounded(command.steps), progress: command.progress });
  return {};
}

/** How the result of a job changes other rows. Most results are only stored with their job. */
const RESULT_APPLIERS: { [Name in WorkerJob]?: (tx: Transaction, task: Task, result: JobResult<Name>) => void } = {
  "copy-image": (tx, task, { volume }) => volumeMade(tx, task, volume),
  "copy-disks": (tx, task, { copied = [] }) => void (task.state === "done" && disksCopied(tx, task, copied)),
};

export function answer(tx: Transaction, command: Command<"task.answer">): CommandResult {
  const { path, attempt, volume, copied } = command;
  const task = workersTask(tx, command);
  const job = jobAt(task, path);
  if (job?.generation !== command.generation)
    throw new RoostError({ kind: "precondition", reason: `job ${path} of task ${task.id} was sent for another generation` });
  const outcome = checkOutcome(tx, job, command);
  if (outcome.ok && task.action === "reconfigure") plugged(tx, task.object.id, command.left ?? []);
  const after = change(tx, task, { kind: "answered", path, attempt, outcome, steps: bounded(command.steps) });
  if (outcome.ok && job.state === "sent" && isWorkerJob(job.name))
    RESULT_APPLIERS[job.name]?.(tx, after, (outcome.result ?? { volume, copied }) as never);
  if (after.action === "move-disks" && after.state !== "done") rehomeCleaning(tx);
  jobAnswered(tx, after, path);
  return { taskIds: [task.id] };
}

/** Bounds what a node has sent. An invalid result fails the job, because a refused answer would leave it running for ever. */
function checkOutcome(tx: Transaction, { name }: Job, { outcome, result }: Command<"task.answer">): JobOutcome {
  if (!outcome.ok) {
    const { error } = outcome;
    return { ok: false, error: { ...error, message: error.message.slice(0, TEXT_MAX), hint: error.hint.slice(0, TEXT_MAX) } };
  }
  if (result === undefined || !isWorkerJob(name) || clusterLevel(tx.state) < HARDENED_LEVEL) return { ok: true };
  const problem = validateJobData(name, "result", result);
  if (problem === null) return Object.keys(result).length === 0 ? { ok: true } : { ok: true, result };
  return { ok: false, error: { code: "invalid", message: `the node sent an invalid ${problem}`.slice(0, TEXT_MAX), hint: "" } };
}

/** The same as sentTo(). In addition, this node must be the one that begins and answers the job. */
function workersTask(tx: Transaction, key: JobKey & { nodeId: string }): Task {
  const task = sentTo(tx, key);
  const job = jobAt(task, key.path);
  if (job === undefined || TOLD.has(job.name))
    throw new RoostError({ kind: "precondition", reason: `job ${key.path} of task ${task.id} is nobody's to answer` });
  return task;
}

/** The task of a job that was sent to exactly this node, because no node can report for another (SEC-3). */
function sentTo(tx: Transaction, { taskId, path, nodeId }: JobKey & { nodeId: string }): Task {
  const node = ownNode(tx, nodeId);
  const task = needTask(tx, taskId);
  if (jobAt(task, path)?.nodeId !== nodeId)
    throw new RoostError({ kind: "precondition", reason: `job ${path} of task ${taskId} was not sent to node ${node.name}` });
  return task;
}

function bounded(steps: readonly Step[]): Step[] {
  return steps
    .slice(-TASK_LIMITS.stepsPerJob)
    .map((step) => ({ ...step, name: step.name.slice(0, TEXT_MAX), detail: step.detail.slice(0, TEXT_MAX) }));
}

export function cancel(tx: Transaction, { taskId }: Command<"task.cancel">): CommandResult {
  const task = needTask(tx, taskId);
  if (FINISHED.has(task.state)) throw new RoostError({ kind: "precondition", reason: `task ${task.id} is ${task.state} already` });
  const vm = tx.get("vms", task.object.id);
  if (vm !== undefined && task.action === "migrate") {
    if (vm.migration?.phase !== "incoming")
      throw new RoostError({ kind: "precondition", reason: `task ${task.id} has no way back: the VM is handed over` }, "migrate it back");
    callOff(tx, vm, `${task.id} cancelled by ${tx.envelope.actor}`);
    return { taskIds: [task.id] };
  }
  const after = change(tx, task, { kind: "cancel", by: tx.envelope.actor });
  if (vm === undefined) return { taskIds: [task.id] };
  // The wanted state of the VM changes as well. Otherwise the restart policy would start again what was just cancelled.
  if (isStart(task)) {
    const row = { ...vm, desired: { ...vm.desired, power: "off" as const } };
    tx.putVm(
      vm.claim === null && vm.state !== "epilog"
        ? tx.moved({ ...row, pendingReasons: [] }, "stopped", `${task.id} cancelled by ${tx.envelope.actor}`)
        : row,
    );
  } else if (isEnd(task) && vm.claim !== null) stillOn(tx, vm, `${task.id} cancelled by ${tx.envelope.actor}`);
  // Its node may be silent, and the VM must not wait for it.
  if (task.action === "move-disks") rehomeCleaning(tx);
  releaseIfDue(tx, after);
  return { taskIds: [task.id] };
}

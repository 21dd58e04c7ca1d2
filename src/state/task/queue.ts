/** The task queue. Every task is created and advanced here, so that each step passes the reducer and emits its events. */
import { exhausted, formatNoun, notFound, precondition } from "../../base/errors.ts";
import { needsSource, volumeName, type Volume } from "../../model/volume/volume.ts";
import type { BackupStoreRow } from "../../model/backup/store.ts";
import type { ServiceSpec } from "../../model/service/service.ts";
import { newTaskJobs } from "../../model/task/definitions.ts";
import type { DeviceKind } from "../../model/task/device-jobs.ts";
import { queueKey } from "../../model/task/conflicts.ts";
import {
  FINISHED_STATES,
  TASK_LIMITS,
  taskId,
  type Job,
  type JobState,
  type Task,
  type TaskAction,
  type ResourceUse,
} from "../../model/task/task.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { type Vm } from "../../model/vm/vm.ts";
import type { EventKind } from "../outcome.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { listTaskDevices, withDeviceJobs } from "./devices.ts";
import { reduce, type TaskEvent } from "./reduce.ts";
import { findExecutor } from "../../model/task/limits.ts";
import { isMessage, type Message, msg, type Text } from "../../model/messages/message.ts";

/** What a task can be about. A new kind of object is added here. */
type TaskSubject =
  | { vm: Vm }
  | { volume: Volume }
  | { store: BackupStoreRow; vdc: string }
  | { bulk: { id: string; name: string }; vdc: string }
  | { storage: { id: string; name: string } }
  | { service: ServiceSpec; jobs: Job[] };

export type NewTask = TaskSubject & {
  action: TaskAction;
  /** Why the task was created. `asked` stands for a plain user request; clients match on it. */
  cause: Message;
  /** As in the task. */
  restarts?: true;
  /** As in the task. */
  connection?: string;
  /** For a migration: the target. For a task about a volume: the node that does it. */
  targetNodeId?: string;
  /** As in the task. */
  targetPool?: string;
  /** As in the task. */
  copy?: Task["copy"];
  /** The parameters of its jobs, already validated. */
  params?: object;
  /** The network devices that get a job, if they do not follow from the action. */
  devices?: readonly DeviceKind[];
  /** What it needs beside its object. A start of a VM needs its images in any case. */
  uses?: readonly ResourceUse[];
};

function toTaskObject(about: TaskSubject): { object: Task["object"]; vdc: string } {
  if ("vm" in about) {
    const { id, definition } = about.vm;
    return { object: { kind: "vm", id, name: definition.name }, vdc: getVdcName(definition) };
  }
  if ("service" in about) return { object: { kind: "service", id: about.service.id, name: about.service.name }, vdc: about.service.vdc };
  if ("bulk" in about) return { object: { kind: "bulk", ...about.bulk }, vdc: about.vdc };
  if ("storage" in about) return { object: { kind: "storage", ...about.storage }, vdc: "" };
  if ("store" in about) return { object: { kind: "backup-store", id: about.store.id, name: about.store.name }, vdc: about.vdc };
  return { object: { kind: "volume", id: about.volume.id, name: volumeName(about.volume) }, vdc: about.volume.vdc };
}

/** The volumes that starting the VM reads, which must not be deleted until then. */
function listSourceUses(tx: Transaction, vm: Vm): ResourceUse[] {
  const ids = new Set(
    vm.definition.disks.flatMap((disk) => (disk.sourceId !== undefined && needsSource(tx.state, vm, disk) ? disk.sourceId : [])),
  );
  return [...ids].flatMap((sourceId) =>
    tx.state.volumes
      .find("bySourceId", sourceId)
      .filter(({ role }) => role.kind !== "in-place")
      // Never wait for a copy on another node, which may have failed: one that is being made, or an outdated one (storage/save.ts).
      .filter(({ copy, state, image }) => copy !== true || (state !== "making" && (state !== "deleting" || image !== undefined)))
      .map(({ id }): ResourceUse => ({ kind: "volume", id, access: "shared" })),
  );
}

const NESTED_ACTIONS: readonly TaskAction[] = ["deploy", "shutdown", "force-shutdown", "delete"];

function findParent(tx: Transaction, action: TaskAction, { member }: Vm): Pick<Task, "parentId"> {
  const parent = member === undefined || !NESTED_ACTIONS.includes(action) ? undefined : tx.listOpenTasks(member.serviceId).at(-1);
  return parent === undefined ? {} : { parentId: parent.id };
}

/** @throws RoostError `exhausted` if too many tasks wait for the object already */
export function enqueue(
  tx: Transaction,
  { action, cause, restarts, connection, targetNodeId, targetPool, copy, params, devices, uses = [], ...about }: NewTask,
): Task {
  const { object, vdc } = toTaskObject(about);
  const { kind, name } = object;
  const own = ("service" in about ? about.jobs : newTaskJobs(action)).map((job): Job => (params === undefined ? job : { ...job, params }));
  const jobs = "vm" in about ? withDeviceJobs({ action, jobs: own }, devices ?? listTaskDevices(tx, action, about.vm)) : own;
  const before = tx.listOpenTasks(queueKey({ object, jobs })).filter((task) => task.cancel === null).length;
  if (before >= TASK_LIMITS.queuedPerObject) {
    throw exhausted(
      "too-many-tasks",
      `${formatNoun(kind)} ${name} has too many unfinished tasks (${before})`,
      kind === "vm"
        ? "list them with `roost vm tasks`, and cancel some with `roost task cancel`"
        : "list them with `roost task list --open`, and cancel some with `roost task cancel`",
    );
  }
  const needs = "vm" in about && (action === "deploy" || action === "recover") ? listSourceUses(tx, about.vm) : uses;
  const cluster = tx.requireCluster();
  const number = cluster.nextTaskNumber;
  tx.put("cluster", "self", { ...cluster, nextTaskNumber: number + 1 });
  const task: Task = {
    id: taskId(number),
    number,
    action,
    object,
    ...(needs.length === 0 ? {} : { uses: needs }),
    ...tx.stampVdc(vdc),
    state: "waiting",
    actor: tx.envelope.actor,
    cause,
    ...("vm" in about && findParent(tx, action, about.vm)),
    ...(restarts === undefined ? {} : { restarts }),
    createdAtMs: tx.atMs,
    startedAtMs: null,
    endedAtMs: null,
    endedRevision: null,
    targetNodeId: targetNodeId ?? null,
    ...(targetPool === undefined ? {} : { targetPool }),
    ...(copy === undefined ? {} : { copy }),
    connection: connection ?? null,
    jobs,
    cancel: null,
    error: null,
  };
  tx.put("tasks", task.id, task);
  const message = isMessage(cause, "asked") ? describeTask(task) : msg("task-created", { action, object: name, cause });
  emitTaskEvent(tx, "task.created", task, message);
  return task;
}

/** Replaces the device jobs of a task whose jobs are all waiting. */
export function setDeviceJobs(tx: Transaction, task: Task, devices: readonly DeviceKind[]): Task {
  const jobs = withDeviceJobs(task, devices, tx.get("vms", task.object.id)?.instance !== undefined);
  if (jobs === task.jobs) return task;
  tx.put("tasks", task.id, { ...task, jobs });
  return { ...task, jobs };
}

/** @throws RoostError `precondition` with the reason if the change is not possible now */
export function updateTask(tx: Transaction, task: Task, event: TaskEvent): Task {
  const reduced = reduce(task, event, { atMs: tx.atMs, revision: tx.index });
  if (!reduced.ok) throw precondition("task-state", reduced.why);
  if (reduced.task === task) return task;
  const after = event.kind === "placed" ? withDecision(tx, reduced.task, event.nodeId) : reduced.task;
  tx.put("tasks", task.id, after);
  emitTaskChanges(tx, task, after);
  return after;
}

/** The task, if this change is the one that finished it. */
export function findEndedTask({ before, after }: Change<Task>): Task | undefined {
  return after !== undefined && FINISHED_STATES.has(after.state) && !FINISHED_STATES.has(before?.state ?? "waiting") ? after : undefined;
}

/** Fails the task at once, without undoing its jobs, because its node or its object is gone. */
export function abandonTask(tx: Transaction, task: Task, message: Message, hint: Text = ""): void {
  tryUpdateTask(tx, task, { kind: "abandoned", error: { code: "lost", message, hint } });
}

/** The only change to a finished task: the command that has finished it could not put its result to use. */
export function failDoneTask(tx: Transaction, task: Task): Task {
  const failed: Task = { ...task, state: "failed", error: { code: "internal", message: msg("result-not-applied"), hint: "" } };
  tx.put("tasks", task.id, failed);
  emitTaskChanges(tx, task, failed);
  return failed;
}

/** Records that the task carries out the placement that this command decides. */
export function withDecision(tx: Transaction, task: Task, nodeId: string): Task {
  return { ...task, decision: { index: tx.index, nodeId } };
}

/** The same as `updateTask`, but an event that comes too late is ignored. */
export function tryUpdateTask(tx: Transaction, task: Task, event: TaskEvent): Task {
  const { ok } = reduce(task, event, { atMs: tx.atMs, revision: tx.index });
  return ok ? updateTask(tx, task, event) : task;
}

export function requireTask(tx: Transaction, id: string): Task {
  const task = tx.get("tasks", id);
  if (task === undefined) throw notFound("task", id);
  return task;
}

function emitTaskChanges(tx: Transaction, before: Task, after: Task): void {
  if (before.state === "waiting" && after.state !== "waiting" && after.startedAtMs !== null)
    emitTaskEvent(tx, "task.started", after, describeTask(after));
  const earlier = new Map(before.jobs.map((job) => [job.path, job]));
  for (const job of after.jobs) {
    const was = earlier.get(job.path);
    if (was === undefined || was.state === job.state) continue;
    const [kind, message] = describeJobChange(tx, job, was.state);
    emitTaskEvent(tx, kind, after, message, job.nodeId ?? "");
  }
  if (before.state === after.state) return;
  const text = describeTask(after, after.error?.message);
  if (after.state === "rolling-back") emitTaskEvent(tx, "task.rolling-back", after, text);
  else if (FINISHED_STATES.has(after.state)) emitTaskEvent(tx, `task.${after.state}` as EventKind, after, text);
}

function describeTask({ action, object }: Task, error: Text = ""): Message {
  return msg("task", { action, object: object.name, error });
}

const JOB_EVENTS: Record<JobState, EventKind> = {
  waiting: "job.waiting",
  sent: "job.sent",
  done: "job.done",
  failed: "job.failed",
  unknown: "job.unknown",
  skipped: "job.skipped",
  "undo-waiting": "job.failed",
  "undo-sent": "job.undo-sent",
  undone: "job.undone",
};

function describeJobChange(tx: Transaction, { name, state, nodeId, attempt, error }: Job, before: JobState): [EventKind, Message] {
  const node = findExecutor(tx.state, nodeId)?.name ?? nodeId ?? "";
  const kind = state === "undo-waiting" && before === "done" ? "job.waiting" : JOB_EVENTS[state];
  return [kind, msg(`job-${state}`, { job: name, node, attempt, error: error?.message ?? "" })];
}

function emitTaskEvent(tx: Transaction, kind: EventKind, task: Task, message: Message, nodeId = ""): void {
  tx.emit(kind, task.id, task.object.name, message, nodeId, task.object.id);
}

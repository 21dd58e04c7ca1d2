/** Findings about tasks whose jobs are blocked, keep failing or make no progress. Pure. */
import { FINISHED_STATES, type Job, type Task, isDispatched } from "../task/task.ts";
import type { View } from "../view.ts";
import { formatText } from "../messages/format.ts";
import type { Finding, Subject } from "./finding.ts";
import { formatDurationExact } from "../../base/units.ts";
import { getSettings } from "../placement/constraints.ts";
import { findCurrentJob, findSilentNode } from "../task/progress.ts";
import { isWaitingForVm } from "../task/target.ts";
import { STEPS } from "../task/definitions.ts";
import { nodeName } from "../node/name.ts";
import { formatVmState } from "../vm/lifecycle.ts";
import { type Vm } from "../vm/vm.ts";

const UNREACHABLE_STATES: ReadonlySet<string> = new Set(["unreachable", "fenced", "removed"]);
/** How often an undo or a retry may fail before it is reported. */
const FAILURE_THRESHOLD = 2;

export function taskFindings(view: View): Finding[] {
  const found: Finding[] = [];
  for (const ids of view.tasksByObject.values()) {
    for (const id of ids) {
      const task = view.tasks.get(id);
      if (task === undefined || FINISHED_STATES.has(task.state)) continue;
      const ofJobs = task.jobs.flatMap((job) => jobFindings(view, task, job));
      found.push(...(ofJobs.length === 0 && task.isStalled === true ? [describeStall(view, task)] : ofJobs));
    }
  }
  return found;
}

function jobFindings(view: View, task: Task, job: Job): Finding[] {
  const node = job.nodeId === null ? undefined : view.nodes.get(job.nodeId);
  const where = node?.name ?? "cluster";
  const { subject, about } = toSubject(task);
  const show = `see \`roost task show ${task.id}\``;
  const isUndo = job.state === "undo-waiting" || job.state === "undo-sent";
  const open = isUndo || job.state === "sent" || (job.state === "waiting" && job.error !== null);
  if (!open) return [];
  if (node !== undefined && UNREACHABLE_STATES.has(node.state) && job.state !== "waiting") {
    const what = `${isUndo ? "the rollback of " : ""}job ${job.name} is waiting for ${node.name}, which is ${node.state}`;
    return [
      {
        code: "job-waits",
        severity: "warning",
        where,
        subject,
        about,
        what,
        do: `bring ${node.name} back online, or fence it if it is powered off; ${show}`,
      },
    ];
  }
  if (job.error === null || (!isUndo && job.attempt < FAILURE_THRESHOLD)) return [];
  const what = `${isUndo ? "the rollback of " : ""}job ${job.name} failed on attempt ${job.attempt}: ${formatText(job.error.message)}`;
  return [
    {
      code: isUndo ? "undo-fails" : "retry-fails",
      severity: "error",
      where,
      subject,
      about,
      what,
      do: `${formatText(job.error.hint) || "fix the cause"}; the job is retried automatically; ${show}`,
    },
  ];
}

function toSubject({ id, action, object }: Task): Subject {
  return { subject: `task ${id} (${action} of ${object.name})`, about: { kind: "task", name: id } };
}

function describeStall(view: View, task: Task): Finding {
  return {
    code: "task-stalled",
    severity: "warning",
    where: "cluster",
    ...toSubject(task),
    what: `it has made no progress for at least ${formatDurationExact(getSettings(view)["tasks.stallMs"])}${explainStall(view, task)}`,
    do: `see what it is waiting for with \`roost task show ${task.id}\`; fix the cause, or cancel the task`,
  };
}

function explainStall(view: View, task: Task): string {
  const job = findCurrentJob(task);
  const silent = findSilentNode(view, task);
  if (silent !== undefined) return `: it is waiting for ${silent.name}, which is ${silent.state}`;
  if (job === undefined) return "";
  const vm = view.vms.get(task.object.id);
  if (vm !== undefined && isWaitingForVm(view, task, job)) return `: ${describeBusyVm(vm)}`;
  const last = job.steps.at(-1);
  const reason = job.name === "place" ? vm?.pendingReasons[0]?.detail : last?.name === STEPS.waits ? last.detail : job.error?.message;
  if (reason !== undefined) return `: ${formatText(reason)}`;
  return isDispatched(job) && job.nodeId !== null ? `: job ${job.name} is running on ${nodeName(view, job.nodeId)}` : "";
}

/** Why a backup has to wait for its VM. */
export function describeBusyVm({ migration, plugging, state }: Vm): string {
  if (migration !== undefined) return "the VM is migrating";
  return plugging === undefined ? `the VM's state is ${formatVmState(state)}` : "the VM's devices are being changed";
}

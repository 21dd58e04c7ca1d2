/** A task in one line: what was done to which object, and how far it is. */
import type { JSX } from "preact";
import type { Task__Output } from "../../gen/roost/v1/task.ts";
import { vms } from "../client/store.ts";
import { formatTime } from "../format/text.ts";
import { isPending, pendingReason } from "../view-models/vm-state.ts";
import { Since } from "./basics.tsx";

/** What a task does, has done, or could not do, for the actions that people ask for. */
const ACTION_LABELS: Readonly<Record<string, readonly [doing: string, done: string]>> = {
  deploy: ["starts", "started"],
  recover: ["is recovered", "was recovered"],
  shutdown: ["is shut down", "was shut down"],
  "force-shutdown": ["is turned off", "was turned off"],
  restart: ["restarts", "restarted"],
  "force-restart": ["is reset", "was reset"],
  pause: ["is paused", "was paused"],
  unpause: ["goes on", "went on"],
  delete: ["is deleted", "was deleted"],
  migrate: ["moves", "moved"],
  reconfigure: ["is changed", "was changed"],
  "move-disks": ["gets its disks in another pool", "got its disks in another pool"],
  "import-volume": ["is imported", "was imported"],
  "copy-image": ["is copied", "was copied"],
  "delete-volume": ["is deleted", "was deleted"],
};

const OPEN_STATES: ReadonlySet<string> = new Set(["waiting", "running", "rolling-back"]);

/** For the query of a list: all other states. */
export const FINISHED_QUERY = "states=done&states=failed&states=cancelled&states=unknown";

export function isOpen(task: Task__Output): boolean {
  return OPEN_STATES.has(task.state);
}

export function describeTask(task: Task__Output): string {
  const [doing, done] = ACTION_LABELS[task.action] ?? [`${task.action} goes on`, `${task.action} is done`];
  const to = (task.action === "migrate" || task.action === "copy-image") && task.targetNode !== "" ? ` to ${task.targetNode}` : "";
  if (task.waits[0]?.kind === "scheduler") return `${task.objectName} waits for a node`;
  if (isOpen(task)) return `${task.objectName} ${doing}${to}`;
  return task.state === "done" ? `${task.objectName} ${done}${to}` : `${task.objectName}: ${task.action} ${task.state}`;
}

/** The job that can say how far it is; null if none can. */
function taskProgress(task: Task__Output): { percent: number; what: string } | null {
  const progress = task.jobs.find(({ state }) => state === "sent")?.progress;
  if (progress === null || progress === undefined || progress.total === 0) return null;
  return { percent: Math.round((progress.done / progress.total) * 100), what: progress.description };
}

/** Why an open task does not get on; empty if it does. */
function waitReason({ waits: [wait], objectId }: Task__Output): string {
  const vm = wait?.kind === "scheduler" ? vms.value.get(objectId) : undefined;
  return vm !== undefined && isPending(vm) ? pendingReason(vm) : (wait?.text ?? "");
}

export function TaskLine({ task }: { task: Task__Output }): JSX.Element {
  const progress = taskProgress(task);
  const isBad = task.state === "failed" || task.state === "unknown";
  const reason = isBad ? task.summary : isOpen(task) && progress === null ? waitReason(task) : "";
  return (
    <li>
      <span class="head line">
        <a class={isBad ? "st bad" : isOpen(task) ? "st go" : undefined} href={`/tasks/${task.id}`}>
          {describeTask(task)}
        </a>
        {progress === null ? (
          <time class="soft">
            {isOpen(task) ? (
              <>
                for <Since ms={task.createdAtMs} />
              </>
            ) : (
              formatTime(task.endedAtMs || task.createdAtMs)
            )}
          </time>
        ) : (
          <span class="soft">{progress.percent} %</span>
        )}
      </span>
      {reason !== "" && <span class="soft">{reason}</span>}
      {progress !== null && <progress value={progress.percent} max={100} aria-label={`${describeTask(task)}: ${progress.what}`} />}
    </li>
  );
}

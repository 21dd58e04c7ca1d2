/** A task on one line: the action, its object and its progress. */
import type { JSX } from "preact";
import type { Task__Output } from "../../gen/roost/v1/task.ts";
import { vms } from "../client/store.ts";
import { formatTime } from "../format/text.ts";
import { isPending, pendingReason } from "../view-models/vm-state.ts";
import { Prose, Since } from "./basics.tsx";
import { formatTaskTitle } from "../../model/task/title.ts";

const OPEN_STATES: ReadonlySet<string> = new Set(["waiting", "running", "rolling-back"]);

export function isOpen(task: Task__Output): boolean {
  return OPEN_STATES.has(task.state);
}

export function describeTask(task: Task__Output): string {
  return task.waits[0]?.kind === "scheduler" ? `${task.objectName} is waiting for a node` : formatTaskTitle(task);
}

/** The progress of the running job, or null if it reports none. */
function taskProgress(task: Task__Output): { percent: number; what: string; throttlePercent: number } | null {
  const progress = task.jobs.find(({ state }) => state === "sent")?.progress;
  if (progress === null || progress === undefined || progress.total === 0) return null;
  return {
    percent: Math.round((progress.done / progress.total) * 100),
    what: progress.description,
    throttlePercent: progress.throttlePercent,
  };
}

/** Why an open task is waiting, or an empty string. */
function waitReason({ waits: [wait], objectId }: Task__Output): string {
  const vm = wait?.kind === "scheduler" ? vms.value.get(objectId) : undefined;
  return vm !== undefined && isPending(vm) ? pendingReason(vm) : (wait?.text ?? "");
}

export function TaskLine({ task }: { task: Task__Output }): JSX.Element {
  const progress = taskProgress(task);
  const isBad = task.state === "failed" || task.state === "unknown";
  const reason = isBad || task.state === "rolling-back" ? task.summary : isOpen(task) && progress === null ? waitReason(task) : "";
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
          <span class="soft">{progress.percent}%</span>
        )}
      </span>
      {reason !== "" && (
        <span class="soft">
          <Prose text={reason} />
        </span>
      )}
      {progress !== null && progress.throttlePercent > 0 && <span class="soft">Guest throttled by {progress.throttlePercent}%</span>}
      {progress !== null && <progress value={progress.percent} max={100} aria-label={`${describeTask(task)}: ${progress.what}`} />}
    </li>
  );
}

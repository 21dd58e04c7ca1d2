/** The tasks that this browser tab has started. `send` adds them, so no button or form can forget to; ./task-follower.ts follows them. */
import { signal } from "@preact/signals";

/** The fields in which the API's responses name the tasks that a request has started. */
export const TASK_FIELDS = ["task", "tasks", "taskId", "taskIds"] as const;

/** The ids that the follower has not taken yet. */
export const newTaskIds = signal<readonly string[]>([]);

export function listStartedTasks(response: unknown): string[] {
  const fields = (response ?? {}) as Record<string, string | { id: string } | string[] | null | undefined>;
  return TASK_FIELDS.flatMap((field) => fields[field] || []).map((task) => (typeof task === "string" ? task : task.id));
}

export function noteStartedTasks(response: unknown): void {
  const ids = listStartedTasks(response);
  if (ids.length > 0) newTaskIds.value = [...newTaskIds.peek(), ...ids];
}

/** A schedule starts the tasks of a run later, so the run is followed instead. Its id here is `/schedules/SCHEDULE/runs#ID#NAME`. */
export function noteStartedRun(path: string, response: unknown): void {
  if (!/schedules\/[^/]+\/run$/.test(path)) return;
  const { id, schedule } = response as { id: string; schedule: string };
  noteStartedTasks({ task: `${path}s#${id}#${schedule}` });
}

/** Returns null for the id of a task. */
export function parseRunId(id: string): { path: string; kind: string; schedule: string; runId: string } | null {
  const [, path, kind = "", runId = "", schedule = ""] = /^(\/([^/]+)s\/[^/]+\/runs)#(.*)#(.*)$/.exec(id) ?? [];
  return path === undefined ? null : { path, kind, schedule, runId };
}

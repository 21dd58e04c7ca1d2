/** What a backup, snapshot, clone or image says when its guest could not be quiesced. One wording for the CLI, the web UI and the runs of schedules. */
import type { Task } from "../task/task.ts";

export function describeFreezeError(freezeError: string): string {
  return `only crash-consistent, because the file systems could not be frozen: ${freezeError}`;
}

/** What the task has created, in a warning about it. */
export function nameCapture({ action }: Pick<Task, "action">): string {
  return action === "backup" || action === "snapshot" || action === "clone" ? action : "copy";
}

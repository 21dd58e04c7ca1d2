/** No slot outlives its holder's fence, removal or cancellation. */
import type { Job, Task } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import type { Watcher } from "./state.ts";

export function watchSlots(view: View, fail: (violation: string) => void): Watcher {
  const findEnd = ({ cancel }: Task, { state, nodeId }: Job): string | undefined => {
    // An undo is a new call, which began after the cancellation.
    if (cancel !== null && state === "sent") return "its cancellation";
    if (view.clouds.has(nodeId ?? "")) return undefined;
    const holder = view.nodes.get(nodeId ?? "")?.state ?? "removed";
    return holder === "fenced" || holder === "removed" ? `its node was ${holder}` : undefined;
  };
  return () => () => {
    const unexplained = new Map(view.slots);
    for (const task of view.tasks.values())
      for (const job of task.endedAtMs === null ? task.jobs : []) {
        if (job.slot === null) continue;
        unexplained.set(job.slot, (unexplained.get(job.slot) ?? 0) - 1);
        const end = findEnd(task, job);
        if (end !== undefined) fail(`slot: task ${task.id} (${task.action}) holds ${job.slot} after ${end}`);
      }
    for (const [slot, count] of unexplained) if (count > 0) fail(`slot: ${slot} is in use, but no unfinished task holds it`);
  };
}

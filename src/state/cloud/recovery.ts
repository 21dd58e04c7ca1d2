/**
 * A cloud does not go back in time with the state. A task that is unfinished in a recovered state may have ended long ago, and its instance may be
 * in use again. So the task fails, and the monitor finds out what the instance is doing (src/controllers/cloud/monitor.ts).
 */
import type { Message } from "../../model/messages/message.ts";
import { isStopTask } from "../../model/task/flow.ts";
import type { TaskAction } from "../../model/task/task.ts";
import { withdrawStop } from "../task/effects.ts";
import { abandonTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";

/** The exceptions, and why each is safe. */
const CONTINUED: Partial<Record<TaskAction, string>> = {
  deploy: "It takes over an instance that is running.",
  "update-devices": "It only waits for the rules of the state, which are applied anyway.",
  "snapshot-instance": "It takes over a snapshot that exists.",
  "roll-back-instance": "It takes over the snapshot that undoes it, and then refuses to revert.",
  import: "Its job refuses to touch the original.",
};

export function interruptCloudTasks(tx: Transaction, why: Message): void {
  for (const task of tx.rows("tasks", ({ endedAtMs, action }) => endedAtMs === null && !(action in CONTINUED))) {
    const vm = tx.get("vms", task.object.id);
    if (vm?.instance === undefined) continue;
    abandonTask(tx, task, why);
    if (isStopTask(task)) withdrawStop(tx, vm, why);
  }
}

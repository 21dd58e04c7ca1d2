/** What the end of a VM's claim means for its tasks. The claim may end by an answer, a report or a proof. */
import { type StoredError, CHANGE_FAILED } from "../../model/task/task.ts";
import { CLOUD_TASKS } from "../../model/task/cloud-tasks.ts";
import { isStartTask, findPlaceJob } from "../../model/task/flow.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";
import { updateTask, enqueue } from "./queue.ts";

/**
 * @param after the VM without its claim
 * @param cause of the start that follows, if the VM shall run again
 */
export function onClaimEnded(tx: Transaction, after: Vm, why: Message, cause: Message): void {
  const again = after.state === "pending" || after.state === "recovering";
  const error: StoredError = { code: "lost", message: why, hint: "" };
  for (const task of tx.listOpenTasks(after.id)) {
    if (isStartTask(task) && findPlaceJob(task)?.state === "waiting") continue;
    // They go to the VM's cloud, with or without a claim.
    if (task.action in CLOUD_TASKS) continue;
    updateTask(tx, task, { kind: "claim-ended", again, error });
  }
  // The scheduler goes by the VM's state (controllers/placement/controller.ts). The task records the start, and holds its later jobs.
  if (again && !tx.listOpenTasks(after.id).some(isStartTask))
    enqueue(tx, { action: after.state === "recovering" ? "recover" : "deploy", vm: after, cause });
}

/** Fails the start that has tried a new definition, although the VM starts again. That start may have ended in this command already. */
export function failTrial(tx: Transaction, { id, definition }: Vm, why: Message): void {
  const error: StoredError = { code: CHANGE_FAILED, message: why, hint: msg("change-pending-again", { vm: definition.name }) };
  for (const task of tx.listOpenTasks(id).filter(isStartTask))
    updateTask(
      tx,
      task,
      findPlaceJob(task)?.state === "waiting" ? { kind: "abandoned", error } : { kind: "claim-ended", again: false, error },
    );
  for (const task of tx.writtenRows("tasks"))
    if (task.object.id === id && isStartTask(task) && task.state === "failed") tx.put("tasks", task.id, { ...task, error });
}

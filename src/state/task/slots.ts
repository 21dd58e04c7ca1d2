/**
 * Takes slots away from jobs whose results may never come. The jobs themselves keep waiting, because their outcome is unknown. Nothing here depends
 * on the kind of job or slot, so a new kind cannot block others either. A cancellation frees a task's slots in the reducer.
 */
import { isResponsive, type Node } from "../../model/node/node.ts";
import { isOwnSlot } from "../../model/task/limits.ts";
import { isNodeLost } from "../node/transitions.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { withoutSlots } from "./reduce.ts";
import { isCopyingImage, needsImageCopy } from "../../model/task/awaited-image.ts";
import type { Task } from "../../model/task/task.ts";

/** A node without a guardian may never be fenced, so the slots that other nodes wait for are freed as soon as it stops responding. */
export function releaseNodeSlots(tx: Transaction, { key: nodeId, after: node }: Change<Node>): void {
  if (node !== undefined && isResponsive(node)) return;
  const mayReturn = node !== undefined && !isNodeLost(node);
  for (const task of tx.find("tasks", "byNode", nodeId)) {
    const released = withoutSlots(task, (job, slot) => job.nodeId === nodeId && !(mayReturn && isOwnSlot(slot, nodeId)));
    if (released !== task) tx.put("tasks", task.id, released);
  }
}

/** The first starts that need an image are sent before its copy is. They keep waiting on their node, which reports it if the copy fails. */
export function releaseImageWaiters(tx: Transaction, copy: Task, before: Task): void {
  if (!isCopyingImage(copy) || isCopyingImage(before)) return;
  for (const task of tx.find("tasks", "byNode", copy.targetNodeId ?? "")) {
    const released = withoutSlots(task, (job) => needsImageCopy(tx.state, task, job, copy));
    if (released !== task) tx.put("tasks", task.id, released);
  }
}

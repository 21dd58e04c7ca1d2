/** Work that is under way must not depend on something that is going away. */
import { findBlockingTask } from "../../src/model/task/conflicts.ts";
import { isStartTask } from "../../src/model/task/flow.ts";
import { isResponsive } from "../../src/model/node/node.ts";
import { isDispatched, type ResourceUse, type TaskAction } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import type { Watcher } from "./state.ts";

type Fail = (violation: string) => void;

/** An image can be deleted only once no VM needs it, so no start has a reason to wait for that. */
function watchDeletedImages(view: View, fail: Fail): Watcher {
  const isDeleted = (image: string): boolean => [...view.volumes.values()].every((one) => one.image !== image || one.state === "deleting");
  return () =>
    ({ changes }) => {
      for (const { table, row } of changes) {
        if (table !== "tasks" || row === null || !isStartTask(row)) continue;
        const image = view.volumes.get(findBlockingTask(view, row)?.object.id ?? "")?.image;
        if (image !== undefined && isDeleted(image)) fail(`start: ${row.object.name} waits for the deletion of image ${image}`);
      }
    };
}

/** These leave the volumes that exist as they are. */
const READERS: readonly TaskAction[] = ["import-volume", "export-image", "copy-image", "snapshot", "clone", "backup", "check-disks"];

/** A failover waits for no task that only reads, neither directly nor behind another task. */
function watchFailovers(view: View, fail: Fail): Watcher {
  return () => () => {
    for (const task of view.tasks.values()) {
      if (task.endedAtMs !== null || task.action !== "recover") continue;
      for (let other = findBlockingTask(view, task); other !== undefined; other = findBlockingTask(view, other))
        if (READERS.includes(other.action)) fail(`start: the failover of ${task.object.name} waits for ${other.action}`);
    }
  };
}

/** When its node is fenced, a task lets go of whatever another task could be waiting for. */
function watchFencedReaders(view: View, fail: Fail): Watcher {
  return () => () => {
    for (const task of view.tasks.values()) {
      const isAwaited = ({ kind, id, access }: ResourceUse): boolean =>
        kind === "vm" || access === "exclusive" || (kind === "volume" && id !== task.object.id && !isStartTask(task));
      if (task.endedAtMs !== null || task.uses?.some(isAwaited) !== true) continue;
      const node = task.jobs.flatMap((job) => (isDispatched(job) ? (view.nodes.get(job.nodeId ?? "") ?? []) : [])).at(0);
      if (node?.state !== "fenced") continue;
      const holdsOnlyCopies = task.uses.filter(isAwaited).every(({ id }) => view.volumes.get(id)?.role.kind === "copy");
      if (!isExcused("copy of a migration from a fenced node", task.action === "migrate" && holdsOnlyCopies))
        fail(`start: ${task.action} on the fenced node ${node.name} blocks other tasks`);
    }
  };
}

/** A node that leaves in good order has no VM's disk on its way to it. */
function watchLeavingNodes(view: View, fail: Fail): Watcher {
  return () => () => {
    for (const node of view.nodes.values()) {
      if (node.removing === undefined || !isResponsive(node) || node.stateWhy?.code !== "removal-requested") continue;
      const arriving = [...view.volumes.values()].find(
        ({ nodeId, state, role }) => nodeId === node.id && state === "making" && role.kind === "copy",
      );
      if (arriving !== undefined) fail(`removal: ${arriving.file} is being copied to ${node.name}, which is leaving`);
    }
  };
}

export const WAIT_INVARIANTS = [watchDeletedImages, watchFailovers, watchFencedReaders, watchLeavingNodes];

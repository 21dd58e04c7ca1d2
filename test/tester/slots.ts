/** What tasks may wait for, and which slots they may hold meanwhile. */
import type { Job, Task } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import type { Watcher } from "./state.ts";
import { hasPool } from "../../src/model/node/choose.ts";
import { findLocalPool } from "../../src/model/placement/constraints.ts";
import { isLocalPool } from "../../src/model/volume/disk-transfer.ts";
import { findSilentNode } from "../../src/model/task/progress.ts";
import type { Node } from "../../src/model/node/node.ts";

/** No slot outlives its holder's fence, removal or cancellation. */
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

/** No backup takes a slot only to wait there for its VM's migration. */
export function watchWaitingSlots(view: View, fail: (violation: string) => void): Watcher {
  const listHolders = (): Task[] => listUnfinished(view).filter(({ action, jobs }) => action === "backup" && jobs[0]!.slot !== null);
  return () => {
    const earlier = new Set(listHolders().map(({ id }) => id));
    return () => {
      for (const { id, object } of listHolders())
        if (!earlier.has(id) && view.vms.get(object.id)?.migration !== undefined)
          fail(`slot: task ${id} took one although its VM is migrating`);
    };
  };
}

/** No task that reads a stopped VM waits for a silent node, if all of its data is shared and another node reaches everything. */
export function watchWorkers(view: View, fail: (violation: string) => void): Watcher {
  const reachesAll = (node: Node): boolean =>
    node.state === "ready" &&
    node.witness !== true &&
    [...view.pools.values()].every(({ id, shared }) => !shared || hasPool(node, id)) &&
    (node.info?.backupStores ?? []).every(({ problem }) => problem === "");
  const isPortable = ({ action, object, copy, targetPool }: Task): boolean => {
    const vm = view.vms.get(object.id);
    if (vm?.state !== "stopped" || vm.migration !== undefined || vm.hardware !== undefined || vm.instance !== undefined) return false;
    const written = [targetPool, ...(copy?.disks ?? []).map(({ volumeId }) => view.volumes.get(volumeId)?.pool)];
    const isShared = findLocalPool(view, vm.definition) === null && written.every((pool) => pool === undefined || !isLocalPool(view, pool));
    return isShared && (["backup", "check-disks", "move-disks"].includes(action) || copy?.origin.kind === "vm");
  };
  return () => () => {
    for (const task of listUnfinished(view).filter(isPortable)) {
      const silent = findSilentNode(view, task);
      const other = silent && [...view.nodes.values()].find(reachesAll);
      if (other !== undefined)
        fail(`stuck: task ${task.id} (${task.action}) waits for ${silent!.name}, although ${other.name} could do it`);
    }
  };
}

function listUnfinished({ tasks, tasksByObject }: View): Task[] {
  return [...tasksByObject.values()].flat().map((id) => tasks.get(id)!);
}

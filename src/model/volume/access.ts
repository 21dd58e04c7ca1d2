/** Which node may read a volume that is stored on another. A node that is compromised must not get every disk in the cluster. Pure. */
import type { Job, Task } from "../task/task.ts";
import type { JobParams } from "../task/worker-jobs.ts";
import type { View } from "../view.ts";
import { diskVolumeId, type Volume } from "./volume.ts";

/** True while the node is running a job that copies from the volume. */
export function mayReadVolume(view: Pick<View, "tasks" | "tasksByNode" | "vms" | "volumes">, nodeId: string, volume: Volume): boolean {
  const readsVolume = ({ action, object, uses = [] }: Task): boolean =>
    uses.some(({ kind, id, access }) => kind === "volume" && id === volume.id && access === "shared") ||
    (action === "copy-image" && volume.image !== undefined && view.volumes.get(object.id)?.image === volume.image);
  const savesVolume = ({ object }: Task, { name, params }: Job): boolean => {
    if (name !== "save-disk" || volume.vmId !== object.id) return false;
    const disk = view.vms.get(object.id)?.definition.disks.find(({ target }) => target === (params as JobParams<"save-disk">).target);
    return disk !== undefined && volume.id === diskVolumeId(object.id, disk);
  };
  const tasks = [...(view.tasksByNode.get(nodeId) ?? [])].flatMap((id) => view.tasks.get(id) ?? []);
  return tasks.some((task) =>
    task.jobs.some((job) => job.state === "sent" && job.nodeId === nodeId && (readsVolume(task) || savesVolume(task, job))),
  );
}

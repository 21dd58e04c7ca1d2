/** A start whose image is being copied to its node could only wait there, so it takes no slot until that copy has ended. Pure. */
import type { View } from "../view.ts";
import { needsSource, volumeReference } from "../volume/volume.ts";
import { isDispatched, type Job, type Task } from "./task.ts";

export function isCopyingImage(task: Task | undefined): boolean {
  return task?.action === "copy-image" && task.jobs.some(isDispatched);
}

/** True if this task copies an image that the job needs. */
export function needsImageCopy(view: View, { object }: Task, { name }: Job, copy: Task): boolean {
  const vm = view.vms.get(object.id);
  const image = view.volumes.get(copy.object.id);
  if (name !== "configure" || image === undefined || vm?.claim?.nodeId !== image.nodeId) return false;
  return vm.definition.disks.some((disk) => disk.source === volumeReference(image) && needsSource(view, vm, disk));
}

export function findAwaitedImageCopy(view: View, task: Task, job: Job): Task | undefined {
  const nodeId = job.name === "configure" && job.state === "waiting" ? view.vms.get(task.object.id)?.claim?.nodeId : undefined;
  const running = [...(view.tasksByNode.get(nodeId ?? "") ?? [])].flatMap((id) => view.tasks.get(id) ?? []).filter(isCopyingImage);
  return running.filter((copy) => needsImageCopy(view, task, job, copy)).toSorted((a, b) => a.number - b.number)[0];
}

/** Starts the export of an image to a cloud, and records the machine image that it has become. */
import { notFound, precondition } from "../../base/errors.ts";
import { CLOUD_TRAITS, listTransferTasks } from "../../model/cloud/cloud.ts";
import { listNodes } from "../../model/node/choose.ts";
import { groupImageCopies } from "../../model/image/image.ts";
import { listNodesWithPool } from "../../model/volume/volume.ts";
import type { Task } from "../../model/task/task.ts";
import { getJobResult, type JobParams } from "../../model/task/worker-jobs.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { listVolumeUses } from "../volume/uses.ts";
import { listOwners } from "../../model/volume/owners.ts";
import { getVolumePool } from "../volume/volumes.ts";
import { enqueue } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";

export function exportImage(tx: Transaction, { name, ifId, cloudId }: Command<"image.export">): CommandResult {
  const cloud = tx.get("clouds", cloudId);
  if (cloud === undefined) throw notFound("cloud", cloudId);
  if (!CLOUD_TRAITS[cloud.driver].images) {
    const hint = "import the image there with `roost image import`";
    throw precondition("cloud-without-images", `cloud ${cloud.name} does not accept images`, hint);
  }
  const copies = (groupImageCopies(tx.state).get(name) ?? []).filter(({ state }) => state === "ready");
  if (ifId !== undefined && copies.some(({ imageId }) => imageId !== ifId)) throw notFound("image", ifId);
  // The cloud's images are known by name, and another tenant could take that name once the image is deleted.
  if (copies.flatMap((copy) => listOwners(copy, listVolumeUses(tx, copy))).some((vdc) => vdc !== DEFAULT_VDC))
    throw precondition("image-private", `image ${name} is private, but a cloud's images are shared by all vdcs`);
  const running = listTransferTasks(tx.state, cloudId).find(({ object }) => copies.some(({ id }) => id === object.id));
  if (running !== undefined) return { taskIds: [running.id] };
  const voters = listNodes(tx.rows("nodes"), { state: "responsive", role: "host", where: ({ role }) => role === "voter" });
  // A local copy can be read over the network, but a voter that has its own is faster.
  const choices = copies.flatMap((volume) => {
    const ids = volume.nodeId === null ? listNodesWithPool(voters, getVolumePool(tx, volume)) : voters.map(({ id }) => id);
    return ids.map((nodeId) => ({ volume, nodeId }));
  });
  const choice = choices.find(({ volume, nodeId }) => volume.nodeId === nodeId) ?? choices[0];
  if (choice === undefined) {
    const hint = `check its state with \`roost image show ${name}\``;
    throw precondition("image-unreachable", `no voter can read a complete copy of image ${name}`, hint);
  }
  const { volume, nodeId: targetNodeId } = choice;
  const uses = [{ kind: "volume", id: volume.id, access: "shared" }] as const;
  return { taskIds: [enqueue(tx, { action: "export-image", volume, cause: msg("asked"), targetNodeId, uses, params: { cloudId } }).id] };
}

export function onExportEnded(tx: Transaction, task: Task): void {
  const cloud = tx.get("clouds", (task.jobs[0]!.params as JobParams<"export-image">).cloudId);
  const name = tx.get("volumes", task.object.id)?.image;
  const { imageId } = getJobResult(task, "export-image");
  if (task.state !== "done" || imageId === undefined || cloud === undefined || name === undefined) return;
  tx.put("clouds", cloud.id, { ...cloud, images: { ...cloud.images, [name]: imageId }, revision: tx.index });
}

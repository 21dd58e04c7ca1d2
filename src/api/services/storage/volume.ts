/** Volumes: copy images into pools, list and delete them. */
import { invalid } from "../../../base/errors.ts";
import type { ServiceMethods } from "../../../base/rpc/rpc.ts";
import type { Volume as VolumeMessage } from "../../../gen/roost/v1/volume.ts";
import { isGeneratedFileName } from "../../../model/storage/volume-names.ts";
import { volumeName, volumeNodeId, formatSource, listVolumeUsers, type Volume } from "../../../model/storage/volume.ts";
import type { View } from "../../../model/view.ts";
import { checkVolumeName, parseVolumeReference } from "../../../storage/names.ts";
import { type CallContext, findCachedResult, propose, readState } from "../../context.ts";
import { nodeName } from "../../messages/convert.ts";
import { findNode, findVolume, listVolumes, paginateByKey } from "../../lookup.ts";
import { parseVolumeSource } from "./volume-source.ts";

function toVolume(view: View, volume: Volume): VolumeMessage {
  const { id, pool, file, sizeBytes, format, vdc, vmId, inPlace = false, removed, state, source, createdAtMs } = volume;
  const usedBy = listVolumeUsers(view, volume).map((vm) => vm.definition.name);
  const name = volumeName(volume);
  return {
    id,
    name,
    pool,
    file,
    node: nodeName(view, volumeNodeId(view, volume)),
    sizeBytes: sizeBytes ?? 0,
    format: format ?? "",
    vdc,
    state: state === "ready" && (removed !== undefined || view.trash.has(vmId ?? "")) ? "trash" : state,
    usedBy,
    source: formatSource(source),
    createdAtMs,
    vm: vmId === null ? (removed?.vm ?? "") : ((view.vms.get(vmId) ?? view.trash.get(vmId)?.vm)?.definition.name ?? vmId),
    inPlace,
    standalone: volume.standalone === true,
    copyOf: volume.copyOf ?? "",
  };
}

/** Checks the name for a new volume. Throws `invalid`. */
function parseNewReference(reference: string): { pool: string; file: string } {
  const { pool, file } = parseVolumeReference(reference);
  checkVolumeName(file);
  if (isGeneratedFileName(file)) throw invalid("name", `names like ${file} are reserved for VM disks`, "choose another name");
  return { pool, file };
}

export const volumeService: ServiceMethods<"VolumeService", CallContext> = {
  async ListVolumes(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const all = listVolumes(view);
    const { rows, nextPageToken } = paginateByKey(all, (volume) => `${volumeName(volume)} ${volume.id}`, request);
    return { volumes: rows.map((volume) => toVolume(view, volume)), nextPageToken, read: info };
  },

  async GetVolume(request, context) {
    const { view, info } = await readState(context, request.consistency);
    return { volume: toVolume(view, findVolume(view, request.volume)), read: info };
  },

  async ImportVolume({ name, path, node, checksum, requestId }, context) {
    const { pool, file } = parseNewReference(name);
    const from = parseVolumeSource(context, { path, checksum });
    const nodeId = node === "" ? context.nodeId : findNode(context.store.view(), node).id;
    const volume = { id: context.newId(), pool, file, ...from };
    const { ids, taskIds } = await propose(context, { type: "volume.import", volume, nodeId }, requestId);
    const view = context.store.view();
    const row = view.volumes.get(ids?.[0] ?? "");
    return { volume: row === undefined ? null : toVolume(view, row), taskId: taskIds?.[0] ?? "" };
  },

  async DeleteVolume({ volume, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const first = findCachedResult(context, view, requestId);
    if (first !== null) return { taskId: first.taskIds?.[0] ?? "" };
    const { id } = findVolume(view, volume, "destroy");
    const { taskIds } = await propose(context, { type: "volume.delete", volumeId: id }, requestId);
    return { taskId: taskIds?.[0] ?? "" };
  },
};

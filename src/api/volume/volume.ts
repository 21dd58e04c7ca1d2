/** Volumes: the disks of VMs, and those that belong to no VM. */
import { parseChoice } from "../../base/text/option-values.ts";
import { DEFAULT_REPLICAS, hasPolicies, toStoragePolicy } from "../../model/pool/storage-policy.ts";
import { invalid } from "../../base/errors.ts";
import type { Volume as VolumeMessage } from "../../gen/roost/v1/volume.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { requirePreferredPool } from "../../model/pool/pool.ts";
import { VOLUME_ACTIONS } from "../../model/volume/actions.ts";
import { isGeneratedFileName, isLunFileName } from "../../model/volume/names.ts";
import {
  isPartlyThin,
  describeSource,
  diskVolumeId,
  findOwnerId,
  type Volume,
  volumeName,
  volumeNodeId,
} from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import { checkVolumeName, parseVolumeReference } from "../../storage/names.ts";
import { serveActions } from "../actions.ts";
import { type ApiHandlers, type CallContext, proposeOnce, serveRead } from "../context.ts";
import { findNode, findVm, findVolume, listVolumes, paginateSorted, type Purpose, sortByKey, type SortedRows } from "../lookup.ts";
import { requireSpaceToGrow } from "./growth.ts";
import { chooseSourceNode, parseVolumeSource } from "./source.ts";
import { estimateExpiryMs } from "../../model/retention/trash.ts";
import { formatText } from "../../model/messages/format.ts";
import { buildPage, shareWithLaterPages } from "../pages.ts";
import { nodeName } from "../../model/node/name.ts";
import { listVolumeUsers } from "../../model/volume/users.ts";
import { pick } from "../../base/pick.ts";
import { warnTinySize } from "../../base/units.ts";
import { addUsedBytes, listOwnVolume } from "./space.ts";
import { withCallerVdc } from "../auth/vdc-scope.ts";

export function toVolume(view: View, volume: Volume): VolumeMessage {
  const { id, pool, file, sizeBytes, format, vdc, vmId, role, removed, state, source, createdAtMs } = volume;
  const usedBy = listVolumeUsers(view, volume).map((vm) => vm.definition.name);
  const deletedAtMs = (removed ?? view.trash.get(vmId ?? ""))?.atMs;
  return {
    id,
    name: volumeName(volume),
    pool,
    file,
    node: nodeName(view, volumeNodeId(view, volume)),
    sizeBytes: sizeBytes ?? 0,
    format: format ?? "",
    vdc,
    state: state === "ready" && deletedAtMs !== undefined ? "trash" : state,
    usedBy,
    source: formatText(describeSource(source)),
    createdAtMs,
    capturedAtMs: volume.capturedAtMs ?? 0,
    vm: vmId === null ? (removed?.vm ?? "") : ((view.vms.get(vmId) ?? view.trash.get(vmId)?.vm)?.definition.name ?? vmId),
    inPlace: role.kind === "in-place",
    standalone: role.kind === "standalone",
    copyOf: findOwnerId(volume, "copy") ?? "",
    ...(hasPolicies(view, pool) && { policy: { replicas: DEFAULT_REPLICAS, ...volume.policy } }),
    partlyThin: isPartlyThin(volume),
    ...describeAttachment(view, volume),
    expiresAtMs: estimateExpiryMs(view, removed === undefined ? { kind: "vm", id: vmId ?? "" } : { kind: "volume", id }),
  };
}

function describeAttachment(view: View, { id, vmId }: Volume): Pick<VolumeMessage, "target" | "attachment"> {
  const vm = view.vms.get(vmId ?? "") ?? view.trash.get(vmId ?? "")?.vm;
  if (vm === undefined) return {};
  const findDisk = ({ disks }: Pick<VmDefinition, "disks">) => disks.find((disk) => diskVolumeId(vm.id, disk) === id);
  const current = findDisk(vm.definition);
  const wanted = findDisk(vm.nextDefinition ?? vm.definition);
  if (wanted === undefined) return { target: (current ?? findDisk(vm.plugging ?? vm.definition))?.target ?? "", attachment: "detaching" };
  const attachment = current === undefined ? "attaching" : current.sizeBytes === wanted.sizeBytes ? "attached" : "resizing";
  return { target: wanted.target, attachment };
}

/** Checks the name for a new volume. Throws `invalid`. */
function parseNewReference(reference: string): { pool: string; file: string } {
  const { pool, file } = parseVolumeReference(reference);
  checkVolumeName(file);
  if (isGeneratedFileName(file.replace(/\.sync[01]$/, "")) || isLunFileName(file))
    throw invalid("name", `names like ${file} are reserved for VM disks`, "choose another name");
  return { pool, file };
}

/** Returns the volume as it is after the command. */
async function changeVolume(
  context: CallContext,
  requestId: string,
  toCommand: (view: View) => Command | Promise<Command>,
): Promise<{ volume: VolumeMessage | null; taskId: string }> {
  const { id, taskId } = await proposeOnce(context, requestId, toCommand);
  const after = context.store.view();
  const row = after.volumes.get(id);
  return { volume: row === undefined ? null : toVolume(after, row), taskId };
}

/** A VM in the request decides between volumes of several vdcs that have the same name. */
function actOnVolume(
  context: CallContext,
  { volume, vm, requestId }: { volume: string; vm?: string; requestId: string },
  toCommand: (volume: Volume, view: View) => Command,
  purpose: Purpose,
): ReturnType<typeof changeVolume> {
  return changeVolume(context, requestId, async (view) => {
    const vdc = vm === undefined ? undefined : getVdcName(findVm(view, vm).definition);
    const row = findVolume(view, volume, purpose, vdc);
    const command = toCommand(row, view);
    if (command.type === "volume.resize") await requireSpaceToGrow(context, view, row, command.sizeBytes);
    return command;
  });
}

export const volumeService: ApiHandlers<"VolumeService"> = {
  ListVolumes: serveRead(async (view, request, context) => {
    // With the revision, so that no page is older than its read.
    const list = { query: `ListVolumes ${view.index}`, pageToken: request.pageToken };
    const sort = async (): Promise<SortedRows<Volume>> => sortByKey(listVolumes(view), (volume) => `${volumeName(volume)} ${volume.id}`);
    const page = paginateSorted(await shareWithLaterPages(context, list, sort), request);
    const { messages, nextPageToken } = await buildPage(context, page, (volume) => toVolume(view, volume));
    return { volumes: await addUsedBytes(context, view, messages, listOwnVolume), nextPageToken };
  }),

  GetVolume: serveRead(async (view, request, context) => {
    const [volume] = await addUsedBytes(context, view, [toVolume(view, findVolume(view, request.volume))], listOwnVolume);
    return { volume };
  }),

  async CreateVolume(request, context) {
    const { name, sizeBytes, pool: poolName, node, format, vdc, policy, requestId } = withCallerVdc(request, context.identity);
    const response = await changeVolume(context, requestId, (view) => {
      if (name.includes("/"))
        throw invalid("name", "cannot contain a slash", "choose the pool with `--pool`, or use `roost volume import`");
      const pool = poolName || requirePreferredPool(view, vdc);
      const nodeId = node === "" ? null : findNode(view, node).id;
      const fields = { id: context.newId(), name, vdc: vdc || DEFAULT_VDC, pool, nodeId, sizeBytes: Math.max(0, sizeBytes) };
      return { type: "volume.create", ...fields, ...toStoragePolicy(policy), format: parseChoice("format", format, ["qcow2", "raw"]) };
    });
    return { ...response, warnings: warnTinySize("the size of the volume", sizeBytes) };
  },

  ImportVolume: ({ name, path, node, checksum, requestId }, context) =>
    changeVolume(context, requestId, (view) => {
      const volume = { id: context.newId(), ...parseNewReference(name), ...parseVolumeSource(context, { path, checksum }) };
      return {
        type: "volume.import",
        volume,
        nodeId: chooseSourceNode(view, path, node === "" ? context.nodeId : findNode(view, node).id),
      };
    }),

  CloneVolume: ({ volume, name, pool, node, policy, requestId }, context) =>
    changeVolume(context, requestId, (view) => ({
      type: "volume.clone",
      volumeId: findVolume(view, volume).id,
      name,
      ...(pool !== "" && { pool }),
      ...(policy !== null && { policy: toStoragePolicy(policy).policy ?? {} }),
      ...(node !== "" && { nodeId: findNode(view, node).id }),
    })),

  ...serveActions(VOLUME_ACTIONS, actOnVolume),

  async UndeleteVolume({ volume: text, name, requestId }, context) {
    const { volume } = await changeVolume(context, requestId, (view) => {
      // Another volume may have taken the name since.
      const trashed = new Map([...view.volumes].filter(([, { removed }]) => removed !== undefined));
      const hasName = [...trashed.values()].some((row) => row.name === text);
      const { id: volumeId } = findVolume(hasName ? { ...pick(view, ["vms", "trash", "nodes"]), volumes: trashed } : view, text);
      return { type: "volume.undelete", volumeId, ...(name !== "" && { name }) };
    });
    return { volume };
  },
};

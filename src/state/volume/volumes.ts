/** Appliers for importing and deleting volumes that belong to no VM. */
import { alreadyExists, invalid, notFound, precondition } from "../../base/errors.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { groupImageCopies, requireImageNameFree } from "../../model/image/image.ts";
import {
  describeSource,
  findOwnerId,
  holdsName,
  listNodesWithPool,
  parseCaptureSource,
  type Volume,
  volumeName,
  volumeNodeId,
  volumeReference,
} from "../../model/volume/volume.ts";
import type { ResourceUse } from "../../model/task/task.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { updateTask, enqueue } from "../task/queue.ts";
import { isNameTaken } from "./names.ts";
import type { Transaction } from "../transaction.ts";
import { requireNameAvailable, takeName } from "./foreign-files.ts";
import { requireUnused, requireUsesCompatible } from "./uses.ts";
import { getSourceId } from "../../model/volume/sources.ts";
import { describeSnapshot } from "../../model/snapshot/snapshot.ts";
import { conversionQueue } from "../../model/task/limits.ts";
import { findCopyTask, findTaskUsing, startDeletion } from "../task/volumes.ts";
import { admitToSelfTest } from "../self-test/self-test.ts";
import { isCutOffFromDisks } from "../replica/lost-source.ts";
import { type Node } from "../../model/node/node.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { listWriterUses } from "./copy-sources.ts";

export function importFile(tx: Transaction, { volume, nodeId }: Command<"volume.import">): CommandResult {
  admitToSelfTest(tx, volume.image ?? "");
  const reference = volumeReference(volume);
  const pool = getVolumePool(tx, volume);
  const node = tx.requireNode(nodeId);
  requireImportNode(node, pool);
  if (volume.image !== undefined) requireImageNameFree(tx.state, volume.image);
  const from = parseCaptureSource(volume.source);
  const { uses = [], ...captured } = from === null ? { sizeBytes: null } : prepareCapture(tx, from.reference, nodeId);
  if (tx.get("volumes", volume.id) !== undefined) throw alreadyExists("volume", reference);
  const origin = { role: { kind: "imported" }, ...(volume.vdc === DEFAULT_VDC && { isPublic: true as const }) } as const;
  const row = {
    ...volume,
    ...(volume.image !== undefined && { imageId: volume.id }),
    ...origin,
    ...captured,
    nodeId: pool.shared ? null : nodeId,
  };
  requireNameAvailable(tx, row);
  return startVolumeTask(
    tx,
    "import-volume",
    takeName(tx, row),
    nodeId,
    msg("copy-of-source", { source: describeSource(volume.source), node: node.name }),
    { uses, ...(mayConvert(volume.source) && { connection: conversionQueue(pool, nodeId) }) },
  );
}

/** @throws RoostError `precondition` unless the node is ready and reaches the pool */
export function requireImportNode(node: Node, pool: Pool): void {
  if (listNodesWithPool([node], pool).length > 0) return;
  const hint = "check `roost pool list` and `roost node list` for the cause";
  throw precondition("pool-unreachable", `node ${node.name} cannot reach pool ${pool.name}`, hint);
}

/** A long download of an ordinary image must not hold up the pool's conversions. */
function mayConvert(source: string): boolean {
  return parseCaptureSource(source) === null && !/\.(qcow2|raw|img|iso)$/.test(source);
}

/**
 * Checks that nothing can write to a volume that is about to be copied on this node.
 * @returns its size, which counts toward quotas immediately, and the uses that keep its VMs from starting or being deleted during the copy
 */
function prepareCapture(
  tx: Transaction,
  reference: string,
  nodeId: string,
): Pick<Volume, "sizeBytes" | "sourceId"> & { uses?: ResourceUse[] } {
  const rows = tx.state.volumes.find("byFile", reference);
  const source = rows.find((one) => volumeNodeId(tx.state, one) === nodeId) ?? rows.find((one) => volumeNodeId(tx.state, one) === null);
  if (source === undefined) throw notFound(`volume on ${tx.requireNode(nodeId).name}`, reference);
  if (!listNodesWithPool(tx.rows("nodes"), getVolumePool(tx, source)).includes(nodeId))
    throw precondition("pool-unreachable", `node ${tx.requireNode(nodeId).name} cannot reach pool ${source.pool}`);
  if (source.state !== "ready" || source.removed !== undefined || tx.state.trash.has(source.vmId ?? ""))
    throw precondition(
      "volume-not-ready",
      `volume ${reference} is ${source.state === "ready" ? "in the trash" : `not ready (${source.state})`}`,
      source.state === "planned"
        ? "start the VM once; its disks are created the first time it starts"
        : "check its state with `roost volume list`",
    );
  // It would wait for that task, and then copy the file that was replaced.
  const copy = findCopyTask(tx, source.id) ?? findCopyTask(tx, source.vmId ?? "");
  if (copy !== undefined) {
    const hint = `wait with \`roost task watch ${copy.id}\``;
    throw precondition("volume-being-replaced", `the content of volume ${volumeName(source)} is being replaced`, hint);
  }
  const uses: ResourceUse[] = [{ kind: "volume", id: source.id, access: "exclusive" }, ...listWriterUses(tx, source)];
  return { sizeBytes: source.sizeBytes, sourceId: getSourceId(source), uses };
}

/** Throws unless a volume of this vdc can take the name. */
export function requireVolumeNameFree(tx: Transaction, vdc: string, name: string, hint = "choose another name"): void {
  if (!isValidName(name)) throw invalid("name", `expected ${NAME_RULE}`);
  if (isNameTaken(tx, vdc, name)) throw alreadyExists("volume", name, hint);
}

/** The row of a volume that leaves the trash because a VM uses it. It loses its name if another volume has taken that since. */
export function takeFromTrash(tx: Transaction, volume: Volume): Volume {
  const { removed, name, ...rest } = volume;
  const row = { ...rest, sizeBytes: rest.sizeBytes ?? removed?.uncountedBytes ?? null };
  return name === undefined || (!holdsName(volume) && isNameTaken(tx, row.vdc, name)) ? row : { ...row, name };
}

export function copyImage(tx: Transaction, { volumeId, name, nodeId }: Command<"image.copy">): CommandResult {
  const copies = groupImageCopies(tx.state).get(name) ?? [];
  const from = copies.find(({ state, nodeId: place }) => state === "ready" && place !== null);
  if (from === undefined) throw precondition("no-local-image", `no node has image ${name} in a local pool`);
  const there = copies.find((volume) => volume.nodeId === nodeId);
  if (there !== undefined) return { ids: [there.id] };
  // A copy from before a disk was saved to the image has the same file name, and must be deleted first.
  const outdated = tx.state.volumes
    .find("byFile", volumeReference(from))
    .filter((row) => row.nodeId === nodeId && row.state === "deleting");
  const result = startVolumeTask(
    tx,
    "copy-image",
    { ...from, id: volumeId, groupId: getSourceId(from), nodeId, sizeBytes: null, copy: true },
    nodeId,
    msg("copy-of-image", { image: name, node: tx.requireNode(nodeId).name }),
    { uses: [from, ...outdated].map(({ id }) => ({ kind: "volume", id, access: "shared" })) },
  );
  // The leader's commands pass no check at their end.
  requireUsesCompatible(tx);
  return result;
}

/** Creates the row of a new volume, and the task that fills it. */
export function startVolumeTask(
  tx: Transaction,
  action: "import-volume" | "copy-image",
  volume: Omit<Volume, "format" | "vmId" | "state" | "createdAtMs" | "revision">,
  nodeId: string,
  cause: Message,
  needs: { uses?: readonly ResourceUse[]; connection?: string } = {},
): CommandResult {
  const row: Volume = {
    ...volume,
    format: null,
    vmId: null,
    state: "making",
    createdAtMs: tx.atMs,
    revision: tx.index,
  };
  tx.put("volumes", row.id, row);
  const task = enqueue(tx, { action, volume: row, cause, targetNodeId: nodeId, ...needs });
  return { ids: [row.id], taskIds: [task.id] };
}

export function remove(tx: Transaction, { volumeId, ifInTrash = false }: Command<"volume.delete">): CommandResult {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined) throw notFound("volume", volumeId);
  if (ifInTrash && volume.removed === undefined) throw precondition("not-in-trash", `${describeVolume(volume)} is not in the trash`);
  return removeVolume(tx, volume);
}

export function removeImage(tx: Transaction, { name, ifId }: Command<"image.delete">): CommandResult {
  const copies = groupImageCopies(tx.state).get(name) ?? [];
  if (copies.length === 0 || (ifId !== undefined && ifId !== copies[0]!.imageId))
    throw notFound("image", name, "list images with `roost image list`");
  const results = copies.map((volume) => removeVolume(tx, volume));
  return { ids: results.flatMap(({ ids = [] }) => ids), taskIds: results.flatMap(({ taskIds = [] }) => taskIds) };
}

/** Throws unless the volume is complete and unused. */
export function requireDeletable(tx: Transaction, volume: Volume): void {
  const what = describeVolume(volume);
  if (volume.role.kind === "snapshot") {
    const hint = "use `roost snapshot delete` or `roost template delete`";
    throw precondition("volume-of-snapshot", `${what} belongs to a snapshot or template`, hint);
  }
  if (volume.vmId !== null) {
    const trashed = tx.get("trash", volume.vmId)?.vm.definition.name;
    if (trashed !== undefined) {
      const hint = `delete it permanently with \`roost trash delete ${trashed}\``;
      throw precondition("trashed-with-vm", `${what} is in the trash with VM ${trashed}`, hint);
    }
    const name = tx.get("vms", volume.vmId)?.definition.name ?? volume.vmId;
    const hint =
      volume.role.kind === "standalone"
        ? `first detach it with \`roost volume detach ${volume.name ?? volume.id}\``
        : `delete it together with the VM by running \`roost vm delete ${name}\``;
    throw precondition("volume-attached", `${what} is a disk of VM ${name}`, hint);
  }
  if (volume.state === "making") {
    const task = findCopyTask(tx, volume.id) ?? tx.listOpenTasks(volume.id)[0] ?? findTaskUsing(tx, volume);
    const hint = `to cancel its creation and discard the partial data, run \`roost task cancel ${task?.id ?? ""}\``;
    throw precondition("volume-not-ready", `${what} is still being created`, hint);
  }
  requireUnused(tx, volume);
  if (volume.role.kind === "in-place") throw precondition("unmanaged-volume", `${what} is a file that roost does not manage`);
}

export function removeVolume(tx: Transaction, volume: Volume): CommandResult {
  // The deletion is under way already. This is no error, because scripts repeat requests.
  if (volume.state === "deleting") return { ids: [volume.id], taskIds: tx.listOpenTasks(volume.id).map(({ id }) => id) };
  requireDeletable(tx, volume);
  const targetNodeId = volume.nodeId ?? listNodesWithPool(tx.rows("nodes"), getVolumePool(tx, volume))[0];
  if (targetNodeId === undefined)
    throw precondition("pool-unreachable", `no node can reach pool ${volume.pool}`, "check `roost pool list` for the cause");
  return { ids: [volume.id], taskIds: [startDeletion(tx, volume, targetNodeId, msg("asked")).id] };
}

/** Describes the data that exists only on this node, apart from VM disks and the trash. */
export function listOnlyCopies(tx: Transaction, nodeId: string): { volumeId: string; what: string }[] {
  const isKept = ({ state, role, nodeId: place }: Volume): boolean =>
    state === "ready" && role.kind !== "in-place" && place !== nodeId && tx.get("nodes", place ?? "")?.removing === undefined;
  const isLastCopy = (vm: Vm | undefined): boolean => vm !== undefined && isCutOffFromDisks(tx, vm, tx.get("diskReplicas", vm.id) ?? null);
  const describe = (volume: Volume): string => {
    if (volume.role.kind === "replica") return `the disk replica of VM ${tx.requireVm(volume.role.ownerId).definition.name}`;
    const snapshot = tx.get("snapshots", findOwnerId(volume, "snapshot") ?? "");
    if (snapshot !== undefined) return describeSnapshot(snapshot);
    return volume.role.kind !== "snapshot" ? describeVolume(volume) : "a deleted template that VMs have yet to copy";
  };
  // An attached volume outlives a VM in the trash.
  const isOnItsOwn = ({ vmId, role }: Volume): boolean => vmId === null || (role.kind === "standalone" && tx.state.trash.has(vmId));
  const only = tx
    .rows("volumes", (volume) => volume.nodeId === nodeId && isOnItsOwn(volume) && volume.state === "ready" && volume.removed === undefined)
    .filter(({ role }) => role.kind !== "in-place")
    .filter(({ role }) => role.kind !== "replica" || isLastCopy(tx.get("vms", role.ownerId)))
    .filter((volume) => !tx.state.volumes.find("byFile", volumeReference(volume)).some(isKept));
  return [...Map.groupBy(only, describe)].map(([what, [first]]) => ({ volumeId: first!.id, what }));
}

export function describeVolume(volume: Volume): string {
  return volume.image === undefined ? `volume ${volumeName(volume)}` : `image ${volume.image}`;
}

export function getVolumePool(tx: Transaction, { pool: name }: Pick<Volume, "pool">): Pool {
  const pool = tx.get("pools", tx.state.poolIdByName.get(name) ?? "");
  if (pool === undefined) throw notFound("pool", name, "list pools with `roost pool list`");
  return pool;
}

/** Drops a removed node's local volumes and fails the tasks that are waiting for it. */
export function forgetNodeVolumes(tx: Transaction, nodeId: string): void {
  const error = { code: "lost", message: msg("its-node-removed"), hint: "" };
  for (const volume of tx.rows("volumes")) {
    for (const task of tx.listOpenTasks(volume.id))
      if (task.targetNodeId === nodeId) updateTask(tx, task, { kind: "claim-ended", again: false, error });
    // An attached volume keeps its row, so that its disk is reported as lost and can be replaced.
    if (volume.nodeId === nodeId) tx.put("volumes", volume.id, volume.vmId === null ? null : { ...volume, nodeId: null });
  }
  // VMs in the trash are gone together with these disks.
  const isLocal = ({ pool }: Volume): boolean => tx.get("pools", tx.state.poolIdByName.get(pool) ?? "")?.shared !== true;
  for (const { vm } of tx.rows("trash", (row) => row.vm.homeNodeId === nodeId)) {
    const volumes = tx.rows("volumes", ({ vmId }) => vmId === vm.id);
    if (!volumes.every(isLocal)) continue;
    for (const { id } of volumes) tx.put("volumes", id, null);
    tx.put("trash", vm.id, null);
  }
}

/** `save`: a disk is copied to a file of a pool when its VM is deleted (docs/design/hypervisors.md). Pure. */
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import type { View } from "../view.ts";
import { splitReference } from "../vm/validator.ts";
import { type DiskDefinition, listDefinitions, type Vm } from "../vm/vm.ts";
import { findPoolByName, hasFiles } from "../pool/pool.ts";
import { isReservedFileName } from "./names.ts";
import { findAttachedVolume, findVolumes, isInternalVolume, parseCaptureSource, type Volume, listVmsWithTrashed } from "./volume.ts";
import { savesOverSource } from "./sources.ts";
import { isOwnDisk } from "./own-disk.ts";
import { describeOtherVm } from "../access/vdc.ts";

/** The rows of a file: one for each copy of an image, and none for a file that roost does not manage. */
export function listFileRows(view: Pick<View, "volumes">, reference: string): Volume[] {
  return findVolumes(view, reference).filter(({ role }) => role.kind !== "in-place");
}

/**
 * Why the disk cannot be saved, or null. Only its own source may be overwritten.
 * @param nodeId the node that is about to save it; null while that is a long way off
 */
export function checkSave(view: View, vm: Vm, disk: DiskDefinition, nodeId: string | null): RoostError | null {
  const { save: reference = "", target } = disk;
  const { name } = vm.definition;
  const why = findObstacle(view, vm, disk, nodeId);
  const hint = nodeId === null ? "set `save` to a new POOL/FILE" : formatSaveHint(name, target);
  return why === null ? null : precondition("save-refused", `cannot save disk ${target} of VM ${name} to ${reference}: ${why}`, hint);
}

/**
 * The node that has the file which the disk is saved over, and so must do the saving, wherever the VM is by then. Null if any node can: the pool is
 * shared, the file is new, or it is an image, which has copies.
 */
export function findSaveNodeId(view: View, vm: Vm, disk: DiskDefinition): string | null {
  const { save: reference = "" } = disk;
  if (findPoolByName(view, splitReference(reference)?.pool ?? "")?.shared !== false) return null;
  const rows = listFileRows(view, reference);
  if (rows.some(({ image }) => image !== undefined)) return null;
  if (rows.length > 0) return (rows.find(({ nodeId }) => nodeId === vm.homeNodeId) ?? rows[0]!).nodeId;
  // A file with the same name on another node is a different file.
  return savesOverSource(disk) ? (findAttachedVolume(view, vm.id, disk)?.sourceNodeId ?? vm.homeNodeId) : null;
}

/** The files that `saver` must not overwrite, because the VM boots them, uses them in place or will save to them. */
export function listNeededFiles(vm: Vm, saver: Vm): string[] {
  return listDefinitions(vm).flatMap(({ boot, disks }) =>
    [boot?.kernel, boot?.initrd, ...disks.map((disk) => (!isOwnDisk(disk) ? disk.source : vm.id === saver.id ? null : disk.save))].filter(
      (file) => typeof file === "string",
    ),
  );
}

export function formatSaveHint(name: string, target: string): string {
  return `the VM and its disks were kept; fix the cause, or run \`roost vm set ${name} --save ${target}=POOL/FILE\` or \`--save ${target}=no\`, then delete it again`;
}

function findObstacle(view: View, vm: Vm, disk: DiskDefinition, nodeId: string | null): string | null {
  const { save: reference = "" } = disk;
  const { pool: poolName = "", file = "" } = splitReference(reference) ?? {};
  const pool = findPoolByName(view, poolName);
  if (pool === undefined) return `pool ${poolName} does not exist`;
  if (!hasFiles(pool)) return `only a directory or NFS pool can replace a file atomically, and pool ${poolName} is neither`;
  const rows = listFileRows(view, reference);
  // The job compares the file of an earlier attempt with the disk, and never overwrites it.
  const isEarlierAttempt = (row: Volume): boolean => row.lastVmId === vm.id && parseCaptureSource(row.source)?.reference === reference;
  if (!savesOverSource(disk) && !rows.every(isEarlierAttempt)) return "it already exists, and is not the disk's source";
  if (!savesOverSource(disk) && isReservedFileName(file)) return "roost reserves that name for its own files";
  if (rows.some((row) => row.vmId !== null || isInternalVolume(row) || row.removed !== undefined))
    return "it belongs to a VM or a template, or is in the trash";
  const users = listVmsWithTrashed(view).filter((other) => listNeededFiles(other, vm).includes(reference));
  if (users.length > 0)
    return `it is used in place, or saved to, by ${formatList([...new Set(users.map((user) => describeOtherVm(user, vm.definition)))].toSorted())}`;
  if (nodeId === null) return null;
  const fileNodeId = findSaveNodeId(view, vm, disk) ?? nodeId;
  if (fileNodeId !== nodeId) return `it is stored on node ${view.nodes.get(fileNodeId)?.name ?? fileNodeId}, which the VM has left`;
  const here = rows.filter((row) => (row.nodeId ?? nodeId) === nodeId);
  return here.some(({ state }) => state !== "ready") ? "it is being copied or deleted" : null;
}

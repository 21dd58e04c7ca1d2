/** The rows of a disk's second file, which exists while the disk is copied and for a while afterwards. */
import { getVdcName } from "../../model/access/vdc.ts";
import { isLocalPool, listLocalDisks } from "../../model/volume/disk-transfer.ts";
import { findNvramHost, isNvram } from "../../model/volume/nvram.ts";
import { successorFileName, vmFileName } from "../../model/volume/names.ts";
import { diskVolumeId, listNodesWithPool, type Volume, volumeReference } from "../../model/volume/volume.ts";
import type { ResourceUse, Task } from "../../model/task/task.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { DiskTransfer } from "../../model/vm/records.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { chooseFormat, findPoolByName } from "../../model/pool/pool.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { startDeletion } from "../task/volumes.ts";
import { invalid } from "../../base/errors.ts";
import { findInPlaceFile, isOwnDisk } from "../../model/volume/own-disk.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { isCanary } from "../../model/self-test/canaries.ts";
import { findDiskVolume } from "../../model/volume/expected-file.ts";
import { type Content, HAS_DATA, withContent } from "./content.ts";

/** The fields of a volume that describe its file, and not its identity or its owner. */
type VolumeFile = Pick<
  Volume,
  "pool" | "file" | "nodeId" | "format" | "sizeBytes" | "policy" | "backing" | "capturedAtMs" | "restoredFromId" | "writerVdc"
>;

/**
 * The one way in which a volume gets other data: it keeps its id, name and owner, and takes another file. No file is ever overwritten.
 * @param keeper the row that takes the previous file. Null if there is no such file, or if it has a row already.
 * @param content what the new file holds. For a copy of the present data, that is the volume itself.
 */
export function swapFile(tx: Transaction, volume: Volume, file: VolumeFile, keeper: Volume | null, content: Content): void {
  if (keeper !== null) putWithFile(tx, keeper, volume);
  putWithFile(tx, withContent(volume, content), file);
}

function putWithFile(tx: Transaction, volume: Volume, from: VolumeFile): void {
  const {
    policy: _policy,
    backing: _backing,
    capturedAtMs: _capturedAtMs,
    restoredFromId: _restoredFromId,
    isPublic: _isPublic,
    writerVdc: _writerVdc,
    ...row
  } = volume;
  const { pool, file, nodeId, format, sizeBytes, policy, backing, capturedAtMs, restoredFromId, writerVdc } = from;
  const optional = {
    ...(policy && { policy }),
    ...(backing && { backing }),
    ...(writerVdc && { writerVdc }),
    ...(restoredFromId && { restoredFromId }),
    ...(capturedAtMs !== undefined && { capturedAtMs }),
  };
  tx.put("volumes", row.id, { ...row, pool, file, nodeId, format, sizeBytes, ...optional, revision: tx.index });
}

/** The row of one of the VM's files. A file that is used in place is described as if it were the VM's own. */
export function getDiskVolume(tx: Transaction, vm: Vm, disk: DiskDefinition): Volume {
  const id = diskVolumeId(vm.id, disk);
  const row = tx.get("volumes", id);
  if (row?.vmId === vm.id) return row;
  const { pool, format } = disk;
  const inPlace = findInPlaceFile(disk);
  const { sizeBytes } = (inPlace && findDiskVolume(tx.state, vm, disk)) ?? disk;
  const file = { id, role: { kind: "disk" }, pool, file: vmFileName(vm.id, disk), nodeId: null, format, sizeBytes, source: "" } as const;
  return { ...file, ...inPlace, vdc: getVdcName(vm.definition), vmId: vm.id, state: "ready", createdAtMs: tx.atMs, revision: tx.index };
}

/** Adds the row of a disk's new file. Its name is unique, so it never collides with an old file, and it can be deleted by name. */
export function addCopy(tx: Transaction, vm: Vm, disk: DiskDefinition, pool: string, nodeId: string, counts: boolean): DiskTransfer {
  const old = getDiskVolume(tx, vm, disk);
  if (!isOwnDisk(disk) && old.sizeBytes === null && hasDiskQuota(tx, old)) {
    const reason = `the size of ${volumeReference(old)} is unknown, and vdc ${old.vdc} has a disk quota`;
    throw invalid("disks", reason, "have an admin lift the quota until the move has finished");
  }
  const { name: _name, generation: _generation, groupId: _groupId, ...shared } = old;
  const copy = { ...shared, id: newVolumeId(tx, `${old.id}-transfer`), vmId: null, lastVmId: vm.id };
  const format = chooseFormat(findPoolByName(tx.state, pool), disk.format);
  tx.put("volumes", copy.id, {
    ...copy,
    role: { kind: "copy", ownerId: old.id },
    pool,
    format,
    file: successorFileName(old.id, newVolumeId(tx, `${copy.id}-file`), format),
    nodeId: isLocalPool(tx.state, pool) ? nodeId : null,
    sizeBytes: counts ? copy.sizeBytes : null,
    source: msg("copy-of-disk", { reference: volumeReference(old), target: disk.target, vm: vm.definition.name }),
    ...(!isOwnDisk(disk) && disk.sourceId !== undefined && { sourceId: disk.sourceId }),
    state: "making",
    createdAtMs: tx.atMs,
  });
  return { target: disk.target, copyId: copy.id };
}

function hasDiskQuota(tx: Transaction, { vdc }: Volume): boolean {
  return tx.get("vdcs", vdc)?.quota.diskBytes !== undefined;
}

/**
 * Makes the copy of a file that was used in place the disk's volume. The caller stores the result.
 * @param sizeBytes as the node has found it
 */
export function takeOverCopy(tx: Transaction, vm: Vm, target: string, copy: Volume, sizeBytes: number | null): Vm {
  // A quota that refused this command would leave the guest paused.
  const counted = hasDiskQuota(tx, copy) ? copy : { ...copy, sizeBytes };
  tx.put("volumes", copy.id, {
    ...withContent(counted, HAS_DATA),
    role: { kind: "disk" },
    vmId: vm.id,
    nodeId: null,
    state: "ready",
    revision: tx.index,
  });
  const disks = vm.definition.disks.map((disk) => (disk.target === target ? { ...disk, volumeId: copy.id, sizeBytes } : disk));
  return { ...vm, definition: { ...vm.definition, disks } };
}

/** A file that the VM no longer uses in place becomes a volume of its vdc, unless it is an image or was one already. */
export function keepOriginal(tx: Transaction, vm: Vm, disk: DiskDefinition, nodeId: string | null): void {
  const found = findDiskVolume(tx.state, vm, disk);
  if (found === undefined || found.image !== undefined || (found.role.kind !== "in-place" && found.role.kind !== "imported")) return;
  const { isPublic: _isPublic, writerVdc: _writerVdc, ...row } = found;
  const owner = { role: { kind: "standalone" }, vdc: getVdcName(vm.definition), nodeId, lastVmId: vm.id } as const;
  tx.put("volumes", row.id, { ...row, ...owner, revision: tx.index });
}

/**
 * Adds the rows of the files that a migration creates on its target. They do not count toward quotas, so that no tenant can block a drain. UEFI and
 * TPM state that a live move has left behind rejoins the VM's first disk.
 */
export function addMigrationCopies(tx: Transaction, vm: Vm, nodeId: string): DiskTransfer[] {
  const first = findNvramHost(vm.definition.disks);
  return listLocalDisks(tx.state, vm).map((disk) => addCopy(tx, vm, disk, ((isNvram(disk) ? first : null) ?? disk).pool, nodeId, false));
}

export function toCopyUses(copies: readonly DiskTransfer[]): ResourceUse[] {
  return copies.map(({ copyId }) => ({ kind: "volume", id: copyId, access: "exclusive" }));
}

/** The guest is running on the copies that its live migration made, so the source's files are no longer needed. */
export function deleteMigratedFiles(tx: Transaction, { uses = [] }: Task): void {
  for (const { id } of uses) {
    const old = tx.get("volumes", id);
    if (old?.removed === undefined || old.state !== "ready") continue;
    if (mayDelete(tx.cluster(), isCanary(old) ? "test VMs" : "sources of live migrations")) discardVolume(tx, old, msg("after-migration"));
  }
}

/**
 * Deletes a file that nothing needs any more by a task of its own, so that nothing waits for an absent node. Returns nothing if only its row is
 * dropped, because the file is gone with its node or pool.
 */
export function discardVolume(tx: Transaction, volume: Volume, cause: Message, preferredNodeId: string | null = null): Task | undefined {
  const pool = tx.get("pools", tx.state.poolIdByName.get(volume.pool) ?? "");
  const nodes = tx.rows("nodes", ({ state }) => state !== "removed");
  const members = nodes.map(({ id }) => id);
  const prefer = (ids: string[]): string | undefined => ids.find((id) => id === preferredNodeId) ?? ids[0];
  const nodeId =
    pool?.shared === true ? (prefer(listNodesWithPool(nodes, pool)) ?? prefer(members)) : members.find((id) => id === volume.nodeId);
  if (pool !== undefined && nodeId !== undefined) return startDeletion(tx, volume, nodeId, cause);
  tx.put("volumes", volume.id, null);
  return undefined;
}

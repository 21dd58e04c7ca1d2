/** Appliers for `roost volume`. A change to an attached volume is a change to its VM's definition, so it is hot-plugged like any other. */
import { requireValidPolicy } from "./attachments.ts";
import { alreadyExists, invalid, notFound, precondition } from "../../base/errors.ts";
import { formatBytesExact } from "../../base/units.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import { isInternalVolume, listNodesWithPool, toDiskSize, type Volume, volumeName } from "../../model/volume/volume.ts";
import { findFreeTarget, MAX_DISK_BYTES } from "../../model/vm/validate-disks.ts";
import { checkReadonly } from "../../model/vm/validate-hardware.ts";
import { type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { requireVdc } from "../access/quotas.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { enqueue } from "../task/queue.ts";
import { isMissingBootDisk } from "../vm/boot-disk.ts";
import type { Transaction } from "../transaction.ts";
import { change } from "../vm/update.ts";
import { copyIntoVolume } from "./copy-into-volume.ts";
import { getVolumeSource, requireUsableVolume } from "./copy-sources.ts";
import { getVolumePool, remove, requireDeletable, requireVolumeNameFree } from "./volumes.ts";
import { findCopyTask } from "../task/volumes.ts";
import { chooseFormat } from "../../model/pool/pool.ts";
import { msg } from "../../model/messages/message.ts";
import { requireMerged } from "../replica/unmerged.ts";
import { swapDisk } from "./swap-disk.ts";

export function create(tx: Transaction, command: Command<"volume.create">): CommandResult {
  const { id, name, vdc, nodeId, sizeBytes, policy } = command;
  if (tx.get("volumes", id) !== undefined) throw alreadyExists("volume", id);
  requireVdc(tx, vdc);
  requireVolumeNameFree(tx, vdc, name);
  requireValidSize(sizeBytes);
  const pool = getVolumePool(tx, command);
  requireValidPolicy(tx, command);
  if (!pool.shared && nodeId === null && tx.rows("nodes", ({ state, witness }) => state !== "removed" && witness !== true).length > 1)
    throw invalid("node", `is required, because pool ${pool.name} is not shared`, "choose the node of the VM that will use the volume");
  const targetNodeId = chooseNode(tx, { pool: pool.name, nodeId });
  const format = chooseFormat(pool, command.format);
  const file = { pool: pool.name, file: newVolumeFileName(id, format), nodeId: pool.shared ? null : targetNodeId, sizeBytes, format };
  const volume: Volume = {
    id,
    name,
    ...file,
    ...(policy !== undefined && { policy }),
    vdc,
    vmId: null,
    role: { kind: "standalone" },
    state: "making",
    source: "",
    createdAtMs: tx.atMs,
    revision: tx.index,
  };
  tx.put("volumes", id, volume);
  return { ids: [id], taskIds: [enqueue(tx, { action: "create-volume", volume, cause: msg("asked"), targetNodeId }).id] };
}

export function clone(tx: Transaction, { volumeId, name, pool, nodeId, policy }: Command<"volume.clone">): CommandResult {
  const source = getVolumeSource(tx, volumeId);
  requireVolumeNameFree(tx, source.vdc, name);
  const create = { name, ...(policy !== undefined && { policy }) };
  requireValidPolicy(tx, { ...create, pool: pool ?? source.disks[0]?.pool ?? "" });
  return copyIntoVolume(tx, { action: "clone", source, into: { create }, pool, nodeId });
}

export function rename(tx: Transaction, { volumeId, name }: Command<"volume.set">): CommandResult {
  const volume = requireVolume(tx, volumeId);
  if (volume.name === name) return { ids: [volume.id] };
  requireVolumeNameFree(tx, volume.vdc, name);
  tx.put("volumes", volume.id, { ...volume, name, revision: tx.index });
  tx.emit("volume.changed", volume.id, name, msg("renamed", { from: volumeName(volume) }));
  return { ids: [volume.id] };
}

/** The new size counts at once. If the file does not grow now, it does when a VM next starts with it or attaches it. */
export function resize(tx: Transaction, { volumeId, sizeBytes }: Command<"volume.resize">): CommandResult {
  const volume = requireVolume(tx, volumeId);
  requireValidSize(sizeBytes);
  if (sizeBytes < (volume.sizeBytes ?? 0))
    throw invalid("size", `expected ${formatBytesExact(volume.sizeBytes ?? 0)} or more: a volume can only grow`);
  const vm = findOwner(tx, volume);
  if (vm !== undefined) {
    const { disks } = getWanted(vm);
    if (!disks.some((disk) => disk.volumeId === volume.id)) {
      const hint = "try again when it is detached";
      throw precondition("volume-detaching", `volume ${volumeName(volume)} is being detached from VM ${vm.definition.name}`, hint);
    }
    return changeVm(tx, vm, volume, { disks: disks.map((disk) => (disk.volumeId === volume.id ? { ...disk, sizeBytes } : disk)) });
  }
  requireUsableVolume(tx, volume.id);
  if (volume.backing !== undefined)
    throw precondition("restore-in-progress", `volume ${volumeName(volume)} has not been restored completely`);
  const copy = findCopyTask(tx, volume.id);
  if (copy !== undefined) {
    const hint = `wait with \`roost task watch ${copy.id}\``;
    throw precondition("volume-being-replaced", `the content of volume ${volumeName(volume)} is being replaced`, hint);
  }
  const row: Volume = { ...volume, sizeBytes, revision: tx.index };
  tx.put("volumes", row.id, row);
  tx.emit("volume.changed", row.id, volumeName(row), msg("resized", { sizeBytes }));
  // The use keeps the volume from being attached until the file has grown.
  const uses = [{ kind: "volume", id: row.id, access: "exclusive" } as const];
  const task = enqueue(tx, { action: "resize-volume", volume: row, cause: msg("asked"), targetNodeId: chooseNode(tx, row), uses });
  return { ids: [row.id], taskIds: [task.id] };
}

export function attach(tx: Transaction, { volumeId, vmId, bus, readonly, insteadOf }: Command<"volume.attach">): CommandResult {
  const volume = requireVolume(tx, volumeId);
  const vm = tx.requireVm(vmId);
  if (insteadOf !== undefined) return swapDisk(tx, vm, insteadOf, volume);
  const { disks } = getWanted(vm);
  // Repeating the request retries the hot plug.
  if (disks.some((disk) => disk.volumeId === volume.id)) return changeVm(tx, vm, volume, {});
  const present = listDefinitions(vm).flatMap((definition) => definition.disks);
  const { pool, format } = volume;
  // If the guest has not released it yet, this withdraws its removal.
  const disk: DiskDefinition = present.find((one) => one.volumeId === volume.id) ?? {
    volumeId,
    pool,
    source: null,
    sizeBytes: toDiskSize(volume.sizeBytes),
    clone: true,
    format: format ?? "raw",
    target: findFreeTarget(present, bus),
    bus,
    device: "disk",
    readonly,
    cache: "default",
  };
  const notReadonly = checkReadonly(getWanted(vm), disk);
  if (notReadonly !== null) throw invalid("readonly", notReadonly);
  return changeVm(tx, vm, volume, { disks: isMissingBootDisk(vm, volume.id) ? [disk, ...disks] : [...disks, disk] });
}

/** Unlike a disk that is removed from the definition, the volume does not go to the trash. */
export function detach(tx: Transaction, { volumeId }: Command<"volume.detach">): CommandResult {
  const volume = requireVolume(tx, volumeId);
  const vm = findOwner(tx, volume);
  if (vm === undefined) return { ids: [volume.id] };
  const wanted = getWanted(vm);
  const { name } = wanted;
  const target = wanted.disks.find((disk) => disk.volumeId === volume.id)?.target ?? "";
  if (volume.state === "planned") {
    const hint = `start the VM once, or remove the disk with \`roost vm set ${name} --remove-disk ${target || "DISK"}\``;
    throw precondition("disk-not-created", `volume ${volumeName(volume)} has not been created yet`, hint);
  }
  const disks = wanted.disks.filter((disk) => disk.volumeId !== volume.id);
  if (listNvramDisks({ ...wanted, disks }).length < listNvramDisks(wanted).length)
    throw precondition(
      "firmware-needs-disk",
      `VM ${name} needs a disk of its own, because its firmware or TPM state is stored next to it`,
      "first add another disk",
    );
  tx.put("volumes", volume.id, { ...volume, role: { kind: "standalone" }, revision: tx.index });
  const bootOrder = wanted.bootOrder?.filter((entry) => entry !== target);
  return changeVm(tx, vm, volume, { disks, ...(bootOrder !== undefined && { bootOrder }) });
}

export function trash(tx: Transaction, { volumeId }: Command<"volume.trash">): CommandResult {
  const volume = requireVolume(tx, volumeId);
  if (tx.settings["trash.keepMs"] === 0 || volume.state === "deleting") return remove(tx, { type: "volume.delete", volumeId });
  requireDeletable(tx, volume);
  // This is no error, because scripts repeat requests.
  if (volume.removed !== undefined) return { ids: [volume.id] };
  tx.put("volumes", volume.id, { ...volume, removed: { vm: "", atMs: tx.atMs }, revision: tx.index });
  tx.emit("volume.changed", volume.id, volumeName(volume), msg("trashed"));
  return { ids: [volume.id] };
}

export function undelete(tx: Transaction, { volumeId, name: newName }: Command<"volume.undelete">): CommandResult {
  const { removed, name: oldName, ...volume } = requireVolume(tx, volumeId);
  if (findOwner(tx, volume) !== undefined || removed === undefined || volume.state !== "ready") {
    const hint = "check its state with `roost volume list`";
    throw precondition("not-in-trash", `volume ${oldName ?? volumeName(volume)} is not in the trash`, hint);
  }
  requireMerged(tx, volume);
  const name = newName ?? oldName;
  if (name !== undefined) requireVolumeNameFree(tx, volume.vdc, name, "choose another name with `--name`");
  const sizeBytes = volume.sizeBytes ?? removed.uncountedBytes ?? null;
  const row: Volume = { ...volume, ...(name !== undefined && { name }), sizeBytes, role: { kind: "standalone" }, revision: tx.index };
  tx.put("volumes", row.id, row);
  tx.emit("volume.changed", row.id, volumeName(row), msg("untrashed"));
  return { ids: [row.id] };
}

function requireVolume(tx: Transaction, id: string): Volume {
  const volume = tx.get("volumes", id);
  if (volume === undefined || isInternalVolume(volume)) throw notFound("volume", id);
  if (volume.image !== undefined)
    throw precondition("volume-is-image", `${volumeName(volume)} is an image`, "manage it with `roost image`");
  if (volume.role.kind === "in-place")
    throw precondition("unmanaged-volume", `${volumeName(volume)} is a file that VMs use in place, which roost does not manage`);
  return volume;
}

/** The VM that the volume is attached to. Throws if that VM is in the trash. */
function findOwner(tx: Transaction, volume: Volume): Vm | undefined {
  const trashed = tx.get("trash", volume.vmId ?? "")?.vm.definition.name;
  if (trashed === undefined) return tx.get("vms", volume.vmId ?? "");
  const hint = `restore both with \`roost vm undelete ${trashed}\``;
  throw precondition("trashed-with-vm", `volume ${volumeName(volume)} is in the trash with VM ${trashed}`, hint);
}

function getWanted({ nextDefinition, definition }: Vm): VmDefinition {
  return nextDefinition ?? definition;
}

function changeVm(tx: Transaction, vm: Vm, { id }: Volume, fields: Partial<VmDefinition>): CommandResult {
  const { bootOrder = [], ...rest } = { ...getWanted(vm), ...fields };
  const definition = bootOrder.length === 0 ? rest : { ...rest, bootOrder };
  return { ...change(tx, { type: "vm.set", vmId: vm.id, definition }), ids: [id] };
}

function requireValidSize(sizeBytes: number): void {
  if (sizeBytes <= 0 || sizeBytes > MAX_DISK_BYTES || sizeBytes % 512 !== 0)
    throw invalid("size", "expected a multiple of 512 bytes up to 1024 TiB, such as 20GiB");
}

/** A node that can reach the pool now: this one, or any. */
function chooseNode(tx: Transaction, { pool, nodeId }: Pick<Volume, "pool" | "nodeId">): string {
  const chosen = listNodesWithPool(tx.rows("nodes"), getVolumePool(tx, { pool })).find((id) => id === (nodeId ?? id));
  if (chosen !== undefined) return chosen;
  const who = nodeId === null ? "no node can" : `node ${tx.requireNode(nodeId).name} cannot`;
  throw precondition("pool-unreachable", `${who} reach pool ${pool}`, "check `roost pool list` and `roost node list` for the cause");
}

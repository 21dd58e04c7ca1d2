/** Describes what a copy reads: a VM, a snapshot or a volume. A restore describes its backup in the same form. */
import type { StoragePolicy } from "../../model/pool/storage-policy.ts";
import { invalid, notFound, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { nameSnapshot, type Snapshot, toVmConfig, type VmConfig, describeStandalone } from "../../model/snapshot/snapshot.ts";
import type { CopyOrigin } from "../../model/volume/copy.ts";
import { diskVolumeId, isInternalVolume, type Volume, volumeName, volumeNodeId } from "../../model/volume/volume.ts";
import { isWriting } from "../../model/volume/uses.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { listVolumeUses } from "./uses.ts";
import { formatText } from "../../model/messages/format.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { requireHypervisorSupport } from "../../model/placement/hypervisor.ts";
import type { ResourceUse } from "../../model/task/task.ts";

export interface CopySource {
  origin: CopyOrigin;
  /** For messages: `VM web1`, `snapshot web1/clean`. */
  label: Message;
  vdc: string;
  /** Null for a single volume. */
  config: VmConfig | null;
  disks: SourceDisk[];
  /** As in `Snapshot`. */
  detached?: readonly string[] | undefined;
  /** As in `Snapshot`. */
  released?: readonly string[] | undefined;
  /** The VM's own disks that a backup has left out, and that stay as they are. */
  kept?: readonly string[] | undefined;
  /** The VMs that write to it in place. They must not start during the copy. */
  writers?: readonly ResourceUse[];
  /** The node that can read it without the network, if only one can. */
  nodeId: string | null;
}

export interface SourceDisk extends Pick<DiskDefinition, "target" | "pool" | "format" | "sizeBytes"> {
  /** As in `DiskCopy`. */
  from: string;
  /** The volume whose data this is, or was. */
  volumeId: string;
  /** As in `SnapshotDisk`. */
  standaloneName?: string | undefined;
  /** The VM used this file or device in place. Its data never goes back there. */
  wasInPlace?: boolean | undefined;
  policy?: StoragePolicy | undefined;
}

/** @param targets only these disks; by default all of the VM's own, with its UEFI and TPM state */
export function getVmSource(tx: Transaction, vmId: string, targets?: readonly string[]): CopySource {
  const vm = tx.requireVm(vmId);
  const { definition } = vm;
  const { name } = definition;
  requireHypervisorSupport(tx.state, vm, "capture");
  const own = definition.disks.filter(isOwnDisk);
  if (own.length === 0)
    throw precondition("no-disks", `VM ${name} has no disks of its own`, `save its configuration with \`roost vm export ${name}\` instead`);
  const disks = selectDisks([...own, ...listNvramDisks(definition)], targets, `VM ${name}`).map((disk): SourceDisk => {
    const { target, pool, format, policy } = disk;
    const volumeId = diskVolumeId(vmId, disk);
    const volume = tx.get("volumes", volumeId);
    requireCreated(tx, vm, disk);
    return {
      target,
      pool,
      format,
      sizeBytes: volume?.sizeBytes ?? disk.sizeBytes,
      from: target,
      volumeId,
      policy,
      ...(volume && describeStandalone(volume)),
    };
  });
  return {
    origin: { kind: "vm", vmId },
    label: msg("vm", { vm: name }),
    vdc: getVdcName(definition),
    config: toVmConfig(vm),
    disks,
    nodeId: null,
  };
}

export function requireCreated(tx: Transaction, { id, homeNodeId, definition: { name } }: Vm, disk: DiskDefinition): void {
  if (homeNodeId !== null && tx.get("volumes", diskVolumeId(id, disk))?.state !== "planned") return;
  const what = isOwnDisk(disk) ? `disk ${disk.target} of VM ${name} has not been created yet` : `VM ${name} has no node yet`;
  throw precondition("disk-not-created", what, `start the VM once with \`roost vm start ${name}\``);
}

export function getSnapshotSource(tx: Transaction, snapshotId: string): CopySource {
  const snapshot = requireSnapshot(tx, snapshotId);
  const label = nameSnapshot(snapshot);
  const what = formatText(label);
  if (snapshot.state !== "ready")
    throw precondition("snapshot-not-ready", `${what} is still being created`, "follow its task with `roost task list --open`");
  if (snapshot.inCloud !== undefined) throw precondition("vm-in-cloud", `${what} is stored in a cloud, where roost cannot copy it`);
  let nodeId: string | null = null;
  const disks = snapshot.disks.map(({ target, volumeId, sourceVolumeId, standaloneName }): SourceDisk => {
    const volume = tx.get("volumes", volumeId);
    if (volume?.state !== "ready")
      throw precondition("snapshot-disk-lost", `${what} is incomplete: a disk was lost with its node`, "restore a backup instead");
    nodeId ??= volume.nodeId;
    return { ...toSourceDisk(volume), target, volumeId: sourceVolumeId, standaloneName };
  });
  return {
    origin: { kind: "volumes" },
    label,
    vdc: snapshot.vdc,
    config: snapshot.config,
    disks,
    detached: snapshot.detached,
    released: snapshot.released,
    nodeId,
  };
}

/** An attached volume is read through its VM, which may be running. */
export function getVolumeSource(tx: Transaction, volumeId: string): CopySource {
  const volume = requireUsableVolume(tx, volumeId);
  const label = msg("volume", { volume: volumeName(volume) });
  const attached = findAttachment(tx, volume);
  if (attached !== null) return { ...getVmSource(tx, attached.vmId, [attached.target]), label, config: null };
  const disks = [toSourceDisk(volume)];
  const writers = listWriterUses(tx, volume);
  return { origin: { kind: "volumes" }, label, vdc: volume.vdc, config: null, disks, writers, nodeId: volumeNodeId(tx.state, volume) };
}

/** The task's uses that keep the VMs which write to the volume from starting or being deleted while it is copied. */
export function listWriterUses(tx: Transaction, volume: Volume): ResourceUse[] {
  const writers = listVolumeUses(tx, volume).filter((use) => use.holder.kind === "vm" && isWriting(use));
  return [...new Set(writers.map(({ holder }) => holder.id))].map((id) => ({ kind: "vm", id, access: "shared" }));
}

function toSourceDisk({ id, pool, format, sizeBytes, policy }: Volume): SourceDisk {
  return { target: "", pool, format: format ?? "raw", sizeBytes, from: id, volumeId: id, policy };
}

/** @throws RoostError unless it is a volume that users manage, and is ready */
export function requireUsableVolume(tx: Transaction, volumeId: string): Volume {
  const volume = tx.get("volumes", volumeId);
  if (volume === undefined || isInternalVolume(volume)) throw notFound("volume", volumeId);
  const what = `volume ${volumeName(volume)}`;
  if (volume.role.kind === "in-place" || volume.image !== undefined)
    throw precondition("unmanaged-volume", `${what} is an image, or a file that roost does not manage`);
  if (volume.state !== "ready")
    throw precondition("volume-not-ready", `${what} is not ready (${volume.state})`, "check its state with `roost volume list`");
  return volume;
}

/** Null for a detached volume. */
export function findAttachment(tx: Transaction, volume: Volume): { vmId: string; target: string } | null {
  const { vmId } = volume;
  if (vmId === null) return null;
  const disk = tx.get("vms", vmId)?.definition.disks.find((one) => diskVolumeId(vmId, one) === volume.id);
  if (disk !== undefined) return { vmId, target: disk.target };
  const hint = "check its state with `roost volume list`";
  throw precondition("volume-unsettled", `volume ${volumeName(volume)} is in the trash with its VM, or its attachment is pending`, hint);
}

export function selectDisks<Disk extends { target: string }>(disks: Disk[], targets: readonly string[] | undefined, owner: string): Disk[] {
  if (targets === undefined) return disks;
  const known = disks.map(({ target }) => target);
  const unknown = targets.find((target) => !known.includes(target));
  if (unknown !== undefined) throw invalid("disks", `${owner} has no disk ${unknown}`, `choose from ${known.join(", ")}`);
  return disks.filter(({ target }) => targets.includes(target));
}

export function requireSnapshot(tx: Transaction, snapshotId: string): Snapshot {
  const snapshot = tx.get("snapshots", snapshotId);
  if (snapshot === undefined) throw notFound("snapshot", snapshotId);
  return snapshot;
}

/** Plans a copy (copy.ts) into a new VM, or into the place of an existing VM's disks and configuration. */
import { invalid, precondition } from "../../base/errors.ts";
import { getVdcName, describeOtherVm } from "../../model/access/vdc.ts";
import { isStoreReachable } from "../../model/backup/store.ts";
import { canUseImage } from "../../model/image/tenancy.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import { getBackupParams } from "../../model/task/worker-jobs.ts";
import { isNvram, listNvramDisks } from "../../model/volume/nvram.ts";
import { findPoolByName, hasFiles } from "../../model/pool/pool.ts";
import { toMachine } from "../../model/snapshot/snapshot.ts";
import type { CopyAction, CopyDestination, DiskCopy } from "../../model/volume/copy.ts";
import { diskVolumeId, findAttachedVolume, parseCaptureSource, type Volume } from "../../model/volume/volume.ts";
import { isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { requireValidityKept } from "../../model/vm/validate.ts";
import { DEFAULT_VDC, type DiskDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg } from "../../model/messages/message.ts";
import { relinkLeases } from "../network/leases.ts";
import type { CommandResult } from "../outcome.ts";
import { tryUpdateTask } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { create as createVms } from "../vm/vm.ts";
import { type CopySource, selectDisks, type SourceDisk } from "./copy-sources.ts";
import { type Placement, planVolume, startCopy } from "./copy.ts";
import { findReattachable } from "./attachments.ts";
import { belongsToOtherVdc, isUsedInVdc, listWriters, listUsedFiles, listDiskConflicts } from "./file-owners.ts";
import { requireFilesMayReturn } from "../access/file-references.ts";
import { requireNoDiskMove } from "./disk-move.ts";
import { requireBlockDevicesFree } from "../pool/block-devices.ts";
import { checkDisksReplaceable } from "./volumes.ts";
import { findKeptLocalDisk, requireRestartable, requireStoppable } from "./switch.ts";
import { deriveDefinition } from "../../model/vm/inheritance.ts";

interface VmCopyRequest extends Placement {
  action: CopyAction;
  source: CopySource;
  /** An existing VM, or the id of the one to create. */
  vmId: string;
  /** Creates the VM with this definition, which the API has validated. Its own disks are matched with the source's by target. */
  create?: VmDefinition | undefined;
  /** Replaces only these disks of an existing VM, and keeps its configuration. */
  targets?: readonly string[] | undefined;
  start: boolean;
  /** As in `CopyDestination`. */
  force?: boolean | undefined;
}

/** What the steps of planning share. */
interface Plan {
  request: VmCopyRequest;
  /** Null if the VM is created. */
  before: Vm | null;
  vdc: string;
  /** The disks of the source that the request has chosen. */
  available: readonly SourceDisk[];
  /** The copies that have been planned so far. */
  copies: DiskCopy[];
}

export function copyIntoVm(tx: Transaction, request: VmCopyRequest): CommandResult {
  const { action, source, vmId, create, targets, start, force = false } = request;
  const before = create === undefined ? requireReplaceable(tx, vmId, force) : null;
  const vdc = getVdcName(create ?? tx.requireVm(vmId).definition);
  if (before !== null && vdc !== source.vdc)
    throw precondition("wrong-vdc", `${formatText(source.label)} is in vdc ${source.vdc}, but the VM is in vdc ${vdc}`);
  const available = selectDisks(source.disks, targets, formatText(source.label));
  const config = targets === undefined ? source.config : null;
  const copies: DiskCopy[] = [];
  const wanted =
    create ??
    (config && deriveReplacement(action, config.definition, before!.definition)) ??
    withDisksOf(source, before!.definition, available);
  const definition = planDefinition(tx, { request, before, vdc, available, copies }, wanted);
  const { disks } = definition;
  if (copies.length === 0) throw precondition("no-matching-disks", `${formatText(source.label)} contains none of the VM's disks`);
  requireBlockDevicesFree(tx, vmId, { ...definition, disks: disks.filter((disk) => !isOwnDisk(disk)) });
  requireFilesMayReturn(tx, definition);
  if (before !== null) {
    rejectReplacedFiles(tx, before, definition);
    rejectDiskConflicts(tx, before, definition);
  }

  const vm = before === null ? createEmptyVm(tx, vmId, definition, request.nodeId ?? null) : reserveConfig(tx, before, definition);
  // A clone is another machine.
  const { instanceId = vmId } = action === "clone" ? {} : (config ?? {});
  const identity = instanceId === vmId ? {} : { instanceId };
  const isReattached = (disk: DiskDefinition): boolean =>
    source.detached?.includes(disk.target) === true && findAttachedVolume(tx.state, vmId, disk) === undefined;
  const reattached = disks.filter(isReattached).map(({ target }) => target);
  const destination: CopyDestination = {
    kind: "vm",
    vmId,
    disks,
    ...(reattached.length > 0 && { reattached }),
    ...(config !== null && { machine: { ...toMachine(config), ...identity } }),
    isNew: before === null,
    start,
    ...(force && { force }),
  };
  const nodeId = requireHomeKept(tx, vm, disks, copies, request.nodeId);
  if (before !== null) requireRestartable(tx, vm, definition, nodeId ?? null);
  if (before !== null) cancelDelayedBackups(tx, vmId);
  const subject = source.origin.kind === "vm" ? null : { vm };
  const cause = subject === null ? msg("to-vm", { vm: vm.definition.name }) : msg("from-source", { source: source.label });
  return { ids: [vmId], taskIds: [startCopy(tx, action, source, destination, copies, { subject, cause, nodeId, near: vm.homeNodeId })] };
}

function deriveReplacement(action: CopyAction, origin: VmDefinition, present: VmDefinition): VmDefinition {
  // A VM that moves home from a cloud has been given its definition for the hosts.
  if (action === "import") return origin;
  const derived = deriveDefinition(origin, { purpose: action === "restore" ? "restore-in-place" : "rollback", present });
  requireValidityKept(origin, derived);
  return derived;
}

/** A file that the VM once used in place may since have been replaced by its volume's rollback. It would be deleted with that rollback's undo. */
function rejectReplacedFiles(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const present = listUsedFiles(vm.definition);
  for (const file of listUsedFiles(wanted).filter((one) => !present.includes(one))) {
    const rows = tx.state.volumes.find("byFile", file).filter(({ nodeId }) => nodeId === null || nodeId === vm.homeNodeId);
    if (rows.some(({ role }) => role.kind === "snapshot"))
      throw precondition(
        "volume-of-snapshot",
        `VM ${vm.definition.name} would use ${file} in place, but a rollback or restore has moved that file to the trash`,
        "nothing was changed; copy the disks that you need with `roost snapshot copy`",
      );
  }
}

/** Only one of the two VMs could run, and nobody has asked for this one to get the other's data. */
function rejectDiskConflicts(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const [conflict] = listDiskConflicts(tx, vm, wanted);
  if (conflict === undefined) return;
  throw precondition(
    "volume-in-use",
    `VM ${vm.definition.name} would use ${conflict.file} in place, and could not share it with ${describeOtherVm(conflict.user, wanted)}`,
    "first detach it from that VM with `roost vm set VM --remove-disk DISK`",
  );
}

/**
 * The copy waits for the VM's earlier backups, and each of those for all others in its store's queue, which can take hours. One that is running
 * or that a user has requested still goes first, unless its store is down.
 */
function cancelDelayedBackups(tx: Transaction, vmId: string): void {
  for (const task of tx.listOpenTasks(backgroundQueue(vmId))) {
    const backup = getBackupParams(task);
    if (backup === undefined) continue;
    const isQueuedBySchedule = backup.schedule !== undefined && task.jobs[0]?.state !== "sent";
    const store = tx.get("backupStores", backup.storeId);
    if (isQueuedBySchedule || store === undefined || !isStoreReachable(tx.state, store))
      tryUpdateTask(tx, task, { kind: "cancel", by: tx.envelope.actor });
  }
}

/** Returns the definition that the VM has after the copy, and plans a volume for each disk that the source provides. */
function planDefinition(tx: Transaction, plan: Plan, wanted: VmDefinition): VmDefinition {
  const definition = withDisks(
    wanted,
    wanted.disks.flatMap((disk) => planDisk(tx, plan, disk) ?? []),
  );
  for (const nvram of listNvramDisks(definition)) planNvram(tx, plan, nvram);
  return definition;
}

/** Also removes the other disks from the boot order. */
export function withDisks(definition: VmDefinition, disks: DiskDefinition[]): VmDefinition {
  const bootOrder = definition.bootOrder?.filter((entry) => entry === "cdrom" || disks.some(({ target }) => target === entry));
  return { ...definition, disks, ...(bootOrder !== undefined && { bootOrder }) };
}

/** Returns the disk as it is after the copy, or null if the VM does not get it. */
function planDisk(tx: Transaction, plan: Plan, disk: DiskDefinition): DiskDefinition | null {
  const { request, before, vdc, available } = plan;
  const { vmId, source } = request;
  const current = before?.definition.disks.find(({ target }) => target === disk.target);
  if (current !== undefined && wasTakenOver(tx, vmId, disk, current)) return current;
  // A copy that was made long ago gives no right to what the file holds now.
  const isKept = current?.source === disk.source && (isOwnDisk(disk) || !isOwnDisk(current));
  const hasSource = disk.source === null || isKept || isImageVisible(tx, disk.source, vdc);
  // An ISO that was deleted in the meantime must not keep the VM from starting.
  if (!isOwnDisk(disk)) return disk.device === "cdrom" && !hasSource ? null : disk;
  const from = available.find(({ target }) => target === disk.target);
  if (from === undefined) {
    if (current !== undefined && current.volumeId === disk.volumeId) return current;
    if (source.detached?.includes(disk.target) === true) return before === null ? null : planReattachment(tx, before, disk);
    // Backups leave swap out. The next start creates it.
    if (disk.type === "swap") return { ...disk, volumeId: newVolumeId(tx, `${vmId}/${disk.target}`) };
    const hint = "nothing was changed; restore its other disks one by one";
    throw precondition("disk-not-in-source", `${formatText(source.label)} does not contain disk ${disk.target}`, hint);
  }

  const old = current === undefined ? undefined : findAttachedVolume(tx.state, vmId, current);
  // An unrelated standalone volume has a life of its own, so it is detached instead.
  const replaces = old !== undefined && (old.role.kind !== "standalone" || old.id === from.volumeId) ? old.id : undefined;
  const { id, pool, format, policy } = planCopy(tx, plan, { ...disk, pool: request.pool ?? old?.pool ?? disk.pool }, from, replaces);
  // Where the source kept its UEFI and TPM state says nothing about this VM's.
  const { nvramPool: _nvramPool, policy: _policy, save: _save, ...rest } = disk;
  // A rollback must not bring back a target that was authorized long ago.
  const { save } = before === null ? disk : (current ?? {});
  return {
    ...rest,
    ...(current?.nvramPool !== undefined && { nvramPool: current.nvramPool }),
    ...(save !== undefined && { save }),
    ...(policy && { policy }),
    volumeId: replaces ?? id,
    pool,
    format: format ?? disk.format,
    sizeBytes: disk.sizeBytes === null && hasSource ? null : from.sizeBytes,
    source: hasSource ? disk.source : null,
  };
}

/** No copy contains a disk that was used in place, so it keeps its present data. After a take-over, that is no longer in the original file. */
function wasTakenOver(tx: Transaction, vmId: string, disk: DiskDefinition, current: DiskDefinition): boolean {
  return isOmittedDisk(disk) && parseCaptureSource(findAttachedVolume(tx.state, vmId, current)?.source ?? "")?.reference === disk.source;
}

/** A volume that has since been deleted or put to another use must not prevent the undo. copy-result.ts attaches the others. */
function planReattachment(tx: Transaction, vm: Vm, disk: DiskDefinition): DiskDefinition | null {
  const volume = findAttachedVolume(tx.state, vm.id, disk) ?? findReattachable(tx, vm, disk);
  if (volume === undefined) return null;
  const { policy: _, ...rest } = disk;
  const { pool, format, sizeBytes, policy } = volume;
  return { ...rest, ...(policy && { policy }), pool, format: format ?? disk.format, sizeBytes };
}

function planNvram(tx: Transaction, plan: Plan, nvram: DiskDefinition): void {
  const { request, before, available } = plan;
  const from = available.find(({ target }) => target === nvram.target);
  const old = before === null ? undefined : listNvramDisks(before.definition).find(({ target }) => target === nvram.target);
  if (from !== undefined) planCopy(tx, plan, nvram, from, diskVolumeId(request.vmId, nvram));
  else if (old !== undefined && old.pool !== nvram.pool)
    throw invalid("pool", `the VM's firmware or TPM state is in pool ${old.pool}, so its first disk must stay there`);
}

/** @param replaces as in `DiskCopy` */
function planCopy(tx: Transaction, plan: Plan, disk: DiskDefinition, from: SourceDisk, replaces: string | undefined): Volume {
  const { source, vmId } = plan.request;
  const { origin } = source;
  const { pool, target } = disk;
  // A pool without files cannot hold an overlay, so its disks are restored completely before the VM starts.
  const isOverlay = origin.kind === "backup" && origin.live === true && !isNvram(disk) && hasFiles(findPoolByName(tx.state, pool));
  const fields = isOverlay ? { backing: { backupId: origin.backupId, disk: from.from } } : {};
  const format = isOverlay ? "qcow2" : disk.format;
  const { policy } = tx.get("volumes", replaces ?? "") ?? disk;
  const volume = planVolume(tx, { ...source, vdc: plan.vdc }, { ...from, pool, format, policy }, `${vmId}/${target}/copy`, fields);
  plan.copies.push({ volumeId: volume.id, from: from.from, target, ...(replaces !== undefined && { replaces }) });
  return volume;
}

/** The VM's definition, plus those of the source's disks that it no longer has. */
function withDisksOf({ config }: CopySource, definition: VmDefinition, wanted: readonly SourceDisk[]): VmDefinition {
  const isWanted = (disk: DiskDefinition): boolean => wanted.some(({ target }) => target === disk.target);
  const clash = definition.disks.find((disk) => isWanted(disk) && !isOwnDisk(disk));
  if (clash !== undefined)
    throw precondition("target-taken", `${clash.target} of VM ${definition.name} is now ${clash.source ?? ""}`, "remove that disk first");
  const isGone = (disk: DiskDefinition): boolean => !definition.disks.some(({ target }) => target === disk.target);
  const returning = config?.definition.disks.filter((disk) => isWanted(disk) && isGone(disk)) ?? [];
  const result = { ...definition, disks: [...definition.disks, ...returning] };
  requireValidityKept(definition, result);
  return result;
}

/** Another tenant may have reused the name of a deleted image. */
function isImageVisible(tx: Transaction, reference: string, vdc: string): boolean {
  const rows = tx.state.volumes.find("byFile", reference);
  if (belongsToOtherVdc(vdc, rows, listWriters(tx, reference))) return false;
  // A tenant has a file that roost does not manage only until an admin takes it away.
  if (vdc !== DEFAULT_VDC && rows.every(({ role }) => role.kind === "in-place") && !isUsedInVdc(tx.state, reference, vdc)) return false;
  return rows.some((row) => row.state === "ready" && row.vmId === null && row.role.kind !== "snapshot" && canUseImage(row, vdc));
}

/** Returns the VM as it will be once it has stopped, which applies its pending changes. */
function requireReplaceable(tx: Transaction, vmId: string, force: boolean): Vm {
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  if (vm.desired.deleted) throw precondition("vm-being-deleted", `VM ${name} is being deleted`);
  requireNoDiskMove(tx, vm);
  requireStoppable(tx, vm, force);
  const lent = checkDisksReplaceable(tx, vm);
  if (lent !== null) throw lent;
  return { ...vm, definition: vm.nextDefinition ?? vm.definition };
}

/** The VM holds its name, addresses and quota, and gets its disks when they are complete. */
function createEmptyVm(tx: Transaction, id: string, definition: VmDefinition, nodeId: string | null): Vm {
  const vm = { id, definition: { ...definition, disks: [] }, hold: false, nodeId, power: "off" as const };
  createVms(tx, { type: "vm.create", vms: [vm] });
  return tx.requireVm(id);
}

/** The VM keeps its name and labels, because firewalls, load balancers and schedules select it by them. */
function reserveConfig(tx: Transaction, { id, definition: { name, labels, disks } }: Vm, wanted: VmDefinition): Vm {
  tx.putVm({ ...tx.requireVm(id), reservedDefinition: { ...relinkLeases(tx, id, wanted), name, labels, disks } });
  return tx.requireVm(id);
}

/** A VM's local disks must all be on one node. Returns the node that must copy, if there is no choice. */
function requireHomeKept(
  tx: Transaction,
  vm: Vm,
  disks: readonly DiskDefinition[],
  copies: readonly DiskCopy[],
  nodeId?: string,
): string | undefined {
  const local = findKeptLocalDisk(tx, vm, disks, copies);
  if (local === undefined || vm.homeNodeId === null) return nodeId;
  if ((nodeId ?? vm.homeNodeId) === vm.homeNodeId) return vm.homeNodeId;
  throw invalid(
    "node",
    `disk ${local.target} of VM ${vm.definition.name} stays on node ${tx.requireNode(vm.homeNodeId).name}`,
    "omit the node",
  );
}

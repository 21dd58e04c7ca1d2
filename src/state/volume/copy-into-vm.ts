/** Plans a copy (copy.ts) into a new VM, or into the place of an existing VM's disks and configuration. */
import { invalid, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { getBackupVolumeId } from "../../model/backup/contents.ts";
import { backgroundQueue, isDiskReader } from "../../model/task/conflicts.ts";
import { isNvram, listNvramDisks } from "../../model/volume/nvram.ts";
import { findPoolByName, hasFiles } from "../../model/pool/pool.ts";
import { toMachine } from "../../model/snapshot/snapshot.ts";
import type { CopyAction, CopyDestination, DiskCopy } from "../../model/volume/copy.ts";
import { diskVolumeId, findAttachedVolume, toDiskSize, type Volume } from "../../model/volume/volume.ts";
import { isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { requireValidityKept } from "../../model/vm/validate.ts";
import { type DiskDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { formatText } from "../../model/messages/format.ts";
import { msg, type Message } from "../../model/messages/message.ts";
import { relinkLeases } from "../network/leases.ts";
import type { CommandResult } from "../outcome.ts";
import { tryUpdateTask, abandonTask } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import { isMissingBootDisk } from "../vm/boot-disk.ts";
import type { Transaction } from "../transaction.ts";
import { create as createVms } from "../vm/vm.ts";
import { type CopySource, selectDisks, type SourceDisk } from "./copy-sources.ts";
import { type Placement, planVolume, startCopy } from "./copy.ts";
import { findReattachable } from "./attachments.ts";
import { findKeptLocalDisk, requireRestartable, requireStoppable } from "./switch.ts";
import { deriveDefinition } from "../../model/vm/inheritance.ts";
import { planBoot, planDiskInPlace, type Return } from "./returning-files.ts";
import { findAvailableSource, resolveSource } from "./sources.ts";
import { isNameTaken } from "./names.ts";
import { isValidName } from "../../model/vm/validator.ts";
import { mapSources, type Source } from "../../model/volume/sources.ts";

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
interface Plan extends Return {
  request: VmCopyRequest;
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
  const chosen = selectDisks(source.disks, targets, formatText(source.label));
  const available = targets === undefined || before === null ? chosen : withPresentTargets(tx, before, source, chosen);
  const config = targets === undefined ? source.config : null;
  const copies: DiskCopy[] = [];
  const wanted =
    create ?? (config && deriveReplacement(action, config.definition, before!.definition)) ?? withDisksOf(source, before!, available);
  const definition = planDefinition(
    tx,
    { request, before, vdc, origin: source.config?.definition, released: source.released, available, copies },
    wanted,
  );
  const { disks } = definition;
  if (copies.length === 0 && (action !== "rollback" || source.released === undefined))
    throw precondition("no-matching-disks", `${formatText(source.label)} contains none of the VM's disks`);

  const vm = before === null ? createEmptyVm(tx, vmId, definition, request.nodeId ?? null) : reserveConfig(tx, before, definition);
  if (before === null && action !== "import") tx.putVm({ ...tx.requireVm(vmId), isCopy: true });
  // A clone is another machine.
  const { instanceId = vmId } = action === "clone" ? {} : (config ?? {});
  const identity = instanceId === vmId ? {} : { instanceId };
  const isReattached = (disk: DiskDefinition): boolean =>
    source.detached?.includes(disk.target) === true && findAttachedVolume(tx.state, vmId, disk) === undefined;
  const reattached = disks.filter(isReattached).map(({ target }) => target);
  const omitted = wanted.disks.filter((disk) => !isOwnDisk(disk) && disks.every(({ target }) => target !== disk.target));
  const destination: CopyDestination = {
    kind: "vm",
    vmId,
    disks,
    ...(reattached.length > 0 && { reattached }),
    ...(omitted.length > 0 && { omitted: omitted.map(({ target, source: file }) => ({ target, source: file! })) }),
    ...(config !== null && { machine: { ...toMachine(config), ...identity } }),
    isNew: before === null,
    start,
    ...(force && { force }),
  };
  const nodeId = requireHomeKept(tx, vm, disks, copies, request.nodeId);
  if (before !== null) requireRestartable(tx, vm, definition, nodeId ?? null);
  if (before !== null) cancelDiskReaders(tx, vmId, msg("superseded-by-copy", { action, source: source.label, actor: tx.envelope.actor }));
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

/** Otherwise the copy would wait for the VM's backups, and those for their stores. Their cleanup is skipped, because it needs the store too. */
function cancelDiskReaders(tx: Transaction, vmId: string, by: Message): void {
  for (const task of tx.listOpenTasks(backgroundQueue(vmId)).filter(isDiskReader))
    abandonTask(tx, tryUpdateTask(tx, task, { kind: "cancel", by }), by);
}

/** Returns the definition that the VM has after the copy, and plans a volume for each disk that the source provides. */
function planDefinition(tx: Transaction, plan: Plan, wanted: VmDefinition): VmDefinition {
  const definition = withDisks(
    { ...wanted, boot: planBoot(tx, plan, wanted) },
    wanted.disks.flatMap((disk) => (isOwnDisk(disk) ? planDisk : planDiskInPlace)(tx, plan, disk) ?? []),
  );
  for (const nvram of listNvramDisks(definition)) planNvram(tx, plan, nvram);
  return definition;
}

/** Also removes the other disks from the boot order. */
export function withDisks(definition: VmDefinition, disks: DiskDefinition[]): VmDefinition {
  const bootOrder = definition.bootOrder?.filter((entry) => entry === "cdrom" || disks.some(({ target }) => target === entry));
  return { ...definition, disks, ...(bootOrder !== undefined && { bootOrder }) };
}

/** A disk is known by its volume, whatever the VM calls it today. */
function withPresentTargets(tx: Transaction, vm: Vm, source: CopySource, disks: readonly SourceDisk[]): SourceDisk[] {
  const { definition } = vm;
  const renamed = disks.map((disk) => ({ ...disk, target: findPresentDisk(tx, vm, source, disk)?.target ?? disk.target }));
  if (new Set(renamed.map(({ target }) => target)).size === renamed.length) return renamed;
  throw invalid("disks", `two of them would be the same disk of VM ${definition.name}`, "restore them one by one, or restore the whole VM");
}

/** The VM's own disk that continues `from`. For a file that was used in place, that is the one which has taken it over. */
function findPresentDisk(tx: Transaction, { id, definition }: Vm, source: CopySource, from: SourceDisk): DiskDefinition | undefined {
  if (from.wasInPlace !== true) return findDisk(definition, from.volumeId);
  if (definition.disks.some((disk) => isOmittedDisk(disk) && disk.sourceId === from.volumeId)) return undefined;
  const successors = definition.disks.filter((disk) => {
    const volume = findAttachedVolume(tx.state, id, disk);
    return volume?.sourceId === from.volumeId && source.disks.every(({ volumeId }) => volumeId !== volume.id);
  });
  return successors.find(({ target }) => target === from.target) ?? successors[0];
}

function findDisk(definition: VmDefinition | undefined, volumeId: string | undefined): DiskDefinition | undefined {
  return definition?.disks.find((disk) => disk.volumeId !== undefined && disk.volumeId === volumeId);
}

/** Returns the own disk as it is after the copy, or null if the VM does not get it. */
function planDisk(tx: Transaction, plan: Plan, disk: DiskDefinition): DiskDefinition | null {
  const { request, before, vdc, available } = plan;
  const from = available.find(({ target }) => target === disk.target);
  if (from === undefined) return planUncopiedDisk(tx, plan, disk);
  const { replaces, fields, pool: presentPool } = chooseVolume(tx, plan, from);
  const wanted = { ...disk, pool: request.pool ?? presentPool ?? disk.pool };
  const { id, pool, format, policy } = planCopy(tx, plan, wanted, from, replaces, fields);
  const current = findDisk(before?.definition, replaces);
  // A copy that was made long ago gives no right to what its source holds now.
  const isKept = current?.source === disk.source;
  const sourceId = isKept ? current.sourceId : disk.source === null ? undefined : findAvailableSource(tx, disk.source, vdc);
  const hasSource = disk.source === null || isKept || sourceId !== undefined;
  // Where the source kept its UEFI and TPM state says nothing about this VM's.
  const { nvramPool: _nvramPool, policy: _policy, save: _save, saveId: _saveId, sourceId: _sourceId, ...rest } = disk;
  // A rollback must not bring back a target that was authorized long ago.
  const { save, saveId } = before === null ? bindSave(tx, vdc, disk) : (current ?? {});
  return {
    ...rest,
    ...(current?.nvramPool !== undefined && { nvramPool: current.nvramPool }),
    ...(save !== undefined && { save }),
    ...(saveId !== undefined && { saveId }),
    ...(sourceId !== undefined && { sourceId }),
    ...(policy && { policy }),
    volumeId: replaces ?? id,
    pool,
    format: format ?? disk.format,
    sizeBytes: disk.sizeBytes === null && hasSource ? null : toDiskSize(from.sizeBytes),
    source: hasSource ? disk.source : null,
  };
}

function bindSave(tx: Transaction, vdc: string, disk: DiskDefinition): DiskDefinition {
  const bind = (source: Source): Source => (source.kind === "save" ? { ...source, id: resolveSource(tx, source, vdc) } : source);
  return mapSources({ boot: null, disks: [disk] }, bind).disks[0]!;
}

function planUncopiedDisk(tx: Transaction, { request: { vmId, source }, before }: Plan, disk: DiskDefinition): DiskDefinition | null {
  const kept = before?.definition.disks.find(({ target }) => target === disk.target && source.kept?.includes(target) === true);
  const current = kept ?? findDisk(before?.definition, disk.volumeId);
  if (current !== undefined) return current.target === disk.target ? current : { ...current, target: disk.target, bus: disk.bus };
  if (source.detached?.includes(disk.target) === true) return before === null ? null : planReattachment(tx, before, disk);
  // Backups leave these out. The next start creates them.
  if (disk.type === "swap" || (source.origin.kind === "backup" && disk.source === null))
    return { ...disk, volumeId: newVolumeId(tx, `${vmId}/${disk.target}`) };
  const hint = "nothing was changed; restore its other disks one by one";
  throw precondition("disk-not-in-source", `${formatText(source.label)} does not contain disk ${disk.target}`, hint);
}

/** `replaces` is as in `DiskCopy`, and `fields` are for a new volume. `pool` is where the VM has that disk today. */
interface VolumeChoice {
  replaces?: string;
  fields?: Partial<Volume>;
  pool?: string;
}

/**
 * Which volume gets the data of `from`: the one that it was copied from, if the VM has that or was the last to have it. Otherwise a standalone
 * volume is followed by a new one, so that the guest's next writes outlive the VM too, and any other by the VM's own disk in its place.
 */
function chooseVolume(tx: Transaction, plan: Plan, from: SourceDisk): VolumeChoice {
  const { before, vdc, available, request } = plan;
  const isRestore = request.source.origin.kind === "backup";
  if (before === null) return isRestore && from.standaloneName !== undefined ? { fields: planStandalone(tx, plan, from) } : {};
  const present = findPresentDisk(tx, before, request.source, from);
  const attached = present && findAttachedVolume(tx.state, before.id, present);
  if (attached !== undefined) return { replaces: attached.id, pool: attached.pool };
  // A file that was used in place may be a standalone volume by now, but it is still the user's original.
  const original = from.wasInPlace === true ? undefined : tx.get("volumes", from.volumeId);
  const isStandalone = original?.role.kind === "standalone" && original.vdc === vdc;
  if (isStandalone && original.lastVmId === before.id && findReattachable(tx, before, from) !== undefined)
    return { replaces: original.id, pool: original.pool };
  const disk = before.definition.disks.find(({ target }) => target === from.target);
  const old = disk && findAttachedVolume(tx.state, before.id, disk);
  const place = old && { pool: old.pool };
  // A backup of roost 0.1.0 does not say what kind of volume it was.
  const standaloneName = isRestore && isStandalone ? (original.name ?? "") : from.standaloneName;
  if (standaloneName !== undefined) return { ...place, fields: planStandalone(tx, plan, { ...from, standaloneName }) };
  if (old?.role.kind === "disk" && available.every(({ volumeId }) => volumeId !== old.id)) return { ...place, replaces: old.id };
  // As after a take-over, a rollback to an earlier snapshot must not go back to the file.
  const isFile = from.wasInPlace === true && tx.find("volumes", "bySourceId", from.volumeId).length > 0;
  return { ...place, ...(isFile && { fields: { sourceId: from.volumeId } }) };
}

/** Leaves room for a suffix. */
const MAX_NAME_PREFIX = 48;

function planStandalone(tx: Transaction, { request, before, vdc }: Plan, { standaloneName = "", target }: SourceDisk): Partial<Volume> {
  // Anyone who can write to a store controls the names in its manifests.
  const wanted = isValidName(standaloneName) ? standaloneName : `${(request.create ?? before!.definition).name}-${target}`;
  const prefix = wanted.slice(0, MAX_NAME_PREFIX);
  const free = [wanted, `${prefix}-copy`].find((name) => isValidName(name) && !isNameTaken(tx, vdc, name));
  return { role: { kind: "standalone" }, name: free ?? `${prefix}-copy-${tx.index % 100_000}` };
}

/** A volume that has since been deleted or put to another use must not prevent the undo. copy-result.ts attaches the others. */
function planReattachment(tx: Transaction, vm: Vm, disk: DiskDefinition): DiskDefinition | null {
  const volume = findAttachedVolume(tx.state, vm.id, disk) ?? findReattachable(tx, vm, disk);
  if (volume === undefined) return null;
  const { policy: _, ...rest } = disk;
  const { pool, format, sizeBytes, policy } = volume;
  return { ...rest, ...(policy && { policy }), pool, format: format ?? disk.format, sizeBytes: toDiskSize(sizeBytes) };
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
function planCopy(
  tx: Transaction,
  plan: Plan,
  disk: DiskDefinition,
  from: SourceDisk,
  replaces: string | undefined,
  given: Partial<Volume> = {},
): Volume {
  const { source, vmId } = plan.request;
  const { origin } = source;
  const { pool, target } = disk;
  // A pool without files cannot hold an overlay, so its disks are restored completely before the VM starts.
  const isOverlay = origin.kind === "backup" && origin.live === true && !isNvram(disk) && hasFiles(findPoolByName(tx.state, pool));
  const fields = isOverlay ? { backing: { backupId: origin.backupId, disk: from.from } } : {};
  const format = isOverlay ? "qcow2" : disk.format;
  const { policy } = tx.get("volumes", replaces ?? "") ?? disk;
  const volume = planVolume(tx, { ...source, vdc: plan.vdc }, { ...from, pool, format, policy }, `${vmId}/${target}/copy`, {
    ...fields,
    ...given,
  });
  plan.copies.push({ volumeId: volume.id, from: from.from, target, ...(replaces !== undefined && { replaces }) });
  return volume;
}

/** The VM's definition, plus those of the source's disks that it no longer has. A disk that it uses in place gives way to its own backup. */
function withDisksOf({ config }: CopySource, vm: Vm, wanted: readonly SourceDisk[]): VmDefinition {
  const replace = (disk: DiskDefinition): DiskDefinition => {
    const isCopied = wanted.some(({ target, volumeId }) => target === disk.target && volumeId === getBackupVolumeId(vm.id, disk));
    return (isCopied && isOmittedDisk(disk) ? config?.definition.disks.find(({ target }) => target === disk.target) : undefined) ?? disk;
  };
  const definition = { ...vm.definition, disks: vm.definition.disks.map(replace) };
  const isWanted = (disk: DiskDefinition): boolean => wanted.some(({ target }) => target === disk.target);
  const clash = definition.disks.find((disk) => isWanted(disk) && !isOwnDisk(disk));
  if (clash !== undefined)
    throw precondition("target-taken", `${clash.target} of VM ${definition.name} is now ${clash.source ?? ""}`, "remove that disk first");
  const isGone = (disk: DiskDefinition): boolean => !definition.disks.some(({ target }) => target === disk.target);
  const returning = config?.definition.disks.filter((disk) => isWanted(disk) && isGone(disk)) ?? [];
  const bootTarget = wanted.find(({ volumeId }) => isMissingBootDisk(vm, volumeId))?.target;
  const { first = [], last = [] } = Object.groupBy(returning, ({ target }) => (target === bootTarget ? "first" : "last"));
  const result = { ...definition, disks: [...first, ...definition.disks, ...last] };
  requireValidityKept(definition, result);
  return result;
}

/** Returns the VM as it will be once it has stopped, which applies its pending changes. */
function requireReplaceable(tx: Transaction, vmId: string, force: boolean): Vm {
  const vm = tx.requireVm(vmId);
  requireStoppable(tx, vm, force);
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

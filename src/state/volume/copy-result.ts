/** Follows the tasks that copy.ts starts: names the files of each attempt, and in the end puts them to use or discards them. */
import { getOriginalId } from "../../model/backup/backup.ts";
import { getJobResult } from "../../model/task/worker-jobs.ts";
import { isNvram, listNvramDisks } from "../../model/volume/nvram.ts";
import {
  nameSnapshot,
  type Snapshot,
  type SnapshotDisk,
  toVmConfig,
  trashSnapshotName,
  describeStandalone,
} from "../../model/snapshot/snapshot.ts";
import type { CopyDestination, DiskCopy, VolumeCopy } from "../../model/volume/copy.ts";
import { newVolumeFileName, successorFileName } from "../../model/volume/names.ts";
import { diskVolumeId, type Volume, volumeName, volumeNodeId } from "../../model/volume/volume.ts";
import { findInPlaceFile, isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { isForeignSource } from "../../model/pool/pool.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import type { Job, Task } from "../../model/task/task.ts";
import { type DiskDefinition, getSystemUuid, listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { leaveCloud, onMoveHomeFailed } from "../cloud/move-home.ts";
import { markSourceLost } from "../replica/lost-source.ts";
import { removeVm } from "../task/effects.ts";
import { abandonTask } from "../task/queue.ts";
import { addVolumes, newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { redefineVm } from "../vm/transitions.ts";
import { tryStart } from "../vm/power-requests.ts";
import { templateImageName } from "../../model/snapshot/template.ts";
import { listNames, type Message, msg, type Text } from "../../model/messages/message.ts";
import { discardVolume, keepOriginal, swapFile } from "./copy-rows.ts";
import { attach, findReattachable } from "./attachments.ts";
import { withDisks } from "./copy-into-vm.ts";
import { releaseLeases } from "../network/release.ts";
import { advanceSwitch, cancelRestart } from "./switch.ts";
import { findTwin } from "../backup/restore-identity.ts";
import { HAS_DATA } from "./content.ts";
import { pick } from "../../base/pick.ts";
import { toStoppedSpec, toTrialSpec } from "../../model/vm/next-run.ts";
import { diffDefinitions } from "../../model/vm/validate.ts";
import { toVolumeRows } from "./uses.ts";
import { pickFreezeError } from "../../model/backup/backup.ts";
import { recordReplacedDisks } from "../backup/replacement.ts";

type VmDestination = Extract<CopyDestination, { kind: "vm" }>;

/** A disk whose new volume is complete. */
type CopiedDisk = DiskCopy & { volume: Volume };

export function onCopyChanged(tx: Transaction, task: Task, before: Task): void {
  const job = task.jobs[0]!;
  if (task.endedAtMs === null && job.attempt !== before.jobs[0]?.attempt) assignFiles(tx, task, task.copy!, job);
  advanceSwitch(tx, task);
}

export function onCopyEnded(tx: Transaction, task: Task): void {
  (task.state === "done" ? useCopies : discardCopies)(tx, task, task.copy!, task.jobs[0]!);
}

export function abandonCopy(tx: Transaction, task: Task, nodeId: string, why: Message): void {
  if (task.targetNodeId === nodeId) abandonTask(tx, task, why, msg("nothing-changed"));
}

/** Each attempt writes files of its own, so disks from two instants are never mixed, and a stale node cannot touch the current files. */
function assignFiles(tx: Transaction, task: Task, { disks }: VolumeCopy, { attempt, nodeId }: Job): void {
  for (const { volumeId, replaces } of disks) {
    const volume = tx.get("volumes", volumeId);
    if (volume === undefined) continue;
    const id = attempt === 1 ? volume.id : newVolumeId(tx, volume.id);
    if (attempt > 1) discardVolume(tx, { ...toFile(volume), id }, msg("cleanup-after-attempt", { task: task.id }));
    const isShared = tx.get("pools", tx.state.poolIdByName.get(volume.pool) ?? "")?.shared === true;
    const format = volume.format ?? "raw";
    const file = replaces === undefined ? newVolumeFileName(id, format) : successorFileName(replaces, id, format);
    tx.put("volumes", volume.id, { ...volume, file, nodeId: isShared ? null : nodeId, revision: tx.index });
  }
}

/** The row of the volume's file alone, without its identity or its owner. */
function toFile({ id, pool, file, nodeId, sizeBytes, format, vdc, state, source, createdAtMs, revision, policy }: Volume): Volume {
  const unowned = { id, role: { kind: "leftover" }, vdc, vmId: null } as const;
  return { ...unowned, pool, file, nodeId, sizeBytes, format, ...(policy && { policy }), state, source, createdAtMs, revision };
}

function discardCopies(tx: Transaction, task: Task, { destination, disks }: VolumeCopy, { attempt }: Job): void {
  for (const volume of disks.flatMap(({ volumeId }) => tx.get("volumes", volumeId) ?? [])) {
    // Under another id and without a name, so that the request can be repeated at once.
    tx.put("volumes", volume.id, null);
    if (attempt > 0) discardVolume(tx, { ...toFile(volume), id: newVolumeId(tx, volume.id) }, msg("cleanup-after-task", { task: task.id }));
  }
  if (destination.kind === "snapshot") tx.put("snapshots", destination.snapshotId, null);
  const vm = destination.kind === "vm" ? tx.get("vms", destination.vmId) : undefined;
  if (vm === undefined || destination.kind !== "vm") return;
  if (destination.isNew) return removeVm(tx, vm, task);
  const { reservedDefinition: _, ...row } = vm;
  releaseLeases(tx, vm, listDefinitions(row));
  tx.putVm(row);
  if (row.instance === undefined) cancelRestart(tx, task, vm.id);
  else onMoveHomeFailed(tx, row, task);
}

function useCopies(tx: Transaction, task: Task, { origin, destination, disks }: VolumeCopy, job: Job): void {
  const { consistency = "crash", freezeError, sizes = [] } = getJobResult(task, "copy-volumes");
  const capturedAtMs = findCaptureTime(tx, task, job);
  const provenance = {
    ...(capturedAtMs !== undefined && { capturedAtMs }),
    ...(origin.kind === "backup" && { restoredFromId: getOriginalId(origin.backupId) }),
  };
  const copied = disks.flatMap((disk, i): CopiedDisk | [] => {
    const row = tx.get("volumes", disk.volumeId);
    // The VM has not run since it got its firmware or TPM.
    if (row === undefined || (sizes[i] === null && isNvram({ target: disk.from }))) {
      tx.put("volumes", disk.volumeId, null);
      return [];
    }
    // A negative size from a hostile node would lower the usage of the vdc.
    const sizeBytes = (sizes[i] ?? 0) > 0 ? sizes[i]! : row.sizeBytes;
    const volume: Volume = { ...row, sizeBytes, ...provenance, state: "ready", revision: tx.index };
    tx.put("volumes", volume.id, volume);
    return { ...disk, volume };
  });
  if (destination.kind === "snapshot")
    completeSnapshot(tx, destination.snapshotId, {
      consistency,
      ...pickFreezeError({ freezeError }),
      capturedAtMs: capturedAtMs ?? tx.atMs,
    });
  if (destination.kind === "volume") for (const disk of copied) completeVolume(tx, task, disk);
  if (destination.kind === "vm") completeVm(tx, task, destination, copied, job.nodeId);
}

/** A copy of a snapshot or backup shows the same instant as its source. That of an import is unknown. */
function findCaptureTime(tx: Transaction, task: Task, { sentAtMs }: Job): number | undefined {
  const { origin, disks } = task.copy!;
  if (origin.kind === "import") return undefined;
  if (origin.kind === "backup") return tx.get("vmBackups", origin.backupId)?.atMs;
  const source = origin.kind === "volumes" ? tx.get("volumes", disks[0]?.from ?? "") : undefined;
  if (source?.role.kind === "snapshot") return source.capturedAtMs;
  const { capturedAtMs = sentAtMs ?? tx.atMs } = getJobResult(task, "copy-volumes");
  // The node's clock may be wrong.
  return Math.max(task.createdAtMs, Math.min(capturedAtMs, tx.atMs));
}

function completeSnapshot(tx: Transaction, id: string, capture: Pick<Snapshot, "consistency" | "freezeError" | "capturedAtMs">): void {
  const snapshot = tx.get("snapshots", id);
  if (snapshot === undefined) return;
  const disks = snapshot.disks.filter(({ target, volumeId }) => !isNvram({ target }) || tx.get("volumes", volumeId) !== undefined);
  for (const { target, volumeId } of snapshot.kind === "template" ? disks : []) {
    const volume = tx.get("volumes", volumeId);
    if (volume !== undefined) tx.put("volumes", volumeId, { ...volume, image: templateImageName(id, target) });
  }
  tx.put("snapshots", id, { ...snapshot, disks, state: "ready", ...capture, revision: tx.index });
  tx.emit(
    snapshot.kind === "template" ? "template.created" : "snapshot.created",
    id,
    snapshot.name,
    msg("copied-from", { source: snapshot.source.name }),
  );
}

function completeVolume(tx: Transaction, task: Task, { volume, replaces }: CopiedDisk): void {
  const old = tx.get("volumes", replaces ?? "");
  if (old === undefined) return tx.emit("volume.created", volume.id, volumeName(volume), msg("copied-from", { source: volume.source }));
  const undo = saveReplacedVolume(tx, task, old, task.object.name);
  tx.put("volumes", volume.id, null);
  swapFile(tx, old, volume, null, HAS_DATA);
  tx.emit("volume.changed", old.id, task.object.name, msg("content-replaced", { source: volume.source, undo }));
}

/** Keeps the content of a volume that no VM has in a snapshot of its own. Returns the end of the event's message. */
function saveReplacedVolume(tx: Transaction, task: Task, old: Volume, name: string): Text {
  const id = newVolumeId(tx, `${task.id}/${old.id}`);
  const disks = moveToSnapshot(tx, task, old, "", id);
  return putTrashSnapshot(tx, task, { id, kind: "volume", source: { id: old.id, name }, config: null, disks });
}

/** The copy was planned for the VM with its pending changes. If it replaces only the data of its disks, the VM can still fall back from those. */
function applyPendingChanges(tx: Transaction, vm: Vm, { disks }: VmDestination): Vm {
  if ((vm.nextDefinition ?? vm.fallbackDefinition) === undefined) return vm;
  const { definition } = toStoppedSpec(vm);
  const listIds = (all: readonly DiskDefinition[]): string => all.map(({ target, volumeId }) => `${target} ${volumeId ?? ""}`).join();
  const isOnlyData =
    listIds(disks) === listIds(definition.disks) &&
    diffDefinitions(definition, vm.reservedDefinition ?? definition).every((field) => field === "disks");
  const applied = redefineVm(tx, vm, isOnlyData ? toTrialSpec(toVolumeRows(tx), vm) : { definition });
  tx.putVm(applied);
  return applied;
}

function completeVm(tx: Transaction, task: Task, destination: VmDestination, copied: readonly CopiedDisk[], nodeId: string | null): void {
  const found = tx.get("vms", destination.vmId);
  if (found === undefined) return;
  const onHosts = found.instance === undefined ? applyPendingChanges(tx, found, destination) : leaveCloud(tx, found);
  const { vm, disks } = reattachVolumes(tx, onHosts, destination, nodeId);
  const { machine, isNew } = destination;
  // The trash cannot keep a file that is missing, but the VM's replica still has its data.
  if ((getJobResult(task, "copy-volumes").missing ?? []).length > 0) markSourceLost(tx, vm);
  const undo = isNew ? "" : saveReplacedDisks(tx, task, vm, disks, copied);
  for (const { volume, replaces } of copied) {
    const old = replaces === undefined ? volume : (tx.get("volumes", replaces) ?? { ...volume, id: replaces });
    // The VM gets a volume back that it had detached.
    const returning = old.id !== volume.id && old.vmId === null && old.role.kind === "standalone";
    if (returning) saveReplacedVolume(tx, task, old, volumeName(old));
    const generation = returning && { generation: (old.generation ?? 1) + 1 };
    // The node of a VM's own volume follows from the VM.
    const place = old.role.kind === "standalone" ? volume.nodeId : null;
    // The source may have been waiting to grow. The copy then grows at the next start, and counts with that size already.
    const definedBytes = disks.find(({ volumeId }) => volumeId === old.id)?.sizeBytes ?? 0;
    const sizeBytes = definedBytes > (volume.sizeBytes ?? 0) ? definedBytes : volume.sizeBytes;
    tx.put("volumes", volume.id, null);
    swapFile(tx, { ...old, ...generation, vmId: vm.id, state: "ready" }, { ...volume, nodeId: place, sizeBytes }, null, HAS_DATA);
  }
  const { reservedDefinition: _reserved, ...current } = vm;
  const { hardware: _hardware, layout: _layout, instanceId: _instanceId, ...bare } = current;
  const { layout, ...rest } = machine ?? {};
  const rebuilt: Vm =
    machine === undefined ? current : { ...bare, ...rest, ...(layout !== undefined && { layout: { ...layout, generation: 0 } }) };
  if (rebuilt.hardware !== vm.hardware) delete rebuilt.adoptedFrom;
  const { protected: _protected, ...wanted } = vm.reservedDefinition ?? vm.definition;
  const definition = withDisks({ ...wanted, ...(vm.definition.protected === true && { protected: true }) }, disks);
  // A VM that was restored from the same backup may have the earlier system UUID by now.
  if (getSystemUuid({ ...rebuilt, definition }) !== getSystemUuid(vm) && !isNew && findTwin(tx, { ...rebuilt, definition }) !== undefined)
    definition.smbiosUuid = getSystemUuid(vm);
  // The node that an earlier start named may not have the new disks.
  const desired = vm.desired.power === "on" ? { ...vm.desired, nodeId: vm.definedOn ?? null } : vm.desired;
  const redefined = redefineVm(
    tx,
    { ...rebuilt, desired, homeNodeId: nodeId, definitionRevision: tx.index },
    { ...pick(vm, ["fallbackDefinition"]), definition },
  );
  const row: Vm = { ...redefined, rewoundAtMs: tx.atMs };
  tx.putVm(row.state === "failed" ? tx.transitionVm(row, "stopped", msg("disks-replaced", { task: task.id })) : row);
  addVolumes(tx, row);
  const { origin } = task.copy!;
  // An import only gives the VM its own copy of the same data.
  if (task.action === "rollback" || task.action === "restore")
    recordReplacedDisks(tx, vm.id, origin.kind === "backup" ? { backupId: origin.backupId, isWhole: machine !== undefined } : undefined);
  tx.emit("vm.disk", vm.id, definition.name, msg("disks-copied", { source: copied[0]?.volume.source ?? "", undo }));
  if (destination.start) tryStart(tx, row);
}

/** Gives an undo the standalone volumes back that the rollback or restore had detached. Returns the disks without those that were taken meanwhile. */
function reattachVolumes(
  tx: Transaction,
  before: Vm,
  { disks: wanted, reattached = [] }: VmDestination,
  nodeId: string | null,
): { vm: Vm; disks: DiskDefinition[] } {
  let vm = before;
  const disks = wanted.filter((disk) => {
    if (!reattached.includes(disk.target)) return true;
    const volume = findReattachable(tx, { ...vm, homeNodeId: nodeId }, disk);
    if (volume?.pool !== disk.pool) return false;
    vm = { ...attach(tx, vm, volume), homeNodeId: before.homeNodeId };
    return true;
  });
  return { vm, disks };
}

/** Keeps everything that the VM loses in one snapshot, so that a rollback to it undoes this task. Returns the end of the event's message. */
function saveReplacedDisks(tx: Transaction, task: Task, vm: Vm, after: readonly DiskDefinition[], copied: readonly CopiedDisk[]): Text {
  const { definition } = vm;
  const id = newVolumeId(tx, task.id);
  const saved: SnapshotDisk[] = [];
  for (const disk of [...definition.disks.filter(isOwnDisk), ...listNvramDisks(definition)]) {
    const old = findDiskVolume(tx, vm, disk);
    if (old === undefined || old.state === "planned") continue;
    const isReplaced = copied.some(({ replaces }) => replaces === old.id);
    const isRemoved = !isNvram(disk) && old.role.kind !== "standalone" && !after.some(({ volumeId }) => volumeId === old.id);
    if (isReplaced || isRemoved) saved.push(...moveToSnapshot(tx, task, old, disk.target, id));
    if (isRemoved) tx.put("volumes", old.id, null);
  }
  const isKept = (disk: DiskDefinition): boolean => after.some(({ volumeId }) => volumeId === disk.volumeId);
  const detached = definition.disks.filter(
    (disk) => findDiskVolume(tx, vm, disk)?.role.kind === "standalone" && isOwnDisk(disk) && !isKept(disk),
  );
  const released = definition.disks.filter(
    (disk) => task.action === "restore" && isOmittedDisk(disk) && copied.some(({ target }) => target === disk.target),
  );
  for (const disk of released.filter(({ shareable, source }) => shareable !== true && !isForeignSource(tx.state, source)))
    keepOriginal(tx, vm, disk, findDiskNodeId(tx, vm, disk));
  // No snapshot is kept without data, so there is no undo to attach them.
  const names = detached.map((disk) => volumeName(findDiskVolume(tx, vm, disk)!));
  if (saved.length + released.length === 0 && names[0] !== undefined)
    return msg("volumes-displaced", { volumes: listNames(names), first: names[0], vm: definition.name });
  const isRestorable = (disk: DiskDefinition): boolean =>
    !isOwnDisk(disk) || saved.some(({ target }) => target === disk.target) || isKept(disk) || detached.includes(disk);
  const config = toVmConfig({ ...vm, definition: { ...definition, disks: definition.disks.filter(isRestorable) } });
  return putTrashSnapshot(tx, task, {
    id,
    kind: "vm",
    source: { id: vm.id, name: definition.name },
    config,
    disks: saved,
    ...(detached.length > 0 && { detached: detached.map(({ target }) => target) }),
    ...(released.length > 0 && { released: released.map(({ target }) => target) }),
  });
}

/** Null for a file in a shared pool. */
function findDiskNodeId(tx: Transaction, { homeNodeId }: Vm, disk: DiskDefinition): string | null {
  return isLocalPool(tx.state, findInPlaceFile(disk)?.pool ?? "") ? homeNodeId : null;
}

function findDiskVolume(tx: Transaction, vm: Vm, disk: DiskDefinition): Volume | undefined {
  return tx.get("volumes", diskVolumeId(vm.id, disk));
}

/** Gives the volume's current file a row in the snapshot, unless it is missing or gone with its node. */
function moveToSnapshot(tx: Transaction, task: Task, old: Volume, target: string, snapshotId: string): SnapshotDisk[] {
  const { missing = [] } = getJobResult(task, "copy-volumes");
  if (missing.includes(old.id)) return [];
  const nodeId = volumeNodeId(tx.state, old);
  if (nodeId !== null && (tx.get("nodes", nodeId)?.state ?? "removed") === "removed") return [];
  const id = newVolumeId(tx, `${old.id}/replaced`);
  const kept = { ...(old.vmId !== null && { lastVmId: old.vmId }), ...(old.backing !== undefined && { backing: old.backing }) };
  const role = { kind: "snapshot", ownerId: snapshotId } as const;
  tx.put("volumes", id, { ...toFile(old), ...kept, id, role, nodeId, capturedAtMs: tx.atMs, state: "ready", revision: tx.index });
  return [{ target, volumeId: id, sourceVolumeId: old.id, ...describeStandalone(old) }];
}

function putTrashSnapshot(
  tx: Transaction,
  task: Task,
  fields: Pick<Snapshot, "id" | "kind" | "source" | "config" | "disks" | "detached" | "released">,
): Text {
  if (fields.disks.length === 0 && fields.released === undefined) return "";
  const snapshot: Snapshot = {
    ...fields,
    name: trashSnapshotName(task.id),
    vdc: task.vdc,
    description: msg("replaced-by-task", { action: task.action, cause: task.cause }),
    state: "ready",
    consistency: "stopped",
    capturedAtMs: tx.atMs,
    inTrash: true,
    createdAtMs: tx.atMs,
    createdBy: task.actor,
    revision: tx.index,
  };
  tx.put("snapshots", snapshot.id, snapshot);
  return msg("previous-data-trashed", { snapshot: nameSnapshot(snapshot) });
}

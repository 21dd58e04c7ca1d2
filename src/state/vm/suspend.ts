/**
 * Suspend to disk (docs/design/migration.md). A memory image matches the disks only until the guest runs again or the disks are changed. So a node
 * lets the vCPUs run only after the image has left the VM's row, and commands that would change the disks are refused until then.
 */
import { precondition, RoostError } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { listPersistentPools } from "../../model/placement/constraints.ts";
import { listPossibleNvramDisks } from "../../model/volume/nvram.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import { findAttachedVolume, listNodesWithPool, volumeReference, type Volume } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import { isStartTask } from "../../model/task/flow.ts";
import type { Task } from "../../model/task/task.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { isSaved, wasSuspended } from "../../model/vm/memory-image.ts";
import { findUnsavableDevice } from "../../model/vm/hardware.ts";
import { applyLiveFields, diffDefinitions } from "../../model/vm/validate.ts";
import { type Claim, type DiskDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { getVolumePool } from "../volume/volumes.ts";
import { enqueue, updateTask } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import { UseIndex } from "../volume/uses.ts";
import { isWriting, listVmUses, type Use } from "../../model/volume/uses.ts";
import type { Transaction } from "../transaction.ts";
import { releaseVm } from "./transitions.ts";
import { describeDeviceUse } from "../../model/placement/host-devices.ts";
import { msg } from "../../model/messages/message.ts";
import { startDeletion } from "../task/volumes.ts";
import { getCpuNeeds } from "../../model/vm/cpu-model.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import { dropDeferredPower, SLOW_SHUTDOWN_MS } from "./deferred-power.ts";

export function suspend(tx: Transaction, { vmId }: Command<"vm.suspend">): CommandResult {
  dropDeferredPower(tx, vmId);
  const vm = tx.requireVm(vmId);
  const same = tx.listOpenTasks(vm.id).find(({ action, state }) => action === "suspend" && state !== "rolling-back");
  // This is no error, because scripts repeat requests.
  if (same !== undefined || vm.state === "suspended") return { ids: [vm.id], taskIds: same === undefined ? [] : [same.id] };
  const claim = requireSuspendable(tx, vm);
  const { info, name: nodeName } = tx.requireNode(claim.nodeId);
  if (info?.actions?.includes("suspend") !== true)
    throw new RoostError({ kind: "unsupported", what: `suspending a VM on node ${nodeName}` });
  const volume = buildImageVolume(tx, vm, claim);
  const host = { driver: info.driver, ...getCpuNeeds(vm, info) };
  tx.put("volumes", volume.id, volume);
  tx.putVm({ ...vm, memoryImage: { volumeId: volume.id, generation: claim.generation, isComplete: false, host } });
  tx.emit("vm.desired", vm.id, vm.definition.name, msg("action-requested", { action: "suspend" }), claim.nodeId);
  // QEMU cannot save a guest while a backup or a disk copy is running.
  const uses = [{ kind: "vm", id: backgroundQueue(vm.id), access: "exclusive" } as const];
  return { ids: [vm.id], taskIds: [enqueue(tx, { action: "suspend", vm, cause: msg("asked"), uses }).id] };
}

function requireSuspendable(tx: Transaction, vm: Vm): Claim {
  const { name, disks } = vm.definition;
  const refuse = (why: string, hint?: string): RoostError => precondition("suspend-blocked", `cannot suspend VM ${name}: ${why}`, hint);
  if (vm.state !== "running" || vm.claim === null)
    throw refuse(`it is ${formatVmState(vm.state)}`, vm.state === "paused" ? `first run \`roost vm unpause ${name}\`` : undefined);
  const deviceUse = describeDeviceUse(vm);
  if (deviceUse !== null) throw refuse(`${deviceUse}, whose state cannot be saved`, `stop it instead with \`roost vm stop ${name}\``);
  const unsavable = findUnsavableDevice(vm.definition);
  if (unsavable !== null) throw refuse(unsavable, `stop it instead with \`roost vm stop ${name}\``);
  const [task] = tx.listOpenTasks(vm.id);
  if (task !== undefined)
    throw refuse(`task ${task.id} (${task.action}) has not finished`, `wait for it with \`roost task watch ${task.id}\``);
  const guest = getGuest(vm);
  if ((vm.nextDefinition ?? vm.plugging ?? guest.pendingUnplugs ?? guest.detachedDevices) !== undefined)
    throw refuse("it has changes that are pending a restart", `first run \`roost vm restart ${name} --wait\``);
  if (guest.quiesced !== undefined) throw refuse("its file systems are frozen", `first run \`roost vm unquiesce ${name}\``);
  const isOtherUse = ({ holder }: Use): boolean => holder.kind === "vm" && holder.id !== vm.id;
  const index = new UseIndex(tx);
  const hasOtherWriter = ({ sourceId }: Use): boolean => index.list(sourceId, "byWrittenSource").filter(isOtherUse).some(isWriting);
  if (disks.some(({ shareable }) => shareable === true) || listVmUses(tx.state, vm).some(hasOtherWriter))
    throw refuse("another VM could write to its disks in the meantime", `stop it instead with \`roost vm stop ${name}\``);
  return vm.claim;
}

/** The image goes next to the VM's first own disk, or else into another pool that the VM needs wherever it runs. */
function buildImageVolume(tx: Transaction, { id: vmId, definition }: Vm, claim: Claim): Volume {
  const name = definition.disks.find(isOwnDisk)?.pool ?? listPersistentPools(definition)[0];
  if (name === undefined) {
    const hint = `add a disk with \`roost vm set ${definition.name} --add-disk SIZE\``;
    throw precondition("no-disks", `cannot suspend VM ${definition.name}: it has no disk, and so no pool for its memory`, hint);
  }
  const id = newVolumeId(tx, `${vmId}/memory`);
  return {
    id,
    pool: name,
    file: newVolumeFileName(id, "raw"),
    nodeId: getVolumePool(tx, { pool: name }).shared ? null : claim.nodeId,
    sizeBytes: definition.memoryMib * 2 ** 20,
    format: "raw",
    vdc: getVdcName(definition),
    vmId: null,
    role: { kind: "memory", ownerId: vmId },
    state: "making",
    source: "",
    createdAtMs: tx.atMs,
    revision: tx.index,
  };
}

export function changesHardware(before: VmDefinition, after: VmDefinition): boolean {
  return diffDefinitions(applyLiveFields(before, after), after).length > 0;
}

/** The VM's node reports that the image is complete and the domain is gone. That is a release, even if the task was cancelled too late. */
export function onSaved(tx: Transaction, vm: Vm): Vm {
  const image = vm.memoryImage;
  const volume = tx.get("volumes", image?.volumeId ?? "");
  if (image === undefined || image.isComplete || volume === undefined)
    throw precondition("not-suspending", `VM ${vm.definition.name} is not being suspended`);
  tx.put("volumes", volume.id, { ...volume, state: "ready", revision: tx.index });
  const task = tx.listOpenTasks(vm.id).find(({ action }) => action === "suspend");
  const job = task?.jobs.find(({ state }) => state === "sent");
  if (task?.state === "running" && job !== undefined)
    updateTask(tx, task, { kind: "answered", path: job.path, attempt: job.attempt, outcome: { ok: true }, steps: [] });
  const wasRebooting = tx.atMs - (getGuest(vm).rebootRequest?.atMs ?? -Infinity) < SLOW_SHUTDOWN_MS;
  const memoryImage = { ...image, isComplete: true, ...(wasRebooting && { wasRebooting }) };
  const saved: Vm = { ...vm, memoryImage, desired: { ...vm.desired, power: "off" } };
  return releaseVm(tx, saved, { to: "stop", why: msg("was-suspended") });
}

/** The VM's node is about to let the vCPUs run. After a cancelled resume it may not, and the VM keeps its image. */
export function onImageObsolete(tx: Transaction, vm: Vm): Vm {
  if (isSaved(vm) && vm.desired.power === "off") throw precondition("not-resuming", `VM ${vm.definition.name} is no longer being resumed`);
  const { wasRebooting = false, generation = 0 } = vm.memoryImage ?? {};
  // As after a migration, the new domain does not know that the guest's power-off is half of a restart.
  return discardImage(tx, wasRebooting ? updateGuest(vm, { rebootRequest: { generation, atMs: tx.atMs } }) : vm);
}

/** Once the image is used up, the guest's memory exists only in the domain that a rollback would destroy. */
export function requireResumeCancellable(vm: Vm, task: Task): void {
  if (!isStartTask(task) || vm.claim === null || isSaved(vm) || !wasSuspended(vm)) return;
  const hint = `suspend it again with \`roost vm suspend ${vm.definition.name}\``;
  throw precondition("task-committed", `task ${task.id} can no longer be cancelled, because the guest is already continuing`, hint);
}

/** Returns the VM without its memory image, and starts deleting the file. */
export function discardImage(tx: Transaction, vm: Vm): Vm {
  const { memoryImage, ...row } = vm;
  const volume = tx.get("volumes", memoryImage?.volumeId ?? "");
  if (volume === undefined) return row;
  const targetNodeId = volume.nodeId ?? listNodesWithPool(tx.rows("nodes"), getVolumePool(tx, volume))[0] ?? vm.homeNodeId ?? "";
  startDeletion(tx, volume, targetNodeId, msg("saved-memory", { vm: vm.definition.name }));
  return row;
}

/** Discards the VM's memory image if this command has made it useless. */
export function discardStaleImage(tx: Transaction, vmId: string): void {
  const vm = tx.get("vms", vmId);
  if (vm?.memoryImage === undefined || !isStale(tx, vm)) return;
  const row = discardImage(tx, vm);
  tx.putVm(vm.state === "suspended" ? tx.transitionVm(row, "stopped", msg("saved-memory-stale")) : row);
}

function isStale(tx: Transaction, vm: Vm): boolean {
  if (tx.get("volumes", vm.memoryImage?.volumeId ?? "") === undefined) return true;
  if (isSaved(vm) ? vm.state === "running" : !tx.listOpenTasks(vm.id).some(({ action }) => action === "suspend")) return true;
  const before = tx.state.vms.get(vm.id) ?? vm;
  const isReplaced = (disk: DiskDefinition): boolean => {
    const old = findAttachedVolume(tx.state, vm.id, disk);
    const now = tx.get("volumes", old?.id ?? "");
    return old !== undefined && (now?.vmId !== vm.id || volumeReference(now) !== volumeReference(old));
  };
  const { disks } = before.definition;
  return changesHardware(before.definition, vm.definition) || [...disks, ...listPossibleNvramDisks(disks)].some(isReplaced);
}

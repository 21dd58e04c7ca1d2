/** Applies changes to VM definitions. Changes that cannot be applied live wait for a restart that a user asks for (model/vm/next-run.ts). */
import { alreadyExists, conflict, invalid, precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { formatCauses, formatList } from "../../base/text/words.ts";
import { formatBytesExact } from "../../base/units.ts";
import { diffDefinitions, applyLiveFields, requireValidityKept } from "../../model/vm/validate.ts";
import { predictHotplug } from "../../model/vm/hotplug.ts";
import { checkPlacement, listRequiredPools } from "../../model/placement/constraints.ts";
import { formatDiskMoveCommand } from "../../model/volume/disk-move.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { diskVolumeId, inheritVolumeIds } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { type DiskDefinition, type VmSpec, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import { updateLeases } from "../network/leases.ts";
import type { CommandResult } from "../outcome.ts";
import { addVolumes, resizeVolumes } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { requestDeviceUpdate, requestHotplug, checkHotAdd } from "./hotplug.ts";
import { redefineVm } from "./transitions.ts";
import { bindDisks } from "../volume/attachments.ts";
import { changesHardware } from "./suspend.ts";
import { findCloud, isInHypervisor, requireOnHost } from "../../model/cloud/cloud.ts";
import { chooseType } from "../../model/cloud/offer.ts";
import { msg } from "../../model/messages/message.ts";
import { listRejections } from "../../model/placement/rejections.ts";
import { findPendingLocalSource } from "../../model/volume/disk-transfer.ts";
import { findRestartBooking } from "./bookings.ts";
import { toTrialSpec } from "../../model/vm/next-run.ts";
import { pick } from "../../base/pick.ts";
import { validateMachineLimits } from "../../model/vm/validate-hardware.ts";
import { rejectOverlap } from "./overlaps.ts";
import { listChangedValues } from "../../model/vm/change-event.ts";
import { moveToVdc } from "./move-to-vdc.ts";

export function change(tx: Transaction, command: Command<"vm.set">): CommandResult {
  const { vmId, definition: requested, revision, move } = command;
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  if (revision !== undefined && revision < (vm.definitionRevision ?? 0)) {
    const reason = `VM ${name} was changed by someone else since you loaded it (revision ${revision}, now ${vm.definitionRevision})`;
    throw conflict("revision-mismatch", reason, "reload it and make your change again");
  }
  if (requested.name !== name && tx.state.vmIdByName.has(requested.name)) throw alreadyExists("vm", requested.name);
  const vdc = getVdcName(requested);
  if (vdc === getVdcName(vm.definition)) return redefine(tx, vm, requested);
  // A manifest finds its VM by name, and any tenant can take a name.
  if (move === undefined)
    throw invalid(
      "vdc",
      `VM ${name} is in vdc ${getVdcName(vm.definition)}, not in ${vdc}; name that vdc, or move the VM with \`roost vm set ${name} --vdc ${vdc}\``,
    );
  return moveToVdc(tx, vm, { vdc, ...move }, (moved) => redefine(tx, moved, requested, true));
}

function redefine(tx: Transaction, vm: Vm, requested: VmDefinition, isMove = false): CommandResult {
  const { name } = vm.definition;
  const missing = listRequiredPools(requested).find((pool) => !tx.state.poolIdByName.has(pool));
  if (missing !== undefined) throw invalid("disks", `pool ${JSON.stringify(missing)} not found`, "list pools with `roost pool list`");
  requireTargetKept(tx, vm, requested);
  requireDisksKept(tx, vm, requested);
  requireNvramKept(vm, requested);
  requireValidityKept(vm.nextDefinition ?? vm.definition, requested);
  const { vm: bound, definition: wanted } = bindDisks(tx, vm, updateLeases(tx, vm.id, requested));
  const changed = diffDefinitions(vm.nextDefinition ?? vm.definition, wanted);
  // Retry the hot plug: the guest may now release a device that it held on to before.
  if (changed.length === 0 && wanted.ha.enabled === vm.definition.ha.enabled) return { ids: [vm.id], taskIds: requestHotplug(tx, vm) };
  if (vm.instance !== undefined) requireInstanceChange(tx, vm, wanted);
  const local = vm.migration?.phase === "incoming" ? findPendingLocalSource(tx.state, { ...vm, nextDefinition: wanted }) : undefined;
  if (local !== undefined)
    throw precondition("vm-state", `VM ${name} is migrating, and ${local} is local to a node`, "wait for the migration to finish");
  if (changesHardware(vm.definition, wanted)) rejectOverlap(tx, vm, "change-hardware");
  if (vm.claim !== null && vm.instance === undefined) requirePlaceable(tx, vm, wanted);
  requireMachineLimitsKept(vm, wanted);
  requireHotAddFits(tx, vm, wanted);

  // A change to the hardware of a VM that is down may be what lets it start.
  const isLive = diffDefinitions(applyLiveFields(vm.nextDefinition ?? vm.definition, wanted), wanted).length === 0;
  const appliesAll = vm.claim === null && (!isLive || vm.nextDefinition === undefined);
  const now = appliesAll ? wanted : applyLiveFields(vm.definition, wanted);
  const fallback = vm.claim === null && !isLive ? undefined : vm.fallbackDefinition;
  // While its devices are being changed, the row says what they shall be in the end.
  const isWhole = vm.plugging === undefined && diffDefinitions(now, wanted).length === 0;
  const shape: VmSpec = {
    definition: now,
    ...(isWhole ? {} : { nextDefinition: wanted }),
    ...(vm.plugging === undefined ? {} : { plugging: vm.plugging }),
    ...(fallback && { fallbackDefinition: applyLiveFields(fallback, wanted) }),
  };
  const row = rebook(tx, redefineVm(tx, { ...bound, definitionRevision: tx.index }, shape));
  tx.putVm(row);
  // New disks are created when they are attached.
  addVolumes(tx, { ...row, definition: wanted, homeNodeId: null });
  resizeVolumes(tx, { ...row, definition: wanted });
  const taskIds = requestHotplug(tx, row);
  const later = diffDefinitions(taskIds.length === 0 ? now : predictHotplug(now, wanted), wanted);
  // The new vdc must not learn the names of the old one's networks.
  const values = isMove ? undefined : listChangedValues(vm.nextDefinition ?? vm.definition, wanted);
  const message = msg("vm-changed", {
    fields: changed,
    pending: later,
    ...(values !== undefined && values.changes.length > 0 && { values }),
  });
  tx.emit("vm.changed", vm.id, wanted.name, message, vm.claim?.nodeId ?? "");
  return { ids: [vm.id], taskIds: [...taskIds, ...requestDeviceUpdate(tx, vm, row)] };
}

/** If no node has the capacity for its new size, it keeps what it has. A restart then falls back. */
function rebook(tx: Transaction, vm: Vm): Vm {
  const isRestarting = vm.restartsAfterStop === true && vm.reservedDefinition === undefined;
  if (vm.booking === undefined || (vm.claim !== null && !isRestarting) || vm.state === "recovering") return vm;
  const spec = isRestarting ? toTrialSpec(tx.state, vm) : pick(vm, ["definition", "fallbackDefinition"]);
  return { ...vm, booking: findRestartBooking(tx, vm, spec) ?? vm.booking };
}

export function protect(tx: Transaction, command: Command<"vm.protect">): CommandResult {
  const vm = tx.requireVm(command.vmId);
  const { name, protected: before = false } = vm.definition;
  if (command.protected && vm.restoreTest !== undefined)
    throw precondition(
      "vm-temporary",
      `VM ${name} cannot be protected, because it is deleted when its test ends`,
      "to keep a VM from a backup, use `roost restore`",
    );
  if (before === command.protected) return { ids: [vm.id] };
  const set = (whole: VmDefinition): VmDefinition => {
    const { protected: _, ...definition } = whole;
    return command.protected ? { ...definition, protected: true } : definition;
  };
  tx.putVm({
    ...vm,
    definition: set(vm.definition),
    ...(vm.nextDefinition === undefined ? {} : { nextDefinition: set(vm.nextDefinition) }),
    ...(vm.fallbackDefinition && { fallbackDefinition: set(vm.fallbackDefinition) }),
    // Makes a concurrent edit conflict instead of silently reverting this.
    definitionRevision: tx.index,
  });
  tx.emit("vm.changed", vm.id, name, command.protected ? msg("protection-enabled") : msg("protection-disabled"));
  return { ids: [vm.id] };
}

/** Of what needs a restart, a cloud can change at most the size. */
function requireInstanceChange(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const { cpus, memoryMib, disks } = wanted;
  const live = applyLiveFields(vm.definition, wanted);
  const resized = { ...live, cpus, memoryMib, disks: live.disks.map((disk, i) => ({ ...disk, sizeBytes: disks[i]?.sizeBytes ?? null })) };
  const canResize = isInHypervisor(tx.state, vm);
  const pending = diffDefinitions(canResize ? resized : live, wanted);
  if (pending.length > 0) requireOnHost(tx.state, vm, `change its ${formatList(pending)}`);
  if (!canResize || diffDefinitions(live, wanted).length === 0) return;
  const offer = chooseType(findCloud(tx.state, vm)!, wanted, "");
  if (!offer.ok) throw precondition("no-instance-type", offer.detail, "nothing was changed");
  const before = live.disks[0]?.sizeBytes ?? 0;
  const after = disks[0]?.sizeBytes ?? 0;
  if (after < before) throw invalid("disks[0].size", `expected ${formatBytesExact(before)} or more: a disk can only grow`);
  if (after > before && tx.find("snapshots", "byVmOrVolume", vm.id).length > 0)
    throw precondition(
      "vm-has-snapshots",
      `its cloud cannot grow the disk of VM ${live.name} while that has snapshots`,
      "delete them first",
    );
}

/** A VM stays where its disk is, so another target would only mislead. */
function requireTargetKept(tx: Transaction, vm: Vm, { target }: VmDefinition): void {
  const cloud = findCloud(tx.state, vm)?.name;
  if (target === undefined || target === vm.definition.target || target === cloud || (cloud ?? vm.homeNodeId) === null) return;
  const where = cloud === undefined ? "on the hosts" : `in cloud ${cloud}`;
  throw invalid("target", `the VM's data is ${where}, and cannot move to ${target}`, "create a new VM with that target");
}

/** An existing disk may hold the only copy of some data, so it can only grow and cannot be replaced. */
function requireDisksKept(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const data = ({ pool, source, clone, format }: DiskDefinition): string => JSON.stringify([pool, source, clone, format]);
  const violations = wanted.disks.flatMap((after, index): Violation[] => {
    const { target } = after;
    const field = `disks[${index}]`;
    const before = [...vm.definition.disks, ...(vm.plugging?.disks ?? [])].find((disk) => disk.target === target);
    if (before === undefined || !isOwnDisk(before)) return [];
    const volume = tx.get("volumes", diskVolumeId(vm.id, before));
    if (vm.claim === null && volume?.state === "planned") return [];
    if (after.pool !== before.pool && data({ ...after, pool: before.pool }) === data(before)) {
      const move = formatDiskMoveCommand(vm.definition.name, after.pool);
      return [
        {
          field,
          message: `${target} already exists in pool ${before.pool}; keep that pool, or first move the VM's disks with \`${move}\``,
        },
      ];
    }
    if (data(after) !== data(before))
      return [{ field, message: `${target} already exists, so its pool, source, format and clone settings cannot be changed` }];
    // A job that has been dispatched may have grown the disk already.
    const { sizeBytes } = vm.plugging?.disks.find((disk) => disk.target === target) ?? before;
    if (after.sizeBytes === sizeBytes) return [];
    const minBytes = sizeBytes ?? volume?.sizeBytes ?? 0;
    if (after.sizeBytes !== null && after.sizeBytes >= minBytes) return [];
    return [{ field: `${field}.size`, message: `expected ${formatBytesExact(minBytes)} or more: a disk can only grow` }];
  });
  throwIfInvalid(violations, "nothing was changed");
}

/** NVRAM is stored in the pool of the first own disk. Changing that pool would block live migration, and the next start would find empty NVRAM. */
function requireNvramKept(vm: Vm, wanted: VmDefinition): void {
  if (vm.homeNodeId === null) return;
  const wish = listNvramDisks(inheritVolumeIds(wanted, vm.definition.disks));
  const moved = listNvramDisks(vm.nextDefinition ?? vm.definition).find(({ target, pool }) =>
    wish.some((after) => after.target === target && after.pool !== pool),
  );
  if (moved === undefined) return;
  throw invalid(
    "disks",
    `the VM's firmware or TPM state is stored in pool ${moved.pool}, so the first disk that it owns must be in that pool, not in ${wish[0]?.pool ?? ""}`,
    "nothing was changed; list the disks in a different order",
  );
}

/** QEMU would refuse it only after a stop. A host that is already running the VM beyond a limit does not have that limit. */
function requireMachineLimitsKept(vm: Vm, wanted: VmDefinition): void {
  if (vm.claim === null || vm.instance !== undefined || vm.hardware !== undefined) return;
  if (validateMachineLimits(vm.definition).length === 0) throwIfInvalid(validateMachineLimits(wanted), "nothing was changed");
}

function requireHotAddFits(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const refusal = checkHotAdd(tx, vm, wanted);
  if (refusal === null) return;
  const { name } = vm.definition;
  const hint = `nothing was changed; first migrate it with \`roost vm migrate ${name}\`, or stop it`;
  throw precondition("node-unsuitable", `cannot enlarge VM ${name} on its node: ${refusal}`, hint);
}

/** A stop applies the change, so it must not keep the VM from starting again. If no node could run it before either, the change is allowed. */
function requirePlaceable(tx: Transaction, vm: Vm, wanted: VmDefinition): void {
  const nodes = tx.rows("nodes", ({ state }) => state !== "removed");
  const toFree = (definition: VmDefinition): Vm => ({ ...vm, definition, desired: { ...vm.desired, nodeId: null } });
  const fitsAnywhere = (free: Vm): boolean =>
    nodes.some((node) => checkPlacement(tx.state, free, node, { usage: tx.state.usage }) === null);
  if (fitsAnywhere(toFree(wanted)) || !fitsAnywhere(toFree(vm.definition))) return;
  const reasons = listRejections(tx.state, toFree(wanted), nodes);
  const hint = "nothing was changed; free up capacity first, or request fewer resources";
  throw precondition("no-suitable-node", `no node could start VM ${vm.definition.name} after this change: ${formatCauses(reasons)}`, hint);
}

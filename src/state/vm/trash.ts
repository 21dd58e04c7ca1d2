/**
 * The trash holds deleted VMs with their disks. Restoring and purging both start by removing the VM's row from the trash, so only one of them can
 * happen. Purging works like deleting a stopped VM: a node that can reach its disks deletes them.
 */
import { alreadyExists, notFound, precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { isUnclaimed } from "../../model/ha/claim.ts";
import { formatPurgeSuffix, type TrashedVm } from "../../model/vm/trash.ts";
import { VM_LIMITS, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { reallocateLeases } from "../network/leases.ts";
import { releaseLeases } from "../network/release.ts";
import type { Change } from "../settle.ts";
import { removeVm } from "../task/effects.ts";
import { updateTask, tryUpdateTask, enqueue } from "../task/queue.ts";
import { addVolumes } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { forgetVm } from "../placement/policies.ts";
import { startCleanup, reassessHa } from "./transitions.ts";
import { followNeededSources } from "../volume/sources.ts";
import { deleteSnapshot } from "../snapshot/snapshots.ts";
import { isSaving } from "../volume/save.ts";
import { deriveVolumeId } from "../../model/volume/names.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { findTwin } from "../backup/restore-identity.ts";
import type { Task } from "../../model/task/task.ts";
import { deriveDefinition } from "../../model/vm/inheritance.ts";
import { describeOtherVm, getVdcName } from "../../model/access/vdc.ts";
import { overrulePower } from "../recovery/differences.ts";

/** Moves a deleted VM to the trash once its claim has ended and only its disks remain, unless the owner asked to delete them. */
export function collectDeletedVm(tx: Transaction, { after: vm }: Change<Vm>): void {
  if (vm?.desired.keepDisks !== true || vm.state !== "epilog" || vm.claim !== null) return;
  if (vm.migration === undefined && vm.diskMove === undefined && !isSaving(tx, vm)) moveToTrash(tx, vm);
}

function moveToTrash(tx: Transaction, vm: Vm): void {
  const { keepDisks: _, ...desired } = vm.desired;
  const task = tx.listOpenTasks(vm.id).findLast(({ action }) => action === "delete");
  for (const one of tx.listOpenTasks(vm.id)) tryUpdateTask(tx, one, { kind: "already-off", cleaned: true });
  const by = task?.actor ?? tx.envelope.actor;
  if (task !== undefined) {
    const end = {
      state: "deleted" as const,
      atMs: tx.atMs,
      nodeId: vm.homeNodeId,
      generation: vm.generation,
      why: msg("action-requested-by", { action: "delete", actor: by }),
    };
    tx.put("tasks", task.id, { ...(tx.get("tasks", task.id) ?? task), vmHistory: [...vm.history, end] });
  }
  const policyIds = tx.rows("policies", ({ members }) => members.includes(vm.id)).map(({ id }) => id);
  forgetVm(tx, vm.id);
  releaseLeases(tx, vm);
  tx.put("trash", vm.id, { vm: { ...vm, desired: { ...desired, deleted: false } }, policyIds, atMs: tx.atMs, by });
  tx.put("vms", vm.id, null);
  tx.emit("vm.deleted", vm.id, vm.definition.name, msg("deleted-to-trash"));
}

/** Removes the VM from the trash and returns it, stopped. */
function takeFromTrash(tx: Transaction, vmId: string, why: Message): TrashedVm {
  const row = tx.get("trash", vmId);
  if (row === undefined) throw notFound("deleted vm", vmId, "list the VMs that can be restored with `roost trash list`");
  tx.put("trash", vmId, null);
  // Its service has replaced it, or is gone.
  const { member: _, ...vm } = row.vm;
  const entry = { state: "stopped" as const, atMs: tx.atMs, nodeId: null, generation: vm.generation, why };
  const off = { state: "stopped" as const, stateSinceMs: tx.atMs, reason: null, failures: 0, retryAtMs: 0 };
  return { ...row, vm: { ...vm, ...off, history: [...vm.history, entry].slice(-VM_LIMITS.historyEntries) } };
}

/** Restores the VM, stopped, with its definition, disks, addresses and policies. */
export function undelete(tx: Transaction, { vmId, name }: Command<"vm.undelete">): CommandResult {
  const member = tx.get("trash", vmId)?.vm.member;
  const { vm, policyIds } = takeFromTrash(tx, vmId, msg("restored-by", { actor: tx.envelope.actor }));
  // A VM that was restored from its backup meanwhile has its system UUID.
  const twin = findTwin(tx, vm);
  // Beside its successor, it would serve old data.
  const isBeside = member !== undefined || twin !== undefined || tx.state.vmIdByName.has(vm.definition.name);
  const newcomer = { view: tx.state, name: name ?? vm.definition.name, vdc: getVdcName(vm.definition), isBeside };
  const definition = reallocateLeases(tx, vmId, deriveDefinition(vm.definition, { purpose: "undelete", newcomer }));
  if (tx.state.vmIdByName.has(definition.name))
    throw alreadyExists("vm", definition.name, `restore it under another name with \`roost vm undelete ${vmId} --name NAME\``);
  const rivals = listMacRivals(tx, definition);
  if (rivals.length > 0) {
    const hint = "delete that VM first, or leave this one in the trash";
    const users = rivals.map((other) => describeOtherVm(other, definition));
    throw precondition("mac-in-use", `its MAC address is now used by ${formatList(users)}`, hint);
  }
  const uuid = twin !== undefined && { smbiosUuid: deriveVolumeId(`${vmId}/${tx.index}`) };
  const row = reassessHa(tx, { ...vm, definition: followNeededSources(tx, vm, { ...definition, ...uuid }) });
  tx.putVm(row);
  addVolumes(tx, row);
  overrulePower(tx, row, "off");
  const servicePolicyIds = tx.get("services", member?.serviceId ?? "")?.roles.flatMap((role) => role.policyIds) ?? [];
  for (const id of policyIds.filter((one) => !servicePolicyIds.includes(one))) {
    const policy = tx.get("policies", id);
    if (policy !== undefined) tx.put("policies", id, { ...policy, members: [...policy.members, vmId], revision: tx.index });
  }
  tx.emit("vm.created", vmId, definition.name, msg("vm-untrashed", { twin: twin?.definition.name ?? "" }));
  return { ids: [vmId] };
}

/** The VMs that use one of these MAC addresses now, in order of their IDs. */
function listMacRivals(tx: Transaction, { nics }: VmDefinition): Vm[] {
  const rivals = nics
    .filter(({ mac }) => mac !== "")
    .flatMap(({ mac }) => tx.find("vms", "byMac", mac).filter(({ definition }) => definition.nics.some((nic) => nic.mac === mac)));
  return [...new Set(rivals)].toSorted((a, b) => (a.id < b.id ? -1 : 1));
}

/** Deletes the disks permanently. */
export function purge(tx: Transaction, { vmIds, snapshotIds = [] }: Command<"trash.purge">): CommandResult {
  const taskIds = vmIds.map((vmId) => purgeVm(tx, vmId).id);
  for (const snapshot of snapshotIds.flatMap((id) => tx.get("snapshots", id) ?? [])) {
    if (snapshot.inTrash !== true) throw precondition("not-in-trash", `snapshot ${snapshot.name} is not in the trash`);
    taskIds.push(...deleteSnapshot(tx, snapshot, msg("purged")));
  }
  return { ids: [...vmIds], taskIds };
}

/** @throws RoostError if the VM is not in the trash */
export function purgeVm(tx: Transaction, vmId: string): Task {
  const { vm } = takeFromTrash(tx, vmId, msg("purged"));
  // The VM gets another name, because another VM may have its name, or take it while this one waits for a node.
  const definition = { ...vm.definition, name: vm.definition.name + formatPurgeSuffix(vm.id) };
  const row: Vm = { ...vm, definition, desired: { ...vm.desired, power: "off", how: "force", deleted: true } };
  tx.putVm(row);
  const task = enqueue(tx, { action: "delete", vm: row, cause: msg("purged") });
  const cleaning = isUnclaimed(row) ? startCleanup(tx, row) : null;
  if (cleaning === null) {
    removeVm(tx, row, task);
    return task;
  }
  tx.putVm(cleaning);
  return updateTask(tx, task, { kind: "already-off", cleaned: false });
}

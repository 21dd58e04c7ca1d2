/** Attaches the disks of backups to VMs, read-only. An attachment ends when the VM stops, so that no later boot can mount it by mistake. */
import { exhausted, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { Task } from "../../model/task/task.ts";
import type { JobParams } from "../../model/task/worker-jobs.ts";
import { listDefinitions, type Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import { requireBackup } from "./backups.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { enqueue } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import { requireHypervisorSupport } from "../../model/placement/hypervisor.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { getRestoreVdc } from "./owner.ts";

/** From the end, where new disks of the VM are least likely to need them. The cloud-init seed is vdz. */
const TARGETS = ["vdy", "vdx", "vdw", "vdv", "vdu", "vdt", "vds", "vdr"];

/** @returns the VM's id and the disk's target in it */
export function attach(tx: Transaction, { backupId, disk, vmId }: Command<"backup.attach">): CommandResult {
  const backup = requireBackup(tx, backupId);
  const vm = requireChangeable(tx, vmId);
  const { name } = vm.definition;
  const vdc = getVdcName(vm.definition);
  // Only cluster-wide operators see a foreign backup, and its vdc means nothing here.
  if (backup.foreign !== true && getRestoreVdc(tx, backup) !== vdc) {
    const hint = "attach it to a VM in its own vdc";
    throw precondition("wrong-vdc", `backup ${backupId} is in vdc ${getRestoreVdc(tx, backup)}, but VM ${name} is in vdc ${vdc}`, hint);
  }
  requireHypervisorSupport(tx.state, vm, "attach-backup");
  const attached = vm.backupDisks ?? [];
  const same = attached.find((one) => one.backupId === backupId && one.disk === disk);
  const taken = [...attached, ...listDefinitions(vm).flatMap(({ disks }) => disks)].map(({ target }) => target);
  const target = same?.target ?? TARGETS.find((one) => !taken.includes(one));
  if (target === undefined)
    throw exhausted("too-many-attachments", `VM ${name} has too many backups attached`, `detach them with \`roost backup detach ${name}\``);
  if (same !== undefined) return { ids: [vmId, target], taskIds: tx.listOpenTasks(vmId).map(({ id }) => id) };
  tx.putVm({ ...vm, backupDisks: [...attached, { target, backupId, disk }] });
  tx.emit("vm.disk", vmId, name, msg("backup-attached", { disk, backupId, target }));
  const tasks = vm.claim === null ? [] : [enqueue(tx, { action: "attach-backup", vm, cause: msg("asked"), params: { target } })];
  return { ids: [vmId, target], taskIds: tasks.map(({ id }) => id) };
}

export function detach(tx: Transaction, { vmId, targets }: Command<"backup.detach">): CommandResult {
  const vm = requireChangeable(tx, vmId);
  const attached = (vm.backupDisks ?? []).map(({ target }) => target);
  const unknown = targets.find((target) => !attached.includes(target));
  if (unknown !== undefined || attached.length === 0)
    throw precondition(
      "backup-not-attached",
      `VM ${vm.definition.name} has no backup attached${unknown === undefined ? "" : ` as ${unknown}`}`,
    );
  const chosen = attached.filter((target) => targets.length === 0 || targets.includes(target));
  if (vm.claim === null) for (const target of chosen) removeAttachment(tx, vmId, target);
  const tasks =
    vm.claim === null ? [] : chosen.map((target) => enqueue(tx, { action: "detach-backup", vm, cause: msg("asked"), params: { target } }));
  return { ids: [vmId], taskIds: tasks.map(({ id }) => id) };
}

function requireChangeable(tx: Transaction, vmId: string): Vm {
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  const { pendingUnplugs } = getGuest(vm);
  if (pendingUnplugs !== undefined)
    throw precondition(
      "unplug-pending",
      `the guest of VM ${name} has not released ${pendingUnplugs.join(", ")} yet, and would do so at any hot plug`,
      `clear the request with \`roost vm stop ${name}\``,
    );
  return vm;
}

export function onAttachmentTaskEnded(tx: Transaction, { action, state, object, jobs }: Task): void {
  const { target } = jobs[0]!.params as JobParams<"attach-backup">;
  // After a cancel or a timeout the guest may have the disk, so the row keeps it until it is detached.
  const isGone = action === "detach-backup" ? state === "done" : state === "failed" && jobs[0]?.error?.code !== "timeout";
  if (isGone) removeAttachment(tx, object.id, target);
}

function removeAttachment(tx: Transaction, vmId: string, target: string): void {
  const row = tx.get("vms", vmId);
  if (row?.backupDisks === undefined) return;
  const { backupDisks, ...vm } = row;
  const kept = backupDisks.filter((disk) => disk.target !== target);
  tx.putVm(kept.length === 0 ? vm : { ...vm, backupDisks: kept });
  tx.emit("vm.disk", vmId, vm.definition.name, msg("backup-detached", { target }));
}

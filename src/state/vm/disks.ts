/** Tracks whether a guest may have written to a VM's disks, and which data an operator wrote off. */
import { invalid, precondition } from "../../base/errors.ts";
import { describeDiskIoError } from "../../model/volume/io-errors.ts";
import { listDataDisks } from "../../model/volume/data-disks.ts";
import type { StoredError } from "../../model/task/task.ts";
import { findAttachedVolume } from "../../model/volume/volume.ts";
import type { Claim, DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import type { Command } from "../commands.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import type { DiskIoError } from "../../model/vm/records.ts";
import { msg } from "../../model/messages/message.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { renewDiskSource } from "../volume/sources.ts";
import { giveUp, markWritten } from "../volume/content.ts";

/** A node is about to start a guest of this VM. */
export function onStartBegun(tx: Transaction, vm: Vm): void {
  if (vm.claim !== null) markWritten(tx, vm, vm.claim.generation);
}

/** No node could start the VM until an operator restores, replaces or chooses the disk, so the start is not retried. */
export function isPermanentError(error: StoredError | null): error is StoredError {
  return error?.code === "disk-lost" || error?.code === "disk-outdated";
}

/** The VM is paused. The row says why, if a disk was the reason. */
export function onDiskIoError(tx: Transaction, vm: Vm, claim: Claim, trouble: DiskIoError | undefined): Vm | null {
  if (trouble === undefined) return null;
  const why = describeDiskIoError(vm, trouble, tx.get("nodes", claim.nodeId)?.name ?? claim.nodeId);
  return { ...tx.transitionVm(vm, "paused", why, why), diskTrouble: trouble };
}

/** Nothing is deleted. If a volume exists at the next start, it is used as it is. */
export function replaceDisks(tx: Transaction, { vmId, targets }: Command<"vm.replace-disks">): CommandResult {
  const vm = tx.requireVm(vmId);
  const { name } = vm.definition;
  const own = listDataDisks(vm.definition).map(({ target }) => target);
  for (const target of targets) {
    if (!own.includes(target))
      throw invalid(
        "disks",
        `VM ${name} does not own a disk named ${target}`,
        own.length === 0 ? "it has no disks of its own" : `choose from ${own.join(", ")}`,
      );
  }
  if (vm.claim !== null) {
    const hint = `stop it first with \`roost vm stop ${name} --force\``;
    throw precondition("vm-not-stopped", `VM ${name} is ${formatVmState(vm.state)}, so its disks are in use`, hint);
  }
  const disks = vm.definition.disks.map((disk) => {
    if (!targets.includes(disk.target)) return disk;
    requireKnownSize(tx, vm, disk);
    return requireRenewedSource(tx, vm, disk);
  });
  giveUp(
    tx,
    vm,
    listDataDisks(vm.definition).filter(({ target }) => targets.includes(target)),
  );
  tx.putVm({ ...vm, definition: { ...vm.definition, disks }, retryAtMs: 0 });
  tx.emit("vm.disk", vm.id, name, msg("disks-given-up", { disks: targets }));
  return { ids: [vm.id] };
}

function requireRenewedSource(tx: Transaction, { definition }: Vm, disk: DiskDefinition): DiskDefinition {
  const renewed = renewDiskSource(tx, disk, getVdcName(definition));
  if (renewed !== null) return renewed;
  const { name } = definition;
  const { source, target } = disk;
  throw precondition(
    "file-of-other-vdc",
    `disk ${target} of VM ${name} cannot be recreated from ${source ?? ""}, which has been deleted or belongs to another vdc`,
    `add a new disk, and remove this one with \`roost vm set ${name} --remove-disk ${target}\``,
  );
}

/** A file that was once used in place may never have been measured. */
function requireKnownSize(tx: Transaction, vm: Vm, disk: DiskDefinition): void {
  const sizeBytes = disk.sizeBytes ?? findAttachedVolume(tx.state, vm.id, disk)?.sizeBytes ?? null;
  if (disk.source !== null || sizeBytes !== null) return;
  const { name } = vm.definition;
  const { target } = disk;
  throw precondition(
    "size-unknown",
    `disk ${target} of VM ${name} cannot be recreated, because its size is unknown`,
    `give it one with \`roost vm set ${name} --disk-size ${target}=SIZE\`, or remove it with \`roost vm set ${name} --remove-disk ${target}\``,
  );
}

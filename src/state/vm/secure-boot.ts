/** Gives a VM a copy of its UEFI variables with Microsoft's current certificates. As after a rollback, the old ones go to the trash. */
import { precondition } from "../../base/errors.ts";
import { backgroundQueue, isDiskReader } from "../../model/task/conflicts.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { isSecureBootVariables, listNvramDisks } from "../../model/volume/nvram.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { copyIntoVm } from "../volume/copy-into-vm.ts";
import { type CopySource, getVmSource } from "../volume/copy-sources.ts";

export function enrollCertificates(tx: Transaction, { vmId }: Command<"vm.enroll-certificates">): CommandResult {
  const { definition, state, homeNodeId, hardware } = tx.requireVm(vmId);
  const { name } = definition;
  if (hardware !== undefined)
    throw precondition("no-secure-boot", `VM ${name} was adopted, so it keeps its own UEFI variables`, "see `roost docs firmware`");
  const targets = listNvramDisks(definition)
    .filter(isSecureBootVariables)
    .map(({ target }) => target);
  if (targets.length === 0) throw precondition("no-secure-boot", `VM ${name} does not use Secure Boot`);
  if (state !== "stopped" && state !== "failed") {
    const hint = `suspend BitLocker if the guest uses it, then stop the VM with \`roost vm stop ${name} --wait\``;
    throw precondition("vm-not-stopped", `VM ${name} is ${formatVmState(state)}, so its UEFI variables are in use`, hint);
  }
  // Unlike a restore, this is not urgent, so it does not displace a backup.
  const reader = tx.listOpenTasks(backgroundQueue(vmId)).find(isDiskReader);
  if (reader !== undefined)
    throw precondition(
      "task-unfinished",
      `VM ${name} has an unfinished ${reader.action} task`,
      `wait with \`roost task watch ${reader.id}\``,
    );
  const own = getVmSource(tx, vmId, targets);
  // Nothing writes to the volume, so it needs no capture.
  const disks = own.disks.map((disk) => ({ ...disk, from: disk.volumeId }));
  const source: CopySource = { ...own, origin: { kind: "volumes" }, disks, nodeId: homeNodeId };
  return copyIntoVm(tx, { action: "enroll-certificates", source, vmId, targets, start: false });
}

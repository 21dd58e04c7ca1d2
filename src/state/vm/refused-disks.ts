/**
 * Withdraws the disk changes that a VM's node could not make, for example because the pool is too small. Every start applies the pending changes, so
 * such a change would otherwise make the next restart or failover fail.
 */
import { type Message, msg } from "../../model/messages/message.ts";
import type { RefusedDisk } from "../../model/vm/records.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import { listNvramDisks } from "../../model/volume/nvram.ts";
import { resizeVolumes } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { redefineVm } from "./transitions.ts";

/** Returns a message for each change that has failed. Call it before the job's other effects. */
export function withdrawDiskChanges(tx: Transaction, vmId: string, refused: readonly RefusedDisk[]): Message[] {
  return refused.flatMap(({ target, sizeBytes, reason }) => {
    const vm = tx.requireVm(vmId);
    const row = sizeBytes === null ? withdrawAddition(tx, vm, target) : withdrawGrowth(tx, vm, target, sizeBytes);
    if (row === null) return sizeBytes === null ? msg("disk-not-attached", { target, reason }) : [];
    tx.putVm({ ...row, definitionRevision: tx.index });
    const message = msg(sizeBytes === null ? "disk-not-added" : "disk-not-grown", { target, reason });
    tx.emit("vm.disk", vmId, vm.definition.name, message, tx.envelope.origin);
    return message;
  });
}

/**
 * A CD drive keeps its medium. The disks that the job was to remove stay too, because the new one may have been their replacement. Null if the
 * user has asked for something else in the meantime, the guest may have had the disk before, or the firmware's state would move.
 */
function withdrawAddition(tx: Transaction, vm: Vm, target: string): Vm | null {
  const { definition, nextDefinition, plugging } = vm;
  if (nextDefinition === undefined || plugging === undefined) return null;
  const wanted = findDisk(nextDefinition, target);
  const present = findDisk(definition, target);
  if (!isDeepEqual(wanted, findDisk(plugging, target)) || isDeepEqual(wanted, present)) return null;
  const disks = nextDefinition.disks.flatMap((disk) => (disk === wanted ? (present ?? []) : disk));
  for (const [i, disk] of definition.disks.entries()) {
    const isRemovedByJob = (findDisk(plugging, disk.target) ?? findDisk(nextDefinition, disk.target)) === undefined;
    if (isRemovedByJob) disks.splice(i, 0, disk);
  }
  const bootOrder = nextDefinition.bootOrder?.filter((entry) => entry !== target || present !== undefined);
  const withdrawn = { ...nextDefinition, disks, ...(bootOrder !== undefined && { bootOrder }) };
  if (listNvramDisks(withdrawn)[0]?.pool !== listNvramDisks(nextDefinition)[0]?.pool) return null;
  return redefineVm(tx, vm, { definition, plugging, nextDefinition: withdrawn });
}

function withdrawGrowth(tx: Transaction, vm: Vm, target: string, sizeBytes: number): Vm | null {
  const wantedBytes = findDisk(vm.definition, target)?.sizeBytes ?? 0;
  if (sizeBytes >= wantedBytes || sizeBytes <= 0 || sizeBytes % 512 !== 0) return null;
  const withOldSize = (definition: VmDefinition): VmDefinition => ({
    ...definition,
    disks: definition.disks.map((disk) => (disk.target === target && disk.sizeBytes === wantedBytes ? { ...disk, sizeBytes } : disk)),
  });
  const row: Vm = { ...vm, definition: withOldSize(vm.definition) };
  if (vm.nextDefinition !== undefined) row.nextDefinition = withOldSize(vm.nextDefinition);
  resizeVolumes(tx, { ...row, definition: row.nextDefinition ?? row.definition });
  return row;
}

function findDisk({ disks }: Pick<VmDefinition, "disks">, target: string): DiskDefinition | undefined {
  return disks.find((disk) => disk.target === target);
}

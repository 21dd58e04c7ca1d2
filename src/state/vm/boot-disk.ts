/** The firmware tries a VM's disks in the order of its definition. A boot disk that is taken out and put back must not end up last. */
import { findBootDisk } from "../../model/vm/disk-order.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";

export function recordFormerBootDisk(tx: Transaction, { before, after }: Change<Vm>): void {
  if (before === undefined || after === undefined) return;
  const had = before.nextDefinition ?? before.definition;
  const has = after.nextDefinition ?? after.definition;
  if (had.disks === has.disks || after.formerBootDisk?.generation === after.generation) return;
  const { volumeId } = had.disks.find(({ target }) => target === findBootDisk(had)) ?? {};
  if (volumeId !== undefined && has.disks.every((disk) => disk.volumeId !== volumeId))
    tx.putVm({ ...after, formerBootDisk: { volumeId, generation: after.generation } });
}

/** Whether the volume goes to the front when it returns. If the VM has been started without it, another system may have taken its place. */
export function isMissingBootDisk({ formerBootDisk, generation }: Vm, volumeId: string): boolean {
  return formerBootDisk?.generation === generation && formerBootDisk.volumeId === volumeId;
}

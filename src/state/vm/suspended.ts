/** Guards the memory image of a suspended VM against commands that would invalidate it. */
import { RoostError } from "../../base/errors.ts";
import { formatDiscardHint, isSaved } from "../../model/vm/memory-image.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";

/** Call it before anything changes the VM's disks or virtual hardware. */
export function requireNotSuspended(tx: Transaction, vm: Vm): void {
  if (vm.memoryImage === undefined) return;
  const { name } = vm.definition;
  const [task] = tx.listOpenTasks(vm.id);
  if (vm.state === "suspended" || task === undefined)
    throw new RoostError(
      { kind: "precondition", reason: `VM ${name} is suspended, and its saved memory depends on its disks and hardware` },
      `resume it with \`roost vm resume ${name} --wait\`, or ${formatDiscardHint(name)}`,
    );
  throw new RoostError(
    { kind: "precondition", reason: `VM ${name} is being ${isSaved(vm) ? "resumed" : "suspended"}` },
    `wait for that with \`roost task watch ${task.id}\``,
  );
}

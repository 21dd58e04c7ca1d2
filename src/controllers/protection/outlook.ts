/** A command may only begin a change. What the change costs must be said then, because nobody is there when it takes effect. Pure. */
import { findLocalPool } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { computeHaStatus } from "../../model/vm/new-vm.ts";
import type { Vm, VmDefinition } from "../../model/vm/vm.ts";
import { resolveTransfers, withMovedDisks } from "../../model/volume/disk-transfer.ts";
import { pick } from "../../base/pick.ts";

/**
 * The VM as it will be once the disk move, rollback or restore that the command has begun is done.
 * @param view the state after the command
 */
export function withTasksDone(view: View, before: Vm, vm: Vm): Vm {
  if (vm.reservedDefinition !== undefined && before.reservedDefinition === undefined) {
    const { disks } = findCopyDestination(view, vm) ?? vm.definition;
    return redefine(view, vm, { ...vm.reservedDefinition, ...pick(vm.definition, ["protected"]), disks });
  }
  if (vm.diskMove === undefined || before.diskMove !== undefined) return vm;
  const pools = new Map(resolveTransfers(view, vm, vm.diskMove.copies).map(({ disk, copy }) => [disk.target, copy.pool]));
  return redefine(view, vm, withMovedDisks(vm.definition, pools));
}

/** The VM as it will be after its next restart, if the command has changed what waits for that. */
export function withRestartDone(view: View, before: Vm, vm: Vm): Vm {
  return vm.nextDefinition === undefined || vm.nextDefinition === before.nextDefinition ? vm : redefine(view, vm, vm.nextDefinition);
}

function findCopyDestination({ tasks }: View, { id }: Vm): Pick<VmDefinition, "disks"> | undefined {
  for (const { copy, endedAtMs } of tasks.values())
    if (endedAtMs === null && copy?.destination.kind === "vm" && copy.destination.vmId === id) return copy.destination;
  return undefined;
}

function redefine(view: View, { fallbackDefinition: _, ...vm }: Vm, definition: VmDefinition): Vm {
  const local = findLocalPool(view, definition);
  return { ...vm, definition, underHa: vm.instance === undefined && computeHaStatus(definition, local === null ? [] : [local]).underHa };
}

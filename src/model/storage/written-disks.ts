/**
 * Which disks of a VM may have the only copy of some data. A guest may write as soon as a start of it has begun. Only if that start was undone, and
 * nothing of it ever ran, this does not count. The volume of a written disk is never made again automatically.
 */
import type { DiskDefinition, Vm } from "../vm/vm.ts";

/** Its volume is made for the VM: a copy of the source, or empty. Other disks use the source itself. */
export function isOwnDisk(disk: Pick<DiskDefinition, "source" | "clone">): boolean {
  return disk.clone || disk.source === null;
}

/** Own disks that a VM has before a change and not after it. */
export function listRemovedDisks(before: readonly DiskDefinition[], after: readonly DiskDefinition[]): DiskDefinition[] {
  return before.filter((disk) => isOwnDisk(disk) && !after.some(({ target }) => target === disk.target));
}

export function isWritten(vm: Pick<Vm, "written" | "history">, target: string): boolean {
  // Rows from before level 3 have only their history.
  return vm.written === undefined ? vm.history.some(({ state }) => state === "running") : Object.hasOwn(vm.written, target);
}

/** Says it for each disk that the VM has now, so that a disk which is added later does not seem to have been written. */
export function initWritten(vm: Vm): Vm {
  if (vm.written !== undefined) return vm;
  const written = vm.definition.disks.filter((disk) => isOwnDisk(disk) && isWritten(vm, disk.target));
  return { ...vm, written: Object.fromEntries(written.map(({ target }) => [target, 0])) };
}

/** A guest of this generation is about to start, or to get these disks while it runs. */
export function markWritten(vm: Vm, generation: number, disks: readonly DiskDefinition[] = vm.definition.disks): Vm {
  const { givenUp: _, ...row } = vm;
  const own = disks.filter(isOwnDisk);
  const since = (target: string): number => vm.written?.[target] ?? (isWritten(vm, target) ? 0 : generation);
  return { ...row, written: Object.fromEntries(own.map(({ target }) => [target, since(target)])) };
}

/** The start of this generation was undone, and nothing of it ran. */
export function unmarkWritten(vm: Vm, generation: number): Vm {
  if (vm.written === undefined) return vm;
  return { ...vm, written: Object.fromEntries(Object.entries(vm.written).filter(([, since]) => since !== generation)) };
}

/** The VM does not have these disks any more. If it gets others with the same targets, they are made anew. */
export function forgetDisks(vm: Vm, targets: readonly string[]): Vm {
  if (targets.length === 0) return vm;
  const written = Object.fromEntries(Object.entries(vm.written ?? {}).filter(([target]) => !targets.includes(target)));
  return { ...vm, written, givenUp: [...new Set([...(vm.givenUp ?? []), ...targets])].toSorted() };
}

/** The data of these disks are lost for good. If the volumes are still missing at the next start, they are made again. */
export function markAbandoned(vm: Vm, targets: readonly string[]): Vm {
  const kept = vm.definition.disks.filter(({ target }) => isWritten(vm, target) && !targets.includes(target));
  const written = Object.fromEntries(kept.map(({ target }) => [target, vm.written?.[target] ?? 0]));
  return { ...vm, written, givenUp: [...new Set([...(vm.givenUp ?? []), ...targets])].toSorted() };
}

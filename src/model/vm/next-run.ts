/** Which definition a VM's next run has. Hardware that has never run is tried only when a user asks for it, and with a way back. Pure. */
import { findAttachedVolume, type VolumeRows } from "../volume/volume.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { diffDefinitions, isDeepEqual } from "./validate.ts";
import type { DiskDefinition, Vm, VmDefinition, VmSpec } from "./vm.ts";

/** For a VM that stays off. Its next start is a user's. */
export function toStoppedSpec({ definition, nextDefinition }: VmSpec): VmSpec {
  return { definition: nextDefinition ?? definition };
}

/** For a restart that a user has asked for. */
export function toTrialSpec(rows: VolumeRows, vm: Vm): VmSpec {
  const { definition, nextDefinition } = toProvenSpec(rows, vm);
  return nextDefinition === undefined ? { definition } : { definition: nextDefinition, fallbackDefinition: definition };
}

/** For any other start: the definition that last ran. The changes since then stay pending. */
export function toProvenSpec(rows: VolumeRows, vm: Vm): VmSpec {
  const proven = vm.fallbackDefinition ?? vm.definition;
  // The guest may have written to a disk whose hot plug was never confirmed.
  const mayBeInUse = (disk: DiskDefinition): boolean =>
    isOwnDisk(disk) &&
    proven.disks.every(({ target }) => target !== disk.target) &&
    findAttachedVolume(rows, vm.id, disk)?.writtenSince !== undefined;
  const added = vm.plugging?.disks.filter(mayBeInUse) ?? [];
  const definition = added.length === 0 ? proven : { ...proven, disks: [...proven.disks, ...added] };
  const wanted = vm.nextDefinition ?? vm.definition;
  return diffDefinitions(definition, wanted).length === 0 ? { definition: wanted } : { definition, nextDefinition: wanted };
}

/** Repeats in another definition of the VM what has happened to its disks, such as a new pool or format. What differed already stays. */
export function carryDiskChanges(before: VmDefinition, after: VmDefinition, other: VmDefinition): VmDefinition {
  const disks = other.disks.map((disk) => {
    const find = ({ disks: all }: VmDefinition): Record<string, unknown> | undefined =>
      all.find(({ target, volumeId }) => target === disk.target && volumeId === disk.volumeId);
    const old = find(before);
    const now = find(after);
    if (old === undefined || now === undefined) return disk;
    const own: Record<string, unknown> = disk;
    const fields = [...new Set([...Object.keys(own), ...Object.keys(now)])];
    const merged = fields.map((field) => [field, (isDeepEqual(own[field], old[field]) ? now : own)[field]] as const);
    return Object.fromEntries(merged.filter(([, value]) => value !== undefined)) as DiskDefinition;
  });
  return isDeepEqual(disks, other.disks) ? other : { ...other, disks };
}

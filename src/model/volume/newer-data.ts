/**
 * A restored or recovered state is older than the pools. Whatever it does not know, or takes for deleted, may have been in use since. So such
 * data is offered back, and only an operator deletes it. Pure.
 */
import type { Pool } from "../pool/pool.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm } from "../vm/vm.ts";
import { isSuccessorFile } from "./names.ts";
import { diskVolumeId, findAttachedVolume } from "./volume.ts";
import { listDataDisks } from "./data-disks.ts";
import { isOmittedDisk } from "./own-disk.ts";

/**
 * True for a copy of another pool's LUN that was taken over since the last recovery. No VM can have been moved to it before that, and any newer
 * data is in the original too. Every other pool that is taken over may be one that the state has forgotten.
 */
export function isCopySinceRecovery(cluster: Cluster | null | undefined, pool: Pool | undefined): boolean {
  const generation = pool?.takeOver?.copiedInGeneration;
  return generation !== undefined && generation === cluster?.generation;
}

/** The disk whose data the file may continue, after a rollback, restore, move or failover that the state has missed. */
export function findContinuedDisk(view: Pick<View, "volumes">, vm: Vm, file: string): DiskDefinition | undefined {
  return [...listDataDisks(vm.definition), ...vm.definition.disks.filter(isOmittedDisk)].find(
    (disk) => findAttachedVolume(view, vm.id, disk)?.file === file || isSuccessorFile(file, diskVolumeId(vm.id, disk)),
  );
}

/** The name that a file gets when it is registered as a volume. */
export function recoveredVolumeName(file: string): string {
  const stem = file.replace(/\.\w+$/, "").toLowerCase();
  return `recovered-${stem.replaceAll(/[^a-z0-9]/g, "").slice(-8)}`;
}

/** The steps that give a disk its newer file. */
export function describeSwitch(vm: Vm, { target }: DiskDefinition, file: string): string {
  const { name } = vm.definition;
  const stop = vm.claim === null || vm.state !== "running" ? "" : `stop ${name} and `;
  return `register the file with \`roost doctor --fix\`; to use it, ${stop}run \`roost volume attach ${recoveredVolumeName(file)} ${name} --instead-of ${target}\`, which keeps the older data too`;
}

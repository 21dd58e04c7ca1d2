/** What a volume is, in words that people can read in its storage without a cluster (docs/how-to/restore.md#read-disks). roost never acts on them. Pure. */
import { getBackingPool } from "../pool/backing.ts";
import { findPoolByName, type Pool } from "../pool/pool.ts";
import type { View } from "../view.ts";
import { listDefinitions } from "../vm/vm.ts";
import { formatLunPrefix, LUN_SUFFIX } from "./names.ts";
import { listPossibleNvramDisks } from "./nvram.ts";
import { diskVolumeId, type Volume, volumeNodeId } from "./volume.ts";

export const TAG_KEYS = ["role", "vm", "disk", "name"] as const;
/** `name` is that of the volume, its image or its snapshot. */
export type VolumeTags = Record<(typeof TAG_KEYS)[number], string>;

/** The value of a tag that does not apply. */
const NONE = "-";

/** By file. It includes the files that other pools store in this one, and for a local pool only those on this node. */
export function listVolumeTags(view: View, pool: Pool, nodeId: string): Map<string, VolumeTags> {
  const all = new Map<string, VolumeTags>();
  const add = (
    poolName: string,
    file: string,
    homeId: string | null,
    describe: () => Partial<Record<keyof VolumeTags, string | undefined>>,
  ): void => {
    const row = findPoolByName(view, poolName);
    if (row === undefined || getBackingPool(view, row).id !== pool.id || (!row.shared && homeId !== nodeId)) return;
    const { role = NONE, vm, disk = NONE, name = NONE } = describe();
    all.set(row.id === pool.id ? file : formatLunPrefix(row) + file + LUN_SUFFIX, { role, vm: vm || NONE, disk, name });
  };
  for (const volume of view.volumes.values())
    if (volume.state === "ready" && !keepsOldTags(volume))
      add(volume.pool, volume.file, volumeNodeId(view, volume), () => describeVolume(view, volume));
  return all;
}

/** The operator needs them to tell which VM to attach it to. */
function keepsOldTags({ wasOrphan, vmId, lastVmId }: Volume): boolean {
  return wasOrphan === true && vmId === null && lastVmId === undefined;
}

function describeVolume(view: View, volume: Volume): Record<keyof VolumeTags, string | undefined> {
  const { id, role, removed } = volume;
  if (role.kind === "snapshot") {
    const snapshot = view.snapshots.get(role.ownerId);
    return {
      role: snapshot?.kind === "template" ? "template" : "snapshot",
      vm: snapshot?.kind === "volume" ? undefined : snapshot?.source.name,
      disk: snapshot?.disks.find(({ volumeId }) => volumeId === id)?.target || undefined,
      name: snapshot?.name,
    };
  }
  const vmId = (role.kind === "memory" || role.kind === "replica" ? role.ownerId : (volume.vmId ?? volume.lastVmId)) ?? "";
  const vm = view.vms.get(vmId) ?? view.trash.get(vmId)?.vm;
  const disks = vm === undefined ? [] : listDefinitions(vm).flatMap((definition) => definition.disks);
  const disk =
    role.kind === "replica"
      ? view.diskReplicas.get(vmId)?.disks.find(({ volumeId }) => volumeId === id)
      : [...disks, ...listPossibleNvramDisks(disks)].find((one) => diskVolumeId(vmId, one) === id);
  const isTrashed = removed !== undefined || (role.kind === "disk" && vm !== undefined && !view.vms.has(vmId));
  return {
    role: isTrashed ? "trash" : role.kind,
    vm: vm?.definition.name ?? removed?.vm,
    disk: disk?.target,
    name: volume.name ?? volume.image,
  };
}

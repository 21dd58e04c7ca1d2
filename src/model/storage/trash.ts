/** Deleted VMs whose disks are kept for a while. Pure. */
import type { Vm } from "../vm/vm.ts";
import { isOwnDisk } from "./written-disks.ts";
import { isResponsive } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Volume } from "./volume.ts";

export interface TrashedVm {
  /** The stopped VM as it was when deleted. Its volumes keep their rows. */
  vm: Vm;
  /** Policies that named it. */
  policyIds: string[];
  atMs: number;
  by: string;
}

/** Limited because their definitions are held in memory. */
export const MAX_TRASHED_VMS = 10_000;

/** When the volume's time in the trash began. Null if it is not in the trash, or if that time has not begun. */
export function getTrashTime({ nodes }: Pick<View, "nodes">, { removed, nodeId }: Volume): number | null {
  const node = removed?.byFailover === true ? nodes.get(nodeId ?? "") : undefined;
  return node === undefined || isResponsive(node) ? (removed?.atMs ?? null) : null;
}

/** True if the VM has its own disks and they have been created in a pool. */
export function hasDataToKeep({ definition, homeNodeId, claim, instance }: Vm): boolean {
  return instance === undefined && (claim !== null || homeNodeId !== null) && definition.disks.some(isOwnDisk);
}

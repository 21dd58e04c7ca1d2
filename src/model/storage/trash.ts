/** Deleted VMs whose disks are kept for a while. Pure. */
import type { Vm } from "../vm/vm.ts";
import { isOwnDisk } from "./written-disks.ts";

export interface TrashedVm {
  /** As it was, off; its volumes keep their rows. */
  vm: Vm;
  /** Policies that named it. */
  policyIds: string[];
  atMs: number;
  by: string;
}

/** No more are kept, because their definitions are in memory. */
export const MAX_TRASHED_VMS = 10_000;

/** True if there is something to keep: disks of its own that were made. */
export function hasDataToKeep({ definition, homeNodeId, claim }: Vm): boolean {
  return (claim !== null || homeNodeId !== null) && definition.disks.some(isOwnDisk);
}

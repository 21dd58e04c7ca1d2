/** Deleted VMs whose disks are kept for a while. Pure. */
import type { Vm } from "./vm.ts";
import { isOwnDisk } from "../volume/own-disk.ts";

export interface TrashedVm {
  /** The stopped VM as it was when deleted. Its volumes keep their rows. */
  vm: Vm;
  /** Policies that named it. */
  policyIds: string[];
  atMs: number;
  by: string;
  /** It does not expire, because it may have been in use in the time that a recovery has lost. Only release 0.1.0 has held VMs. */
  isHeld?: true;
}

/** Limited because their definitions are held in memory. */
export const MAX_TRASHED_VMS = 10_000;

/** True if the VM is a user's, has its own disks, and they have been created in a pool. */
export function hasDataToKeep({ definition, homeNodeId, claim, instance, restoreTest, isCanary }: Vm): boolean {
  if (restoreTest !== undefined || isCanary !== undefined) return false;
  return instance === undefined && (claim !== null || homeNodeId !== null) && definition.disks.some(isOwnDisk);
}

/** False for a VM that is being deleted permanently. One in the trash can be restored. */
export function canRunAgain({ desired }: Vm): boolean {
  return !desired.deleted || desired.keepDisks === true;
}

/** Ends the name that a VM has while it is purged from the trash. */
export function formatPurgeSuffix(vmId: string): string {
  return `-deleted-${vmId.slice(0, 8)}`;
}

/** What a removed node had, so that a reinstalled host can get it back (docs/how-to/nodes.md#reinstall). Pure. */
import type { RecoveryPoint } from "../replica/replica.ts";
import type { Snapshot } from "../snapshot/snapshot.ts";
import type { TrashedVm } from "../vm/trash.ts";
import type { Volume } from "../volume/volume.ts";

/** Nothing else reads these copies of rows. They neither count toward quotas nor keep anything from being deleted. */
export interface NodeRemains {
  nodeId: string;
  /** The first node that has joined under the same name. */
  successorId?: string;
  /** The policies that named it, each with all nodes that it named. */
  policies: { id: string; nodeIds: string[] }[];
  /** Their names. Another machine may have taken the node's name, so they never pass on. */
  fenceDevices: string[];
  /** By name. Each has the ID that it had then, because a name can be used again. */
  vdcIds: Record<string, string>;
  /** Its local pools that had files. */
  pools: RemainingPool[];
  /** `isLost`: no other node had any of its disks. */
  snapshots: { row: Snapshot; isLost: boolean }[];
  /** The VMs that left the trash with the node, because all their disks were there. */
  trash: TrashedVm[];
  userData: Record<string, { vdc: string; text: string }>;
  /** The replicas that it held. */
  replicas: { vmId: string; point: RecoveryPoint }[];
}

export interface RemainingPool {
  poolId: string;
  /** `wasDropped`: its row went with the node. `hadCopy`: another node had its image too. Empty once they are back. */
  volumes: { row: Volume; wasDropped: boolean; hadCopy: boolean }[];
  /** The node that has found the removed node's marker in this pool, and was told to take the storage over. */
  heirId?: string;
  /** The heir has opened the pool, and the rows are back. */
  isReturned?: true;
}

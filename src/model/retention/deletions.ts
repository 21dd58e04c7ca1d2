/**
 * Everything that roost deletes or overwrites without being asked for that item (docs/explanation/safeguards.md#automatic-deletion). Pure.
 *
 * Any such decision can be wrong, so it must be survivable. A recovery point or a guest's data goes to the trash first (trash.ts), and nothing of
 * that kind is deleted during a hold (hold.ts). scripts/tidy/deletions.ts assigns each call that deletes something to an entry of this table.
 */
import type { Cluster } from "../cluster/cluster.ts";

interface AutomaticDeletion {
  /** What must have been observed. That something is absent from one listing is never enough for a guest's data. */
  evidence: string;
  /** `trash`: it can be brought back for `trash.keepMs`. */
  fate: "trash" | "final";
  /** Why it need not wait for a hold to end. Without this, it waits. */
  continuesBecause?: string;
}

export const AUTOMATIC_DELETIONS = {
  "expired backups": { fate: "trash", evidence: "The VM has a newer intact backup, and no other copy of this one is damaged." },
  "expired snapshots": { fate: "trash", evidence: "The schedule has completed a newer snapshot." },
  "expired trash": { fate: "final", evidence: "The leader has counted `trash.keepMs` on a monotonic clock." },
  "expired snapshots that crowd out new ones": {
    fate: "final",
    evidence: "They are in the trash, and their pool, their vdc's quota or their VM's share of the trash is nearly used up.",
  },
  "expired state backups": { fate: "final", evidence: "A newer one has been written, and at least 24 remain." },
  "unreferenced chunks": {
    fate: "final",
    evidence:
      "Every backup that the cluster knows was read in the store, and no manifest or lease there refers to the chunk. During a hold, only a purge starts a collection.",
  },
  "disks of deleted templates": {
    fate: "final",
    evidence: "A user has deleted the template, and every VM that needed it has its own copy.",
  },
  "disks of replaced service members": {
    fate: "final",
    evidence: "The role scales between `min` and `max`, which declares that its members hold no data. During a hold, they go to the trash.",
  },
  "sources of live migrations": { fate: "final", evidence: "The guest is running on the copy. During a hold, they go to the trash." },
  "unused cloud addresses": {
    fate: "final",
    evidence: "roost has created the elastic IP or load balancer, and no VM needs it. A stray instance keeps its elastic IP.",
  },
  "incomplete replicas": {
    fate: "trash",
    evidence: "A file of the replica is missing, its source was lost or replaced, or that disk was removed while it was out of reach.",
    continuesBecause: "The files stay in the trash until the hold has ended.",
  },
  "superseded replicas": {
    fate: "trash",
    evidence:
      "Replication was turned off, or the disk was replaced or removed, or a newer replica is complete. The replica of a purged VM goes with it.",
    continuesBecause:
      "The files stay in the trash until the hold has ended. Files from before a recovery are never deleted or overwritten.",
  },
  "unfinished work": {
    fate: "final",
    evidence: "The task that was creating the copy, backup or instance has failed or was cancelled.",
    continuesBecause: "It is nobody's data yet. What a task began before a recovery is kept, because it may have been finished since.",
  },
  "stale saved memory": {
    fate: "final",
    evidence: "The guest has continued, or its disks or hardware have changed with a user's consent.",
    continuesBecause: "Resuming from it would corrupt the guest's file systems.",
  },
  "test VMs": {
    fate: "final",
    evidence: "A restore test or the self-test has created them, and has ended.",
    continuesBecause: "They are scratch copies.",
  },
  "removed storage daemons": {
    fate: "final",
    evidence: "A user has removed the disk or node, and Ceph reports all data available or the user has accepted the loss.",
    continuesBecause: "Disks and monitors that the state does not know are never touched.",
  },
  "scratch files and logs": {
    fate: "final",
    evidence: "roost created them under a name of its own, and their owner has ended or they have reached their limit.",
    continuesBecause: "They hold no recovery point, and would fill the hosts' disks.",
  },
} as const satisfies Record<string, AutomaticDeletion>;

export type DeletionKind = keyof typeof AUTOMATIC_DELETIONS;

/** Whether roost may delete this kind of thing by itself now. The code that decides asks, and so does the applier. */
export function mayDelete(cluster: Cluster | null | undefined, kind: DeletionKind): boolean {
  return cluster?.deletionHold === undefined || "continuesBecause" in AUTOMATIC_DELETIONS[kind];
}

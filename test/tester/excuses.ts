/**
 * Everything that the model lets pass although it looks like a broken promise. A check may excuse something only through `isExcused`, so this table
 * is the whole list. Before you add a line, fix the product, unless you can write down the promise that the model got wrong.
 *
 * A check that is skipped because the cluster is busy or has a fault is not an excuse. `Run.checked` makes sure that each still reaches a verdict.
 */
export const EXCUSES = {
  // Commands and tasks.
  "failure over a lost file": "A task may fail because a fault has destroyed a file that it needs. Only its node can know that.",
  "failure over a damaged chunk":
    "Nobody can know of a damaged chunk before it is read. Once it has been, the backup must be called damaged.",
  "start after a failed detach":
    "On shared LVM, no other node may take the volume until the previous one has released it at its next check.",
  "failure in a broken pool":
    "A pool whose disk was replaced stays unusable until an admin takes it over, and nodes report free space only periodically.",
  "restore test without a pattern": "Its simulated guest has no guest agent and no network, so a restore test cannot see it boot.",
  "task that waits for a user":
    "A VM that fits nowhere stays pending, and its later tasks wait for that start (docs/troubleshooting.md). A service waits for a member that it may not touch. Both say so.",
  "rebalance from a failed node":
    "The command follows a migration until its source is back or known to be off, and an alert says so. Only a later step can do either.",
  "copy of a migration from a fenced node": "No other task can name a copy that a migration is still making, so none waits for it.",
  "VM that need not come back": "A schedule may stop a VM. Only an HA verdict promises that it fits on another node.",
  "undo for a replaced VM":
    "A service may replace a member under the same name before the step begins. The second command then undoes nothing, and is a request of its own.",
  "resume after a recovery":
    "Suspending a suspended VM changes nothing, so there is nothing to undo. Its memory predates a recovery, and is not resumed (docs/how-to/create-vms.md#suspend).",
  "rolling reboot that is refused":
    "It does not begin before the last one has ended, or if its plan shows that it would stop, and then names what is in its way.",
  "rolling reboot that stops":
    "It stops at a VM that cannot be live-migrated, or at a cost that needs consent, and says so (docs/how-to/maintenance.md#rolling-reboot).",
  "restore from a store that was not scanned":
    "Until a store has been scanned, roost cannot know which backup is the newest, so it refuses.",
  "restore on a node that is not a voter":
    "Only voters accept a user's changes, and a node that has rejoined becomes one a moment later. It says so, and names the voters.",

  // Dry runs.
  "preview of its own":
    "Some commands print a diff or a plan in place of a sentence. It must still name every VM that stops and all that is deleted.",
  "dry run during a self-test":
    "A self-test goes on in the name of the user who started it, so its commands would look like the dry run's.",
  "dry run with an outdated scan":
    "A restore may scan the stores first. Its dry run changes nothing, so it uses the last scan (docs/how-to/restore.md).",
  "unfinished clone": "It has no data yet, and is deleted if its copy fails. The command may only have let that copy begin.",
  "preview of the cluster storage": "These commands print a plan with a line for each disk, in place of a sentence.",
  "member that its service removes":
    "A service replaces a broken member, or goes on with an update or a deletion, whatever command is running then.",
  "answer of a guest agent":
    "A dry run says whether roost would refuse a command. It sends nothing into a guest, so it cannot know the guest's answer.",
  "download from a failed disk": "A dry run reads no data, so it cannot know that the disk has failed since its node last reported.",
  "guest without a boot ID": "A real guest that has only just started or arrived has not told the tester whether it was restarted.",

  // Tenants, quotas and protection.
  "undo against a policy":
    "A rollback does not stop a VM that no node could start again. A policy that was created after the VM started may forbid its only node.",
  "undo over the quota":
    "An undo keeps what it replaces in the trash. With two earlier versions there, the quota applies, or a tenant could fill a pool by going back and forth.",
  "undelete over a lowered quota":
    "A lowered quota leaves existing VMs alone, but nothing can be added until usage is below it (docs/how-to/quotas.md).",
  "replacement over the quota":
    "A rollback, a restore, or a move back may exceed the disk quota by what it leaves in the trash (docs/how-to/quotas.md).",
  "past of a VM that has left": "A vdc keeps the events of the time when the VM was its own. It gets none from after the move.",
  "policy that names a tenant's VM":
    "A deleted VM leaves the policies that name it, and rejoins them when it is undeleted. Nothing else in them may change.",
  "firewall that names a tenant's VM":
    "A cluster-wide firewall follows a tenant's VM that is created, deleted or undeleted. Its rules and its other names may not change.",
  "backup after a move that a recovery has lost":
    "It stays in the vdc that has made it, while the restored state still has its VM in the earlier one.",
  "name that waits for another VM":
    "A list keeps the name of a copy that was never finished, and one that a cluster-wide firewall had before a tenant's VM took it.",
  "upkeep of the task queue":
    "A tenant's command may queue a store's garbage collection or its record of names, free a slot for a waiting task, or push a finished one out of the history.",
  "removal from before the protection":
    "Deletion protection refuses requests. It does not take back one that was accepted earlier (docs/how-to/create-vms.md#delete-vms).",
  "disk that was never added":
    "Deletion protection covers the disks that a VM has. One that its node could not create is withdrawn (docs/how-to/create-vms.md#delete-vms).",
  "last member in a cluster shutdown": "Nothing holds up `roost cluster shutdown` (docs/explanation/safeguards.md#disruptions).",
  "update with consent": "A user has accepted the downtime of this update. That covers only the members that it replaces.",
  "update of a role that was down": "Nobody is asked about the downtime of a role that has no running member.",
  "alert about VMs that nobody misses":
    "The alert about a failed node's VMs ends once they are stopped, deleted or elsewhere. The node has an alert of its own.",
  "failover to a replica despite a lost disk": "That is what the replica is for. The cell of the VM's disks is not green.",
  "test in a store that is not collected": "A failed garbage collection deletes nothing, so it does not undo a restore test.",
  "store with another damaged backup": "That task has failed over damage that it has recorded. The cell names a backup without any.",

  // Data.
  "disk that changed during a backup":
    "A backup has the disks that the VM had at some instant, so one that was added or removed meanwhile may be missing.",
  "former replica before its merge": "It lacks its last sync until its node has completed it, and no VM may use it before that.",
  "backup on a failing disk":
    "Nothing protects a chunk from a fault of its storage, not even a lock. Any backup in that store may share it.",
  "lock from a slow clock":
    "The leader limits a lock by its own clock, so it may accept a deletion too early. The store still keeps the backup (docs/known-limitations.md).",
  "lost disk that a rollback drops": "A disk whose file a fault has destroyed has nothing to put into the trash.",
  "only copy closed by a fence":
    "Running twice is worse than losing a deleted file, so the keeper never asks (docs/explanation/safeguards.md#data-loss).",
  "shutdown that a cancel cannot stop":
    "Nothing can revoke a shutdown that the guest has received, so the consent to its loss outlasts the task (docs/known-limitations.md).",
  "snapshot of a VM that leaves its cloud":
    "The cloud has its data. It goes with the instance, or stays with the original of a VM that moves home.",
  "source of a live migration":
    "Its old files are in the trash only until the guest runs on the target (docs/reference/automatic-deletions.md).",
  "expired snapshot that makes space":
    "A schedule purges its expired snapshots if a limit would refuse the next (docs/reference/automatic-deletions.md).",
  "disk that cannot be rescued":
    "A disk that still lacks data from its backup cannot be copied, and neither can UEFI or TPM state (docs/explanation/safeguards.md#data-loss).",

  // The ending.
  "unconfirmed key": "The remedy is to store the key outside the cluster, which is not a command.",
  "slow storage heartbeats":
    "Ceph reports their average over the last 15 minutes, so the finding outlasts a partition, and no command clears it (docs/known-limitations.md).",
  "finding about the outside world":
    "Simulated networks carry no packets and hosts have no devices, so no command helps. It must clear with its subject.",
  "hand-placed file on two nodes": "The remedy is to delete the file in a shell. It must clear with the VM that expects it elsewhere.",
  "leftover of a fault": "What a crash has left is the doctor's to find, and `roost doctor --fix` must then move it to the trash.",
  "service that fits nowhere": "Only its author can correct its definition, so the ending deletes it instead of following a remedy.",
  "resume that fits nowhere":
    "No hint promises capacity. The VM cannot be changed while it waits, so the ending discards its saved memory.",
  "VM whose source never existed":
    "The operator went on after a failed import. The finding names the missing file, which only they can supply.",
  "interrupted upload": "It can be resumed for a day, and is then deleted.",
  "checkpoint after a recovery":
    "A node that never saw a lost disk in the state cannot tell it from one that the recovery has forgotten. Its checkpoints may be the last copy, so they stay.",
  "generation mark after a recovery": "These marks are kept for good, because they protect what the state may not know of.",
} as const satisfies Record<string, string>;

export type Excuse = keyof typeof EXCUSES;

/** How often each has applied in this process. An excuse that applies in most runs hides too much. */
export const excuseCounts = new Map<Excuse, number>();

/** Returns `applies`. Call it last, when the check would otherwise fail, so that the counts mean something. */
export function isExcused(excuse: Excuse, applies: boolean): boolean {
  if (applies) excuseCounts.set(excuse, (excuseCounts.get(excuse) ?? 0) + 1);
  return applies;
}

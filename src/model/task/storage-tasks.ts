/** The tasks of the cluster storage. No worker runs their jobs: they follow the rows and Ceph's status (src/state/ceph/tasks.ts). */
import type { JobRule, Task } from "./task.ts";

export const STORAGE_TASKS = {
  "init-storage": {
    jobs: ["start-monitors", "start-disks", "open-pool"],
    labels: ["set up storage pool", "Setting up storage pool", "Set up storage pool"],
  },
  "add-storage-disks": { jobs: ["start-disks", "rebalance"], labels: ["add", "Adding", "Added"] },
  "remove-storage-disks": { jobs: ["remove-disks", "rebalance"], labels: ["remove", "Removing", "Removed"] },
  "replace-storage-disk": { jobs: ["start-disks", "remove-disks", "rebalance"], labels: ["replace", "Replacing", "Replaced"] },
  "restart-storage": {
    jobs: ["start-monitors", "restore-replicas"],
    labels: ["restart storage pool", "Restarting storage pool", "Restarted storage pool"],
  },
  "recover-storage": {
    jobs: ["find-maps", "start-monitors", "restart-disks"],
    labels: ["recover storage pool", "Recovering storage pool", "Recovered storage pool"],
  },
} as const;

export type StorageAction = keyof typeof STORAGE_TASKS;
export type StorageJob = (typeof STORAGE_TASKS)[StorageAction]["jobs"][number];

/** The parameters of every job: ids of disks. */
export interface StorageTaskDisks {
  added: string[];
  removed: string[];
}

const RULE: JobRule = { limit: null, undo: null, pool: null, takes: "none", onFailure: "rollback", repeatable: true };

export const STORAGE_JOBS: Record<StorageJob, JobRule> = {
  "find-maps": RULE,
  "restart-disks": RULE,
  "start-monitors": RULE,
  "start-disks": RULE,
  "open-pool": RULE,
  "remove-disks": RULE,
  rebalance: RULE,
  "restore-replicas": RULE,
};

export function getTaskDisks({ jobs }: Task): StorageTaskDisks {
  return jobs[0]?.params as StorageTaskDisks;
}

/** Snapshots of a VM in a cloud, which the cloud stores itself. The leader runs these jobs (src/controllers/cloud/jobs.ts). */
import type { InstanceSize } from "../vm/records.ts";
import type { Job, JobRule } from "./task.ts";

export const CLOUD_TASKS = {
  "snapshot-instance": { jobs: ["create-snapshot"], labels: ["take a snapshot of", "Taking a snapshot of", "Took a snapshot of"] },
  "roll-back-instance": { jobs: ["create-snapshot", "revert-to-snapshot"], labels: ["roll back", "Rolling back", "Rolled back"] },
  "delete-snapshot": { jobs: ["delete-snapshot"], labels: ["delete a snapshot of", "Deleting a snapshot of", "Deleted a snapshot of"] },
} as const;

export type CloudJobName = (typeof CLOUD_TASKS)[keyof typeof CLOUD_TASKS]["jobs"][number];

export interface SnapshotParams {
  /** The snapshot that is created or deleted. For a rollback, the one that undoes it. */
  snapshotId: string;
  name: string;
  rollback?: { snapshotId: string; inCloud: { size?: InstanceSize }; start: boolean };
  /** The row that is put back if its deletion fails. */
  deleted?: object;
}

const RULE: JobRule = {
  limit: "vm.configureTimeoutMs",
  undo: null,
  pool: "compute",
  takes: "configure",
  onFailure: "rollback",
  repeatable: true,
};

export const CLOUD_JOBS: Record<CloudJobName, JobRule> = { "create-snapshot": RULE, "revert-to-snapshot": RULE, "delete-snapshot": RULE };

export function getSnapshotParams({ params }: Job): SnapshotParams {
  return params as SnapshotParams;
}

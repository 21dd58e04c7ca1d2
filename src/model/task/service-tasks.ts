/**
 * The tasks of a service have one job for each role. No worker runs these jobs: the leader ends them when the members have reached their goal
 * (src/controllers/service/controller.ts). The tasks of the members are nested in them, by `Task.parentId`.
 */
import type { Job, JobRule } from "./task.ts";

export const SERVICE_TASKS = {
  "deploy-service": {
    jobs: ["deploy-role"],
    labels: ["deploy service", "Deploying service", "Deployed service"],
    retry: "service apply -f FILE",
  },
  "update-service": {
    jobs: ["update-role"],
    labels: ["update service", "Updating service", "Updated service"],
    retry: "service apply -f FILE",
  },
  "scale-service": { jobs: ["scale-role"], labels: ["scale service", "Scaling service", "Scaled service"] },
  "start-service": {
    jobs: ["start-role"],
    labels: ["start service", "Starting service", "Started service"],
    retry: "service start {name}",
  },
  "stop-service": { jobs: ["stop-role"], labels: ["stop service", "Stopping service", "Stopped service"], retry: "service stop {name}" },
  "delete-service": {
    jobs: ["delete-role"],
    labels: ["delete service", "Deleting service", "Deleted service"],
    retry: "service delete {name}",
  },
} as const;

export type ServiceAction = keyof typeof SERVICE_TASKS;
export type ServiceJob = (typeof SERVICE_TASKS)[ServiceAction]["jobs"][0];

export interface RoleParams {
  role: string;
  /** The role's count before the request. */
  count: number;
}

const RULE: JobRule = { limit: null, undo: null, pool: null, takes: "none", onFailure: "rollback", repeatable: true };

export const SERVICE_JOBS: Record<ServiceJob, JobRule> = {
  "deploy-role": { ...RULE, undo: "delete its members", undone: "members deleted" },
  "update-role": RULE,
  "scale-role": RULE,
  "start-role": RULE,
  "stop-role": RULE,
  "delete-role": { ...RULE, onFailure: "retry" },
};

export function getRoleParams({ params }: Job): RoleParams {
  return params as RoleParams;
}

/**
 * The contract of drivers for network devices and backup managers, which have slots of their own. A node's worker (src/agent/jobs/worker.ts)
 * logs in once for each job. So `device.openSession` and `backup.openSession` limit the number of sessions. Every implementation passes
 * test/contract/connection.ts.
 *
 * Rules: `apply` sets a state, so doing it again changes nothing more. `undo` takes back what this job has made, completely or partly, and succeeds
 * if there is nothing. Both throw soon after `signal` is given.
 */
import type { JobName } from "../model/task/task.ts";

export interface ConnectionDriver {
  readonly pool: "device" | "backup";
  /** Name of the device or manager, the same on every node that reaches it. */
  readonly name: string;
  /** Its name in settings: `nsx` in `nsx.device.openSession`. */
  readonly kind: string;
  /** How many sessions it allows (null: it does not say), and whether it knows vdcs. */
  readonly maxSessions: number | null;
  readonly vdcs: boolean;
  login(): Promise<ConnectionSession>;
  /** In use now. */
  sessions(): number;
}

export interface ConnectionSession {
  apply(work: ConnectionWork): Promise<void>;
  undo(work: ConnectionWork): Promise<void>;
  logout(): Promise<void>;
}

export interface ConnectionWork {
  job: JobName;
  /** The task's id. It distinguishes what this job made from what others made for the same VM. */
  taskId: string;
  vmId: string;
  vmName: string;
  vdc: string;
  signal: AbortSignal;
  /** For the step log. */
  step(name: string, detail: string): void;
}

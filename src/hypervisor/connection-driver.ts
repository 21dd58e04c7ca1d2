/**
 * The driver contract for network devices, which have their own slots. A node's worker (src/agent/jobs/worker.ts) logs
 * in once per job, so `device.openSession` limits the number of sessions. Every implementation passes
 * test/contract/connection.ts.
 *
 * Rules: `apply` is idempotent. `undo` rolls back whatever this job created, even partially, and succeeds if there is nothing. Both throw
 * soon after `signal` aborts.
 */
import type { JobName } from "../model/task/task.ts";

export interface ConnectionDriver {
  readonly pool: "device";
  /** Name of the device, the same on every node that reaches it. */
  readonly name: string;
  /** Its name in settings: `nsx` in `nsx.device.openSession`. */
  readonly kind: string;
  /** Its session limit (null if unknown), and whether it supports vdcs. */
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
  /** The task ID, which distinguishes this job's objects from those that other jobs created for the same VM. */
  taskId: string;
  vmId: string;
  vmName: string;
  vdc: string;
  signal: AbortSignal;
  /** For the step log. */
  step(name: string, detail: string): void;
}

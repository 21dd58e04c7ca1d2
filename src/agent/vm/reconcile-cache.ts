/** What the agent caches about VMs between passes. Safety does not depend on it, and it is lost when the agent exits. */
import { backoffMs } from "../../base/backoff.ts";
import type { Clock } from "../../base/clock.ts";
import type { DomainRef } from "../../hypervisor/driver.ts";
import { type JobProgress, type Step, TASK_LIMITS, type TaskError } from "../../model/task/task.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import { jobId } from "./reconcile.ts";
import type { DispatchedJob, JobCacheEntry, VmCacheEntry } from "./plan.ts";

/** Backoff after a transient failure. It doubles with each consecutive failure, up to the maximum. */
const RETRY_MIN_MS = 500;
const RETRY_MAX_MS = 5_000;

interface JobRecord extends JobCacheEntry {
  steps: Step[];
  progress: JobProgress | null;
  /** How many of the steps the cluster is known to have. */
  toldSteps: number;
  /** What was reported last: the number of steps, and the text of the progress. */
  told: string;
}

interface CacheEntry extends VmCacheEntry {
  job: JobRecord | null;
  /** Number of temporary failures in a row. */
  failures: number;
  /** For a guest that has arrived by live migration: when its source paused it, monotonic ms. */
  pausedAtMs?: number;
}

export class ReconcileCache {
  readonly #clock: Clock;
  readonly #vms = new Map<string, CacheEntry>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get vms(): ReadonlyMap<string, VmCacheEntry> {
    return this.#vms;
  }

  entry({ vmId, generation }: DomainRef): CacheEntry {
    const known = this.#vms.get(vmId);
    if (known?.generation === generation) return known;
    const fresh: CacheEntry = {
      generation,
      gone: null,
      shutdownAskedMs: null,
      resumed: false,
      hasGuestRebooted: false,
      job: null,
      notBeforeMs: 0,
      ended: false,
      failures: 0,
    };
    this.#vms.set(vmId, fresh);
    return fresh;
  }

  /** Work on a job has begun. Its time counts from the first call. */
  trackJob(ref: DomainRef, { key }: DispatchedJob): JobRecord {
    const memory = this.entry(ref);
    const id = jobId(key);
    if (memory.job?.id === id) return memory.job;
    memory.job = {
      id,
      sinceMs: this.#clock.monotonicMs(),
      acted: false,
      failed: null,
      lastProblem: "",
      steps: [],
      progress: null,
      toldSteps: 0,
      told: "",
    };
    return memory.job;
  }

  step(ref: DomainRef, job: DispatchedJob, name: string, detail: string): void {
    const { steps } = this.trackJob(ref, job);
    const last = steps.at(-1);
    // The same reason for waiting need not be reported again.
    if (last?.name === name && last.detail === detail) return;
    if (steps.length < TASK_LIMITS.stepsPerJob) steps.push({ atMs: Math.floor(this.#clock.wallMs()), name, detail });
  }

  fail(ref: DomainRef, job: DispatchedJob, error: TaskError): void {
    this.trackJob(ref, job).failed = error;
  }

  /** Backs off from the VM, for longer each time. */
  retryLater(ref: DomainRef): void {
    const memory = this.entry(ref);
    const pauseMs = backoffMs(memory.failures, RETRY_MIN_MS, RETRY_MAX_MS);
    memory.failures = Math.min(memory.failures + 1, 10);
    memory.notBeforeMs = this.#clock.monotonicMs() + pauseMs;
  }

  /** Records why a domain stopped. The first reason wins. */
  recordGone(ref: DomainRef, observed: VmObservation & { kind: "gone" }): void {
    this.entry(ref).gone ??= observed;
  }

  wasStoppedByHost({ vmId, generation }: DomainRef): boolean {
    const memory = this.#vms.get(vmId);
    return memory?.generation === generation && memory.isStoppedByHost === true;
  }

  /** Adds what is known only when a report is sent: a migration's downtime, and whether a guest that leaves was asked to power off. */
  complete(ref: DomainRef, observed: VmObservation): VmObservation {
    if (observed.kind === "handed-over" && this.wasStoppedByHost(ref)) return { ...observed, isStoppedByHost: true };
    const memory = this.#vms.get(ref.vmId);
    if (observed.kind !== "running" || memory?.generation !== ref.generation || memory.pausedAtMs === undefined) return observed;
    const downtimeMs = Math.round(this.#clock.monotonicMs() - memory.pausedAtMs);
    delete memory.pausedAtMs;
    return { ...observed, downtimeMs };
  }

  /** True after a temporary failure, for some time. */
  isBackingOff(vmId: string): boolean {
    return (this.#vms.get(vmId)?.notBeforeMs ?? 0) > this.#clock.monotonicMs();
  }

  /** Clears all backoffs, because their cause is gone or can be bypassed. */
  retryNow(): void {
    for (const memory of this.#vms.values()) Object.assign(memory, { notBeforeMs: 0, failures: 0 });
  }

  delete(vmId: string): void {
    this.#vms.delete(vmId);
  }

  /** Forgets VMs that no longer have a claim or work here. */
  prune(keep: (vmId: string, generation: number) => boolean): void {
    for (const [vmId, { generation }] of this.#vms) if (!keep(vmId, generation)) this.#vms.delete(vmId);
  }
}

/** Steps that the cluster may not have received. */
export function unreportedSteps({ steps, toldSteps }: { steps: readonly Step[]; toldSteps: number }): Step[] {
  return steps.slice(toldSteps);
}

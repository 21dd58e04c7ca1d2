/** Runs reconcile plans: serially per VM, concurrently across VMs. Transient errors replan; permanent ones fail the job. */
import { asRoostError, conflict, isRetryable, unavailable } from "../../base/errors.ts";
import { runInBackground, logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { DomainRef, Session } from "../../hypervisor/driver.ts";
import { STEPS, isHypervisorJob } from "../../model/task/definitions.ts";
import { POOL_STALLED, type TaskError, toTaskError, isDispatched } from "../../model/task/task.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import { unreportedSteps } from "./reconcile-cache.ts";
import { ClaimLostError, JobTimeoutError, KeeperRejectedError, type OperationDeps, Operations } from "./operations.ts";
import { jobTimeoutError, OUTCOME_UNKNOWN } from "./job-errors.ts";
import { DiskLostError, DiskOutdatedError } from "./disks/errors.ts";
import { PoolStalledError } from "../../storage/errors.ts";
import { DiskLockedError } from "./disks/pool-access.ts";
import type { Action, DispatchedJob, Plan } from "./plan.ts";
import { DataLossError } from "./disks/only-copy.ts";
import { DATA_LOSS } from "../../model/volume/data-loss.ts";
import { backgroundQueue, listOpenTasks } from "../../model/task/conflicts.ts";

export interface ExecutorDeps extends OperationDeps {
  log: Logger;
  /** Called when a plan finishes, so that the VM is reconciled again. */
  onPlanDone(vmId: string): void;
}

export interface ExecutorOptions {
  /** Maximum number of concurrent plans of each length. */
  parallel: number;
}

/** The progress of a long job is reported at this interval. */
const PROGRESS_INTERVAL_MS = 1_000;

/** A plan waits only for others of its length, so that copies and starts never delay a stop. Migrations have their own queues. */
type Length = "short" | "long" | "migration";

const LENGTH_BY_OP: Readonly<Record<Action["op"], Length>> = {
  push: "migration",
  "prepare-disks": "long",
  "prepare-devices": "long",
  "start-paused": "long",
  plug: "long",
  save: "long",
  "report-saved": "long",
  "clean-made": "long",
  "clean-disks": "long",
  "switch-disks": "short",
  register: "short",
  begin: "short",
  define: "short",
  "discard-image": "short",
  confirm: "short",
  resume: "short",
  pause: "short",
  "abort-save": "short",
  "check-only-copy": "short",
  shutdown: "short",
  reboot: "short",
  reset: "short",
  destroy: "short",
  undefine: "short",
  unregister: "short",
  report: "short",
  "report-reboot": "short",
  answer: "short",
};

function getLength({ goal, actions }: Plan): Length {
  if (goal === "immigrate") return "migration";
  return actions.map(({ op }) => LENGTH_BY_OP[op]).find((length) => length !== "short") ?? "short";
}

interface ActivePlan {
  plan: Plan;
  /** Runs instead of the plan's actions, for work that another agent initiated. */
  run: ((tools: PlanContext) => Promise<void>) | null;
  abort: AbortController;
  /** The plan that replaces this one, and starts when this one has ended. */
  next: Plan | null;
}

export interface PlanContext {
  session: () => Promise<Session>;
  signal: AbortSignal;
  /** Registers the VM with the keeper. */
  register: () => Promise<void>;
  /** Tells the cluster why a migration has failed. */
  giveUp: (detail: string) => Promise<void>;
}

/** Keeps all plans away from a VM until it is released, which must be soon. */
export interface VmHold {
  /** Resumes the guest, if the cluster state and the keeper confirm the claim. */
  resume(): Promise<void>;
  /** Never rejects. */
  release(): Promise<void>;
}

export class Executor {
  readonly #deps: ExecutorDeps;
  readonly #options: ExecutorOptions;
  readonly #active = new Map<string, ActivePlan>();
  /** Plans waiting for a free slot, at most one per VM. */
  readonly #queue = new Map<string, Plan>();
  #stopped = false;
  #idle: (() => void)[] = [];

  constructor(options: ExecutorOptions, deps: ExecutorDeps) {
    this.#options = options;
    this.#deps = deps;
  }

  /** The running or queued plan of each VM. */
  get busy(): ReadonlyMap<string, Plan> {
    const plans = new Map(this.#queue);
    for (const [vmId, work] of this.#active) plans.set(vmId, work.next ?? work.plan);
    return plans;
  }

  /** Submits a plan. Resubmitting the plan that a VM is already running has no effect. */
  submit(plan: Plan): void {
    if (this.#stopped) return;
    const work = this.#active.get(plan.vmId);
    if (work !== undefined) {
      if (work.plan.goal === plan.goal && work.plan.generation === plan.generation) return;
      // Other plans are ignored. The VM is reconciled again when the current plan finishes.
      if (plan.goal !== "end" && plan.goal !== "leftover" && plan.goal !== "cancel") return;
      work.next = plan;
      work.abort.abort(conflict("superseded", `superseded by ${plan.goal}`));
      return;
    }
    this.#queue.set(plan.vmId, plan);
    this.#startQueued();
  }

  /** Runs `run` exclusively for the VM, or returns false if it is busy. `run` must honor the signal; the next pass cleans up. */
  runExclusive(plan: Plan, run: (tools: PlanContext) => Promise<void>): boolean {
    if (this.#stopped || this.#active.has(plan.vmId) || this.#queue.has(plan.vmId)) return false;
    const work: ActivePlan = { plan, run, abort: new AbortController(), next: null };
    this.#active.set(plan.vmId, work);
    runInBackground("running a plan", this.#runPlan(work));
    return true;
  }

  /** Returns null if the VM is busy. */
  hold(ref: DomainRef): VmHold | null {
    if (this.#stopped || this.#active.has(ref.vmId) || this.#queue.has(ref.vmId)) return null;
    const work: ActivePlan = {
      plan: { ...ref, goal: "hold", job: null, actions: [] },
      run: null,
      abort: new AbortController(),
      next: null,
    };
    const operations = new Operations(work.plan, this.#deps, work.abort.signal);
    this.#active.set(ref.vmId, work);
    return {
      resume: () => operations.run({ op: "confirm" }).then(() => operations.run({ op: "resume" }, true)),
      release: () => this.#finish(work, operations, this.#deps.log),
    };
  }

  /** Aborts work that is no longer wanted. The next pass decides what follows. */
  interrupt(unwanted: (plan: Plan) => boolean): void {
    for (const work of this.#active.values()) {
      if (unwanted(work.plan)) work.abort.abort(conflict("superseded", `${work.plan.goal} is no longer needed`));
    }
  }

  /** Aborts a plan that has become obsolete. The next pass handles whatever is left. */
  drop(vmId: string, reason: string): void {
    if (this.#queue.delete(vmId)) this.#deps.onPlanDone(vmId);
    this.#active.get(vmId)?.abort.abort(new ClaimLostError({ kind: "conflict", code: "superseded", reason }));
  }

  /** Stops accepting plans, aborts the current ones and waits for them. The VMs are left as they are. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#queue.clear();
    for (const work of this.#active.values()) {
      work.next = null;
      work.abort.abort(unavailable("agent-stopping", "the agent is stopping"));
    }
    if (this.#active.size > 0) await new Promise<void>((resolve) => this.#idle.push(resolve));
  }

  #startQueued(): void {
    const free: Record<Length, number> = { short: this.#options.parallel, long: this.#options.parallel, migration: Infinity };
    for (const { plan } of this.#active.values()) free[getLength(plan)]--;
    for (const [vmId, plan] of this.#queue) {
      if (free[getLength(plan)]-- <= 0) continue;
      this.#queue.delete(vmId);
      const work: ActivePlan = { plan, run: null, abort: new AbortController(), next: null };
      this.#active.set(vmId, work);
      runInBackground("running a plan", this.#runPlan(work));
    }
  }

  async #runPlan(work: ActivePlan): Promise<void> {
    const { plan } = work;
    const { cache } = this.#deps;
    const log = this.#deps.log.child("executor", {
      vmId: plan.vmId,
      generation: plan.generation,
      goal: plan.goal,
      ...(plan.job === null ? {} : { job: plan.job.name, undo: plan.job.undo, task: plan.job.key.taskId }),
    });
    const operations = new Operations(plan, this.#deps, work.abort.signal);
    if (plan.job !== null) cache.trackJob(plan, plan.job);
    const stopReporting = plan.job === null ? (): void => {} : this.#startProgressReports(plan, plan.job, log);
    try {
      const { signal } = work.abort;
      const register = (): Promise<void> => operations.run({ op: "register" });
      const giveUp = (detail: string): Promise<void> => operations.run({ op: "report", observed: { kind: "not-migrated", detail } });
      if (work.run !== null) await work.run({ session: () => operations.session(), signal, register, giveUp });
      else await this.#execute(work, operations, log);
      cache.entry(plan).failures = 0;
      if (plan.goal === "end") cache.delete(plan.vmId);
    } catch (error) {
      const reason = asRoostError(error).message;
      // This is how every migration ends on its source.
      if (work.abort.signal.aborted) log.info("plan aborted", { reason });
      else log.warn("plan failed", { reason });
      if (plan.job !== null && !work.abort.signal.aborted) {
        cache.trackJob(plan, plan.job).lastProblem = reason;
        cache.step(plan, plan.job, STEPS.waits, reason);
        runInBackground("reporting progress", this.#reportProgress(plan, plan.job, log));
      } else if (!work.abort.signal.aborted) runInBackground("reporting an obstacle", this.#reportObstacle(plan, reason, log));
      if (work.next === null) cache.retryLater(plan);
    }
    stopReporting();
    await this.#finish(work, operations, log);
  }

  async #finish(work: ActivePlan, operations: Operations, log: Logger): Promise<void> {
    const { plan } = work;
    await operations
      .close()
      .catch((error: unknown) => log.warn("failed to close the hypervisor session", { reason: asRoostError(error).message }));
    this.#active.delete(plan.vmId);
    if (work.next !== null && !this.#stopped) this.#queue.set(plan.vmId, work.next);
    this.#startQueued();
    if (this.#active.size === 0) for (const resolve of this.#idle.splice(0)) resolve();
    if (!this.#stopped && work.next === null) this.#deps.onPlanDone(plan.vmId);
  }

  async #execute(work: ActivePlan, operations: Operations, log: Logger): Promise<void> {
    const { plan } = work;
    const last = plan.actions.at(-1);
    for (const action of plan.actions) {
      try {
        work.abort.signal.throwIfAborted();
        // If a later action fails, the next pass finds only a missing domain, and takes the reason from the cache.
        if (action.op === "destroy" && last?.op === "report" && last.observed.kind === "gone")
          this.#deps.cache.entry(plan).gone = last.observed;
        await operations.run(action);
      } catch (error) {
        if (action.op === "push") return await this.#onMigrationFailed(work, operations, error, log);
        // Another plan supersedes this one, or the agent is stopping. The next plan or agent continues from the actual state.
        if (work.abort.signal.aborted && !(error instanceof ClaimLostError)) throw error;
        log.warn("operation failed", { op: action.op, reason: asRoostError(error).message });
        await this.#onFailure(plan, action, operations, error);
        return;
      }
    }
  }

  /** The source keeps its VM and the cluster notifies the target. Skipped on shutdown, and after an abort, which already did so. */
  async #onMigrationFailed(work: ActivePlan, operations: Operations, error: unknown, log: Logger): Promise<void> {
    const { message } = asRoostError(error);
    log.warn("migration failed", { reason: message });
    if (!work.abort.signal.aborted) await operations.run({ op: "report", observed: { kind: "not-migrated", detail: message } });
  }

  /** Handles a failed action. Rethrows if the VM should be planned again from its actual state. */
  async #onFailure(plan: Plan, action: Action, operations: Operations, error: unknown): Promise<void> {
    const { job, goal } = plan;
    if (goal !== "job" && goal !== "adopt") throw error;
    // A VM that may no longer run here is destroyed immediately, without waiting for the next pass.
    if (error instanceof ClaimLostError && job?.name === "power-on") await this.#tearDown(operations);
    if (error instanceof KeeperRejectedError && isFatal(error, action, goal)) {
      const cause = error.reply.reason === "limit" ? "failed" : "fenced";
      return await this.#cleanUpAndReport(plan, operations, { kind: "gone", cause, detail: error.message });
    }
    if (job === null) throw error;
    const { acted } = this.#deps.cache.trackJob(plan, job);
    if (isTransient(action, error, acted)) throw error;
    const failure = describeFailure(job, error, acted);
    this.#deps.cache.fail(plan, job, failure);
    await operations.run({ op: "answer", error: failure });
  }

  /** Removes everything of the VM from this node, and reports that to the cluster. */
  async #cleanUpAndReport(plan: Plan, operations: Operations, observed: VmObservation & { kind: "gone" }): Promise<void> {
    const { cache } = this.#deps;
    await this.#tearDown(operations);
    // Cached until the cluster has the report, so that the next pass can resend it.
    cache.entry(plan).gone = observed;
    await operations.run({ op: "report", observed }, true);
    cache.delete(plan.vmId);
  }

  async #tearDown(operations: Operations): Promise<void> {
    await operations.run({ op: "destroy" }, true);
    await operations.run({ op: "undefine" }, true);
    await operations.run({ op: "unregister" }, true);
  }

  /** Reports the progress of a long job. Returns a function that stops this. */
  #startProgressReports(plan: Plan, job: DispatchedJob, log: Logger): () => void {
    const { clock } = this.#deps;
    let stopped = false;
    let cancel = (): void => {};
    const again = (): void => {
      if (!stopped)
        cancel = clock.after(PROGRESS_INTERVAL_MS, () =>
          runInBackground("reporting progress", this.#reportProgress(plan, job, log).then(again)),
        );
    };
    again();
    return () => {
      stopped = true;
      cancel();
    };
  }

  /** A plan that serves no job still holds up the VM's task on this node, such as a migration, so the task shows its error. */
  async #reportObstacle({ vmId }: Plan, detail: string, log: Logger): Promise<void> {
    const { view, nodeId, reporter, clock } = this.#deps;
    for (const { id: taskId, jobs } of [vmId, backgroundQueue(vmId)].flatMap((queue) => listOpenTasks(view(), queue))) {
      const job = jobs.find((one) => isDispatched(one) && one.nodeId === nodeId && isHypervisorJob(one.name));
      if (job === undefined || job.steps.some((step) => step.detail === detail)) continue;
      const step = { atMs: Math.floor(clock.wallMs()), name: STEPS.waits, detail };
      await reporter
        .progress({ key: { taskId, path: job.path, attempt: job.attempt } }, [step], null)
        .catch(logFailure(log, "failed to report job progress", { level: "debug" }));
    }
  }

  /** Progress is informational, so a failed report is harmless. */
  async #reportProgress(plan: Plan, job: DispatchedJob, log: Logger): Promise<void> {
    const { cache, reporter } = this.#deps;
    const record = cache.trackJob(plan, job);
    const snapshot = JSON.stringify([record.steps.length, record.progress]);
    if (record.told === snapshot) return;
    record.told = snapshot;
    try {
      const count = record.steps.length;
      await reporter.progress(job, unreportedSteps(record), record.progress);
      record.toldSteps = count;
    } catch (error) {
      log.debug("failed to report job progress", { reason: asRoostError(error).message });
    }
  }
}

/** True if the keeper will never accept the VM: this generation has expired, or the keeper is at its limit. */
function isFatal({ reply }: KeeperRejectedError, action: Action, goal: Plan["goal"]): boolean {
  // The keeper is new, and the next pass registers the VM again.
  if (reply.reason === "not-registered") return false;
  if (action.op === "confirm" || goal === "adopt") return true;
  return action.op === "register" && (reply.reason === "dead" || reply.reason === "limit");
}

/** True if a retry may succeed, because the cluster, the keeper or the hypervisor daemon did not respond. */
function isTransient(action: Action, error: unknown, acted: boolean): boolean {
  // The guest may be running; the next pass finds out. A rollback now could delete data that it has written.
  if (action.op === "resume" && error instanceof JobTimeoutError) return true;
  if (error instanceof JobTimeoutError || acted) return false;
  switch (action.op) {
    case "register":
    case "begin":
    case "confirm":
    case "switch-disks":
    case "unregister":
    case "discard-image":
    case "report":
    case "report-reboot":
    case "report-saved":
    case "answer":
      return true;
    case "check-only-copy":
    case "prepare-devices":
    case "plug":
      return isRetryable(asRoostError(error).fault);
    case "push":
    case "prepare-disks":
    case "clean-made":
    case "clean-disks":
      return error instanceof ClaimLostError;
    case "reboot":
    case "reset":
    case "define":
    case "start-paused":
    case "resume":
    case "pause":
    case "save":
    case "abort-save":
    case "shutdown":
    case "destroy":
    case "undefine": {
      if (error instanceof ClaimLostError) return true;
      const { fault } = asRoostError(error);
      // The guest may have just obeyed an earlier request. The next pass sees that.
      if (action.op === "shutdown" && fault.kind === "not-found") return true;
      return fault.kind === "unavailable" || fault.kind === "timeout";
    }
  }
}

/** @param acted an operation that must not be repeated was tried */
function describeFailure(job: DispatchedJob, thrown: unknown, acted: boolean): TaskError {
  const error = asRoostError(thrown);
  if (acted && (error instanceof JobTimeoutError || isRetryable(error.fault)))
    return { ...OUTCOME_UNKNOWN, message: `${error.message}; the operation may or may not have taken effect, so it will not be retried` };
  if (error instanceof JobTimeoutError) return jobTimeoutError(job, error.fault.kind === "timeout" ? error.fault.what : error.message);
  if (error instanceof DataLossError) return toTaskError(error, DATA_LOSS);
  if (error instanceof DiskLostError) return toTaskError(error, "disk-lost");
  if (error instanceof DiskOutdatedError) return toTaskError(error, "disk-outdated");
  if (error instanceof DiskLockedError) return toTaskError(error, "disk-held");
  return toTaskError(error, error instanceof PoolStalledError ? POOL_STALLED : undefined);
}

/**
 * Runs this node's jobs, except domain operations (agent/vm/reconcile.ts). Enforces timeouts, reports progress and resends
 * results until they are committed. After a crash, the next agent reruns the same attempt.
 */
import { asRoostError, isRetryable } from "../../base/errors.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { delay } from "../../base/clock.ts";
import { logFailure, settled } from "../../base/failures.ts";
import type { Store } from "../../cluster/store.ts";
import type { ControllerHandle, Controllers, Run } from "../../cluster/controller.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { isHypervisorJob, JOBS } from "../../model/task/definitions.ts";
import { findJob } from "../../model/task/flow.ts";
import {
  INTERRUPTED,
  isDispatched,
  type Job,
  type JobProgress,
  mayBeStall,
  POOL_STALLED,
  type Step,
  type Task,
  TASK_LIMITS,
  type TaskError,
  toStallError,
  toTaskError,
  VM_BUSY,
} from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import { PoolStalledError } from "../../storage/errors.ts";
import { listDiskPools, type Pools } from "../vm/disks/disks.ts";
import { InterruptedError, type JobContext, type NodeServices, BusyError } from "./handler.ts";
import { runHandler } from "./handlers.ts";
import { recordNewFiles } from "../volume/measure.ts";

const REPORT_RETRY_MS = 500;
/** The progress of a long job is reported at this interval. */
const PROGRESS_INTERVAL_MS = 1_000;
/** How long the report of a timeout waits for the handler to end. */
const ABORT_GRACE_MS = 30_000;
const DIAGNOSIS_TIMEOUT_MS = 60_000;

interface Effects extends NodeServices {
  /** The node's pools at this moment, by name. */
  pools: () => Promise<Pools>;
}

/** The outcome of a job. */
type JobReport = Pick<Command<"task.answer">, "outcome" | "result">;

/** A job in progress. */
interface ActiveJob {
  task: Task;
  job: Job;
  abort: AbortController;
  steps: Step[];
  progress: JobProgress | null;
}

interface Attempt {
  taskId: string;
  path: string;
  attempt: number;
}

export class JobWorker {
  readonly #nodeId: string;
  readonly #store: Store;
  readonly #effects: Effects;
  #loop: ControllerHandle | undefined;
  #isStopped = false;
  /** Until the cluster has confirmed a job, this node's state may be from before its start, and show jobs that have ended since. */
  #isCurrent = false;

  constructor(nodeId: string, store: Store, effects: Effects) {
    this.#nodeId = nodeId;
    this.#store = store;
    this.#effects = effects;
  }

  start(controllers: Controllers): void {
    this.#loop = controllers.start<Attempt>({
      name: "job-worker",
      duringReview: "runs",
      watches: ["tasks"],
      // Each job has its own time limit.
      deadlineMs: Infinity,
      select: () => this.#select(),
      reconcile: (run, attempt) => this.#run(run, attempt),
    });
  }

  /** Jobs in progress are not reported. */
  stop(): void {
    this.#isStopped = true;
    this.#loop?.stop();
  }

  /** The key has no attempt, so that one starts only after the previous one has stopped here. */
  *#select(): Iterable<[string, Attempt]> {
    const view = this.#store.view();
    for (const taskId of view.tasksByNode.get(this.#nodeId) ?? [])
      for (const job of view.tasks.get(taskId)?.jobs ?? [])
        if (isDispatched(job) && job.nodeId === this.#nodeId && !isHypervisorJob(job.name))
          yield [`${taskId} ${job.path}`, { taskId, path: job.path, attempt: job.attempt }];
  }

  async #run({ signal }: Run, { taskId, path, attempt }: Attempt): Promise<void> {
    const task = this.#store.view().tasks.get(taskId);
    const job = task && findJob(task, path);
    if (task === undefined || job?.attempt !== attempt || !isDispatched(job)) return;
    const work: ActiveJob = { task, job, abort: new AbortController(), steps: [], progress: null };
    signal.addEventListener("abort", () => work.abort.abort());
    const stopWatching = this.#store.subscribe(({ view }) => isWanted(view, work) || work.abort.abort());
    const stopReporting = this.#startProgressReports(work);
    const handler = this.#callHandler(work);
    let report: JobReport;
    try {
      const result = await this.#withJobTimeout(work, handler);
      report = { outcome: { ok: true }, ...(result !== undefined && { result }) };
    } catch (thrown) {
      const isCancelled = work.abort.signal.aborted && task.cancel === null && this.#isCancelled(task);
      // A handler that hangs in the kernel ignores its signal, and must not keep the cluster from learning of the failure.
      await settled(withTimeout(settled(handler), ABORT_GRACE_MS, "ending a job", this.#effects.clock));
      report = { outcome: { ok: false, error: isCancelled ? CANCELLED : await this.#diagnose(work, thrown) } };
    }
    stopReporting();
    stopWatching();
    await this.#reportResult(work, report);
    // The undo or the next attempt must find nothing here that is still changing.
    await settled(handler);
  }

  #isCancelled({ id }: Task): boolean {
    return this.#store.view().tasks.get(id)?.cancel !== null;
  }

  async #callHandler(work: ActiveJob): Promise<object | undefined> {
    const { task, job, steps, abort } = work;
    const context: JobContext = {
      ...this.#effects,
      task,
      job,
      pools: await this.#effects.pools(),
      view: () => this.#store.view(),
      signal: abort.signal,
      step: (name, detail) => {
        if (steps.length < TASK_LIMITS.stepsPerJob) steps.push({ atMs: this.#effects.clock.wallMs(), name, detail });
      },
      progress: (progress) => void (work.progress = progress),
      // The cluster accepts progress only for the current attempt.
      confirmAttempt: () => this.#retry(work, () => this.#reportProgress(work)),
      report: (command) => this.#retry(work, async () => void (await this.#store.propose(command, { actor: `node:${this.#nodeId}` }))),
    };
    if (!this.#isCurrent) await context.confirmAttempt();
    this.#isCurrent = true;
    const result = await runHandler(context);
    if (job.state === "sent") await recordNewFiles(context, this.#nodeId);
    return result;
  }

  /** Aborts a job that takes too long, and names the setting. */
  async #withJobTimeout<T>({ job, abort }: ActiveJob, done: Promise<T>): Promise<T> {
    const setting = JOBS[job.name].limit ?? "vm.operationTimeoutMs";
    const limitMs = Number(getSettings(this.#store.view())[setting]);
    const what = `${job.state === "undo-sent" ? "the rollback of " : ""}${job.name}`;
    try {
      return await withTimeout(done, limitMs, { what, setting }, this.#effects.clock);
    } catch (thrown) {
      abort.abort();
      throw thrown;
    }
  }

  /** A read that hangs inside QEMU or its tools does not say why, so the pools are asked. */
  async #diagnose({ task, job }: ActiveJob, thrown: unknown): Promise<TaskError> {
    if (thrown instanceof BusyError) return toTaskError(thrown, VM_BUSY);
    const error = toTaskError(asRoostError(thrown), thrown instanceof InterruptedError ? INTERRUPTED : undefined);
    const vm = this.#store.view().vms.get(task.object.id);
    if (JOBS[job.name].waitsForPools !== true || vm === undefined || !mayBeStall(error)) return error;
    if (thrown instanceof PoolStalledError) return { ...error, code: POOL_STALLED };
    const asking = this.#effects.pools().then((pools) => Promise.all(listDiskPools(vm, pools).map(async (pool) => await pool?.status())));
    const statuses = await withTimeout(asking, DIAGNOSIS_TIMEOUT_MS, "checking the pools", this.#effects.clock).catch(
      logFailure(this.#effects.log, "failed to check the pools of a failed job"),
    );
    return (statuses ?? []).some((status) => status?.available === false) ? toStallError(error) : error;
  }

  /** Reports the progress of the job when it has changed. Returns a function that stops this. */
  #startProgressReports(work: ActiveJob): () => void {
    const { clock, log } = this.#effects;
    let lastReported: JobProgress | null = null;
    let cancel = (): void => {};
    const again = (): void => {
      cancel = clock.after(PROGRESS_INTERVAL_MS, () => {
        const { progress } = work;
        again();
        if (progress === lastReported) return;
        lastReported = progress;
        // Progress is informational. The result contains everything that matters.
        this.#reportProgress(work).catch(logFailure(log, "failed to report job progress", { level: "debug" }));
      });
    };
    again();
    return () => cancel();
  }

  /** A leader election is no reason to give up a long job. */
  async #retry(work: ActiveJob, propose: () => Promise<void>): Promise<void> {
    for (;;) {
      work.abort.signal.throwIfAborted();
      try {
        return await propose();
      } catch (thrown) {
        if (!isRetryable(asRoostError(thrown).fault)) throw thrown;
        await delay(this.#effects.clock, REPORT_RETRY_MS);
      }
    }
  }

  async #reportProgress({ task, job, steps, progress }: ActiveJob): Promise<void> {
    const key = { taskId: task.id, path: job.path, attempt: job.attempt };
    await this.#store.propose(
      { type: "task.progress", ...key, nodeId: this.#nodeId, steps: [...steps], progress },
      { actor: `node:${this.#nodeId}` },
    );
  }

  /** Resends the result until the cluster has it or no longer needs it. */
  async #reportResult(work: ActiveJob, report: JobReport, isLastResort = false): Promise<void> {
    const { task, job, steps } = work;
    const { path, attempt, generation } = job;
    const command = { type: "task.answer", taskId: task.id, path, attempt, nodeId: this.#nodeId, generation, ...report, steps } as const;
    while (!this.#isStopped) {
      try {
        await this.#store.propose(command, { actor: `node:${this.#nodeId}` });
        return;
      } catch (thrown) {
        const { fault, message } = asRoostError(thrown);
        if (!isRetryable(fault)) {
          if (isLastResort || fault.kind === "precondition" || fault.kind === "not-found")
            return this.#effects.log.debug("job result arrived too late", { task: task.id, path, reason: message });
          // Without any result, the job would stay sent for ever.
          const error = { code: "internal", message: `the cluster rejected the job's result: ${message}`, hint: "" };
          return await this.#reportResult({ ...work, steps: [] }, { outcome: { ok: false, error } }, true);
        }
        await delay(this.#effects.clock, REPORT_RETRY_MS);
      }
    }
  }
}

function findCurrent(view: View, { task, job }: ActiveJob): Job | undefined {
  const current = view.tasks.get(task.id);
  return current === undefined ? undefined : findJob(current, job.path);
}

/** False once the attempt was cancelled, given up, or recalled because its VM has moved. */
function isWanted(view: View, work: ActiveJob): boolean {
  const job = findCurrent(view, work);
  if (job?.attempt !== work.job.attempt || !isDispatched(job)) return false;
  return job.state === "undo-sent" || view.tasks.get(work.task.id)?.cancel === null;
}

const CANCELLED: TaskError = { code: "cancelled", message: "cancelled", hint: "" };

/**
 * The node's worker for all jobs that are not for a hypervisor. Each has a time limit. Its progress is reported while it runs, and its answer is
 * repeated until the cluster has it. Jobs for network devices and backup managers use a session with their driver. Jobs for volumes work on the
 * node's pools (volumes.ts, disk-move.ts). If the agent dies, the next one repeats the job under the same attempt, which is possible because these jobs set a
 * state.
 */
import type { Clock } from "../../base/clock.ts";
import { asRoostError, isRetryable, RoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { within } from "../../base/time-limit.ts";
import type { Store } from "../../cluster/store.ts";
import type { ConnectionDriver, ConnectionSession, ConnectionWork } from "../../hypervisor/connection.ts";
import type { NodeConnection } from "../../model/node.ts";
import { settingsOf } from "../../model/placement/placement.ts";
import type { Volume } from "../../model/storage/volume.ts";
import { isHypervisors, JOBS } from "../../model/task/task-definitions.ts";
import {
  FINISHED,
  isSent,
  TASK_LIMITS,
  type Job,
  type JobProgress,
  type Step,
  type Task,
  type TaskError,
  type WorkerJob,
} from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { FilePart, StoragePool, VolumeLocation } from "../../storage/pool.ts";
import { poolNamed, type Pools, type VolumeCall } from "../vms/disks.ts";
import { copyDisks, deleteCopies, unmarkIfUnused } from "./disk-move.ts";
import { type JobHandlers, selectHandler } from "./dispatch.ts";
import { workOnVolume } from "./volumes.ts";

const SESSION_LIMIT_MS = 10_000;
const TELL_AGAIN_MS = 500;
/** The progress of a long job is reported at this interval. */
const TELL_MS = 1_000;

interface Effects {
  /** The drivers of network devices and backup managers. */
  drivers: readonly ConnectionDriver[];
  /** The node's pools at this moment, by name. */
  pools: () => Promise<Pools>;
  /** An image file of this node, outside its pools. */
  imageAt: (path: string) => Promise<VolumeLocation>;
  /** The image of this volume as another node has it, from this byte on. */
  readImage: (volume: Volume, from: number, signal: AbortSignal | undefined) => AsyncIterable<FilePart>;
  clock: Clock;
  log: Logger;
}

/** What only the node that has done a job knows. */
type Found = Pick<Command<"task.answer">, "volume" | "copied">;

/** What becomes of a job. */
type Said = Pick<Command<"task.answer">, "outcome"> & Found;

type PoolsCall = VolumeCall & { pools: Pools };

/** A job under way. */
interface Work {
  task: Task;
  job: Job;
  abort: AbortController;
  steps: Step[];
  progress: JobProgress | null;
}

export class JobWorker {
  readonly #nodeId: string;
  readonly #store: Store;
  readonly #effects: Effects;
  /** By task, path and attempt. */
  readonly #working = new Map<string, Work>();
  #stop: () => void = () => {};
  #running = false;

  constructor(nodeId: string, store: Store, effects: Effects) {
    this.#nodeId = nodeId;
    this.#store = store;
    this.#effects = effects;
  }

  start(): void {
    this.#running = true;
    this.#stop = this.#store.subscribe(() => this.#look());
    this.#look();
  }

  /** Logs out of the sessions. Jobs that are under way are not answered. */
  stop(): void {
    this.#running = false;
    this.#stop();
    for (const { abort } of this.#working.values()) abort.abort();
  }

  /** For the node's report, because the cluster counts the slots of each connection. */
  connections(): NodeConnection[] {
    return this.#effects.drivers.map(({ pool, name, kind, maxSessions, vdcs }) => ({ pool, name, driver: kind, maxSessions, vdcs }));
  }

  #look(): void {
    const view = this.#store.view();
    // The cluster has given the task up while this node was silent.
    for (const { task, abort } of this.#working.values()) if (FINISHED.has(view.tasks.get(task.id)?.state ?? "done")) abort.abort();
    for (const taskId of view.tasksByNode.get(this.#nodeId) ?? []) {
      const task = view.tasks.get(taskId);
      for (const job of task?.jobs ?? []) {
        if (task === undefined || !isSent(job) || job.nodeId !== this.#nodeId || isHypervisors(job.name)) continue;
        const key = `${task.id} ${job.path} ${job.attempt}`;
        const controller = this.#working.get(key)?.abort;
        if (controller === undefined) void this.#run(key, task, job);
        // The job was cancelled. Its undo follows, so end it soon.
        else if (task.cancel !== null && job.state === "sent") controller.abort();
      }
    }
  }

  async #run(key: string, task: Task, job: Job): Promise<void> {
    const work: Work = { task, job, abort: new AbortController(), steps: [], progress: null };
    this.#working.set(key, work);
    const stopTelling = this.#tellWhile(work);
    let said: Said;
    try {
      said = { outcome: { ok: true }, ...(await selectHandler(this.#handlers, job)(work)) };
    } catch (thrown) {
      const isCancelled = work.abort.signal.aborted && task.cancel === null && this.#isCancelled(task);
      said = { outcome: { ok: false, error: isCancelled ? CANCELLED : errorOf(thrown) } };
    }
    stopTelling();
    try {
      if (this.#running) await this.#tell(work, said);
    } finally {
      this.#working.delete(key);
    }
  }

  #isCancelled({ id }: Task): boolean {
    return this.#store.view().tasks.get(id)?.cancel !== null;
  }

  #step({ steps }: Work, name: string, detail: string): void {
    if (steps.length < TASK_LIMITS.stepsPerJob) steps.push({ atMs: this.#effects.clock.wallMs(), name, detail });
  }

  /** A new WorkerJob does not compile until it has an entry here. */
  readonly #handlers: Record<WorkerJob, JobHandlers<(work: Work) => Promise<Found>>> = {
    "configure-device": { run: (work) => this.#doAtConnection(work, "apply"), undo: (work) => this.#doAtConnection(work, "undo") },
    "unconfigure-device": { run: (work) => this.#doAtConnection(work, "apply"), undo: null },
    "perform-backup": { run: (work) => this.#doAtConnection(work, "apply"), undo: (work) => this.#doAtConnection(work, "undo") },
    "copy-image": { run: (work) => this.#workOnVolume(work), undo: (work) => this.#workOnVolume(work) },
    "copy-disks": { run: (work) => this.#copyDisks(work), undo: (work) => this.#undoCopyDisks(work) },
    "remove-volume": { run: (work) => this.#workOnVolume(work), undo: null },
  };

  /** Does the node's own jobs. When this ends, the job's work has really ended, whatever the result. So the undo finds nothing that still changes. */
  async #doHere(work: Work, act: (call: PoolsCall) => Promise<Found>): Promise<Found> {
    const call = {
      signal: work.abort.signal,
      step: (name: string, detail: string) => this.#step(work, name, detail),
      progress: (progress: JobProgress) => void (work.progress = progress),
      pools: await this.#effects.pools(),
    };
    const done = act(call);
    try {
      return await this.#inTime(work, done);
    } catch (thrown) {
      await done.catch(() => {});
      throw thrown;
    }
  }

  #workOnVolume(work: Work): Promise<Found> {
    const { task, job } = work;
    return this.#doHere(work, async (call) => {
      const view = (): View => this.#store.view();
      const row = view().volumes?.get(task.object.id);
      if (row === undefined) throw new RoostError({ kind: "not-found", what: "volume", name: task.object.name });
      const pool = call.pools.get(row.pool);
      if (pool === undefined) throw new RoostError({ kind: "not-found", what: "pool", name: row.pool });
      const { imageAt, readImage } = this.#effects;
      const volume = await workOnVolume(job, row, pool, { ...call, view, imageAt, readImage });
      return volume === undefined ? {} : { volume };
    });
  }

  #copyDisks(work: Work): Promise<Found> {
    return this.#doHere(work, async (call) => {
      const { vm, pool } = this.#findMove(work.task, call);
      return { copied: await copyDisks(vm, work.job.generation, pool, call) };
    });
  }

  #undoCopyDisks(work: Work): Promise<Found> {
    return this.#doHere(work, async (call) => {
      const { vm, pool } = this.#findMove(work.task, call);
      await deleteCopies(vm.id, work.job.generation, pool, call);
      await unmarkIfUnused(this.#store.view(), vm.id, pool);
      return {};
    });
  }

  #findMove(task: Task, call: PoolsCall): { vm: Vm; pool: StoragePool } {
    const vm = this.#store.view().vms.get(task.object.id);
    if (vm === undefined) throw new RoostError({ kind: "not-found", what: "vm", name: task.object.name });
    return { vm, pool: poolNamed(call.pools, task.targetPool ?? "", "for the copies") };
  }

  async #doAtConnection(work: Work, method: "apply" | "undo"): Promise<Found> {
    const { task, job, abort } = work;
    const { pool } = JOBS[job.name];
    const driver = this.#effects.drivers.find((one) => one.pool === pool && one.name === task.connection);
    if (driver === undefined) throw new RoostError({ kind: "precondition", reason: `this node has no ${pool} ${task.connection ?? ""}` });
    const call: ConnectionWork = {
      job: job.name,
      taskId: task.id,
      vmId: task.object.id,
      vmName: task.object.name,
      vdc: task.vdc,
      signal: abort.signal,
      step: (name, detail) => this.#step(work, name, detail),
    };
    const session = await within(driver.login(), SESSION_LIMIT_MS, `logging in to ${pool} ${driver.name}`, this.#effects.clock);
    try {
      await this.#inTime(work, session[method](call));
      return {};
    } finally {
      await this.#logout(driver, session);
    }
  }

  /** Aborts a job that takes too long, and names the setting. */
  async #inTime<T>({ job, abort }: Work, done: Promise<T>): Promise<T> {
    const setting = JOBS[job.name].limit ?? "vm.operationTimeoutMs";
    const limitMs = Number(settingsOf(this.#store.view())[setting]);
    const what = `${job.state === "undo-sent" ? "the undo of " : ""}${job.name}`;
    try {
      return await within(done, limitMs, what, this.#effects.clock);
    } catch (thrown) {
      const { fault } = asRoostError(thrown);
      abort.abort();
      throw fault.kind === "timeout" ? new RoostError({ kind: "timeout", what, afterMs: limitMs, setting }) : thrown;
    }
  }

  /** If a session does not end, the driver counts it. The job's answer does not depend on this. */
  async #logout(driver: ConnectionDriver, session: ConnectionSession): Promise<void> {
    try {
      await within(session.logout(), SESSION_LIMIT_MS, `logging out of ${driver.pool} ${driver.name}`, this.#effects.clock);
    } catch (thrown) {
      this.#effects.log.warn("a session could not be ended", { name: driver.name, reason: asRoostError(thrown).message });
    }
  }

  /** Reports the progress of the job when it has changed. Returns a function that stops this. */
  #tellWhile(work: Work): () => void {
    const { clock, log } = this.#effects;
    const { task, job, steps } = work;
    let told: JobProgress | null = null;
    let cancel = (): void => {};
    const again = (): void => {
      cancel = clock.after(TELL_MS, () => {
        const { progress } = work;
        again();
        if (progress === told) return;
        told = progress;
        const key = { taskId: task.id, path: job.path, attempt: job.attempt };
        this.#store
          .propose({ type: "task.progress", ...key, nodeId: this.#nodeId, steps: [...steps], progress }, { actor: `node:${this.#nodeId}` })
          // This is only information. The answer contains everything important.
          .catch((thrown: unknown) => log.debug("the progress of a job could not be reported", { reason: asRoostError(thrown).message }));
      });
    };
    again();
    return () => cancel();
  }

  /** Repeats the answer until the cluster has it, or does not need it any more. */
  async #tell({ task, job, steps }: Work, said: Said): Promise<void> {
    const { path, attempt, generation } = job;
    const command = { type: "task.answer", taskId: task.id, path, attempt, nodeId: this.#nodeId, generation, ...said, steps } as const;
    while (this.#running) {
      try {
        await this.#store.propose(command, { actor: `node:${this.#nodeId}` });
        return;
      } catch (thrown) {
        const { fault } = asRoostError(thrown);
        if (!isRetryable(fault)) {
          this.#effects.log.debug("an answer came too late", { task: task.id, path, reason: asRoostError(thrown).message });
          return;
        }
        await new Promise<void>((resolve) => this.#effects.clock.after(TELL_AGAIN_MS, resolve));
      }
    }
  }
}

const CANCELLED: TaskError = { code: "cancelled", message: "cancelled", hint: "" };

function errorOf(thrown: unknown): TaskError {
  const { fault, message, hint } = asRoostError(thrown);
  return { code: fault.kind, message, hint: hint ?? "" };
}

/**
 * Pauses before a retry, as the leader counts them. A row says until when to wait, by the clock of the node that reported the failure, and the
 * clocks of nodes may be hours apart. Only the length of the pause is reliable. So the leader waits that long from the moment it learned of the
 * failure, by its own monotonic clock. A new leader waits the whole pause once more, so it never begins with a storm of retries.
 */
import type { Job, Task } from "../model/task/task.ts";
import type { Vm } from "../model/vm/vm.ts";

/** The longest pause. If a row gives a longer one, it comes from clocks that differ. */
const MAX_BACKOFF_MS = 60_000;
/** Most pauses that are remembered. Beyond it the oldest is forgotten, and would start again if somebody asked for it. */
const MAX_ENTRIES = 50_000;

export class Backoff {
  readonly #deadlines = new Map<string, { retryAtMs: number; untilMs: number }>();

  /** When the job may be sent again, ms on the clock of `nowMs`; 0 for a job that never failed. */
  jobRetryAtMs(task: Task, job: Job, nowMs: number): number {
    return this.#until(`${task.id} ${job.path}`, job.endedAtMs, job.retryAtMs, nowMs);
  }

  /** When the VM may be placed again, ms on the clock of `nowMs`; 0 for a VM that never failed. */
  vmRetryAtMs(vm: Vm, nowMs: number): number {
    return this.#until(vm.id, vm.stateSinceMs, vm.retryAtMs, nowMs);
  }

  clear(): void {
    this.#deadlines.clear();
  }

  #until(key: string, setAtMs: number | null, retryAtMs: number, nowMs: number): number {
    if (retryAtMs === 0) return 0;
    const known = this.#deadlines.get(key);
    if (known?.retryAtMs === retryAtMs) return known.untilMs;
    this.#deadlines.delete(key);
    if (this.#deadlines.size >= MAX_ENTRIES) this.#deadlines.delete(this.#deadlines.keys().next().value ?? "");
    const untilMs = nowMs + Math.min(MAX_BACKOFF_MS, Math.max(0, retryAtMs - (setAtMs ?? retryAtMs)));
    this.#deadlines.set(key, { retryAtMs, untilMs });
    return untilMs;
  }
}

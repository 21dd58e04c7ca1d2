/** Runs one calculation on foreign data in a thread of its own, with limits on its time and memory. */
import { once } from "node:events";
import { parentPort, workerData } from "node:worker_threads";
import { Semaphore } from "../async/concurrency.ts";
import { asRoostError, type ErrorInfo, RoostError } from "../errors.ts";
import { startWorker, type WorkerName } from "./worker.ts";

type Report<Result> = { result: Result } | { fault: ErrorInfo; hint: string | undefined };

const HEAP_LIMITS = { maxYoungGenerationSizeMb: 8, maxOldGenerationSizeMb: 128 };
const LIMIT_CODES = ["ABORT_ERR", "ERR_WORKER_OUT_OF_MEMORY"];

/** One thread of each kind runs at a time. */
const slots = new Map<WorkerName, Semaphore>();

/**
 * A thread cannot be interrupted inside native code. The caller then gets the error in time, but the thread keeps its slot until it has ended.
 * @throws what the thread's function throws, or `limitError` if it takes too much time or memory
 */
export function callWorker<Result>(
  name: WorkerName,
  input: unknown,
  { timeoutMs, limitError }: { timeoutMs: number; limitError: () => RoostError },
): Promise<Result> {
  const slot = slots.get(name) ?? new Semaphore(1);
  slots.set(name, slot);
  return new Promise((resolve, reject) => {
    const run = async (): Promise<void> => {
      const thread = startWorker(name, input, HEAP_LIMITS);
      try {
        const [report] = (await once(thread, "message", { signal: AbortSignal.timeout(timeoutMs) })) as [Report<Result>];
        if ("fault" in report) reject(new RoostError(report.fault, report.hint));
        else resolve(report.result);
      } catch (error) {
        reject(LIMIT_CODES.includes((error as NodeJS.ErrnoException).code ?? "") ? limitError() : (error as Error));
      } finally {
        await thread.terminate();
      }
    };
    slot.run(run).catch(reject);
  });
}

/** The body of a thread that `callWorker` starts. */
export function answerWorkerCall(calculate: (input: never) => unknown): void {
  try {
    parentPort?.postMessage({ result: calculate(workerData as never) });
  } catch (thrown) {
    const { fault, hint } = asRoostError(thrown);
    parentPort?.postMessage({ fault, hint });
  }
}

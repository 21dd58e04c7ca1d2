import { getAsset } from "node:sea";
import { type ResourceLimits, Worker } from "node:worker_threads";

// Substituted at build time (scripts/bundle.ts); undefined when running from source.
declare const __ROOST_VERSION__: string | undefined;

/**
 * The entry file of every worker thread, relative to this file. The build bundles each one and embeds it in the binary under `workerAsset(name)`.
 * So the binary has only the threads in this table.
 */
export const WORKERS = {
  backup: "../../storage/backup/thread.ts",
  certificate: "../../network/edge/certificate-thread.ts",
  consensus: "../../daemon/consensus-thread.ts",
  description: "../../storage/import/vm/description-thread.ts",
  transfer: "../../agent/transfer/thread.ts",
  vma: "../../storage/import/vm/vma-thread.ts",
} as const satisfies Record<string, string>;

export type WorkerName = keyof typeof WORKERS;

/** Name of a worker's bundle among the binary's assets. */
export function workerAsset(name: string): string {
  return `worker-${name}.cjs`;
}

/**
 * Starts a worker thread: in the binary from its embedded bundle, else from its source file.
 * @param workerData must be structured-cloneable
 * @param limits in MiB (`maxOldGenerationSizeMb`, …). A thread that exceeds its heap limit ends with an "error" event of code
 *   ERR_WORKER_OUT_OF_MEMORY; the caller listens for "error" and "exit".
 */
export function startWorker(name: WorkerName, workerData: unknown, limits: ResourceLimits = {}): Worker {
  const options = { name, workerData, resourceLimits: limits };
  if (typeof __ROOST_VERSION__ !== "undefined") return new Worker(getAsset(workerAsset(name), "utf8"), { ...options, eval: true });
  return new Worker(new URL(WORKERS[name], import.meta.url), options);
}

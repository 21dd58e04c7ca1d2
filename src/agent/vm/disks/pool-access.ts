/** Revokes access to a VM's volumes: that of earlier generations before the VM starts, and this node's own after it has stopped. */
import { type Clock, delay } from "../../../base/clock.ts";
import { asRoostError, RoostError } from "../../../base/errors.ts";
import { runInBackground } from "../../../base/failures.ts";
import type { Logger } from "../../../base/log.ts";
import { withTimeout } from "../../../base/async/timeout.ts";
import { getPoolDriver } from "../../../model/pool/drivers.ts";
import type { CallOptions, StoragePool, VolumeHolder } from "../../../storage/pool.ts";
import { PoolStalledError } from "../../../storage/errors.ts";

const FENCE_TIMEOUT_MS = 10_000;
const DETACH_TIMEOUT_MS = 5_000;
/** Until a node has let go of a volume on shared LVM, no other can start the VM. After these delays, the pool's periodic check takes over. */
export const DETACH_RETRIES_MS = [250, 1_000, 4_000];

/** Someone else has, or may have, the disk open, or its storage is down. The VM waits and tries again. A lock is never broken by force. */
export class DiskLockedError extends RoostError {}

/** Applies the pool's fence, if it has one. Throws DiskLockedError unless the pool confirms in time that no earlier generation can write. */
export async function fenceEarlierGenerations(
  pool: StoragePool,
  holder: VolumeHolder,
  options?: CallOptions & { clock?: Clock },
): Promise<void> {
  if (pool.fence === undefined) return;
  const abort = new AbortController();
  const signal = options?.signal === undefined ? abort.signal : AbortSignal.any([abort.signal, options.signal]);
  try {
    await withTimeout(pool.fence(holder, signal), FENCE_TIMEOUT_MS, "storage fencing", options?.clock);
  } catch (error) {
    abort.abort();
    const { name } = pool.pool;
    throw new DiskLockedError(
      {
        kind: "unavailable",
        code: "pool-fencing-failed",
        reason: `pool ${name} could not fence off the VM's previous node: ${asRoostError(error).message}`,
      },
      `check the storage backing pool ${name}; the VM will start as soon as fencing succeeds`,
      { cause: error },
    );
  }
}

/** Does not wait, because a guest that has just been migrated is still paused. Until it has finished, a fence relies on what the storage knows. */
export function recordClients(pools: Iterable<StoragePool>, holder: VolumeHolder, log: Logger): void {
  for (const pool of pools)
    pool.recordClients?.(holder).catch((thrown: unknown) => {
      log.warn("failed to record a VM's storage clients", { pool: pool.pool.name, ...holder, reason: asRoostError(thrown).message });
    });
}

/** After a power cut, a network pool takes longer to return than the nodes do. That must not use up a VM's restart attempts. */
export function rethrowAsWait(error: unknown, pools: Iterable<StoragePool | undefined>): never {
  const isOutage = error instanceof RoostError && (error.fault.kind === "unavailable" || error.fault.kind === "timeout");
  if (!isOutage || ![...pools].some((pool) => getPoolDriver(pool?.pool).isRemote)) throw error;
  throw new PoolStalledError(error.fault, error.hint ?? "check the VM's pools with `roost pool list`", { cause: error });
}

/**
 * Never throws: a leftover attachment must not delay a failover, and the next generation's fence revokes it.
 * @param retriesMs only for a holder that never attaches again
 */
export async function detachVolumes(
  pools: Iterable<StoragePool>,
  holder: VolumeHolder,
  { clock, log }: { clock: Clock; log: Logger },
  retriesMs: readonly number[] = [],
): Promise<void> {
  const detach = (pool: StoragePool, [retryMs, ...laterMs]: readonly number[]): Promise<void> =>
    withTimeout(pool.detach(holder), DETACH_TIMEOUT_MS, "detaching volumes", clock).catch((thrown: unknown) => {
      const { message, fault } = asRoostError(thrown);
      log.warn("failed to detach a VM's volumes", { pool: pool.pool.name, ...holder, reason: message });
      // After a timeout, the first attempt is still under way.
      if (retryMs === undefined || fault.kind === "timeout") return;
      runInBackground(
        "detaching volumes",
        delay(clock, retryMs).then(() => detach(pool, laterMs)),
      );
    });
  await Promise.all([...pools].map((pool) => detach(pool, retriesMs)));
}

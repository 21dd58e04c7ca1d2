/** Keeps the tags of the volumes up to date (model/volume/tags.ts). They follow the state, because a rollback or a rename touches no file. */
import { hash } from "node:crypto";
import type { Clock } from "../../base/clock.ts";
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { listVolumeTags } from "../../model/volume/tags.ts";
import type { StoragePool } from "../../storage/pool.ts";

/** A file can appear or be replaced without a change to its tags in the state. */
const RESYNC_MS = 600_000;
/** The first run in a large pool on a SAN takes its lock once for each volume. */
const DEADLINE_MS = 6 * 3_600_000;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view">;
  /** Those that this node maintains. */
  listPools: () => Promise<StoragePool[]>;
  ready: Promise<void>;
  clock: Pick<Clock, "monotonicMs">;
  log: Logger;
}

export function createVolumeTagger({ nodeId, store, listPools, ready, clock, log }: Deps): Controller {
  /** By pool. */
  const applied = new Map<string, { digest: string; atMs: number }>();
  return {
    name: "volume-tagger",
    duringReview: "waits",
    startsAfter: ready,
    watches: ["volumes", "vms", "snapshots", "trash"],
    delayMs: 30_000,
    resyncMs: RESYNC_MS,
    deadlineMs: DEADLINE_MS,
    async reconcile() {
      for (const storage of await listPools()) {
        const { id, name } = storage.pool;
        const tags = listVolumeTags(store.view(), storage.pool, nodeId);
        const now = { digest: hash("sha256", JSON.stringify([...tags])), atMs: clock.monotonicMs() };
        const last = applied.get(id);
        if (last?.digest === now.digest && now.atMs - last.atMs < RESYNC_MS) continue;
        // A pool that is failing or full has a finding of its own.
        await storage.tag?.(tags).then(() => applied.set(id, now), logFailure(log, "failed to tag volumes", { pool: name }));
      }
    },
  };
}

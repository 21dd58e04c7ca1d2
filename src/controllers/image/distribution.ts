/** Copies images to the nodes that need them. */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { listMissingCopies } from "../../model/image/image.ts";
import { ignore } from "../../base/failures.ts";

/** Minimum delay before a failed copy is retried. */
const RETRY_MS = 60_000;

export function createImageController(store: Store, { clock, newId }: { clock: Clock; newId: () => string }): Controller {
  /** When each copy was last asked for, by image and node. */
  const requestedMs = new Map<string, number>();
  return {
    name: "image-replicator",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 1_000,
    async reconcile({ term }) {
      const nowMs = clock.monotonicMs();
      for (const [key, atMs] of requestedMs) if (nowMs - atMs >= RETRY_MS) requestedMs.delete(key);
      for (const { name, nodeId } of listMissingCopies(store.view())) {
        const key = `${name} ${nodeId}`;
        if (requestedMs.has(key)) continue;
        requestedMs.set(key, nowMs);
        // It is refused while a VM writes to the image.
        await store
          .propose({ type: "image.copy", volumeId: newId(), name, nodeId }, { actor: "images", term })
          .catch(ignore("precondition", null));
      }
    },
  };
}

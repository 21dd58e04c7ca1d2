/** Permanently deletes what has expired in the trash, and the disks of deleted templates. */
import type { Clock } from "../../base/clock.ts";
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { findPoolByName } from "../../model/pool/pool.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { listNodesWithPool, listSharedDisks, listVolumeUsers, type Volume } from "../../model/volume/volume.ts";
import { listUnusedDeletedTemplates } from "../../model/snapshot/template.ts";
import { getTrashTime, hasExpired } from "../../model/vm/trash.ts";
import type { View } from "../../model/view.ts";

/** Most VMs in one command, and most disks at once. The others follow with the next run. */
const MAX_BATCH = 50;

export function createTrashController(store: Store, { clock, log }: { clock: Clock; log: Logger }): Controller {
  return {
    name: "trash-purger",
    leaderOnly: true,
    resyncMs: 10_000,
    async reconcile({ term }) {
      const view = store.view();
      const keepMs = getSettings(view)["trash.keepMs"];
      const nowMs = clock.wallMs();
      const vmIds: string[] = [];
      for (const { vm, atMs } of view.trash.values())
        if (vmIds.length < MAX_BATCH && hasExpired(view.cluster, atMs, nowMs) && listSharedDisks(view, vm).length === 0) vmIds.push(vm.id);
      if (vmIds.length > 0) await store.propose({ type: "trash.purge", vmIds, expired: true }, { actor: "trash", term });
      const snapshotIds = [...view.snapshots.values()]
        .filter(({ inTrash, createdAtMs }) => inTrash === true && hasExpired(view.cluster, createdAtMs, nowMs))
        .slice(0, MAX_BATCH)
        .map(({ id }) => id);
      if (snapshotIds.length > 0)
        await store.propose({ type: "trash.purge", vmIds: [], snapshotIds, expired: true }, { actor: "trash", term });
      for (const templateId of listUnusedDeletedTemplates(view))
        await store.propose({ type: "template.collect", templateId }, { actor: "trash", term });
      const disks = [...view.volumes.values()].filter(
        (volume) => nowMs - (getTrashTime(view, volume) ?? Infinity) >= keepMs && volume.state === "ready",
      );
      // Disks that cannot be deleted yet must not fill the batch.
      const unused = disks.filter((volume) => isReachable(view, volume) && listVolumeUsers(view, volume).length === 0).slice(0, MAX_BATCH);
      const skip = logFailure(log, "failed to delete an expired disk; will retry", { level: "debug" });
      await Promise.all(
        unused.map(({ id }) => store.propose({ type: "volume.delete", volumeId: id, expired: true }, { actor: "trash", term }).catch(skip)),
      );
    },
  };
}

function isReachable(view: View, { nodeId, pool: name }: Volume): boolean {
  const pool = findPoolByName(view, name);
  return nodeId !== null || (pool !== undefined && listNodesWithPool(view.nodes.values(), pool).length > 0);
}

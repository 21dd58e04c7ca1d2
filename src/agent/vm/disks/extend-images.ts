/** A qcow2 image can outgrow its block device, which pauses its guest. This extends the device before ./resume-after-io-error.ts resumes it. */
import type { Controller } from "../../../cluster/controller.ts";
import type { Store } from "../../../cluster/store.ts";
import { listClaimedVms } from "../../../model/vm/vm.ts";
import { isOwnDisk } from "../../../model/volume/own-disk.ts";
import { diskFileName } from "../../../model/volume/volume.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import type { Pools } from "./disks.ts";

interface Effects {
  nodeId: string;
  store: Pick<Store, "view">;
  pools: () => Pools;
}

/** Each pause extends a disk once. */
export function createImageExtender({
  nodeId,
  store,
  pools,
}: Effects): Controller<{ pool: StoragePool; name: string; pausedAtMs: number }> {
  return {
    name: "image-extender",
    duringReview: "runs",
    isActive: () => [...pools().values()].some((pool) => pool.extendImage !== undefined),
    watches: ["vms"],
    retryMs: { first: 1_000, max: 10_000 },
    *select() {
      const view = store.view();
      for (const { id, state, stateSinceMs, diskTrouble, definition } of listClaimedVms(view, nodeId)) {
        if (state !== "paused" || diskTrouble?.cause !== "no-space") continue;
        for (const disk of definition.disks.filter((one) => isOwnDisk(one) && diskTrouble.disks.includes(one.target))) {
          const pool = pools().get(disk.pool);
          if (pool?.extendImage !== undefined)
            yield [`disk ${disk.target} of VM ${definition.name}`, { pool, name: diskFileName(view, id, disk), pausedAtMs: stateSinceMs }];
        }
      }
    },
    async reconcile(_run, { pool, name }) {
      await pool.extendImage?.(name);
      return { afterMs: Infinity };
    },
  };
}

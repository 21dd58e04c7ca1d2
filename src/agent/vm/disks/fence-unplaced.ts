/** A VM that a proof has freed is normally fenced by its next start. This fences those that are still waiting for a node. */
import type { Clock } from "../../../base/clock.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import type { Store } from "../../../cluster/store.ts";
import type { Controller } from "../../../cluster/controller.ts";
import { chooseNode } from "../../../model/node/choose.ts";
import { listRequiredPools } from "../../../model/placement/constraints.ts";
import type { View } from "../../../model/view.ts";
import { type Pools } from "./disks.ts";
import { fenceEarlierGenerations } from "./pool-access.ts";
import { vmOwner } from "../../../model/volume/names.ts";

interface Effects {
  nodeId: string;
  store: Pick<Store, "view">;
  pools: () => Pools;
  clock: Clock;
}

export function createDiskFencer({
  nodeId,
  store,
  pools,
  clock,
}: Effects): Controller<{ pool: StoragePool; vmId: string; generation: number }> {
  return {
    name: "disk-fencer",
    duringReview: "runs",
    isActive: () => [...pools().values()].some((pool) => pool.fence !== undefined),
    watches: ["vms", "nodes"],
    // Most VMs are placed sooner than this.
    delayMs: 1_000,
    retryMs: { first: 1_000, max: 5_000 },
    *select() {
      const view = store.view();
      for (const { id: vmId, state, claim, migration, generation, definition } of view.vms.values()) {
        // An incoming migration has a claim of its own, which needs its own proof.
        if (state !== "recovering" || claim !== null || migration !== undefined) continue;
        for (const pool of listRequiredPools(definition).flatMap((name) => pools().get(name) ?? []))
          if (pool.fence !== undefined && findFencer(view, pool.pool.id) === nodeId)
            yield [`VM ${definition.name} in pool ${pool.pool.name}`, { pool, vmId, generation }];
      }
    },
    async reconcile(_run, { pool, vmId, generation }) {
      await fenceEarlierGenerations(pool, { owner: vmOwner(vmId), generation: generation + 1 }, { clock });
      return { afterMs: Infinity };
    },
  };
}

/** One node is enough, although more would do no harm. */
function findFencer({ nodes }: View, poolId: string): string | undefined {
  return chooseNode(nodes.values(), { state: "responsive", poolIds: [poolId] })?.id;
}

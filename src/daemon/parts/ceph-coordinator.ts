/** The coordinator of the cluster storage. It does not run on the leader as such, because the leader may be a witness without Ceph. */
import { CephAdmin } from "../../agent/ceph/admin.ts";
import { CephCoordinator } from "../../agent/ceph/coordinator.ts";
import { OsdWatcher } from "../../agent/ceph/failed-osds.ts";
import type { Store } from "../../cluster/store.ts";
import { assessController, STANDBY } from "../../model/health/component.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import type { PartContext } from "./context.ts";

const BUSY_INTERVAL_MS = 500;
const IDLE_INTERVAL_MS = 2_000;

export function startCephCoordinator(context: PartContext, store: Store): void {
  const { identity, vault, stopping, components, controllers, clock } = context;
  const effects = { nodeId: identity.nodeId, store, clock, log: context.log.child("ceph") };
  const admin = new CephAdmin(store, vault);
  const watcherAdmin = new CephAdmin(store, vault);
  for (const one of [admin, watcherAdmin]) stopping.onStop(() => one.close());
  controllers.start(new OsdWatcher({ ...effects, admin: watcherAdmin }));

  const coordinator = new CephCoordinator({ ...effects, admin });
  let wasActive = false;
  const loop = controllers.start({
    name: "storage-coordinator",
    duringReview: "runs",
    // A round that finds this node inactive lets go of Ceph, and is the last.
    watches: () => !wasActive && coordinator.isActive,
    retryMs: { first: IDLE_INTERVAL_MS, max: IDLE_INTERVAL_MS },
    async reconcile() {
      wasActive = coordinator.isActive;
      const hasChanged = await coordinator.runRound();
      const isBusy = findCeph(store.view())?.status?.unsettled === true;
      return { afterMs: !wasActive ? Infinity : hasChanged ? 0 : isBusy ? BUSY_INTERVAL_MS : IDLE_INTERVAL_MS };
    },
  });
  components.add("storage-coordinator", () => {
    if (findCeph(store.view()) === null) return null;
    return coordinator.isActive ? assessController(loop.status()) : STANDBY;
  });
}

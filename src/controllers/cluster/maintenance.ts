/** Has the nodes compare their state at regular intervals. */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";

export function createMaintenanceController(store: Store, clock: Clock): Controller {
  /** When this process last had the nodes compared, or when it started; monotonic ms. */
  let comparedMs = clock.monotonicMs();
  return {
    name: "state-maintenance",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 500,
    async reconcile({ term }) {
      const view = store.view();
      if (view.cluster === null) return;
      const everyMs = view.cluster.settings["state.verifyMs"];
      const nowMs = clock.monotonicMs();
      if (everyMs === 0 || nowMs - comparedMs < everyMs) return;
      comparedMs = nowMs;
      await store.propose({ type: "digest.ask", why: "periodic" }, { actor: "leader", term });
    },
  };
}

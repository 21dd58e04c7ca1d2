/** Ends a review that has nothing for an admin to decide, as is usual after `roost cluster recover`. */
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { isReviewClean } from "../../model/recovery/holds.ts";
import { findReview } from "../../model/recovery/review.ts";

export function createReviewController(store: Store): Controller {
  return {
    name: "recovery-review",
    leaderOnly: true,
    duringReview: "runs",
    isActive: () => findReview(store.view())?.cause === "recovery",
    watches: ["review", "differences", "nodes", "vms"],
    delayMs: 200,
    async reconcile({ term }) {
      if (isReviewClean(store.view())) await store.propose({ type: "recovery.end" }, { actor: "recovery", term });
    },
  };
}

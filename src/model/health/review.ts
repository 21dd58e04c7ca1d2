/** The findings about the pools' records (../recovery/). They keep a review, or a record that turns up after it, from being forgotten. Pure. */
import { formatCount } from "../../base/text/words.ts";
import { REVIEW_HINT } from "../cluster/on-recovery.ts";
import { listOpenDifferences } from "../recovery/compare.ts";
import { findReview } from "../recovery/review.ts";
import { describeTakeBack, isSuperseded } from "../recovery/supersession.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { type Finding, findingSubject } from "./finding.ts";

const ABOUT_RECOVERY = { severity: "error", where: "cluster", subject: "recovery", do: REVIEW_HINT } as const;

export function reviewFindings(view: View): Finding[] {
  const review = findReview(view);
  if (review !== undefined) {
    const credentials = review.cause === "restore" ? ", and users' credentials do not work" : "";
    const what = `until the ${review.cause} has been reviewed, scheduled backups, replicas, services and clouds are paused${credentials}`;
    return [{ code: "review-open", ...ABOUT_RECOVERY, what }];
  }
  const { length } = listOpenDifferences(view);
  const what = `the pools have ${formatCount(length, "record")} of VMs, volumes or snapshots that the state does not agree with`;
  return length === 0 ? [] : [{ code: "newer-records", ...ABOUT_RECOVERY, what }];
}

export function supersededPoolFindings({ pools }: View): Finding[] {
  return sortedRows(pools)
    .filter(isSuperseded)
    .map((pool) => ({
      code: "pool-superseded",
      severity: "error",
      where: "cluster",
      ...findingSubject("pool", pool.name),
      what: `generation ${pool.rival!.generation} of this cluster, which a restore or recovery has begun, is using the pool, so nothing starts there`,
      do: describeTakeBack(pool),
    }));
}

/** Advances the trash clock, and permanently deletes what has expired in the trash, and the disks of deleted templates. */
import type { Clock } from "../../base/clock.ts";
import { MINUTE_MS } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { MAX_BATCH } from "../../model/backup/backup.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { MAX_CLOCK_ERROR_MS } from "../../model/retention/hold.ts";
import { findTimeLeftMs, hasExpired, listTimedTrash, listTrash, type TrashRef } from "../../model/retention/trash.ts";
import { listUnusedDeletedTemplates } from "../../model/snapshot/template.ts";
import type { View } from "../../model/view.ts";

const ACTOR = "trash";
/** At most this much time goes uncounted when the leader changes. */
const TICK_INTERVAL_MS = 5 * MINUTE_MS;
/** Of each kind that needs a task, in one run. The others follow with the next one. */
const MAX_TASKS = 50;

export function createTrashController(store: Store, { clock }: { clock: Clock }): Controller {
  /** When this node first saw the last tick, in monotonic ms. At least that much time has passed since the tick, whoever made it. */
  let seen: { revision: number | null; atMs: number } | undefined;
  const observeClock = (): { lastRevision: number | null; passedMs: number } => {
    const revision = store.view().trashClock.get("self")?.revision ?? null;
    if (seen?.revision !== revision) seen = { revision, atMs: clock.monotonicMs() };
    return { lastRevision: revision, passedMs: Math.floor(clock.monotonicMs() - seen.atMs) };
  };
  return {
    name: "trash-purger",
    duringReview: "waits",
    leaderOnly: true,
    resyncMs: 10_000,
    async reconcile({ term }) {
      if (store.view().cluster === null) return;
      const tick = observeClock();
      if (isTickDue(store.view(), tick.passedMs, clock.wallMs())) {
        await store.propose({ type: "trash.tick", ...tick }, { actor: ACTOR, term });
        observeClock();
      }
      const items = listExpiredBatch(store.view());
      if (items.length > 0) await store.propose({ type: "trash.expire", items }, { actor: ACTOR, term });
      if (!mayDelete(store.view().cluster, "disks of deleted templates")) return;
      for (const templateId of listUnusedDeletedTemplates(store.view()))
        await store.propose({ type: "template.collect", templateId }, { actor: ACTOR, term });
    },
  };
}

/** A tick is due periodically, and whenever it would reveal a jump of the clock, start a timer, or end one. */
function isTickDue(view: View, passedMs: number, nowMs: number): boolean {
  const last = view.trashClock.get("self");
  if (last === undefined || passedMs >= TICK_INTERVAL_MS || Math.abs(nowMs - last.wallMs - passedMs) > MAX_CLOCK_ERROR_MS) return true;
  return listTimedTrash(view).some((item) => {
    const leftMs = findTimeLeftMs(view, item);
    return leftMs === undefined || (leftMs > 0 && leftMs <= passedMs);
  });
}

function listExpiredBatch(view: View): TrashRef[] {
  if (!mayDelete(view.cluster, "expired trash")) return [];
  const expired = listTrash(view).filter((item) => hasExpired(view, item));
  return [...Map.groupBy(expired, ({ kind }) => kind)].flatMap(([kind, items]) =>
    items.slice(0, kind === "backup" ? MAX_BATCH : MAX_TASKS).map(({ id }) => ({ kind, id })),
  );
}

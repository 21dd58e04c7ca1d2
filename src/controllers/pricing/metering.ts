/** Advances the metering clock (docs/design/clouds.md). */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { TICK_INTERVAL_MS } from "../../model/pricing/metering.ts";

/** Smaller corrections of the wall clock wait for the next regular tick. */
const MAX_JUMP_MS = 2_000;

/** In UTC: `2027-01`. */
export function formatMonth(atMs: number): string {
  return new Date(atMs).toISOString().slice(0, 7);
}

export function createMeteringController(store: Store, { clock }: { clock: Clock }): Controller {
  /** The distance between this node's wall and monotonic clocks, when it first saw the last tick. It changes only if the wall clock jumps. */
  let baseline: { lastWallMs: number | null; offsetMs: number } | undefined;
  return {
    name: "metering",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 5_000,
    async reconcile({ term }) {
      const view = store.view();
      if (view.cluster === null) return;
      const last = view.meteringClock.get("self");
      const lastWallMs = last?.wallMs ?? null;
      const nowMs = clock.wallMs();
      const offsetMs = nowMs - clock.monotonicMs();
      if (baseline?.lastWallMs !== lastWallMs) baseline = { lastWallMs, offsetMs };
      const jumpMs = Math.round(offsetMs - baseline.offsetMs);
      const month = formatMonth(nowMs);
      const ageMs = nowMs - (lastWallMs ?? 0);
      const isCurrent = ageMs > -MAX_JUMP_MS && ageMs < TICK_INTERVAL_MS && last?.periods.at(-1)?.month === month;
      if (isCurrent && Math.abs(jumpMs) < MAX_JUMP_MS) return;
      await store.propose(
        { type: "metering.tick", lastWallMs, jumpMs, month, monthStartMs: Date.parse(month) },
        { actor: "metering", term },
      );
      baseline = { lastWallMs: store.view().meteringClock.get("self")?.wallMs ?? null, offsetMs };
    },
  };
}

/** After a full outage, VMs wait for their previous nodes so that the first hosts to boot do not get them all. Holds only timers. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { isResponsive } from "../../model/node/node.ts";
import { listVmsAwaitingHome, listMissingNodes } from "../../model/cluster/shutdown.ts";
import type { Command } from "../../state/commands.ts";

/** How long VMs wait for a node that does not come back. Similar servers boot within this time of each other. */
export const OUTAGE_TIMEOUT_MS = 2 * 60_000;
/** A rebooted node reports within this time. One that responds for longer without a new boot id was never down. */
const REPORT_GRACE_MS = 10_000;

export interface HostBoots {
  nodeId: string;
  /** This host's present boot. */
  bootId: string;
  /** Node id → the boot that this node knew when the agent started. */
  before: Record<string, string>;
}

export function createOutageController(
  store: Store,
  { nodeId, bootId, before }: HostBoots,
  { clock, log }: { clock: Clock; log: Logger },
): Controller {
  let seenTerm = 0;
  let sinceMs: number | null = null;
  const propose = async (command: Command, term: number): Promise<void> => {
    try {
      await store.propose(command, { actor: `leader:${nodeId}`, term });
    } catch (thrown) {
      log.info("proposal failed; will retry", { command: command.type, reason: asRoostError(thrown).message });
    }
  };
  /**
   * A node reports its boot to the first leader that it finds. So if this node leads and has not reported yet, no other node has led since this
   * host booted. This is checked at the start of each term, before any VM is placed.
   */
  const begin = (): void => {
    const { leading, term } = store.leadership();
    if (!leading || term === seenTerm) return;
    seenTerm = term;
    const reported = store.view().nodes.get(nodeId)?.info?.bootId;
    if (reported === undefined || reported === bootId || Object.keys(before).length < 2) return;
    runInBackground("reporting an outage", propose({ type: "cluster.outage", boots: before }, term));
  };
  store.subscribe(begin);
  begin();

  return {
    name: "outage-recovery",
    duringReview: "runs",
    leaderOnly: true,
    watches: "all",
    resyncMs: 500,
    async reconcile({ term }) {
      const view = store.view();
      const outage = view.cluster?.outage;
      // After a cluster shutdown, its controller decides how long to wait, and ends the outage too.
      if (outage === undefined || view.cluster?.shutdown?.phase === "off") {
        sinceMs = null;
        return;
      }
      const nowMs = clock.monotonicMs();
      sinceMs ??= nowMs;
      const away = listMissingNodes(view, outage);
      const isOver = away.length === 0 && listVmsAwaitingHome(view).length === 0;
      const wasNone = nowMs - sinceMs >= REPORT_GRACE_MS && away.some(isResponsive);
      if (isOver || wasNone || nowMs - sinceMs >= OUTAGE_TIMEOUT_MS) await propose({ type: "cluster.start" }, term);
    },
  };
}

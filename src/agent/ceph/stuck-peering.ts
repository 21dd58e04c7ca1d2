/**
 * Restarts the peering of placement groups that are stuck in it. Peering has no timeout in Ceph, so one lost message blocks a group's I/O
 * until its OSDs change. `pg repeer` affects only that group, whereas `osd down` would interrupt all groups of the OSD.
 */
import { backoffMs } from "../../base/backoff.ts";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import { type CephClient, CephError } from "../../storage/ceph/client.ts";
import { listPeeringGroups } from "../../storage/ceph/maps.ts";
import type { Observation } from "../../storage/ceph/plan.ts";

/** Peering takes about a second. The wait grows, so that a group that is merely slow gets to finish. */
const WAIT_MS = { first: 30_000, max: 30 * 60_000 };
/** Each restart can take a new OSD map, and the coordinator's other work waits meanwhile. */
const MAX_RESTARTS_PER_ROUND = 4;

export class StuckPeering {
  readonly #clock: Clock;
  readonly #log: Logger;
  /** By placement group. */
  #attempts = new Map<string, { beganMs: number; restarts: number }>();

  constructor(clock: Clock, log: Logger) {
    this.#clock = clock;
    this.#log = log;
  }

  /**
   * Call it in every round of the coordinator.
   * @throws RoostError if Ceph does not respond
   */
  async restartOverdue(client: CephClient, { isSettled, stats }: Pick<Observation, "isSettled" | "stats">): Promise<void> {
    const groups = isSettled && stats !== null ? await listPeeringGroups(client, stats) : [];
    const nowMs = this.#clock.monotonicMs();
    this.#attempts = new Map(groups.map((id) => [id, this.#attempts.get(id) ?? { beganMs: nowMs, restarts: 0 }]));
    const overdue = [...this.#attempts]
      .filter(([, { beganMs, restarts }]) => nowMs - beganMs >= backoffMs(restarts, WAIT_MS.first, WAIT_MS.max))
      .toSorted(([, a], [, b]) => a.beganMs - b.beganMs);
    for (const [pgid, { restarts }] of overdue.slice(0, MAX_RESTARTS_PER_ROUND)) {
      this.#attempts.set(pgid, { beganMs: nowMs, restarts: restarts + 1 });
      if (await restartPeering(client, pgid)) this.#log.warn("restarted the peering of a stuck placement group", { pgid });
    }
  }
}

/** False if the group has no primary, because all its OSDs are down. */
async function restartPeering(client: CephClient, pgid: string): Promise<boolean> {
  try {
    await client.command({ prefix: "pg repeer", pgid });
    return true;
  } catch (error) {
    if (error instanceof CephError && error.code === "EAGAIN") return false;
    throw error;
  }
}

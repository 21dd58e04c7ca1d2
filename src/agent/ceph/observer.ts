/** Watches Ceph for the coordinator. It remembers enough to know when Ceph's statistics can be trusted, and to ask as little as possible. */
import type { Clock } from "../../base/clock.ts";
import { unavailable } from "../../base/errors.ts";
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { sortedRows } from "../../model/resource.ts";
import { findCeph, MONITOR_KEY } from "../../model/ceph/ceph.ts";
import type { View } from "../../model/view.ts";
import type { CephClient } from "../../storage/ceph/client.ts";
import { askManager, type CephMaps, type Manager, readMaps, readStats, type Summary } from "../../storage/ceph/maps.ts";
import type { Observation } from "../../storage/ceph/plan.ts";

/** An OSD that fails is noticed after its heartbeat grace, and the others report the effect within `mgr_stats_period`. */
const SETTLE_MS = 6_000;
/** Peering after a change takes a few seconds. */
const BLOCKED_MS = 30_000;
/** Keys and options have no epoch. */
const MAPS_MAX_AGE_MS = 60_000;
/** The weight of the newest sample. One slow commit does not make a slow disk. */
const LATENCY_WEIGHT = 0.1;
const STATUS_ATTEMPTS = 3;

export class CephObserver {
  readonly #clock: Clock;
  readonly #log: Logger;
  #maps: { epochs: string; readMs: number; maps: CephMaps } | null = null;
  #steady = { signature: "", sinceMs: 0 };
  #inactiveSinceMs: number | null = null;
  #spare: { groups: string; nodeIds: string[] } | null = null;
  #latencyMs = new Map<number, number>();

  constructor(clock: Clock, log: Logger) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Call it after a change to Ceph. */
  forgetMaps(): void {
    this.#maps = null;
  }

  async observe(client: CephClient, view: View): Promise<Observation> {
    const { summary, manager } = await readSummary(client);
    const nowMs = this.#clock.monotonicMs();
    const epochs = `${summary.monmap.epoch} ${summary.osdmap.epoch}`;
    if (this.#maps?.epochs !== epochs || nowMs - this.#maps.readMs > MAPS_MAX_AGE_MS)
      this.#maps = { epochs, readMs: nowMs, maps: await readMaps(client) };
    const { maps } = this.#maps;
    const skipStats = logFailure(this.#log, "failed to read Ceph's statistics", { level: "debug" });
    const stats = manager.available ? ((await readStats(client).catch(skipStats)) ?? null) : null;
    if (stats !== null) {
      const smooth = (id: number, ms: number): number => LATENCY_WEIGHT * ms + (1 - LATENCY_WEIGHT) * (this.#latencyMs.get(id) ?? 0);
      this.#latencyMs = stats.latencyMs = new Map([...stats.latencyMs].map(([id, ms]) => [id, smooth(id, ms)]));
    }
    const { crush_version, osds, pools } = maps.osdMap;
    const disks = sortedRows(view.cephDisks).map(({ phase, nodeId }) => [phase, view.nodes.get(nodeId)?.run]);
    const signature = JSON.stringify([
      [crush_version, osds.map((osd) => [osd.up, osd.in, osd.up_from]), pools.map(({ pg_num, size }) => [pg_num, size])],
      [stats === null, manager.active_name, summary.quorum_names, maps.monitors.map(({ nodeId }) => view.nodes.get(nodeId)?.run), disks],
      findCeph(view)?.keys[MONITOR_KEY]?.generation, // The monitors restart for a new key.
    ]);
    if (signature !== this.#steady.signature) {
      this.#steady = { signature, sinceMs: this.#clock.monotonicMs() };
      this.#spare = null;
    }
    const hasInactiveGroups = (findCeph(view)?.status?.groups.inactive ?? 0) > 0;
    this.#inactiveSinceMs = hasInactiveGroups ? (this.#inactiveSinceMs ?? nowMs) : null;
    const isSettled = stats !== null && nowMs - this.#steady.sinceMs >= SETTLE_MS;
    const isBlocked = nowMs - (this.#inactiveSinceMs ?? nowMs) >= BLOCKED_MS;
    return { summary, maps, manager, stats, isSettled, isBlocked };
  }

  /** The nodes without which the monitors keep their quorum and all placement groups stay active. */
  async listSpareNodes(client: CephClient, view: View, { summary, maps, stats, isSettled }: Observation): Promise<string[]> {
    if (!isSettled) return [];
    const groups = JSON.stringify([stats?.groups.num_pg_by_state, [...view.nodes.keys()]]);
    if (this.#spare?.groups === groups) return this.#spare.nodeIds;
    const nodeIds: string[] = [];
    for (const { id } of sortedRows(view.nodes).filter(({ state }) => state !== "removed")) {
      const osds = maps.osdMap.osds.filter(({ uuid, up }) => up === 1 && view.cephDisks.get(uuid)?.nodeId === id);
      const keepsQuorum = summary.quorum_names.filter((name) => name !== id).length > maps.monitors.length / 2;
      if (keepsQuorum && (osds.length === 0 || (await askManager(client, "ok-to-stop", osds)))) nodeIds.push(id);
    }
    this.#spare = { groups, nodeIds };
    return nodeIds;
  }
}

/**
 * During an election, a monitor answers `status` with an empty quorum, which says nothing about the others. `mgr stat` waits for the end of
 * the election, so the next attempt usually succeeds.
 */
async function readSummary(client: CephClient): Promise<Pick<Observation, "summary" | "manager">> {
  for (let attempt = 0; attempt < STATUS_ATTEMPTS; attempt++) {
    const [summary, manager] = await Promise.all([
      client.query<Summary>({ prefix: "status" }),
      client.query<Manager>({ prefix: "mgr stat" }),
    ]);
    if (summary.quorum_names.length > 0) return { summary, manager };
  }
  throw unavailable("ceph-unreachable", "the monitor that answered is not in quorum");
}

/** Reads what the coordinator needs to know about Ceph. The types name only the fields of Ceph's JSON that it uses. */
import { type Infer, list, object, text } from "../../base/schema.ts";
import type { CephMonitor } from "../../model/ceph/ceph.ts";
import { type CephClient, CephError } from "./client.ts";
import { OWN_OPTIONS_KEY } from "./options.ts";

/** `ceph status`. */
export interface Summary {
  health: { checks: Record<string, { severity: string; summary: { message: string; count?: number }; muted?: boolean }> };
  quorum_names: string[];
  monmap: { epoch: number };
  osdmap: { epoch: number };
}

export interface Osd {
  osd: number;
  uuid: string;
  up: number;
  in: number;
  /** The epoch in which it last started; 0 if it never has. */
  up_from: number;
  state: string[];
}

export interface OsdPool {
  pool_name: string;
  size: number;
  min_size: number;
  /** Separated by commas. */
  flags_names: string;
  crush_rule: number;
  pg_num: number;
  pg_num_target: number;
  application_metadata: Record<string, Record<string, string>>;
}

export interface CrushBucket {
  id: number;
  name: string;
  type_name: string;
  /** Weights are fixed-point numbers with 16 fractional bits. */
  items: { id: number; weight: number }[];
}

export interface CrushRule {
  rule_id: number;
  rule_name: string;
  steps: { op: string; item_name?: string; num?: number; type?: string }[];
}

export interface CrushMap {
  buckets: CrushBucket[];
  rules: CrushRule[];
}

type MonitorMap = Infer<typeof monitorMapSchema>;
export const monitorMapSchema = object({ mons: list(object({ name: text, public_addr: text })) });

/** What the monitors store. It changes rarely. */
export interface CephMaps {
  monitors: CephMonitor[];
  osdMap: { crush_version: number; require_osd_release: string; osds: Osd[]; pools: OsdPool[] };
  crush: CrushMap;
  /** The cephx keys. */
  entities: { entity: string; key: string; caps: Record<string, string> }[];
  /** The global options of the central configuration, and the full ratios. */
  config: Record<string, string>;
  /** The values that roost has given them. */
  ownOptions: Record<string, string[]>;
  /** The releases that the monitors and OSDs are running, such as `reef`. */
  releases: string[];
}

export interface Manager {
  active_name: string;
  available: boolean;
  num_standby: number;
}

/** What the OSDs have told the manager. It lags by a few seconds. */
export interface CephStats {
  groups: {
    num_pg_by_state: { name: string; num: number }[];
    num_bytes: number;
    total_bytes: number;
    total_used_raw_bytes: number;
    /** Replicas of objects. Each count is absent if it is zero, and so is its total. */
    degraded_objects?: number;
    degraded_total?: number;
    misplaced_objects?: number;
    misplaced_total?: number;
    unfound_objects?: number;
    recovering_bytes_per_sec?: number;
  };
  /** By OSD id. */
  usedBytes: Map<number, number>;
  sizeBytes: Map<number, number>;
  latencyMs: Map<number, number>;
}

/** A command for a manager that has failed waits until another takes over. */
const TO_MANAGER = { daemon: "mgr", timeoutMs: 3_000 } as const;

export async function readMaps(client: CephClient): Promise<CephMaps> {
  // Before the CRUSH map, so that `crush_version` is never newer than that.
  const osdMap = await client.query<CephMaps["osdMap"] & Record<`${string}_ratio`, number>>({ prefix: "osd dump" });
  const [monitorMap, crush, { auth_dump: entities }, options, { mon = {}, osd = {} }, stored] = await Promise.all([
    client.query<MonitorMap>({ prefix: "mon dump" }),
    client.query<CrushMap>({ prefix: "osd crush dump" }),
    client.query<{ auth_dump: CephMaps["entities"] }>({ prefix: "auth ls" }),
    client.query<{ section: string; mask: string; name: string; value: string }[]>({ prefix: "config dump" }),
    client.query<{ mon?: object; osd?: object }>({ prefix: "versions" }),
    client.query<Record<string, string>>({ prefix: "config-key dump", key: OWN_OPTIONS_KEY }),
  ]);
  // Such as `ceph version 18.2.7 (6b0e988) reef (stable)`.
  const releases = Object.keys({ ...mon, ...osd }).map((version) => /\) (\w+) \(/.exec(version)?.[1] ?? "");
  return {
    monitors: listMonitors(monitorMap),
    osdMap,
    crush,
    entities,
    config: Object.fromEntries([
      ...options.filter(({ section, mask }) => section === "global" && !mask).map(({ name, value }) => [name, value] as const),
      ...(["nearfull_ratio", "backfillfull_ratio", "full_ratio"] as const).map((name) => [name, osdMap[name]!.toFixed(2)] as const),
    ]),
    ownOptions: JSON.parse(stored[OWN_OPTIONS_KEY] ?? "{}") as CephMaps["ownOptions"],
    releases: [...new Set(releases)],
  };
}

/** Null until the manager has heard from every OSD that is up. */
export async function readStats(client: CephClient): Promise<CephStats | null> {
  type Perf = { osdstats: { osd_perf_infos: { id: number; perf_stats: { commit_latency_ms: number } }[] } };
  const [{ pg_ready: isReady, pg_summary: groups }, { nodes }, { osdstats }] = await Promise.all([
    client.query<{ pg_ready: boolean; pg_summary: CephStats["groups"] }>({ prefix: "pg stat" }, TO_MANAGER),
    client.query<{ nodes: { id: number; kb: number; kb_used: number }[] }>({ prefix: "osd df" }, TO_MANAGER),
    client.query<Perf>({ prefix: "osd perf" }, TO_MANAGER),
  ]);
  if (!isReady) return null;
  return {
    groups,
    usedBytes: new Map(nodes.map(({ id, kb_used }) => [id, kb_used * 1024])),
    sizeBytes: new Map(nodes.map(({ id, kb }) => [id, kb * 1024])),
    latencyMs: new Map(osdstats.osd_perf_infos.map(({ id, perf_stats }) => [id, perf_stats.commit_latency_ms])),
  };
}

/**
 * The ids of the placement groups that are peering, such as `1.e`. That includes the `unknown` ones: a new primary reports nothing until another
 * OSD has told it of the group. It asks the manager only if `stats` shows that there are any.
 */
export async function listPeeringGroups(client: CephClient, stats: CephStats): Promise<string[]> {
  const ids: string[] = [];
  // Ceph combines the states of a query as bits, and `unknown` has none.
  for (const states of [["peering", "activating"], ["unknown"]]) {
    if (!stats.groups.num_pg_by_state.some(({ name }) => states.some((state) => name.includes(state)))) continue;
    const { pg_stats: groups = [] } = await client.query<{ pg_stats?: { pgid: string }[] }>({ prefix: "pg ls", states }, TO_MANAGER);
    ids.push(...groups.map(({ pgid }) => pgid));
  }
  return ids;
}

/** `ok-to-stop`: I/O continues without these OSDs. `safe-to-destroy`: they hold nothing that is still needed. */
export async function askManager(client: CephClient, question: "ok-to-stop" | "safe-to-destroy", osds: readonly Osd[]): Promise<boolean> {
  try {
    await client.command({ prefix: `osd ${question}`, ids: osds.map(({ osd }) => String(osd)) }, TO_MANAGER);
    return true;
  } catch (error) {
    if (error instanceof CephError && (error.code === "EBUSY" || error.code === "EAGAIN")) return false;
    throw error;
  }
}

export function listMonitors({ mons }: MonitorMap): CephMonitor[] {
  const monitors = mons.map(({ name, public_addr }) => ({ nodeId: name, address: public_addr.replaceAll(/^\[|\]?:\d+\/\d+$/g, "") }));
  return monitors.toSorted((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
}

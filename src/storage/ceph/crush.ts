/** Derives Ceph's CRUSH map from the rows. The map is replaced as a whole, because Ceph's commands cannot create rules with several steps. Pure. */
import type { CrushPlacement, ReplicaGroup } from "../../model/ceph/ceph.ts";
import { getLayout } from "../../model/ceph/redundancy.ts";
import { isDiskPlaced } from "../../model/ceph/safety.ts";
import { CEPH_POOL, type DataPool, listDataPools } from "../../model/pool/storage-policy.ts";
import type { View } from "../../model/view.ts";
import type { CephMaps, CrushBucket, CrushMap, CrushRule } from "./maps.ts";

const ROOT = "default";
const ZONE_PREFIX = "zone-";
/** A weight of 1 stands for a TiB. */
const ONE = 0x1_00_00;
const WEIGHT_PER_GIB = ONE / 1024;
/** crushtool rejects the whole map if a device weighs more. A disk's size is whatever its node has reported. */
const MAX_DEVICE_WEIGHT = 100 * ONE;
const BUCKET_TYPES = ["host", "zone", "root"];

const TUNABLES = `tunable choose_local_tries 0
tunable choose_local_fallback_tries 0
tunable choose_total_tries 100
tunable chooseleaf_descend_once 1
tunable chooseleaf_vary_r 1
tunable chooseleaf_stable 1
tunable straw_calc_version 1
tunable allowed_bucket_algs 54`;
/** Some of Ceph's options name the type `rack`. */
const TYPES = "type 0 osd\ntype 1 host\ntype 3 rack\ntype 9 zone\ntype 11 root";

export function planCrushMap(view: View, maps: CephMaps): CrushMap {
  const { crush } = maps;
  // Placement depends on the ids of buckets, so they must not change.
  let lowestId = Math.min(0, ...crush.buckets.map(({ id }) => id));
  const buckets: CrushBucket[] = [];
  const places = Map.groupBy(listOsdPlaces(view, maps), ({ nodeId }) => nodeId);
  const addBucket = (type: string, name: string, items: CrushBucket["items"]): CrushBucket["items"][number] => {
    // A reinstalled host is a new node. It takes over its predecessor's id, so that its data stays where it is.
    const former = type === "host" ? findParent(crush, "host", items[0]!.id) : undefined;
    const isVacant = former !== undefined && !places.has(former.name) && !buckets.some((bucket) => bucket.id === former.id);
    const id = crush.buckets.find((bucket) => bucket.name === name)?.id ?? (isVacant ? former.id : --lowestId);
    buckets.push({ id, name, type_name: type, items });
    return { id, weight: items.reduce((total, { weight }) => total + weight, 0) };
  };
  const hosts = [...places].map(([nodeId, osds]) => {
    const item = addBucket("host", nodeId, osds);
    const knownZone = findParent(crush, "zone", item.id)?.name.slice(ZONE_PREFIX.length);
    return { ...item, nodeId, zone: view.nodes.get(nodeId)?.zone ?? knownZone ?? "", sizeBytes: (item.weight / WEIGHT_PER_GIB) * 2 ** 30 };
  });
  const usable = hosts.filter(({ weight }) => weight > 0);
  const pools = new Map([...listDataPools(view), ...listUnusedPools(view, maps)].map((pool) => [pool.name, pool]));
  const groups = [...pools.values()].flatMap((pool) => getLayout(view, pool, usable));
  // A rule must find its zone even if that has no host left, and cannot use a host outside of all zones if it spreads over zones.
  const zones = new Set([...hosts.map(({ zone }) => zone), ...groups.flatMap(({ zone }) => zone ?? [])]);
  const top = [...zones].flatMap((zone) => {
    const items = hosts.filter((host) => host.zone === zone);
    return zone === "" && groups.every(({ across }) => across === "host") ? items : [addBucket("zone", ZONE_PREFIX + zone, items)];
  });
  addBucket("root", ROOT, top);

  const usedIds = new Set([0, ...crush.rules.map(({ rule_id }) => rule_id)]);
  const nextId = (id = 0): number => (usedIds.has(id) ? nextId(id + 1) : (usedIds.add(id), id));
  const rules = [...pools.values()].map((pool): CrushRule => {
    const steps = getLayout(view, pool, usable).flatMap(({ zone, across, replicas }) => [
      { op: "take", item_name: zone === null ? ROOT : ZONE_PREFIX + zone },
      { op: "chooseleaf_firstn", num: zone === null ? 0 : replicas, type: across },
      { op: "emit" },
    ]);
    // The manager's own pool uses rule 0 too.
    const id = pool.name === CEPH_POOL ? 0 : (crush.rules.find(({ rule_name }) => rule_name === pool.name)?.rule_id ?? nextId());
    return { rule_id: id, rule_name: pool.name, steps };
  });
  return { buckets, rules };
}

/** The reverse of `planCrushMap`. */
export function readPlacement(view: View, { crush, osdMap }: CephMaps): CrushPlacement {
  const zones: CrushPlacement["zones"] = {};
  const hosts = listBuckets(crush.buckets, "host");
  for (const node of view.nodes.values()) {
    const disk = osdMap.osds.find(({ uuid }) => view.cephDisks.get(uuid)?.nodeId === node.id);
    // A reinstalled host has another id. Its disks are only the second choice, because they may have come from another zone.
    const predecessor = disk !== undefined && node.zone === "" ? findParent(crush, "host", disk.osd) : undefined;
    const host = hosts.find(({ name }) => name === node.id) ?? predecessor;
    const zone = host && findParent(crush, "zone", host.id)?.name.slice(ZONE_PREFIX.length);
    if (zone !== undefined && zone !== "") zones[node.id] = zone;
  }
  const layouts: CrushPlacement["layouts"] = {};
  for (const { name, replicas } of listDataPools(view)) {
    const steps = crush.rules.find(({ rule_name }) => rule_name === name)?.steps ?? [];
    const groups = steps.flatMap(({ op, num = 0, type }, index): ReplicaGroup | [] => {
      if (op !== "chooseleaf_firstn") return [];
      const root = steps[index - 1]?.item_name ?? ROOT;
      const zone = root.startsWith(ZONE_PREFIX) ? root.slice(ZONE_PREFIX.length) : null;
      return { zone, across: type === "zone" ? "zone" : "host", replicas: num > 0 ? num : replicas };
    });
    if (groups.length > 0) layouts[name] = groups;
  }
  return { zones, layouts };
}

/** The pools in Ceph that were created for a storage policy that no volume has now. */
export function listUnusedPools(view: View, { osdMap }: CephMaps): DataPool[] {
  const needed = new Set(listDataPools(view).map(({ name }) => name));
  return osdMap.pools
    .filter(({ pool_name: name }) => name.startsWith(`${CEPH_POOL}.`) && !needed.has(name))
    .map(({ pool_name: name, size }) => ({ name, replicas: size, zones: name.split(".").slice(2) }));
}

/** A weight of zero drains an OSD. Unlike `osd out`, that also lowers its host's weight, so the data moves only once. */
function listOsdPlaces(view: View, { osdMap, crush }: CephMaps): { id: number; weight: number; nodeId: string }[] {
  return osdMap.osds.flatMap(({ osd: id, uuid, up_from }) => {
    const disk = view.cephDisks.get(uuid);
    if (disk !== undefined) {
      const gib = isDiskPlaced(view, disk) && up_from > 0 ? Math.ceil(disk.sizeBytes / 2 ** 30) : 0;
      return [{ id, weight: Math.min(gib * WEIGHT_PER_GIB, MAX_DEVICE_WEIGHT), nodeId: disk.nodeId }];
    }
    // After a recovery, the rows may be older than Ceph. The OSD stays where it is.
    const host = findParent(crush, "host", id);
    return host?.items.filter((item) => item.id === id).map(({ weight }) => ({ id, weight, nodeId: host.name })) ?? [];
  });
}

function findParent({ buckets }: CrushMap, type: string, id: number): CrushBucket | undefined {
  return listBuckets(buckets, type).find(({ items }) => items.some((item) => item.id === id));
}

/** Leaves out the copies that Ceph keeps for each device class, such as `default~ssd`. */
function listBuckets(buckets: readonly CrushBucket[], type: string): CrushBucket[] {
  return buckets.filter(({ type_name, name }) => type_name === type && !name.includes("~")).toSorted((a, b) => a.id - b.id);
}

/** The source for `crushtool`. Equivalent maps have the same text. */
export function formatCrushMap({ buckets: all, rules }: CrushMap): string {
  const buckets = BUCKET_TYPES.flatMap((type) => listBuckets(all, type));
  const getName = (id: number): string => buckets.find((bucket) => bucket.id === id)?.name ?? `osd.${id}`;
  const sortItems = ({ items }: CrushBucket): CrushBucket["items"] => items.toSorted((a, b) => a.id - b.id);
  const devices = listBuckets(all, "host").flatMap(sortItems);
  const formatBucket = (bucket: CrushBucket): string[] => [
    `${bucket.type_name} ${bucket.name} { id ${bucket.id} alg straw2 hash 0`,
    ...sortItems(bucket).map(({ id, weight }) => `  item ${getName(id)} weight ${weight / ONE}`),
    "}",
  ];
  // Ceph 16 requires the sizes, and later releases ignore them.
  const formatRule = ({ rule_id, rule_name, steps }: CrushRule): string[] => [
    `rule ${rule_name} { id ${rule_id} type replicated min_size 1 max_size 10`,
    ...steps.map(({ op, item_name, num, type }) =>
      num === undefined ? `  step ${op} ${item_name ?? ""}`.trimEnd() : `  step ${op.replace("_", " ")} ${num} type ${type}`,
    ),
    "}",
  ];
  const sortedRules = rules.toSorted((a, b) => a.rule_id - b.rule_id);
  return [
    TUNABLES,
    ...devices.map(({ id }) => `device ${id} osd.${id}`),
    TYPES,
    ...buckets.flatMap(formatBucket),
    ...sortedRules.flatMap(formatRule),
    "",
  ].join("\n");
}

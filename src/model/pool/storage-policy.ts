/** How a volume is stored, in pools that offer a choice. An absent field means the pool's default. */
import type { Violation } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { type Infer, list, object, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import type { View } from "../view.ts";

/** The Ceph pool of the cluster storage. It has all RBD metadata, and the data of volumes with the default policy. */
export const CEPH_POOL = "roost";
export const DEFAULT_REPLICAS = 3;
const MIN_REPLICAS = 2;
const MAX_REPLICAS = 5;
/** Each takes placement groups, and so memory on every disk's daemon. */
const MAX_DATA_POOLS = 8;

export type StoragePolicy = Infer<typeof storagePolicySchema>;
export const storagePolicySchema = object({
  replicas: optional(wholeNumber),
  /** All of its space is allocated when it is created, and is never released. */
  thick: optional(oneOf(true)),
  /** Sorted. Its replicas are stored only in these zones, and are spread over them as evenly as possible. */
  zones: optional(list(text)),
});

/** Ceph replicates whole pools, so each combination of replicas and zones has a pool of its own for the volumes' data. */
export interface DataPool {
  /** Such as `roost`, `roost.2` or `roost.3.east.west`. */
  name: string;
  replicas: number;
  zones: string[];
}

export function getDataPool({ replicas = DEFAULT_REPLICAS, zones = [] }: StoragePolicy = {}): DataPool {
  const isDefault = replicas === DEFAULT_REPLICAS && zones.length === 0;
  return { name: isDefault ? CEPH_POOL : [CEPH_POOL, replicas, ...zones].join("."), replicas, zones };
}

/** The Ceph pools that the volumes of the cluster storage need. The default one comes first. */
export function listDataPools({ volumes, pools }: Pick<View, "volumes" | "pools">): DataPool[] {
  const managed = new Set([...pools.values()].filter((pool) => pool.managed === true).map(({ name }) => name));
  const policies = [...volumes.values()].flatMap(({ pool, policy }) => (policy !== undefined && managed.has(pool) ? [policy] : []));
  return [...new Map([{}, ...policies].map(getDataPool).map((pool) => [pool.name, pool])).values()];
}

/** As in the API, where 0, false and an empty list mean the default. */
export interface PolicyInput {
  replicas: number;
  thick: boolean;
  zones: readonly string[];
}

/** Returns the policy in its one canonical form, or nothing if it has only defaults. */
export function toStoragePolicy(input: PolicyInput | null): { policy?: StoragePolicy } {
  const { replicas = 0, thick = false, zones = [] } = input ?? {};
  const policy: StoragePolicy = {
    ...(replicas !== 0 && replicas !== DEFAULT_REPLICAS && { replicas }),
    ...(thick && { thick }),
    ...(zones.length > 0 && { zones: [...new Set(zones)].toSorted() }),
  };
  return Object.keys(policy).length === 0 ? {} : { policy };
}

/** `2 replicas, thick, in zones east and west`. */
export function formatStoragePolicy({ replicas, thick, zones = [] }: Partial<PolicyInput> = {}, isPartlyThin = false): string {
  const where = zones.length === 0 ? "" : `, in ${zones.length === 1 ? "zone" : "zones"} ${formatList(zones)}`;
  const allocation = isPartlyThin ? "partly thin since it was resized" : thick === true ? "thick" : "thin";
  return `${replicas || DEFAULT_REPLICAS} replicas, ${allocation}${where}`;
}

export function allowsSingleReplica({ cluster }: Pick<View, "cluster">): boolean {
  return cluster?.settings["storage.minReplicas"] === 1;
}

type PolicyView = Pick<View, "cluster" | "volumes" | "pools" | "poolIdByName" | "nodes" | "cephDisks">;

/** True if the pool applies policies. Elsewhere a volume keeps its policy for the day that it is moved back. */
export function hasPolicies({ pools, poolIdByName }: Pick<View, "pools" | "poolIdByName">, pool: string): boolean {
  return pools.get(poolIdByName.get(pool) ?? "")?.managed === true;
}

/**
 * Why the cluster storage cannot give a new volume this policy. The fields are relative to the policy.
 * @param added the number of other data pools that the same command adds
 */
export function validateStoragePolicy(view: PolicyView, policy: StoragePolicy, added = 0): Violation[] {
  const { name, replicas, zones } = getDataPool(policy);
  if (name === CEPH_POOL) return [];
  if (replicas < MIN_REPLICAS || replicas > MAX_REPLICAS)
    return [{ field: "replicas", message: `expected ${MIN_REPLICAS} to ${MAX_REPLICAS}, not ${replicas}` }];
  if (replicas === 2 && !allowsSingleReplica(view)) {
    const consent = "to accept writes to a single replica in all volumes, run `roost settings set storage.minReplicas 1`";
    return [{ field: "replicas", message: `with 2 replicas, any failure or drain would block I/O; use 3, or ${consent}` }];
  }
  const nodeIds = new Set([...view.cephDisks.values()].filter(({ phase }) => phase === "active").map(({ nodeId }) => nodeId));
  const hostZones = [...nodeIds].map((id) => view.nodes.get(id)?.zone ?? "");
  const empty = zones.find((zone) => !hostZones.includes(zone));
  if (empty !== undefined) return [{ field: "zones", message: `no node in zone ${JSON.stringify(empty)} has a storage disk` }];
  const hosts = hostZones.filter((zone) => zones.length === 0 || zones.includes(zone)).length;
  if (hosts < replicas) {
    const where = zones.length === 0 ? "the cluster" : formatList(zones);
    return [{ field: "replicas", message: `${replicas} replicas need ${replicas} nodes with storage disks, but ${where} has ${hosts}` }];
  }
  const existing = listDataPools(view);
  if (existing.length + added < MAX_DATA_POOLS || existing.some((pool) => pool.name === name)) return [];
  return [{ field: "zones", message: `the limit of ${MAX_DATA_POOLS} different combinations of replicas and zones has been reached` }];
}

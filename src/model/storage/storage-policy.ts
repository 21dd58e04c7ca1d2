/** How a volume is stored, in pools that offer a choice. An absent field means the pool's default. */
import { list, objectSchema, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import type { View } from "../view.ts";
import { CEPH_POOL } from "./ceph.ts";

export interface StoragePolicy {
  replicas?: number;
  /** All of its space is allocated when it is created, and is never released. */
  thick?: true;
  /** Sorted. Its replicas are stored only in these zones, and are spread over them as evenly as possible. */
  zones?: string[];
}

export const DEFAULT_REPLICAS = 3;

export const storagePolicySchema = objectSchema<StoragePolicy>({
  replicas: optional(wholeNumber),
  thick: optional(oneOf(true)),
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

/**
 * Two generations of one cluster can each have a quorum: old voters that return after a restore, or a cluster and the copy that a drill has
 * restored. The header of a shared pool says which of them may use it (docs/design/recovery.md). Pure.
 */
import type { Pool } from "../pool/pool.ts";
import type { View } from "../view.ts";
import { isPlausibleGeneration, type PoolHeader } from "./records.ts";

/** Identifies one claim of a pool by another generation. */
export type PoolClaim = Pick<PoolHeader, "generation" | "revision">;

/** Null if this cluster may use the pool. */
export function findRivalClaim(
  { cluster, pools }: Pick<View, "cluster" | "pools">,
  poolId: string,
  header: PoolHeader | null,
): PoolClaim | null {
  const pool = pools.get(poolId);
  if (header === null || pool?.shared !== true || header.clusterId !== cluster?.id || header.generation === cluster.generation) return null;
  const { generation, revision, expelled = 0 } = header;
  if (!isPlausibleGeneration(generation, cluster.generation)) return null;
  const isTakenBack = pool.rival?.isExpelled === true && pool.rival.generation === generation && pool.rival.revision === revision;
  return Math.max(generation, expelled) < cluster.generation || isTakenBack ? null : { generation, revision };
}

export function isSuperseded(pool: Pool | undefined): boolean {
  return pool?.rival !== undefined && pool.rival.isExpelled !== true;
}

export function describeTakeBack({ name }: Pick<Pool, "name">): string {
  return `if that one is the real cluster, power these nodes off, or rejoin them with \`roost cluster rejoin\`; if it was a drill and is off, take the pool back with \`roost pool take-over ${name}\``;
}

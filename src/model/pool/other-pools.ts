/** The volumes that other pools have left in a pool's Ceph pool, which an empty pool can take over (docs/design/pool-ownership.md). Pure. */
import { formatCount, formatList } from "../../base/text/words.ts";
import { listNodes } from "../node/choose.ts";
import type { Node, OtherPool } from "../node/node.ts";
import type { View } from "../view.ts";
import type { MountFinding } from "./mount.ts";
import type { Pool } from "./pool.ts";

/** Those that the node has found, without this cluster's own. */
export function listOtherPools({ pools }: Pick<View, "pools">, pool: Pool, { info }: Node): OtherPool[] {
  if (pool.adoptedId !== undefined) return [];
  const ownIds = new Set([...pools.values()].flatMap(({ id, adoptedId = id }) => [id, adoptedId]));
  const { otherPools = [] } = info?.pools.find(({ poolId }) => poolId === pool.id) ?? {};
  return otherPools.filter(({ id }) => !ownIds.has(id));
}

/** A pool has one prefix, so its own volumes would disappear if it took others over. */
export function hasVolumes({ volumes }: Pick<View, "volumes">, { name }: Pool): boolean {
  return [...volumes.values()].some(({ pool }) => pool === name);
}

/** `ID (5 volumes; VMs such as db and web)` */
export function formatOtherPool({ id, volumeCount, vmNames }: OtherPool): string {
  return `${id} (${formatCount(volumeCount, "volume")}${vmNames.length === 0 ? "" : `; VMs such as ${formatList(vmNames)}`})`;
}

/** Clusters may share a Ceph pool, so this ends with the pool's first volume. */
export function listOtherPoolFindings(view: View, pool: Pool): (MountFinding & { nodes: string[] })[] {
  const finders = listNodes(view.nodes.values(), { state: "responsive" }).filter((node) => listOtherPools(view, pool, node).length > 0);
  if (finders.length === 0 || hasVolumes(view, pool)) return [];
  const others = listOtherPools(view, pool, finders[0]!);
  const found = `shares its Ceph pool with the volumes of another cluster or a deleted pool: ${others.map(formatOtherPool).join(", ")}`;
  const what = `${found}; to use them here, run \`roost pool take-over ${pool.name}${others.length > 1 ? " --from-pool ID" : ""}\``;
  const todo = "do that before you create a volume in this pool; otherwise roost leaves them alone";
  return [{ severity: "warning", nodes: finders.map(({ name }) => name), what, do: todo }];
}

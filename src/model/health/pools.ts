/** Findings about pools that a node cannot use, or that are degraded. Pure. */
import { isResponsive, type PoolStatus } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import { getBackingPool } from "../pool/backing.ts";
import { listPoolWarnings } from "../pool/warnings.ts";
import type { View } from "../view.ts";
import { isStorageServing } from "./ceph.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { listSuggestions, type Suggestion } from "../../base/text/suggestions.ts";

export function missingPoolFindings(view: View, nodeId: string, missing: readonly PoolStatus[]): Finding[] {
  const where = view.nodes.get(nodeId)?.name ?? nodeId;
  return missing.flatMap(({ poolId, problem }): Finding | [] => {
    const row = view.pools.get(poolId);
    const { name = poolId, managed = false } = row ?? {};
    if (row !== undefined && getBackingPool(view, row).managed === true && !isStorageServing(view, nodeId)) return [];
    const isUsed = [...view.volumes.values()].some(({ pool }) => pool === name);
    const takeOver = findTakeOver(problem);
    const isNeeded = isUsed || isPoolAvailable(view, name);
    const todo = managed
      ? `check the storage network on ${where}; run \`roost doctor --host\` there to see what it lacks`
      : takeOver !== undefined
        ? `make sure that this is the right storage, and that nothing else uses it; then run \`${takeOver.text}\``
        : `restore access to the pool on ${where}${isNeeded ? "" : `; or, if it is no longer needed, run \`roost pool delete ${name}\``}`;
    return { code: "pool", severity: "error", where, subject: `pool ${name}`, about: { kind: "pool", name }, what: problem, do: todo };
  });
}

/** The node that cannot open a pool knows whether a take-over would help. */
export function findTakeOver(problem: string): Suggestion | undefined {
  return listSuggestions(problem).find(({ command }) => command === "pool take-over");
}

/** True if some node can use it. Deleting it is then no way to fix another node. */
export function isPoolAvailable(view: View, name: string): boolean {
  const id = view.poolIdByName.get(name);
  return [...view.nodes.values()].some(
    (node) => isResponsive(node) && node.info?.pools.some(({ poolId, available }) => poolId === id && available),
  );
}

/** The same from the nodes' periodic reports, instead of an inspection. */
export function reportedPoolFindings(view: View): Finding[] {
  const isMissing = ({ poolId, available }: PoolStatus): boolean => !available && view.pools.has(poolId);
  return sortedRows(view.nodes)
    .filter(isResponsive)
    .flatMap(({ id, info }) => missingPoolFindings(view, id, info?.pools.filter(isMissing) ?? []));
}

/** One for each node, so that its alert lasts while other nodes fail and recover. */
export function degradedPoolFindings(view: View): Finding[] {
  return sortedRows(view.pools).flatMap((pool) =>
    listPoolWarnings(view, pool).flatMap(({ nodes, ...text }) =>
      nodes.map((where): Finding => ({ code: "pool-degraded", where, ...findingSubject("pool", pool.name), ...text })),
    ),
  );
}

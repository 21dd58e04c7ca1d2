/** Whose a pool's storage is. A driver records the owner in the storage itself, and has it judged here (docs/design/pool-ownership.md). Pure. */
import type { ForeignStorage } from "../model/node/node.ts";
import { getPoolSource, hasFiles, type Pool } from "../model/pool/pool.ts";
import type { OpenOptions } from "./pool.ts";

export interface StorageOwner {
  poolId: string;
  /** Only for a local pool. */
  nodeId?: string;
  /** Only for a pool on a LUN. A copy of the LUN has the same record, but another WWID. */
  wwid?: string;
}

/** Why a pool must not use its storage. */
export interface OwnerProblem extends ForeignStorage {
  /** The message, including what to do. */
  text: string;
}

/** The checking node, and what it knows of its cluster. */
export type OwnerContext = Pick<OpenOptions, "nodeId" | "clusterId" | "nodeName" | "poolName" | "maySucceed">;

/** True if a take-over may replace the record of this owner. */
export function isTakeOverAllowed(problem: OwnerProblem | null, { maySucceed }: OwnerContext): boolean {
  return problem?.use === "none" && (problem.formerNodeId === undefined || maySucceed?.(problem.formerNodeId) !== false);
}

/** The record that this node writes when it claims storage for the pool. */
export function toOwner(pool: Pool, nodeId: string): StorageOwner {
  if (!pool.shared) return { poolId: pool.id, nodeId };
  const wwid = getPoolSource(pool);
  return { poolId: pool.id, ...(wwid !== undefined && { wwid }) };
}

export function isCopiedLun(pool: Pool, found: StorageOwner): boolean {
  return pool.shared && found.wwid !== getPoolSource(pool);
}

export function formatTakeOverCommand(pool: Pool, { nodeId, nodeName }: OwnerContext): string {
  return `roost pool take-over ${pool.name}${pool.shared ? "" : ` --node ${nodeName?.(nodeId) ?? nodeId}`}`;
}

/**
 * Returns null if the storage is this pool's, and for a local pool also this node's.
 * @param place names the storage in messages, such as `/srv/vms`
 */
export function checkOwner(pool: Pool, found: StorageOwner, context: OwnerContext, place: string): OwnerProblem | null {
  const { nodeName = (id) => id, poolName = (id) => id } = context;
  const takeOver = `run \`${formatTakeOverCommand(pool, context)}\``;
  const noun = hasFiles(pool) ? "directory" : "storage";
  if (isCopiedLun(pool, found))
    return {
      use: "none",
      originalPoolId: found.poolId,
      text: `${place} is a copy of LUN ${found.wwid ?? "?"}; to give it a new identity and use its volumes, ${takeOver}`,
    };
  if (found.poolId !== pool.id) {
    const other = poolName(found.poolId);
    if (other !== null) return { use: "active", text: `${place} belongs to pool ${JSON.stringify(other)}; give each pool its own ${noun}` };
    const owner = `a deleted pool or to another cluster (pool ID ${found.poolId})`;
    return { use: "none", text: `${place} belongs to ${owner}; if nothing else uses it, ${takeOver}` };
  }
  if (pool.shared || found.nodeId === context.nodeId) return null;
  const other = nodeName(found.nodeId ?? "");
  if (other === null) {
    const reason = `was used by a node that has left the cluster (${found.nodeId ?? "?"}) and may contain its VM disks`;
    return {
      use: "none",
      ...(found.nodeId !== undefined && { formerNodeId: found.nodeId }),
      text: `${place} ${reason}; to use the ${noun} and its contents here, ${takeOver}`,
    };
  }
  const advice = hasFiles(pool)
    ? "if the nodes share this directory, create the pool with `--shared`"
    : `only one node can use it, so leave this one out with \`roost pool set ${pool.name} --nodes NODES\``;
  return { use: "active", text: `${place} is in use by node ${other}; ${advice}` };
}

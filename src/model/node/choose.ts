/**
 * Chooses nodes for work other than running a VM, which is the scheduler's job: who copies a disk, holds an edge, or maintains a pool.
 *
 * The caller states its requirements, and optionally how to rank the nodes that meet them. Ties go to the node that joined first. So the result
 * never depends on the order of rows, which differs between replicas, and nodes that each ask "is it me?" agree.
 */
import { isResponsive, type Node } from "./node.ts";

/** Each includes the ones below it. */
const STATES = {
  /** It may be down, or still joining. For work that waits for its node. */
  member: ({ state }: Node) => state !== "removed",
  /** Its agent can be called, even if it is disabled or in maintenance. */
  responsive: isResponsive,
  /** It accepts new work. */
  ready: ({ state }: Node) => state === "ready",
};

const ROLES = {
  /** It can run VMs. */
  host: ({ witness }: Node) => witness !== true,
  /** It has the cluster's secrets. It may be a witness. */
  voter: ({ role }: Node) => role === "voter",
};

export interface NodeCriteria {
  state: keyof typeof STATES;
  role?: keyof typeof ROLES;
  /** It has reported all of these pools as available. */
  poolIds?: readonly string[];
  where?: (node: Node) => boolean;
  /** Penalties, the most important first. The node with the lowest is best, and `false` is lower than `true`. */
  rank?: (node: Node) => readonly (number | boolean)[];
}

/** The nodes that meet the criteria, best first. */
export function listNodes(nodes: Iterable<Node>, criteria: NodeCriteria): Node[] {
  return [...nodes]
    .filter((node) => meetsCriteria(node, criteria))
    .map((node) => ({ node, penalties: [...(criteria.rank?.(node) ?? []), node.peerId].map(Number) }))
    .toSorted((a, b) => comparePenalties(a.penalties, b.penalties))
    .map(({ node }) => node);
}

export function meetsCriteria(node: Node, { state, role, poolIds = [], where }: NodeCriteria): boolean {
  const hasRole = role === undefined || ROLES[role](node);
  return STATES[state](node) && hasRole && poolIds.every((id) => hasPool(node, id)) && where?.(node) !== false;
}

export function chooseNode(nodes: Iterable<Node>, criteria: NodeCriteria): Node | undefined {
  return listNodes(nodes, criteria)[0];
}

export function hasPool({ info }: Node, poolId: string): boolean {
  return info?.pools.some((pool) => pool.poolId === poolId && pool.available) === true;
}

function comparePenalties(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((penalty, i) => penalty !== b[i]);
  return at === -1 ? 0 : a[at]! - b[at]!;
}

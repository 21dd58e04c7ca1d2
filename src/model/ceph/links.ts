/**
 * Broken links in the storage network, and the nodes that leave the storage so that the others can continue (docs/design/network-storage.md).
 * Each node reports its own links, so none of this needs a response from Ceph. Pure.
 */
import { chooseNode, listNodes } from "../node/choose.ts";
import { isResponsive, type Node, type NodeInfo } from "../node/node.ts";
import { getBackingPool } from "../pool/backing.ts";
import { DEFAULT_REPLICAS, listDataPools } from "../pool/storage-policy.ts";
import type { View } from "../view.ts";
import { type Ceph, findCeph, listDaemonHosts } from "./ceph.ts";
import { assessStorageFailure } from "./failures.ts";

function misses(from: Node, to: Node): boolean {
  return from.info?.ceph?.unreachable?.includes(to.id) === true;
}

/** Each link once. A node that has failed altogether has no links. */
export function listBrokenLinks(view: View): [Node, Node][] {
  const nodes = listNodes(view.nodes.values(), { state: "responsive" });
  const reporters = nodes.filter(({ info }) => info?.ceph?.unreachable !== undefined);
  return reporters.flatMap((from) =>
    nodes.filter((to) => misses(from, to) && (!misses(to, from) || from.peerId < to.peerId)).map((to): [Node, Node] => [from, to]),
  );
}

/**
 * The nodes without which no broken link is left, and why the storage cannot do without them and those that are still isolated, if so. It
 * prefers the latter, so that the choice cannot swing between two sides.
 */
export function planIsolation(view: View): { nodes: Node[]; obstacle: string | null } {
  const isolated = listNodes(view.nodes.values(), { state: "responsive", where: ({ info }) => info?.ceph?.isolated === true });
  const all = listBrokenLinks(view);
  const hosts = listDaemonHosts(view);
  const nodes = [] as Node[];
  // One node's word is enough only against itself, so that it cannot take the others out.
  const accusers = Map.groupBy(
    all.filter(([from]) => hosts.has(from.id)),
    ([, to]) => to,
  );
  const listSuspects = ([from, to]: [Node, Node]): Node[] =>
    misses(to, from) || (accusers.get(to)?.length ?? 0) > 1 ? [from, to] : [from];
  // A link to an isolated node blocks nothing, so it is no reason for its accuser to leave too.
  const blocking = all.filter((link) => !isolated.includes(link[1]) || listSuspects(link).includes(link[1]));
  for (let links = blocking; links.length > 0; links = links.filter((link) => !link.includes(nodes.at(-1)!))) {
    const blamed = Map.groupBy(links.flatMap(listSuspects), (node) => node);
    const rank = (node: Node) => {
      const vms = view.claimsByNode.get(node.id)?.size ?? 0;
      return [!isolated.includes(node), -blamed.get(node)!.length, hosts.has(node.id), vms, -node.peerId];
    };
    nodes.push(chooseNode(blamed.keys(), { state: "responsive", rank })!);
  }
  const ids = [...new Set([...nodes, ...isolated])].map(({ id }) => id);
  return { nodes, obstacle: ids.length === 0 ? null : checkCanDoWithout(view, ids, isolated.length > 0) };
}

/** A broken link can stall the monitors and the peering, so this goes by the disks and nodes that are running, and not by those symptoms. */
function checkCanDoWithout(view: View, nodeIds: string[], hasBegun: boolean): string | null {
  const ceph = findCeph(view);
  if (ceph === null || ceph.status === null) return "the state of the storage is unknown";
  const { problem: _, ...last } = ceph.status;
  const isRunning = (nodeId = ""): boolean => isResponsive(view.nodes.get(nodeId) ?? { state: "removed" });
  const hasMonitor = (nodeId: string): boolean =>
    isRunning(nodeId) && view.nodes.get(nodeId)?.info?.ceph?.problems.some(({ daemon }) => daemon === "mon") === false;
  const status: Ceph["status"] = {
    ...last,
    quorum: ceph.monitors.map(({ nodeId }) => nodeId).filter(hasMonitor),
    disks: last.disks.map((disk) => ({ ...disk, isUp: disk.isUp && isRunning(view.cephDisks.get(disk.id)?.nodeId) })),
    // With three replicas, every write is on two nodes, so even a node that is still catching up can get it from the rest.
    spareNodes: listDataPools(view).every(({ replicas }) => replicas >= DEFAULT_REPLICAS) ? nodeIds : [],
    unsettled: true,
  };
  const hosts = listDaemonHosts(view);
  const lost = nodeIds.filter((id) => hosts.has(id));
  // A disk that is out has handed over its replicas, unless some are still missing. Once an isolation has begun, that is its own doing.
  const out = new Set(last.disks.flatMap(({ id, isIn }) => (isIn || (last.groups.degraded > 0 && !hasBegun) ? [] : id)));
  const cephDisks = new Map([...view.cephDisks].filter(([id]) => !out.has(id)));
  const { cluster, nodes, pools, poolIdByName, volumes } = view;
  const rows = { cluster, cephDisks, nodes, pools, poolIdByName, volumes, ceph: new Map([["self", { ...ceph, status }]]) };
  return assessStorageFailure(rows, lost)()?.why ?? null;
}

/** True while the node must keep its Ceph daemons stopped. That ends at once if another failure makes the storage need them. */
export function isIsolated(view: View, nodeId: string): boolean {
  return view.nodes.get(nodeId)?.info?.ceph?.isolated === true && planIsolation(view).obstacle === null;
}

/** An isolated node may still reach the few objects that a pool's own check reads, but it must get no VMs or jobs that need the storage. */
export function withIsolatedPools(view: View, info: NodeInfo): NodeInfo {
  if (info.ceph?.isolated !== true) return info;
  const failure = { available: false, problem: "a link of the storage network has failed; see `roost storage show`" };
  const ids = new Set([...view.pools.values()].filter((pool) => getBackingPool(view, pool).managed === true).map(({ id }) => id));
  return { ...info, pools: info.pools.map((pool) => (ids.has(pool.poolId) ? { ...pool, ...failure } : pool)) };
}

/** The finding about broken links in the storage network. Ceph sees only their symptoms, such as slow operations and elections. Pure. */
import { formatList } from "../../base/text/words.ts";
import { CLUSTER_POOL, findCeph, listNodeDisks } from "../ceph/ceph.ts";
import { listVmDataPools } from "../ceph/failures.ts";
import { isIsolated, listBrokenLinks, planIsolation } from "../ceph/links.ts";
import { isDiskUp } from "../ceph/safety.ts";
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Finding } from "./finding.ts";

export function linkFindings(view: View): Finding[] {
  const links = listBrokenLinks(view);
  const isolated = listNodes(view.nodes.values(), { state: "responsive", where: ({ id }) => isIsolated(view, id) });
  if (links.length + isolated.length === 0) return [];
  const formatNames = (nodes: Node[]): string => formatList(nodes.map(({ name }) => name));
  const { nodes, obstacle } = planIsolation(view);
  const blocked = listBlockedVms(view, links);
  const pairs = formatList(links.map(([a, b]) => `${a.name} and ${b.name}`));
  const what = [
    links.length === 0 ? "the links work again, but have not been stable for a minute yet" : `there is no connection between ${pairs}`,
    ...(blocked.length === 0 ? [] : [`the I/O of ${formatList(blocked, 10)} is blocked`]),
    ...(isolated.length === 0 ? [] : [`the storage is running without ${formatNames(isolated)}`]),
    ...(obstacle === null ? [] : [`${formatNames(nodes)} cannot be taken out of service, because ${obstacle}`]),
  ].join("; ");
  const todo = "check the cables, switch ports and firewalls of these nodes; they return to service by themselves";
  const place = { where: "cluster", subject: "cluster storage", about: { kind: "pool", name: CLUSTER_POOL } } as const;
  return [{ code: "storage-link", severity: blocked.length > 0 ? "error" : "warning", ...place, what, do: todo }];
}

/** Every volume is spread over all disks. So a VM blocks if its node cannot reach one of them, or if two cannot replicate to each other. */
function listBlockedVms(view: View, links: readonly [Node, Node][]): string[] {
  const isServing = ({ id }: Node): boolean => listNodeDisks(view, id).some((disk) => isDiskUp(findCeph(view)!.status, disk));
  const isEverywhere = links.some((link) => link.every(isServing));
  const cutOff = new Set(links.flatMap(([a, b]) => [...(isServing(b) ? [a.id] : []), ...(isServing(a) ? [b.id] : [])]));
  const vms = [...view.vms.values()].filter(({ claim }) => claim !== null && (isEverywhere || cutOff.has(claim.nodeId)));
  return vms.flatMap((vm) => (listVmDataPools(view, vm).length === 0 ? [] : vm.definition.name)).toSorted();
}

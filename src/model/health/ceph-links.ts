/** The findings about broken and lossy links in the storage network. Ceph sees only their symptoms, such as slow operations and elections. Pure. */
import { formatList } from "../../base/text/words.ts";
import { CLUSTER_POOL, findCeph, listNodeDisks } from "../ceph/ceph.ts";
import { listVmDataPools } from "../ceph/failures.ts";
import { isIsolated, listBrokenLinks, planIsolation } from "../ceph/links.ts";
import { isDiskUp } from "../ceph/safety.ts";
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Finding } from "./finding.ts";

type Link = [Node, Node];

const PLACE = { where: "cluster", subject: "cluster storage", about: { kind: "pool", name: CLUSTER_POOL } } as const;

export function linkFindings(view: View): Finding[] {
  const links = listBrokenLinks(view);
  const isolated = listNodes(view.nodes.values(), { state: "responsive", where: ({ id }) => isIsolated(view, id) });
  if (links.length + isolated.length === 0) return [];
  const formatNames = (nodes: Node[]): string => formatList(nodes.map(({ name }) => name));
  const { nodes, obstacle } = planIsolation(view);
  const blocked = listBlockedVms(view, links);
  const narrow = links.filter((link) => isReported(link, "dropsLargePackets"));
  const cut = links.filter((link) => !narrow.includes(link));
  const what = [
    ...(links.length === 0 ? ["the links work again, but have not been stable for a minute yet"] : []),
    ...(cut.length === 0 ? [] : [`there is no connection between ${formatLinks(cut)}`]),
    ...(narrow.length === 0 ? [] : [`only small packets pass between ${formatLinks(narrow)}, which usually means an MTU mismatch`]),
    ...(blocked.length === 0 ? [] : [`the I/O of ${formatList(blocked, 10)} is blocked`]),
    ...(isolated.length === 0 ? [] : [`the storage is running without ${formatNames(isolated)}`]),
    ...(obstacle === null ? [] : [`${formatNames(nodes)} cannot be taken out of service, because ${obstacle}`]),
  ].join("; ");
  const check =
    narrow.length > 0
      ? "make sure that every switch port between these nodes allows the MTU of their interfaces, or lower that MTU"
      : "check the cables, switch ports and firewalls of these nodes";
  const todo = `${check}; they return to service by themselves`;
  return [{ code: "storage-link", severity: blocked.length > 0 ? "error" : "warning", ...PLACE, what, do: todo }];
}

/** Ceph still works over such a link, so no node leaves the storage for it. */
export function packetLossFindings(view: View): Finding[] {
  const nodes = listNodes(view.nodes.values(), { state: "responsive" });
  const links = nodes.flatMap((from, index) => nodes.slice(index + 1).map((to): Link => [from, to]));
  const lossy = links.filter((link) => isReported(link, "lossy"));
  if (lossy.length === 0) return [];
  const what = `packets are lost between ${formatLinks(lossy)}, which slows down all VMs`;
  const todo = "check these nodes' cables and switch ports for errors and saturation, starting with `ip -s link`";
  return [{ code: "storage-packet-loss", severity: "warning", ...PLACE, what, do: todo }];
}

/** By either side. */
function isReported([a, b]: Link, fault: "dropsLargePackets" | "lossy"): boolean {
  return a.info?.ceph?.[fault]?.includes(b.id) === true || b.info?.ceph?.[fault]?.includes(a.id) === true;
}

function formatLinks(links: readonly Link[]): string {
  const names = links.map(([a, b]) => `${a.name} and ${b.name}`);
  return names.length === 2 ? names.join(", and between ") : formatList(names, 10);
}

/** Every volume is spread over all disks. So a VM blocks if its node cannot reach one of them, or if two cannot replicate to each other. */
function listBlockedVms(view: View, links: readonly Link[]): string[] {
  const isServing = ({ id }: Node): boolean => listNodeDisks(view, id).some((disk) => isDiskUp(findCeph(view)!.status, disk));
  const isEverywhere = links.some((link) => link.every(isServing));
  const cutOff = new Set(links.flatMap(([a, b]) => [...(isServing(b) ? [a.id] : []), ...(isServing(a) ? [b.id] : [])]));
  const vms = [...view.vms.values()].filter(({ claim }) => claim !== null && (isEverywhere || cutOff.has(claim.nodeId)));
  return vms.flatMap((vm) => (listVmDataPools(view, vm).length === 0 ? [] : vm.definition.name)).toSorted();
}

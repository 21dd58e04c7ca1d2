/** Checks a new or changed network against the other networks, the nodes and the leases. */
import { invalid, precondition } from "../../base/errors.ts";
import { formatCount, formatList, spellKind } from "../../base/text/words.ts";
import { requireNetworkUsersKept } from "../access/grants.ts";
import type { Node } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import { findCeph } from "../ceph/ceph.ts";
import type { View } from "../view.ts";
import { checkRoutedMode } from "../edge/nat.ts";
import { listClusterIps } from "../edge/cluster-address.ts";
import { parseCidr, rangesOverlap, type IpRange } from "./ipv4.ts";
import { checkLeasable, formatSubnet, hasExternalDhcp, type Lease, type NewNetwork, nodeAddresses, subnetRange } from "./network.ts";
import { canUseNetwork, getNetworkVdc } from "./tenancy.ts";
import { blocksOverlap, listTunnelBlocks } from "../edge/vpn.ts";
import { listInfrastructureHosts } from "./infrastructure.ts";

/** @param before the network as it is now, if this is an update @throws RoostError `invalid` or `precondition` */
export function checkNetworkConflicts(network: NewNetwork, view: View, before: NewNetwork | undefined): void {
  if (before !== undefined) requireNetworkUsersKept(network, view);
  if (hasExternalDhcp(network)) return;
  const nodes = sortedRows(view.nodes).filter(({ state }) => state !== "removed");
  if (before === undefined) checkOverlap(network, view, (other) => canUseNetwork(other, getNetworkVdc(network)));
  else if (formatSubnet(network) !== formatSubnet(before)) throw invalid("fixed", `expected addresses in ${formatSubnet(before)}`);
  checkOverlap6(network, view);
  const clusterIp = listClusterIps(view).find((ip) => checkLeasable(network, ip) === null);
  if (clusterIp !== undefined) {
    const hint = "choose addresses that are not in use";
    throw precondition("range-has-cluster-address", `the VM address range includes ${clusterIp}, which is the cluster address`, hint);
  }
  if (network.lan !== undefined) checkNodeAddresses(network, nodes);
  else if (before === undefined) checkHosts(network, view);
  else checkSpaceForNodes(network, before, nodes);
  if (before !== undefined) checkLeases(network, view);
  if (network.routed === true) checkRoutedMode(network, view);
}

/** @param isVisible whether the error may name the other network */
export function checkOverlap(network: NewNetwork, view: View, isVisible: (other: NewNetwork) => boolean): void {
  const storage = findCeph(view)?.network ?? "";
  const storageRange = parseCidr(storage);
  if (storageRange !== null && rangesOverlap(storageRange, subnetRange(network)))
    throw precondition(
      "overlaps-storage-network",
      `${formatSubnet(network)} overlaps the storage network (${storage}), which guests must not reach`,
      "choose another subnet",
    );
  // A VPN reaches only the networks of its vdc, so its ranges do not keep other vdcs from using them.
  const tunnels = sortedRows(view.vpns).flatMap((vpn) => (vpn.vdc === getNetworkVdc(network) ? listTunnelBlocks(view, vpn) : []));
  const tunnel = tunnels.find(({ block }) => blocksOverlap(block, formatSubnet(network)));
  if (tunnel !== undefined)
    throw precondition("subnet-overlap", `${formatSubnet(network)} overlaps ${tunnel.holder} (${tunnel.block})`, "choose another subnet");
  const other = sortedRows(view.networks).find((row) => rangesOverlap(subnetRange(row), subnetRange(network)));
  if (other === undefined) return;
  const holder = isVisible(other) ? `network ${other.name} (${formatSubnet(other)})` : "a network of another vdc";
  throw precondition("subnet-overlap", `${formatSubnet(network)} overlaps ${holder}`, "choose another subnet");
}

function checkOverlap6({ id, subnet6 }: NewNetwork, view: View): void {
  const other = sortedRows(view.networks).find((row) => subnet6 !== undefined && row.subnet6 === subnet6 && row.id !== id);
  if (other !== undefined)
    throw precondition("bridge-in-use", `${subnet6} is already used by network ${other.name}`, "choose another IPv6 subnet");
}

/** The addresses of the nodes, storage servers and fence devices. */
export function listHostRanges(view: View): IpRange[] {
  return Object.values(listInfrastructureHosts(view)).flatMap((hosts) => hosts.flatMap((host) => parseCidr(`${host}/32`) ?? []));
}

/** A node refuses a subnet to which it has a route, but cannot tell what it reaches through its default gateway. */
function checkHosts(network: NewNetwork, view: View): void {
  if (listHostRanges(view).some((host) => rangesOverlap(host, subnetRange(network))))
    throw precondition(
      "subnet-overlap",
      `${formatSubnet(network)} contains a node, storage server or fence device`,
      "choose another subnet",
    );
}

/** A VM with the address of a node would cut that node off. */
function checkNodeAddresses(network: NewNetwork, nodes: readonly Node[]): void {
  for (const { name, apiAddress, peerAddress, info } of nodes) {
    const ip = [apiAddress, peerAddress, ...(info?.addresses ?? [])]
      .map((address) => address.split(":")[0] ?? "")
      .find((host) => checkLeasable(network, host) === null);
    if (ip === undefined) continue;
    const hint = "choose addresses that are not in use";
    throw precondition("range-has-node-address", `the VM address range includes ${ip}, which belongs to node ${name}`, hint);
  }
}

/** The nodes take their own addresses from the part of the subnet above the VMs' range. */
function checkSpaceForNodes(network: NewNetwork, before: NewNetwork, nodes: readonly Node[]): void {
  const hosts = nodes.filter(({ witness }) => witness !== true);
  const missing = nodeAddresses(before, hosts).size - nodeAddresses(network, hosts).size;
  if (missing <= 0) return;
  const field = network.fixed === undefined ? "size" : "fixed";
  throw invalid(
    field,
    `leave ${formatCount(missing, "more address", "more addresses")} free at the end of ${formatSubnet(network)}, because each node needs one`,
  );
}

function checkLeases(network: NewNetwork, view: View): void {
  const isLost = ({ ip, mac }: Lease): boolean =>
    checkLeasable(network, ip) !== null || (network.fixed?.find((address) => address.ip === ip)?.mac ?? mac) !== mac;
  const lost = sortedRows(view.leases).filter((lease) => lease.networkId === network.id && isLost(lease));
  if (lost.length === 0) return;
  const describeHolder = ({ vmId, holder }: Lease): string =>
    holder === undefined ? (view.vms.get(vmId)?.definition.name ?? vmId) : `${spellKind(holder.kind)} ${holder.name}`;
  throw precondition(
    "address-in-use",
    `${formatList(lost.map((lease) => `${describeHolder(lease)} (${lease.ip})`))} would lose an address in network ${network.name}`,
    "keep these IP and MAC addresses in the network, or first remove what uses them",
  );
}

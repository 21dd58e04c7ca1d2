/** Computes which addresses a NIC may use besides its leased one. Pure. */
import { getVdcName } from "../../model/access/vdc.ts";
import {
  ANY_ADDRESS,
  canForwardIn,
  checkBlock6,
  listProtectedRanges,
  parseBlock,
  subtractRanges,
} from "../../model/network/allowed-addresses.ts";
import type { IpRange } from "../../model/network/ipv4.ts";
import { isIpv6 } from "../../model/network/ipv6.ts";
import type { FloatingIp } from "../../model/edge/nat.ts";
import { hasExternalDhcp, ipToMac, type Network, nodeAddresses, subnetRange, getGateway, toIpv6 } from "../../model/network/network.ts";
import { listSharedAddresses } from "../../model/network/vm-addresses.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import type { NicDefinition, Vm } from "../../model/vm/vm.ts";
import type { ExtraAddresses, GuestNic } from "../../network/fabric.ts";
import { groupBySelectors } from "../../model/vm/selector.ts";

const NONE: ExtraAddresses = {
  onLink: [],
  forwarded: [],
  serviceMacs: [],
  vrrpPeers: [],
  isVrrpClosed: false,
  hasVirtualMac: false,
  isDhcpClient: false,
};

/**
 * Protected addresses are subtracted here as well as refused by the API, because a network or a node may be added later.
 * @param usable the floating IPs that select the VM
 * @param groups a cache for one view. NICs that may use the same floating IPs form a group.
 */
export function findExtraAddresses(
  view: View,
  { vm, nic, network, usable }: { vm: Vm; nic: NicDefinition; network: Network; usable: readonly FloatingIp[] },
  hosts: readonly Node[],
  groups: Map<string, { shared: string[]; vrrpPeers: string[] }>,
): Pick<GuestNic, "extra" | "sources"> {
  const vdc = getVdcName(vm.definition);
  if (hasExternalDhcp(network)) {
    const onLink = subtractRanges(parseBlocks([ANY_ADDRESS]), listProtectedRanges(view, network, vdc));
    return { extra: { ...NONE, onLink, isDhcpClient: true } };
  }
  const isTrusted = canForwardIn(network, vdc);
  const floatingIps = usable.filter(({ networkId }) => networkId === network.id);
  const key = floatingIps.map(({ id }) => id).join();
  if (!groups.has(key))
    groups.set(key, { shared: listSharedAddresses(view, vm, network.id), vrrpPeers: listVrrpPeers(view, network, floatingIps) });
  const { shared, vrrpPeers } = groups.get(key)!;
  const allowed = (isTrusted && nic.allowedAddresses) || [];
  if (shared.length === 0 && allowed.length === 0) return {};
  const blocks = parseBlocks(allowed);
  const blocks6 = allowed.filter((block) => isIpv6(block) && checkBlock6(view, network, block) === null);
  const subnet = subnetRange(network);
  const removed = blocks.length === 0 ? [] : listProtectedRanges(view, network, vdc);
  // ARP is for ranges within the subnet only. Otherwise a router with 0.0.0.0/0 could answer for its neighbors.
  const inSubnet = blocks.filter(({ first, last }) => first >= subnet.first && last <= subnet.last);
  const forwarded = [...subtractRanges(blocks, [...removed, subnet]), ...blocks6];
  return {
    // The IPv6 rules check these, after the RA guard.
    sources: [...blocks6, ...shared.flatMap((ip) => toIpv6(network, ip) ?? [])],
    extra: {
      ...NONE,
      onLink: [...shared, ...subtractRanges(inSubnet, removed)],
      forwarded,
      serviceMacs: forwarded.length === 0 ? [] : listServiceMacs(view, network, hosts),
      vrrpPeers,
      isVrrpClosed: allowed.length === 0,
      // Any router of a LAN, and any other tenant of a shared network, may use the same virtual MAC address.
      hasVirtualMac: isTrusted && network.lan === undefined,
    },
  };
}

function parseBlocks(blocks: readonly string[]): IpRange[] {
  return blocks.flatMap((block) => parseBlock(block) ?? []);
}

/** The gateway, the nodes and the edges. A LAN's router is not roost's, and applies its own rules. */
function listServiceMacs(view: View, network: Network, hosts: readonly Node[]): string[] {
  const own = network.lan === undefined ? [getGateway(network) ?? "", ...nodeAddresses(network, hosts).values()] : [];
  const edges = [...view.edges.values()].flatMap(({ ports }) => ports.filter(({ networkId }) => networkId === network.id));
  return [...own.map(ipToMac), ...edges.map(({ mac }) => mac)].toSorted();
}

/** The addresses of all NICs that may use one of these floating IPs. */
function listVrrpPeers(view: View, network: Network, shared: readonly FloatingIp[]): string[] {
  if (shared.length === 0) return [];
  const members = groupBySelectors([...view.vms.values()], shared).flatMap(({ selectors, vms }) => (selectors.length === 0 ? [] : vms));
  return members.flatMap(({ definition }) => definition.nics.flatMap((nic) => (nic.network === network.name && nic.ip) || [])).toSorted();
}

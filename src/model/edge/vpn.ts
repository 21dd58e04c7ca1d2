/** VPNs, their peers, and what those may reach (docs/design/networks.md). Pure. */
import type { Violation } from "../../base/errors.ts";
import { type Infer, object, text, optional, wholeNumber } from "../../base/schema.ts";
import { getVdcName } from "../access/vdc.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { formatIp, parseCidr, rangesOverlap, SPECIAL_BLOCKS } from "../network/ipv4.ts";
import { DNS_DOMAIN, formatSubnet, type Lease, type Network, subnetRange } from "../network/network.ts";
import { findEdgeAddress } from "../network/service-networks.ts";
import { canRoute, canUseNetwork, getNetworkVdc, indexPeers } from "../network/tenancy.ts";

export type Vpn = Infer<typeof vpnSchema> & { revision?: number };
export const vpnSchema = object({
  id: text,
  name: text,
  vdc: text,
  /** The LAN on which it listens. */
  networkId: text,
  /** The requested address on that LAN. */
  ip: optional(text),
  port: wholeNumber,
  /** `HOST:PORT` for the peers' configurations. Empty: its own address and port. */
  endpoint: text,
  innerNetworkId: text,
  /** The tunnel's addresses. The first is the VPN's own. */
  subnet: text,
  publicKey: text,
  /** A secret. */
  privateKey: text,
});

export interface VpnPeer {
  id: string;
  name: string;
  vdc: string;
  vpnId: string;
  publicKey: string;
  ip: string;
  /** The subnets of the site behind it. */
  subnets: string[];
  /** The last public key with which it has connected. */
  provenKey?: string;
  revision?: number;
}

/** 32 bytes in base64. Keys are written to a config file, so nothing else is accepted. */
export const WIREGUARD_KEY = /^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/;

/** Stands in a configuration for the key that roost does not have. */
export const KEY_PLACEHOLDER = "<the peer's private key>";

export function listPeers(view: Pick<View, "vpnPeers">, id: string): VpnPeer[] {
  return [...view.vpnPeers.values()].filter(({ vpnId }) => vpnId === id).toSorted((a, b) => (a.id < b.id ? -1 : 1));
}

/** The VPN's own address in the tunnel, at which it also answers DNS queries. */
export function getTunnelAddress({ subnet }: Pick<Vpn, "subnet">): string {
  return formatIp((parseCidr(subnet)?.first ?? 0) + 1);
}

/** The network that the VPN is attached to, and those of its vdc that the nodes route to from there. */
export function listReachableNetworks(view: View, { vdc, innerNetworkId }: Vpn): Network[] {
  const inner = view.networks.get(innerNetworkId);
  if (inner === undefined) return [];
  const peers = indexPeers(view);
  const isReachable = (network: Network): boolean => getNetworkVdc(network) === vdc && canRoute(view, inner, network, peers);
  return sortedRows(view.networks).filter((network) => network === inner || (network.lan === undefined && isReachable(network)));
}

/** Lists single addresses, because a subnet also contains the nodes and, if the network is shared, the VMs of other vdcs. */
export function listReachableAddresses(view: View, vpn: Vpn): string[] {
  const networkIds = new Set(listReachableNetworks(view, vpn).map(({ id }) => id));
  const isOwn = ({ vmId, holder }: Lease): boolean => {
    const vm = view.vms.get(vmId);
    return (vm === undefined ? holder?.vdc : getVdcName(vm.definition)) === vpn.vdc;
  };
  return [...view.leases.values()].flatMap((lease) => (networkIds.has(lease.networkId) && isOwn(lease) ? lease.ip : [])).toSorted();
}

export function blocksOverlap(a: string, b: string): boolean {
  const first = parseCidr(a);
  const second = parseCidr(b);
  return first !== null && second !== null && rangesOverlap(first, second);
}

/** Validates the tunnel's subnet, or a site's. */
export function validateBlock(view: View, vdc: string, block: string, field: string): Violation[] {
  const range = parseCidr(block);
  // Comparing the text also rejects anything that could end a line in a configuration file.
  if (range === null || block !== `${formatIp(range.first)}/${32 - Math.log2(range.last - range.first + 1)}`)
    return [{ field, message: `expected an IPv4 subnet such as 192.168.10.0/24, not ${JSON.stringify(block.slice(0, 80))}` }];
  if (SPECIAL_BLOCKS.some((reserved) => blocksOverlap(reserved, block))) return [{ field, message: `${block} has reserved addresses` }];
  const network = sortedRows(view.networks).find((one) => rangesOverlap(subnetRange(one), range));
  if (network === undefined) return [];
  const holder = canUseNetwork(network, vdc) ? `network ${network.name} (${formatSubnet(network)})` : "a network of another vdc";
  return [{ field, message: `${block} overlaps ${holder}` }];
}

/** The blocks that a VPN routes into its tunnel, with what each belongs to. */
export function listTunnelBlocks(view: Pick<View, "vpnPeers">, vpn: Vpn): { id: string; block: string; holder: string }[] {
  const sites = listPeers(view, vpn.id).flatMap(({ id, name, subnets }) =>
    subnets.map((block) => ({ id, block, holder: `VPN peer ${name}` })),
  );
  return [{ id: vpn.id, block: vpn.subnet, holder: `VPN ${vpn.name}` }, ...sites];
}

function formatEndpoint(view: View, { id, endpoint, networkId, port }: Vpn): string {
  return endpoint || `${findEdgeAddress(view, id, networkId)}:${port}`;
}

/** See wg-quick(8). A site's router keeps its own DNS servers. */
export function formatPeerConfig(view: View, vpn: Vpn, peer: VpnPeer): string {
  const dns = `DNS = ${getTunnelAddress(vpn)}, ${DNS_DOMAIN}\n`;
  return `[Interface]
PrivateKey = ${KEY_PLACEHOLDER}
Address = ${peer.ip}/32
${peer.subnets.length === 0 ? dns : ""}
[Peer]
PublicKey = ${vpn.publicKey}
Endpoint = ${formatEndpoint(view, vpn)}
AllowedIPs = ${[`${getTunnelAddress(vpn)}/32`, ...listReachableNetworks(view, vpn).map(formatSubnet)].join(", ")}
PersistentKeepalive = 25
`;
}

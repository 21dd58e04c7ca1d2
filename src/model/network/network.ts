/**
 * Virtual networks: a range of addresses for VMs, the same on every node. Pure.
 *
 * The subnet of a network holds, from its lower end: the range that VMs get leases of, the nodes' own addresses, the gateway, the broadcast
 * address. Each node has the gateway's address, and one of its own by which it reaches VMs on other nodes.
 *
 * A network on a LAN has only the range. The rest of its subnet belongs to others, and so does its gateway.
 */
import { objectSchema, list, optional, text, wholeNumber } from "../../base/schema.ts";
import { formatList } from "../../base/text/format-list.ts";
import type { View } from "../view.ts";
import type { VmDefinition } from "../vm/vm.ts";
import { cidrRange, formatIp, type IpRange, rangesOverlap, parseIp } from "./ipv4.ts";
import type { ForwardedPort } from "./port-forward.ts";

/** @param number the network's own */
export function networkBridgeName({ number }: { number: number }): string {
  return `roost${number}`;
}

/** Whoever got onto such a bridge without its network could send by others' addresses. */
export function isNetworkBridge(bridge: string): boolean {
  return /^roost\d+$/.test(bridge);
}

/** Linux: IFNAMSIZ is 16, with the closing zero. */
export function isBridgeName(name: string): boolean {
  return /^[A-Za-z0-9_.-]{1,15}$/.test(name) && !/^\.+$/.test(name);
}

export interface Network {
  id: string;
  name: string;
  /** From 1, no other network has it: the names of its interfaces and its VXLAN id follow from it. */
  number: number;
  /** VMs get the addresses from the one after `base` on, `size` of them: 10.0.0.0 and 250 give 10.0.0.1 to 10.0.0.250. */
  base: string;
  size: number;
  /** Length of the subnet's prefix, bits. */
  prefix: number;
  /** Largest packet that the VMs may send, bytes. VXLAN adds 50 to it on the wire between the nodes. */
  mtu: number;
  /** A fixed network: VMs get these addresses only, sorted. `size` is their number, and `base` the address before the first. */
  fixed?: FixedAddress[];
  /** Absent: roost connects the nodes itself, by VXLAN. */
  lan?: Lan;
  /** Absent: the subnet's last address before the broadcast address; on a LAN, none. */
  gateway?: string;
  /** On a LAN the VMs ask these servers; absent: the gateway. Elsewhere the nodes ask them for the VMs; absent: those of the host. */
  dns?: string[];
  createdAtMs: number;
  revision: number;
}

export interface FixedAddress {
  ip: string;
  /** Absent: any. */
  mac?: string;
}

/** A network outside of roost, which the nodes reach by a bridge that their owner made. */
export interface Lan {
  bridge: string;
  /** IEEE 802.1Q; absent: frames have no tag. */
  vlan?: number;
}

/** What is chosen when a network is made. */
export type NewNetwork = Omit<Network, "number" | "createdAtMs" | "revision">;

export const fixedAddressSchema = objectSchema<FixedAddress>({ ip: text, mac: optional(text) });

export const newNetworkSchema = objectSchema<NewNetwork>({
  id: text,
  name: text,
  base: text,
  size: wholeNumber,
  prefix: wholeNumber,
  mtu: wholeNumber,
  fixed: optional(list(fixedAddressSchema)),
  lan: optional(objectSchema<Lan>({ bridge: text, vlan: optional(wholeNumber) })),
  gateway: optional(text),
  dns: optional(list(text)),
});

/** The network of VMs that name none. */
export const DEFAULT_NETWORK = "default";

/** VMs find each other as `web1`, or `web1.roost.internal`. ICANN keeps `internal` for private use. */
export const DNS_DOMAIN = "roost.internal";

/** What VXLAN over IPv4 adds to each packet, bytes (RFC 7348): outer Ethernet, IP and UDP headers, and its own. */
export const VXLAN_OVERHEAD_BYTES = 50;
export const MTU = { usual: 1_500 - VXLAN_OVERHEAD_BYTES, lan: 1_500, min: 576, max: 9_000 } as const;

export const PREFIX_LENGTH = { shortest: 8, longest: 30 } as const;

/** A subnet that is chosen by roost has room for so many nodes. */
const RESERVED_NODE_ADDRESSES = 254;
/** The subnet's first address, the gateway, the broadcast address. */
const RESERVED_ADDRESSES = 3;

/** The longest prefix whose subnet has room for the range, for nodes and for the gateway; the shortest there is if none has. */
export function computePrefixLength(base: number, size: number): number {
  let prefix: number = PREFIX_LENGTH.longest;
  while (prefix > PREFIX_LENGTH.shortest && base + size + RESERVED_NODE_ADDRESSES + RESERVED_ADDRESSES - 1 > cidrRange(base, prefix).last)
    prefix--;
  return prefix;
}

export function subnetRange({ base, prefix }: Pick<Network, "base" | "prefix">): IpRange {
  return cidrRange(mustParseIp(base), prefix);
}

/** `10.200.0.0/16`. */
export function formatSubnet(network: Pick<Network, "base" | "prefix">): string {
  return `${formatIp(subnetRange(network).first)}/${network.prefix}`;
}

/** From the first address that VMs get to the last. A fixed network may have gaps in it. */
export function leaseRange({ base, size, fixed }: Pick<Network, "base" | "size" | "fixed">): IpRange {
  return { first: mustParseIp(base) + 1, last: fixed === undefined ? mustParseIp(base) + size : mustParseIp(fixed.at(-1)?.ip ?? base) };
}

/** The fields of a fixed network with these addresses. */
export function fixedRange(addresses: readonly FixedAddress[]): Required<Pick<Network, "base" | "size" | "fixed">> {
  const fixed = addresses.toSorted((a, b) => mustParseIp(a.ip) - mustParseIp(b.ip));
  return { base: formatIp((parseIp(fixed[0]?.ip ?? "") ?? 1) - 1), size: fixed.length, fixed };
}

/** Why no VM can have this address in the network; null if one can. */
export function checkLeasable(network: NewNetwork, ip: string): string | null {
  const listed = network.fixed?.map((address) => address.ip);
  if (listed !== undefined)
    return listed.includes(ip) ? null : `${ip} is not one of the addresses of network ${network.name} (${formatList(listed)})`;
  const { first, last } = leaseRange(network);
  const number = parseIp(ip) ?? -1;
  if (number >= first && number <= last) return null;
  return `${ip} is outside the range of network ${network.name} (${formatIp(first)} to ${formatIp(last)})`;
}

export function findNetworkByName(view: Pick<View, "networks" | "networkIdByName">, name: string): Network | null {
  return view.networks.get(view.networkIdByName.get(name) ?? "") ?? null;
}

/** The definition for another VM like this one: it gets addresses of its own. */
export function withoutAddresses(definition: VmDefinition): VmDefinition {
  const nics = definition.nics.map((nic) => {
    const { ip: _, ...rest } = nic;
    return nic.network === undefined ? nic : { ...rest, mac: "" };
  });
  return { ...definition, nics };
}

/** The name of the network of VMs that name none; null: there is none. */
export function defaultNetwork(view: Pick<View, "networkIdByName">): string | null {
  return view.networkIdByName.has(DEFAULT_NETWORK) ? DEFAULT_NETWORK : null;
}

/** The definition with the bridges that its virtual networks have on each node. */
export function withBridges(view: Pick<View, "networks" | "networkIdByName">, definition: VmDefinition): VmDefinition {
  const nics = definition.nics.map((nic) => {
    const network = nic.network === undefined ? null : findNetworkByName(view, nic.network);
    return network === null ? nic : { ...nic, bridge: networkBridgeName(network) };
  });
  return { ...definition, nics };
}

/** Null: a LAN without a way out. */
export function getGateway(network: NewNetwork): string | null {
  return network.gateway ?? (network.lan === undefined ? formatIp(subnetRange(network).last - 1) : null);
}

/** The DNS servers that VMs are told. */
export function getNameServers(network: NewNetwork): string[] {
  if (network.lan !== undefined && network.dns !== undefined) return network.dns;
  const gateway = getGateway(network);
  return gateway === null ? [] : [gateway];
}

/**
 * The nodes' own addresses, by node id. A node gets the one that its peer id counts to from the gateway down, or the next one that is free. So
 * it keeps its address when other nodes come and go. A node for which none is left is not in the answer. On a LAN nodes get none.
 */
export function nodeAddresses(network: NewNetwork, nodes: Iterable<{ id: string; peerId: number }>): Map<string, string> {
  if (network.lan !== undefined) return new Map();
  const highest = subnetRange(network).last - 2;
  const spare = Math.max(0, highest - leaseRange(network).last);
  const taken = new Map<number, string>();
  for (const { id, peerId } of [...nodes].toSorted((a, b) => a.peerId - b.peerId)) {
    if (taken.size === spare) break;
    let slot = (peerId - 1) % spare;
    while (taken.has(slot)) slot = (slot + 1) % spare;
    taken.set(slot, id);
  }
  return new Map([...taken].map(([slot, id]) => [id, formatIp(highest - slot)]));
}

/** The MAC address that belongs to an IPv4 address: 02:00 and its four bytes. So 10.200.0.1 has 02:00:0a:c8:00:01, and each tells the other. */
export function ipToMac(ip: string): string {
  return `02:00:${ipToHex(ip).match(/../g)?.join(":") ?? ""}`;
}

/** The IPv4 address that `ipToMac` made it of; null if it was made otherwise. */
export function macToIp(mac: string): string | null {
  const bytes = /^02:00:((?:[0-9a-f]{2}:){3}[0-9a-f]{2})$/.exec(mac)?.[1];
  return bytes === undefined ? null : formatIp(Number.parseInt(bytes.replaceAll(":", ""), 16));
}

/** The interface that a VM with this address has on its node: no two networks overlap, so no two VMs have the same. */
export function tapName(ip: string): string {
  return `rg${ipToHex(ip)}`;
}

/** Eight hexadecimal digits. */
function ipToHex(ip: string): string {
  return mustParseIp(ip).toString(16).padStart(8, "0");
}

/** Where a new cluster may have its network `default`, in this order: rarely used elsewhere. */
const DEFAULT_SUBNETS = [
  ...Array.from({ length: 55 }, (_, i) => `10.${200 + i}.0.0`),
  ...Array.from({ length: 100 }, (_, i) => `10.${100 + i}.0.0`),
  ...Array.from({ length: 16 }, (_, i) => `172.${16 + i}.0.0`),
];
const DEFAULT_PREFIX = 16;
const DEFAULT_SIZE = 64_000;

/** The range of a cluster's network `default`, where none of `taken` is; null if all is taken. */
export function defaultRange(taken: readonly IpRange[]): Pick<Network, "base" | "size" | "prefix"> | null {
  for (const base of DEFAULT_SUBNETS) {
    const range = { base, size: DEFAULT_SIZE, prefix: DEFAULT_PREFIX };
    if (!taken.some((other) => rangesOverlap(other, subnetRange(range)))) return range;
  }
  return null;
}

/** Of a row, where it was checked. */
function mustParseIp(text: string): number {
  return parseIp(text) ?? 0;
}

/** Returns the NIC that has a VM's default route: the first one that can have a gateway. On a host bridge, someone else's DHCP server provides it. */
export function findDefaultRouteNic<Nic extends { network?: string }>(view: View, nics: readonly Nic[]): Nic | undefined {
  return nics.find(({ network: name }) => {
    const network = name === undefined ? null : findNetworkByName(view, name);
    return network === null || getGateway(network) !== null;
  });
}

// An address of a network that a VM has, from its creation until it is deleted.

export interface Lease {
  /** Also the row's key, since no two networks overlap. */
  ip: string;
  mac: string;
  networkId: string;
  vmId: string;
  /** Level 4 only. Later levels store port forwards in their own table. */
  forwards?: ForwardedPort[];
}

/** Building blocks of nftables rules. Pure. */
import { isIpv6 } from "../../model/network/ipv6.ts";
import type { LocalNetwork, RestrictedHosts } from "../fabric.ts";

/** What differs between the rules for IPv4 and IPv6. */
export interface IpFamily {
  /** As in `ip saddr`. */
  ip: "ip" | "ip6";
  icmp: "icmp" | "icmpv6";
  type: "ipv4_addr" | "ipv6_addr";
  subnet: (network: Pick<LocalNetwork, "subnet" | "subnet6">) => string | undefined;
  /** Returns the addresses and CIDR blocks of this version. */
  pick: (addresses: readonly string[]) => string[];
}

export const IPV4: IpFamily = {
  ip: "ip",
  icmp: "icmp",
  type: "ipv4_addr",
  subnet: ({ subnet }) => subnet,
  pick: (addresses) => addresses.filter((address) => !isIpv6(address)),
};

export const IPV6: IpFamily = {
  ip: "ip6",
  icmp: "icmpv6",
  type: "ipv6_addr",
  subnet: ({ subnet6 }) => subnet6,
  pick: (addresses) => addresses.filter(isIpv6),
};

/**
 * Marks packets from the node itself to its firewalled VMs, as for `roost vm ssh`. Matching the source address is not enough, because anyone
 * on a LAN can spoof it. The value is "roos" in ASCII.
 */
export const HOST_MARK = "0x726f6f73";

/** Marks a guest's frame for the guard table, which runs next and clears the mark again. "root" in ASCII. */
export const FILTERED_MARK = "0x726f6f74";

/**
 * The host receives packets directly on a guest's port, past all bridge rules and with any source address, if they go to the MAC addresses
 * 01:80:c2:00:00:0x or if the port is off its bridge. The kind keeps a physical NIC with a similar name from matching.
 */
export const DROP_UNBRIDGED = 'iifname "rg*" meta iifkind { "tun", "veth" } drop';

/** Such a fragment could replace the TCP flags that were checked in the first one (RFC 1858). */
export const DROP_TINY_FRAGMENTS = [
  "ip frag-off & 0x1fff == 1 meta l4proto tcp drop",
  "ether type ip6 frag frag-off 1 meta l4proto tcp drop",
];

/** Leaves out the addresses of the other IP version. */
export function pickRestricted(restricted: readonly RestrictedHosts[], { pick }: IpFamily): RestrictedHosts[] {
  return restricted.map(({ group, addresses, allow }) => ({
    group,
    addresses: pick(addresses),
    allow: allow.map((one) => ({ ...one, from: one.from === null ? null : pick(one.from) })).filter(({ from }) => from?.length !== 0),
  }));
}

export function nftSet(name: string, type: string, elements: readonly string[], more = ""): string {
  return `  set ${name} { type ${type};${more}${elements.length === 0 ? "" : ` elements = { ${elements.join(", ")} }`} }`;
}

export function quote(name: string): string {
  return `"${name}"`;
}

/** Formats each list as an anonymous set. nftables has no empty ones, so a rule with an empty list is left out. */
export function rule(parts: TemplateStringsArray, ...lists: (readonly string[])[]): string {
  if (lists.some((list) => list.length === 0)) return "";
  return String.raw(parts, ...lists.map((list) => `{ ${[...new Set(list)].join(", ")} }`));
}

/** Anti-spoofing: a NIC may send only from its own addresses. Pure. */
import type { GuestNic } from "../fabric.ts";
import { extraAddressChains, extraAddressJump } from "./extra-addresses.ts";
import { IPV4, nftSet, quote } from "./syntax.ts";

/** The chain `from_guest` of the bridge table, with its sets. */
export function antiSpoofingChain(nics: readonly GuestNic[]): string {
  const macs = nics.map(({ port, mac }) => `${quote(port)} . ${mac}`);
  const ips = nics.map(({ port, ip }) => `${quote(port)} . ${ip}`);
  const routers = nics.flatMap(({ port, sources = [] }) =>
    IPV4.pick(sources).length === 0 ? [] : [`    iifname ${quote(port)} ip saddr { ${IPV4.pick(sources).join(", ")} } accept\n`],
  );
  return `${nftSet("guest_macs", "ifname . ether_addr", macs)}
${nftSet("guest_ips", "ifname . ipv4_addr", ips)}
${extraAddressChains(nics)}  chain from_guest {
${extraAddressJump(nics)}    iifname . ether saddr != @guest_macs drop
    # No VLAN hopping, and no rogue DHCP server.
    ether type { 0x8100, 0x88a8 } drop
    ether type ip6 goto from_guest6
    udp dport 68 drop
    # The hypervisor announces a migrated VM with RARP.
    ether type 0x8035 accept
    arp saddr ip 0.0.0.0 accept
    ether type arp iifname . arp saddr ip @guest_ips accept
    ip saddr 0.0.0.0 udp dport 67 accept
    ether type ip iifname . ip saddr @guest_ips accept
${routers.join("")}    drop
  }
`;
}

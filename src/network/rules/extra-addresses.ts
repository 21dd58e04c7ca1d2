/** Anti-spoofing for NICs that use more than their leased address: floating IPs, allowed ranges, and addresses from a LAN's DHCP server. Pure. */
import { VRRP_MAC_PREFIX } from "../../model/network/mac.ts";
import type { GuestNic } from "../fabric.ts";
import { IPV4, IPV6, quote } from "./syntax.ts";

const VIRTUAL_MAC = `ether saddr & ff:ff:ff:ff:ff:00 == ${VRRP_MAC_PREFIX}00`;

/** The field `chaddr` of a DHCP message (RFC 2131), in bits from the start of the UDP header. */
const DHCP_CLIENT_MAC = "@th,288,48";

/** Matches DHCP messages from or for the client with this MAC address. */
export function matchDhcpClient(mac: string, operator: "==" | "!="): string {
  return `${DHCP_CLIENT_MAC} ${operator} 0x${mac.replaceAll(":", "")}`;
}

/** Rules for the start of `from_guest`. They see every frame of these NICs, and return the ones that they do not decide. */
export function extraAddressJump(nics: readonly GuestNic[]): string {
  const jumps = nics.flatMap(({ port, extra }) => (extra === undefined ? [] : `${quote(port)} : jump extra_${port}`));
  return jumps.length === 0 ? "" : `    iifname vmap { ${jumps.join(", ")} }\n`;
}

export function extraAddressChains(nics: readonly GuestNic[]): string {
  return nics.map(extraAddressChain).join("");
}

function extraAddressChain({ port, mac, ip, extra }: GuestNic): string {
  if (extra === undefined) return "";
  const { onLink, forwarded, serviceMacs, hasVirtualMac, isDhcpClient } = extra;
  const addresses = `{ ${[ip, ...onLink].join(", ")} }`;
  const toGuest = `ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00${serviceMacs.length === 0 ? "" : ` ether daddr != { ${serviceMacs.join(", ")} }`}`;
  const forwarded4 = IPV4.pick(forwarded);
  const rules = [
    `ether saddr != ${mac}${hasVirtualMac ? ` ${VIRTUAL_MAC.replace("==", "!=")}` : ""} drop`,
    "ether type { 0x8100, 0x88a8 } drop",
    "udp dport 68 drop",
    // A guest must not answer a DHCP relay, exhaust the server's pool, or release the lease of another MAC address.
    ...(isDhcpClient ? ["udp sport 67 drop", `udp dport 67 ${matchDhcpClient(mac, "!=")} drop`] : []),
    `arp saddr ip ${addresses} accept`,
    `ip saddr ${addresses} accept`,
    // NAT, isolation and the rules that protect the hosts recognize guests by their subnets, so only other guests get to see these sources.
    ...(forwarded4.length === 0 ? [] : [`${toGuest} ip saddr { ${forwarded4.join(", ")} } accept`]),
    ...IPV6.pick(forwarded).flatMap((block) => [`${toGuest} ip6 saddr ${block} return`, `ip6 saddr ${block} drop`]),
  ];
  return `  chain extra_${port} {\n${rules.map((rule) => `    ${rule}\n`).join("")}  }\n`;
}

/** The chain `foreign_vrrp`, which keeps other VMs out of a group's VRRP election. The NICs of a group share its list of peers, and one rule. */
export function foreignVrrpChain(nics: readonly GuestNic[]): string {
  const closed = nics.filter(({ extra }) => extra?.isVrrpClosed === true);
  const rules = [...Map.groupBy(closed, ({ extra }) => extra!.vrrpPeers)].map(([peers, members]) => {
    const senders = peers.length === 0 ? "" : ` ip saddr != { ${peers.join(", ")} }`;
    return `    oifname { ${members.map(({ port }) => quote(port)).join(", ")} }${senders} drop\n`;
  });
  return rules.length === 0 ? "" : `  chain foreign_vrrp {\n${rules.join("")}  }\n`;
}

/** The IPv6 table, which filters traffic that the node sends, receives and routes. It exists only with a dual-stack network. Pure. */
import { isUla } from "../../model/network/ipv6.ts";
import { ipToMac } from "../../model/network/network.ts";
import type { NodeNetworks } from "../fabric.ts";
import { bridgeAddress, interfaceNames, listBridgeAddresses6 } from "../interface-names.ts";
import { restrictedGroupChains, RESTRICT_FOREIGN_DNAT } from "./host.ts";
import { DROP_UNBRIDGED, IPV6, nftSet, quote } from "./syntax.ts";

export function ip6Table({ networks: all, restricted = [], hostSubnets6 = [] }: NodeNetworks): string {
  const networks = all.filter(({ subnet6 }) => subnet6 !== undefined);
  if (networks.length === 0) return "";
  const subnets = networks.flatMap(({ subnet6 }) => subnet6 ?? []);
  const virtual = networks.flatMap(({ lan, subnet6 = "" }) => (lan === undefined ? subnet6 : []));
  const bridges = networks.map((network) => quote(interfaceNames(network).bridge));
  const owns = networks.map((network) => quote(interfaceNames(network).own));
  const bridgeMacs = networks.map((network) => ipToMac(bridgeAddress(network)));
  const resolvers = networks.flatMap((network, i) => listBridgeAddresses6(network).map((ip) => `${bridges[i]} . ${ip}`));
  return `table ip6 roost {
${nftSet("subnets", "ipv6_addr", subnets, " flags interval;")}
${nftSet("virtual", "ipv6_addr", virtual, " flags interval;")}
${nftSet("masqueraded", "ipv6_addr", subnets.filter(isUla), " flags interval;")}
${nftSet("nearby", "ipv6_addr", ["fc00::/7", ...hostSubnets6], " flags interval; auto-merge;")}
${nftSet("bridges", "ifname", bridges)}
${nftSet("owns", "ifname", owns)}
${nftSet("bridge_macs", "ether_addr", bridgeMacs)}
${nftSet("resolvers", "ifname . ipv6_addr", resolvers)}
${restrictedGroupChains(restricted, IPV6)}  chain prerouting {
    type filter hook prerouting priority -300; policy accept;
    ${DROP_UNBRIDGED}
    iifname @bridges ether daddr != @bridge_macs notrack accept
    iifname @bridges ip6 daddr @virtual fib daddr type unicast notrack
  }
  chain input {
    type filter hook input priority -10; policy accept;
    iifname @bridges jump guest_to_host
    iifname @owns jump guest_to_host
  }
  chain guest_to_host {
    icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert } accept
    ip6 daddr ff02::1:2 udp dport 547 accept
    iifname . ip6 daddr @resolvers udp dport { 53, 547 } accept
    iifname . ip6 daddr @resolvers tcp dport 53 accept
    iifname . ip6 daddr @resolvers ct status dnat accept
    ip6 daddr ff00::/8 drop
    # A reset to a link-local address could leave through any interface.
    ip6 saddr fe80::/10 icmpv6 type echo-request accept
    ip6 saddr fe80::/10 ct direction original drop
    goto guest_to_nodes
  }
  chain forward {
    type filter hook forward priority -10; policy accept;
    iifname @bridges oifname != "roost*" goto outbound
    iifname @owns oifname != "roost*" goto outbound
  }
  chain outbound {
    # A connection to a routed subnet may have come in through another node, so this one does not know it.
    ip6 saddr @subnets ip6 saddr != @masqueraded tcp flags & (syn | ack) != syn accept
    ${RESTRICT_FOREIGN_DNAT}
    ip6 daddr @restricted_nodes goto guest_to_nodes
    ip6 daddr @restricted_poolServers goto guest_to_poolServers
    ip6 daddr @restricted_powerDevices goto guest_to_powerDevices
    # A machine that roost knows by its IPv4 address may have given itself IPv6 addresses, so all local destinations are restricted.
    ip6 daddr != @nearby accept
    ct direction reply accept
    ct state related accept
    icmpv6 type { echo-request, echo-reply } accept
    meta l4proto tcp reject with tcp reset
    reject with icmpv6 type admin-prohibited
  }
  chain postrouting {
    type nat hook postrouting priority 100; policy accept;
    oifname "roost*" accept
    ip6 saddr @masqueraded ip6 daddr != @subnets meta l4proto { tcp, udp, sctp } masquerade to :1024-65535
    ip6 saddr @masqueraded ip6 daddr != @subnets masquerade
  }
}
`;
}

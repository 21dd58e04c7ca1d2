/**
 * The table that steers outbound traffic to floating IPs and NAT gateways, by readdressing the frames that VMs send to their gateway
 * (docs/design/networks.md). It does so only while the edge's heartbeat arrives, so the fallback to the node's own NAT needs no agent. Pure.
 */
import { ipToMac, tapName } from "../../model/network/network.ts";
import type { NatEdge, NodeNetworks, RestrictedHosts } from "../fabric.ts";
import { bridgeAddress, interfaceNames } from "../interface-names.ts";
import { acceptException } from "./firewall.ts";
import { IPV4, pickRestricted, quote, rule, DROP_TINY_FRAGMENTS } from "./syntax.ts";

export const STEERING_TABLE = "bridge roost_nat";

/** An edge sends a heartbeat every second. */
const HEARTBEAT_TIMEOUT_S = 5;

/** Unlike the other tables, it is flushed instead of replaced. That keeps the dynamic sets, so a reload does not interrupt the steering. */
export function steeringTable(wanted: NodeNetworks): string {
  const { networks, natEdges = [] } = wanted;
  const restricted = pickRestricted(wanted.restricted ?? [], IPV4);
  if (natEdges.length === 0 || networks.length === 0) return `add table ${STEERING_TABLE}\ndelete table ${STEERING_TABLE}\n`;
  const uplinks = networks.filter(({ lan }) => lan !== undefined).map(interfaceNames);
  const { floating = [], gateways = [] } = Object.groupBy(natEdges, ({ kind }) => (kind === "floating-ip" ? "floating" : "gateways"));
  const attached = floating.filter(({ serves }) => serves !== null);
  const ports = natEdges.map(({ ip }) => quote(tapName(ip)));
  const virtual = networks.filter(({ lan }) => lan === undefined);
  const gatewayMacs = virtual.map((network) => ipToMac(bridgeAddress(network)));
  const hosts = restricted.flatMap(({ addresses }) => addresses);
  return `add table ${STEERING_TABLE}
flush table ${STEERING_TABLE}
table ${STEERING_TABLE} {
  set live { type ether_addr; size 65535; flags dynamic, timeout; timeout ${HEARTBEAT_TIMEOUT_S}s; }
  set host_flows { type ipv4_addr . inet_service . ipv4_addr . inet_service; size 65535; flags dynamic, timeout; timeout 3m; }
  chain prerouting {
    type filter hook prerouting priority -280; policy accept;
    ${rule`iifname ${uplinks.flatMap(({ uplink, vlan }) => [quote(uplink), quote(vlan)])} accept`}
    ${rule`ether saddr . arp saddr ip ${natEdges.map(({ mac, ip }) => `${mac} . ${ip}`)} update @live { ether saddr }`}
    ${rule`iifname "rg*" ether daddr ${gatewayMacs} ip daddr != ${virtual.map(({ subnet }) => subnet)} goto steer`}
  }
  chain steer {
    # A guest's own node handles the port forwards of all nodes.
    ${forwardExceptions({ ...wanted, restricted })}
    ${rule`ether daddr set ip saddr map ${listNextHops(floating)} goto check_live`}
    ${rule`ether daddr set ip saddr map ${listNextHops(gateways)} goto check_live`}
  }
  chain check_live {
    ether daddr @live accept
    ${rule`ether daddr set ip saddr map ${virtual.map(({ subnet }, i) => `${subnet} : ${gatewayMacs[i]}`)}`}
  }
  chain forward {
    type filter hook forward priority 10; policy accept;
    # Heartbeats are for the nodes only.
    ${rule`oifname "rg*" arp saddr ip . arp daddr ip ${natEdges.map(({ ip }) => `${ip} . ${ip}`)} drop`}
    ${rule`oifname ${ports} jump to_edge`}
    ${rule`iifname ${ports} ip saddr ${hosts} meta l4proto udp update @host_flows { ip daddr . udp dport . ip saddr . udp sport }`}
    # The holder of a floating IP may not know yet that another VM has taken over its VM's address.
    ${rule`ether saddr . ip daddr ${attached.map(({ mac, serves }) => `${mac} . ${serves}`)} accept`}
    ${rule`ether type ip ether saddr ${floating.map(({ mac }) => mac)} drop`}
  }
  # The edge's node applies the restrictions, because a guest can also address the edge directly. They are stateless, like firewalls.
  chain to_edge {
    ${DROP_TINY_FRAGMENTS.join("\n    ")}
    ip frag-off & 0x1fff != 0 accept
    tcp flags & (syn | ack) != syn accept
    icmp type { echo-request, echo-reply, destination-unreachable, time-exceeded, parameter-problem } accept
    ip saddr . udp sport . ip daddr . udp dport @host_flows accept
    ${restricted.flatMap(restrictionRules).join("\n    ")}
  }
}
`;
}

function listNextHops(edges: readonly NatEdge[]): string[] {
  return edges.flatMap(({ serves, mac }) => (serves === null ? [] : [`${serves} : ${mac}`]));
}

function forwardExceptions({ networks, restricted = [] }: NodeNetworks): string {
  const ports = networks.flatMap(({ forwards = [] }) => forwards.map(({ protocol, port }) => `${protocol} . ${port}`));
  const nodes = restricted.find(({ group }) => group === "nodes")?.addresses ?? [];
  return rule`ip daddr ${nodes} meta l4proto . th dport ${ports} accept`;
}

function restrictionRules({ addresses, allow }: RestrictedHosts): string[] {
  const exceptions = allow.flatMap((one) => acceptException(one, IPV4));
  return addresses.length === 0 ? [] : [...exceptions, "drop"].map((rest) => rule`ip daddr ${addresses} ` + rest);
}

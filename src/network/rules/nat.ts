/** Outbound NAT and port forwards, in the IP table. Pure. */
import { parseIp } from "../../model/network/ipv4.ts";
import type { LocalForward, NodeNetworks } from "../fabric.ts";
import { nftSet, rule } from "./syntax.ts";
import { getProtocolNumbers } from "../../model/network/firewall-rule.ts";

export function outboundChains({ networks, natEdges = [] }: NodeNetworks): string {
  const routed = networks.filter((network) => network.routed === true).map(({ subnet }) => subnet);
  const steered = natEdges.flatMap(({ serves }) => serves ?? []);
  return `${nftSet("routed", "ipv4_addr", routed, " flags interval;")}
${nftSet(
  "nat_addresses",
  "ipv4_addr",
  natEdges.map(({ address }) => address),
)}
${nftSet(
  "nat_macs",
  "ether_addr",
  natEdges.map(({ mac }) => mac),
)}
${steered.length === 0 ? "" : waitForEdgeChain(steered)}  chain postrouting {
    type nat hook postrouting priority 100; policy accept;
    # Floating IPs refuse senders from the virtual networks.
    ip saddr @routed ip daddr != @nat_addresses accept
    # NFS and others take a source port below 1024 as proof that the host's root is calling.
    ip saddr @subnets ip daddr != @subnets meta l4proto { tcp, udp, sctp } masquerade to :1024-65535
    ip saddr @subnets ip daddr != @subnets masquerade
  }
`;
}

/** While an edge is being handed over, its connections must wait. If this node translated them, the other side would reset them. */
function waitForEdgeChain(sources: readonly string[]): string {
  return `  chain wait_for_edge {
    type filter hook prerouting priority -150; policy accept;
    ${rule`iifname @bridges ct state new,invalid tcp flags & (syn | ack) != syn ip daddr != @subnets ip saddr ${sources} drop`}
  }
`;
}

/** For connections to any address of the host, also from the host itself and from VMs. */
export function forwardChains(forwards: readonly LocalForward[]): string {
  const rules = forwards.map(({ protocol, port, ip, vmPort }) => `${protocol} dport ${port} dnat to ${ip}:${vmPort}`);
  return `${hookedChains("forwards", "nat", -100, rules)}${zoneChains(forwards)}  # The VM may run on another node. Masquerade so that its replies return through this one.
  chain forwards_postrouting {
    type nat hook postrouting priority 99; policy accept;
    ct status dnat ip daddr @subnets masquerade
  }
`;
}

/**
 * NAT applies only to the first packet of a flow, and a flow lasts for as long as its client keeps sending. With a conntrack zone for each
 * destination, the flow starts over when its forward is created, changed or deleted.
 */
function zoneChains(forwards: readonly LocalForward[]): string {
  const getZone = ({ ip, vmPort }: LocalForward): number => 1 + (((parseIp(ip) ?? 0) * 257 + vmPort) % 65_521);
  // Every packet to the host passes here, so only ICMP walks through a rule for each forward.
  const lookups = [...Map.groupBy(forwards, ({ protocol }) => protocol)].map(
    ([protocol, group]) =>
      `ct original zone set ${protocol} dport map { ${group.map((one) => `${one.port} : ${getZone(one)}`).join(", ")} }`,
  );
  const errors = forwards.map((one) => `${matchErrors(one)} ct original zone set ${getZone(one)}`);
  const rules = [...lookups, "meta l4proto != icmp return", ...errors];
  // Setting a zone would undo a `notrack`.
  return hookedChains("forward_zones", "filter", -299, ["ct state untracked accept", ...rules]);
}

/** ICMP errors about the forward's replies, which path MTU discovery needs. The offsets are those of the quoted packet's protocol and source port. */
function matchErrors({ protocol, port }: LocalForward): string {
  return `icmp type { destination-unreachable, time-exceeded } @th,136,8 ${getProtocolNumbers(protocol)![0]} @th,224,16 ${port}`;
}

/** Applies the rules to packets that may be meant for a port forward. */
function hookedChains(name: string, type: "nat" | "filter", priority: number, rules: readonly string[]): string {
  const hooks = ["prerouting", "output"].map(
    (hook) => `  chain ${name}_${hook} {
    type ${type} hook ${hook} priority ${priority}; policy accept;
    ip daddr != 127.0.0.0/8 ip daddr != @subnets fib daddr type local jump ${name}
    # A guest may not connect to other nodes, so its own node handles their port forwards.
    ip saddr @subnets ip daddr != @subnets ip daddr @restricted_nodes jump ${name}
  }
`,
  );
  return `  chain ${name} {
${rules.map((line) => `    ${line}\n`).join("")}  }
${hooks.join("")}`;
}

/**
 * Builds the ruleset of a node's networks for `nft -f`, which applies it atomically. Pure.
 * A VM interface that is not listed can send nothing, so a NIC is blocked until its rules are installed.
 */
import { VXLAN_PORT } from "../model/network/port-forward.ts";
import { ipToMac } from "../model/network/network.ts";
import type { GuestNic, LocalForward, LocalNetwork, NodeNetworks, IngressRule, RestrictedHosts } from "./fabric.ts";
import { bridgeAddress, interfaceNames, TUNNEL_INTERFACE, vxlanId } from "./interface-names.ts";

/** Linux's ephemeral range starts here by default, and others at 49152 (RFC 6335). */
const FIRST_EPHEMERAL_PORT = 32_768;

/** What WireGuard adds to a packet at most, with its padding, and the headers of a TCP segment. */
const WIREGUARD_OVERHEAD_BYTES = 80;
const TCP_IP_BYTES = 40;

/**
 * Marks packets from the node itself to its firewalled VMs, as for `roost vm ssh`. Matching the source address is not enough, because anyone
 * on a LAN can spoof it. The value is "roos" in ASCII.
 */
const HOST_MARK = "0x726f6f73";

/** Marks a guest's frame for the guard table, which runs next and clears the mark again. "root" in ASCII. */
const FILTERED_MARK = "0x726f6f74";

/**
 * The host receives packets directly on a guest's port, past all bridge rules and with any source address, if they go to the MAC addresses
 * 01:80:c2:00:00:0x or if the port is off its bridge. The kind keeps a physical NIC with a similar name from matching.
 */
const DROP_UNBRIDGED = 'iifname "rg*" meta iifkind { "tun", "veth" } drop';

export const GUARD_TABLE = "bridge roost_guard";

/** One line, for `nft --interactive`. See flush-guard.ts. */
export const GUARD_RULES = [
  `add table ${GUARD_TABLE} { flags owner; }`,
  ...[
    ["prerouting", "iifname"],
    ["postrouting", "oifname"],
  ].flatMap(([hook, port]) => [
    `add chain ${GUARD_TABLE} ${hook} { type filter hook ${hook} priority -298; }`,
    `add rule ${GUARD_TABLE} ${hook} ${port} "rg*" meta mark != ${FILTERED_MARK} drop`,
    `add rule ${GUARD_TABLE} ${hook} ${port} "rg*" meta mark set 0`,
  ]),
  "add table inet roost_guard { flags owner; }",
  "add chain inet roost_guard prerouting { type filter hook prerouting priority -298; }",
  `add rule inet roost_guard prerouting ${DROP_UNBRIDGED}`,
].join("; ");

/** Each firewalled NIC has its own set of UDP flows, so that one guest cannot fill another's. */
const UDP_FLOWS = "type inet_service . ipv4_addr . inet_service; size 4096; flags dynamic, timeout; timeout 3m;";

/** Each family of nftables has tables of its own. */
export const NFT_TABLES = ["bridge roost", "ip roost"] as const;

export function buildRuleset(wanted: NodeNetworks): string {
  // "add" makes "delete" succeed where there was no table.
  const without = NFT_TABLES.map((table) => `add table ${table}\ndelete table ${table}\n`).join("");
  return wanted.networks.length === 0 ? without : `${without}${bridgeTable(wanted)}${ipTable(wanted)}`;
}

/** Filters traffic between bridge ports. */
function bridgeTable({ networks, nics, tunnel }: NodeNetworks): string {
  const closed = nics.filter(({ allow }) => allow !== null);
  const routed = networks.filter(({ lan }) => lan === undefined);
  const lans = networks.filter(({ lan }) => lan !== undefined);
  const vxlans = routed.map((network) => quote(interfaceNames(network).vxlan));
  const gateways = routed.map(bridgeAddress);
  const uplinks = lans.map(interfaceNames).flatMap(({ uplink, vlan }) => [quote(uplink), quote(vlan)]);
  const lanGuests = nics.filter((nic) => lans.some(({ number }) => number === nic.number)).map(({ port }) => quote(port));
  return `table bridge roost {
${nftSet("vxlans", "ifname", vxlans)}
${nftSet("gateways", "ipv4_addr", gateways)}
${nftSet("gateway_macs", "ether_addr", gateways.map(ipToMac))}
${nftSet("uplinks", "ifname", uplinks)}
${nftSet("lan_guests", "ifname", lanGuests)}
${nftSet(
  "guest_macs",
  "ifname . ether_addr",
  nics.map(({ port, mac }) => `${quote(port)} . ${mac}`),
)}
${nftSet(
  "guest_ips",
  "ifname . ipv4_addr",
  nics.map(({ port, ip }) => `${quote(port)} . ${ip}`),
)}
  chain prerouting {
    type filter hook prerouting priority -300; policy accept;
    iifname "rg*" jump from_guest
    iifname @vxlans jump from_nodes
    iifname @uplinks jump lan_border
  }
  chain mark_from_guest {
    type filter hook prerouting priority -299; policy accept;
    iifname "rg*" meta mark set ${FILTERED_MARK}${closed.map(trackUdpRule).join("")}
  }
  chain mark_to_guest {
    type filter hook postrouting priority -299; policy accept;
    oifname "rg*" meta mark set ${FILTERED_MARK}
  }
  # Anti-spoofing: a VM may only send from its own addresses.
  chain from_guest {
    iifname . ether saddr != @guest_macs drop
    # No VLAN hopping, and no rogue DHCP server.
    ether type { 0x8100, 0x88a8 } drop
    udp dport 68 drop
    # The hypervisor announces a migrated VM with RARP.
    ether type 0x8035 accept
    arp saddr ip 0.0.0.0 accept
    ether type arp iifname . arp saddr ip @guest_ips accept
    ip saddr 0.0.0.0 udp dport 67 accept
    ether type ip iifname . ip saddr @guest_ips accept
    drop
  }
  # Every node has the gateway address and serves only its own VMs. Requests from remote VMs are dropped on arrival, not at the sender, because
  # the nodes learn a VM's location from its first broadcast.
  chain from_nodes {
    ether saddr @gateway_macs drop
    arp daddr ip @gateways drop
    udp dport { 67, 68 } drop
  }
  # Keep the LAN's DHCP and the VMs' DHCP apart.
  chain lan_border {
    ether type { 0x8100, 0x88a8 } drop
    udp dport { 67, 68 } drop
  }
  # On a LAN bridge the node only serves DHCP to VMs. Anything more would bypass the LAN's router.
  chain input {
    type filter hook input priority 0; policy accept;
    iifname @lan_guests ip daddr 255.255.255.255 udp dport 67 accept
    iifname @lan_guests drop
    iifname @uplinks drop
  }
  chain forward {
    type filter hook forward priority 0; policy accept;
${tunnel === undefined ? "" : routed.map(mssClampRule).join("")}    oifname @uplinks jump lan_border
    oifname @vxlans ether daddr @gateway_macs drop${closed.map(({ port }) => `\n    oifname ${quote(port)} jump to_${port}`).join("")}
  }
${closed.map(guestChain).join("")}  # Always accept replies and established traffic. Not every kernel has bridge conntrack, so the rules are stateless: only a bare SYN
  # opens a TCP connection, and UDP replies go to ephemeral ports.
  chain answers {
    meta mark ${HOST_MARK} accept
    ether type arp accept
    ip frag-off & 0x1fff != 0 accept
    tcp flags & (syn | ack) != syn accept
    udp dport ${FIRST_EPHEMERAL_PORT}-65535 accept
    icmp type { echo-reply, destination-unreachable, time-exceeded, parameter-problem } accept
  }
  chain output {
    type filter hook output priority 0; policy accept;
    oifname @uplinks drop
    oifname @vxlans ether saddr @gateway_macs drop
  }
}
`;
}

/** TCP between nodes leaves room for WireGuard, because fragments are slow. The kernel only ever lowers this size. */
function mssClampRule(network: LocalNetwork): string {
  const size = network.mtu - WIREGUARD_OVERHEAD_BYTES - TCP_IP_BYTES;
  return `    oifname ${quote(interfaceNames(network).vxlan)} tcp flags & syn == syn tcp option maxseg size set ${size}\n`;
}

/** Confines these VXLANs to the tunnel, whatever their addresses and the host's routes are. */
function tunnelChains(ids: string): string {
  const chain = (hook: string, name: string): string => `  chain tunnel_${hook} {
    type filter hook ${hook} priority -10; policy accept;
    udp dport ${VXLAN_PORT} @th,96,24 { ${ids} } ${name} != ${quote(TUNNEL_INTERFACE)} drop
  }
`;
  return chain("input", "iifname") + chain("output", "oifname");
}

/** Filters inbound traffic to a firewalled VM. */
function guestChain({ port, allow }: GuestNic): string {
  const rules = (allow ?? []).filter(({ from }) => from === null || from.length > 0).map((passage) => `    ${ruleMatch(passage)}accept\n`);
  return `  set udp_${port} { ${UDP_FLOWS} }
  chain to_${port} {
    jump answers
    udp dport . ip saddr . udp sport @udp_${port} accept
${rules.join("")}    drop
  }
`;
}

/** Remembers UDP sent from a low port, as NTP and IKE do, so that the reply passes the firewall. */
function trackUdpRule({ port }: GuestNic): string {
  return `\n    iifname ${quote(port)} udp sport < ${FIRST_EPHEMERAL_PORT} update @udp_${port} { udp sport . ip daddr . udp dport }`;
}

function ruleMatch({ protocol, ports, from }: IngressRule): string {
  const source = from === null ? "" : `ip saddr { ${from.join(", ")} } `;
  if (protocol === "any") return source;
  const range = ports === null ? "1-65535" : ports[0] === ports[1] ? String(ports[0]) : ports.join("-");
  return `${source}${protocol === "icmp" ? "ip protocol icmp" : `${protocol} dport ${range}`} `;
}

/** Filters traffic that the node sends, receives and routes. */
function ipTable({ networks, nics, underlay, tunnel, restricted = [] }: NodeNetworks): string {
  const closed = nics.filter(({ allow }) => allow !== null).map(({ ip }) => ip);
  const ids = networks.map((network) => String(vxlanId(network))).join(", ");
  const subnets = networks.filter(({ lan }) => lan === undefined).map(({ subnet }) => subnet);
  const bridges = networks.map((network) => quote(interfaceNames(network).bridge));
  const owns = networks.map((network) => quote(interfaceNames(network).own));
  const bridgeMacs = networks.map((network) => ipToMac(bridgeAddress(network)));
  const uplinks = networks.filter(({ lan }) => lan !== undefined).map((network) => quote(interfaceNames(network).uplink));
  const forwards = networks.flatMap((network) => network.forwards ?? []);
  return `table ip roost {
${nftSet("subnets", "ipv4_addr", subnets, " flags interval;")}
${nftSet("bridges", "ifname", bridges)}
${nftSet("owns", "ifname", owns)}
${nftSet("bridge_macs", "ether_addr", bridgeMacs)}
${nftSet("uplinks", "ifname", uplinks)}
${nftSet("nodes", "ipv4_addr", underlay.others)}
${nftSet("closed", "ipv4_addr", closed)}
${nftSet(
  "resolvers",
  "ifname . ipv4_addr",
  networks.map((network) => `${quote(interfaceNames(network).bridge)} . ${bridgeAddress(network)}`),
)}
${restrictionChains(restricted)}  chain output {
    type filter hook output priority 300; policy accept;
    ip daddr @closed meta mark set ${HOST_MARK}
  }
  chain prerouting {
    type filter hook prerouting priority -300; policy accept;
    ${DROP_UNBRIDGED}
    # NAT would give a VM's own VXLAN packets the address of this node, which the other nodes trust.
    iifname @bridges udp dport ${VXLAN_PORT} @th,96,24 { ${ids} } ether daddr @bridge_macs drop
    iifname @owns udp dport ${VXLAN_PORT} @th,96,24 { ${ids} } drop
    # Otherwise the node would receive the LAN's broadcasts twice when a VLAN is used.
    iifname @uplinks drop
    # With br_netfilter, which Docker loads, a routed packet passes here again as it crosses the bridge. NAT would treat it
    # as a new connection and rewrite its port.
    iifname @bridges ether daddr != @bridge_macs notrack
  }
  chain input {
    type filter hook input priority -10; policy accept;
    # The VNI is 24 bits long and starts 32 bits after the UDP header.
    udp dport ${VXLAN_PORT} @th,96,24 { ${ids} } ip saddr != @nodes drop
    iifname @bridges jump guest_to_host
    iifname @owns jump guest_to_host
  }
${tunnel === undefined ? "" : tunnelChains(ids)}  chain postrouting {
    type nat hook postrouting priority 100; policy accept;
    # NFS and others take a source port below 1024 as proof that the host's root is calling.
    ip saddr @subnets ip daddr != @subnets meta l4proto { tcp, udp, sctp } masquerade to :1024-65535
    ip saddr @subnets ip daddr != @subnets masquerade
  }
${forwards.length === 0 ? "" : forwardChains(forwards)}}
`;
}

/** Keeps guests from connecting to this host, at any of its addresses, and to the restricted hosts. */
function restrictionChains(restricted: readonly RestrictedHosts[]): string {
  const groups = (["nodes", "poolServers", "powerDevices"] as const).map((group) => ({
    addresses: [],
    allow: [],
    ...restricted.find((hosts) => hosts.group === group),
    group,
  }));
  const chains = groups.map(({ group, addresses, allow }) => {
    const exceptions = allow.filter(({ from }) => from === null || from.length > 0).map((rule) => `    ${ruleMatch(rule)}accept\n`);
    return `${nftSet(`restricted_${group}`, "ipv4_addr", addresses)}
  chain guest_to_${group} {
    ct direction reply accept
    ct state related accept
    icmp type echo-request accept
${exceptions.join("")}    meta l4proto tcp reject with tcp reset
    reject with icmp type admin-prohibited
  }
`;
  });
  return `${chains.join("")}  chain guest_to_host {
    ip daddr 255.255.255.255 udp dport 67 accept
    iifname . ip daddr @resolvers udp dport { 53, 67 } accept
    iifname . ip daddr @resolvers tcp dport 53 accept
    goto guest_to_nodes
  }
  chain forward {
    type filter hook forward priority -10; policy accept;
${groups.map(({ group }) => `    ip saddr @subnets ip daddr != @subnets ip daddr @restricted_${group} goto guest_to_${group}\n`).join("")}  }
`;
}

/** For connections to any address of the host, also from the host itself and from VMs. */
function forwardChains(forwards: readonly LocalForward[]): string {
  const rules = forwards
    .filter(({ from }) => from === null || from.length > 0)
    .map(({ protocol, port, from, ip, vmPort }) => `    ${ruleMatch({ protocol, ports: [port, port], from })}dnat to ${ip}:${vmPort}\n`);
  const hooks = ["prerouting", "output"].map(
    (hook) => `  chain forwards_${hook} {
    type nat hook ${hook} priority -100; policy accept;
    ip daddr != 127.0.0.0/8 ip daddr != @subnets fib daddr type local jump forwards
    # A guest may not connect to other nodes, so its own node handles their port forwards.
    ip saddr @subnets ip daddr != @subnets ip daddr @restricted_nodes jump forwards
  }
`,
  );
  return `  chain forwards {
${rules.join("")}  }
${hooks.join("")}  # The VM may run on another node. Masquerade so that its replies return through this one.
  chain forwards_postrouting {
    type nat hook postrouting priority 99; policy accept;
    ct status dnat ip daddr @subnets masquerade
  }
`;
}

function nftSet(name: string, type: string, elements: readonly string[], more = ""): string {
  return `  set ${name} { type ${type};${more}${elements.length === 0 ? "" : ` elements = { ${elements.join(", ")} }`} }`;
}

function quote(name: string): string {
  return `"${name}"`;
}

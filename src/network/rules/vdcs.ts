/**
 * The table that keeps vdcs apart, for both IP versions. It matches interfaces instead of source addresses, so it also confines edges and
 * routers. The routing rules are stateless, because each direction of a connection is routed by the node of its sender. Pure.
 */
import { isUla } from "../../model/network/ipv6.ts";
import { toIpv6 } from "../../model/network/network.ts";
import { type LocalNetwork, type NodeNetworks, RESOLVER_PORTS } from "../fabric.ts";
import { bridgeAddress, interfaceNames, listBridgeAddresses6 } from "../interface-names.ts";
import { IPV4, IPV6, nftSet, quote, rule } from "./syntax.ts";
import { hash32 } from "../../model/placement/hash.ts";

export const VDC_TABLE = "inet roost_vdc";

const MAX_CONNTRACK_ZONE = 65_535;
const RESOLVER_RANGE = `${RESOLVER_PORTS.first}-${RESOLVER_PORTS.first + RESOLVER_PORTS.count - 1}`;

/** A cluster without tenants has only the chain `old_connections`, which must outlast the last one. */
export function vdcTable({ networks }: NodeNetworks): string {
  const virtual = networks.filter(({ lan }) => lan === undefined);
  if (virtual.length === 0) return "";
  const chains = [zoneChains, inboundChain, conntrackChains, resolverChains, outsideDnsChain].map((build) => build(virtual)).join("");
  return `table ${VDC_TABLE} {\n${nftSet("interfaces", "ifname", virtual.flatMap(listInterfaces))}\n${chains}}\n`;
}

function listInterfaces(network: LocalNetwork): string[] {
  const { bridge, own } = interfaceNames(network);
  return [quote(bridge), quote(own)];
}

/** A packet takes one map lookup and one set lookup for each peer, however many networks there are. */
function zoneChains(networks: readonly LocalNetwork[]): string {
  const zones = Map.groupBy(networks, ({ zone }) => zone?.name ?? "");
  if (zones.size < 2) return "";
  const ids = new Map([...zones].map(([name, [first]]) => [name, `zone${first!.number}`]));
  const chains = [...zones].map(([name, members]) => {
    const reached = [name, ...(members[0]!.zone?.peers ?? [])].flatMap((zone) => ids.get(zone) ?? []);
    // The node's own addresses in these networks.
    const local = [IPV4, IPV6].flatMap(({ ip, subnet }) =>
      members.flatMap((network) => subnet(network) ?? []).map((cidr) => `${ip} daddr ${cidr}`),
    );
    return `${nftSet(ids.get(name)!, "ifname", members.flatMap(listInterfaces))}
  chain from_${ids.get(name)} {
${[...reached.map((id) => `oifname @${id}`), ...local].map((match) => `    ${match} accept\n`).join("")}    drop
  }
`;
  });
  const jumps = networks.flatMap((network) =>
    listInterfaces(network).map((name) => `${name} : goto from_${ids.get(network.zone?.name ?? "")}`),
  );
  const subnets = [IPV4, IPV6].map(({ ip, type, subnet }) =>
    nftSet(
      `subnets_${ip}`,
      type,
      networks.flatMap((network) => subnet(network) ?? []),
      " flags interval;",
    ),
  );
  return `${subnets.join("\n")}
${chains.join("")}  map zones { type ifname : verdict; elements = { ${jumps.join(", ")} } }
  chain forward {
    type filter hook forward priority -20; policy accept;
    oifname @interfaces iifname vmap @zones
  }
  chain input {
    type filter hook input priority -20; policy accept;
    ip daddr @subnets_ip iifname vmap @zones
    ip6 daddr @subnets_ip6 iifname vmap @zones
  }
`;
}

/** Otherwise any machine on a node's LAN, such as another tenant's VM or floating IP, could use the node as a router into a private network. */
function inboundChain(networks: readonly LocalNetwork[]): string {
  const closed = networks.filter((network) => network.isTenantOwned === true && network.routed !== true);
  if (closed.length === 0) return "";
  const global = closed.flatMap(({ subnet6 }) => (subnet6 === undefined || isUla(subnet6) ? [] : subnet6));
  return `${nftSet("private", "ifname", closed.flatMap(listInterfaces))}
${nftSet("global", "ipv6_addr", global, " flags interval;")}
  chain inbound {
    type filter hook forward priority -20; policy accept;
    iifname @interfaces accept
    oifname != @private accept
    ct direction reply accept
    ct state related accept
    ct status dnat accept
    ip6 daddr @global accept
    drop
  }
`;
}

/**
 * A machine outside can keep a guest's connection in the node's table for ever, and would then reach the next network that gets the same subnet. So
 * the connections from each tenant's network have a conntrack zone of their own, and their replies may enter no other network.
 */
function conntrackChains(networks: readonly LocalNetwork[]): string {
  const zones = networks
    .filter(({ isTenantOwned }) => isTenantOwned === true)
    .flatMap((network) => listInterfaces(network).map((name) => [name, 1 + (hash32(network.id) % MAX_CONNTRACK_ZONE)]));
  // It comes after the zones of port forwards, and the first zone stays. Setting one would undo a `notrack`.
  const assign = `  chain conntrack_zones {
    type filter hook prerouting priority -298; policy accept;
    ct state untracked accept
    ${rule`ct original zone set iifname map ${zones.map((pair) => pair.join(" : "))}`}
  }
`;
  return `${zones.length === 0 ? "" : assign}  chain old_connections {
    type filter hook forward priority -20; policy accept;
    ct original zone 0 accept
    ${rule`oifname . ct original zone ${zones.map((pair) => pair.join(" . "))} accept`}
    ct direction reply iifname != @interfaces oifname @interfaces drop
  }
`;
}

/** Sends each guest's DNS queries to its vdc's resolver. The second check also covers direct connections, and addresses that changed hands. */
function resolverChains(networks: readonly LocalNetwork[]): string {
  const targets = networks.flatMap((network) =>
    (network.resolvers ?? []).flatMap(({ port, clients }) => {
      const from = `iifname ${quote(interfaceNames(network).bridge)}`;
      const gateway = bridgeAddress(network);
      const [gateway6] = listBridgeAddresses6(network);
      const match = (ip: string, sources: readonly unknown[], address: string): string =>
        `${from} ${ip} saddr { ${sources.join(", ")} } ${ip} daddr ${address} meta l4proto { tcp, udp }`;
      const clients6 = clients.map((ip) => toIpv6(network, ip));
      return [
        { match: match("ip", clients, gateway), port, to: `ip to ${gateway}:${port}` },
        ...(gateway6 === undefined ? [] : [{ match: match("ip6", clients6, gateway6), port, to: `ip6 to [${gateway6}]:${port}` }]),
      ];
    }),
  );
  if (targets.length === 0) return "";
  return `  chain dns_prerouting {
    type nat hook prerouting priority -110; policy accept;
${targets.map(({ match, to }) => `    ${match} th dport 53 dnat ${to}\n`).join("")}  }
  chain dns_clients {
    ct direction reply accept
${targets.map(({ match, port }) => `    ${match} th dport ${port} accept\n`).join("")}    drop
  }
  chain dns_input {
    type filter hook input priority -20; policy accept;
    iifname @interfaces meta l4proto { tcp, udp } th dport ${RESOLVER_RANGE} goto dns_clients
  }
`;
}

/** dnsmasq answers at the gateway's address on any interface, so a machine on a node's LAN could otherwise list a tenant's names. */
function outsideDnsChain(networks: readonly LocalNetwork[]): string {
  const gateways = networks
    .filter(({ isTenantOwned, resolvers = [] }) => isTenantOwned === true || resolvers.length > 0)
    .flatMap((network) => [bridgeAddress(network), ...listBridgeAddresses6(network).slice(0, 1)]);
  if (gateways.length === 0) return "";
  const query = `meta l4proto { tcp, udp } th dport { 53, ${RESOLVER_RANGE} }`;
  return `  chain outside_dns {
    type filter hook input priority -20; policy accept;
    iifname @interfaces accept
    iif lo accept
${[IPV4, IPV6].flatMap(({ ip, pick }) => (pick(gateways).length === 0 ? [] : `    ${ip} daddr { ${pick(gateways).join(", ")} } ${query} drop\n`)).join("")}  }
`;
}

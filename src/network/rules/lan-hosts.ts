/** Keeps VMs on a LAN from connecting to the restricted hosts. Their frames are bridged, so the node's IP rules never see them. Pure. */
import { LAN_BLOCKED_UDP_PORTS } from "../../model/network/infrastructure.ts";
import type { NodeNetworks } from "../fabric.ts";
import { acceptException } from "./firewall.ts";
import { IPV4, nftSet, pickRestricted, quote } from "./syntax.ts";

/** For the bridge table. An address in several groups counts as one of the first. */
export function lanHostChains({ networks, nics, restricted = [] }: NodeNetworks): string {
  const numbers = new Set(networks.filter(({ restrictsHosts }) => restrictsHosts).map(({ number }) => number));
  const ports = nics
    .filter(({ number, isEdge, isBehindGateway }) => numbers.has(number) && !isEdge && !isBehindGateway)
    .map(({ port }) => quote(port));
  if (ports.length === 0) return "";
  const groups = pickRestricted(restricted, IPV4);
  const forwards = networks.flatMap(({ forwards: all = [] }) => all.map(({ protocol, port }) => `${protocol} dport ${port} accept`));
  const chains = groups.map(({ group, addresses, allow }) => {
    const exceptions = [...allow.flatMap((rule) => acceptException(rule, IPV4)), ...(group === "nodes" ? forwards : [])];
    return `${nftSet(`restricted_${group}`, IPV4.type, addresses)}
  chain lan_to_${group} {
    tcp flags & (syn | ack) != syn accept
${exceptions.map((rule) => `    ${rule}\n`).join("")}    meta l4proto tcp drop
    udp dport { ${LAN_BLOCKED_UDP_PORTS.join(", ")} } drop
  }
`;
  });
  return `${nftSet("restricted_guests", "ifname", ports)}
${chains.join("")}  chain lan_to_hosts {
    type filter hook forward priority -1; policy accept;
    iifname != @restricted_guests accept
${groups.map(({ group }) => `    ip daddr @restricted_${group} goto lan_to_${group}\n`).join("")}  }
`;
}

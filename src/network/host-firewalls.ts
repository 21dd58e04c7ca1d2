/**
 * Detects host firewalls that would drop traffic from nodes and VMs. Opening ports is the operator's decision, so roost only says how.
 * firewalld, ufw and iptables all store their rules in nftables, so only that is queried.
 */
import { VXLAN_PORT, WIREGUARD_PORT } from "../model/network/port-forward.ts";
import { DAEMON_PORTS } from "../model/ceph/ceph.ts";
import { iscsiPort, MONITOR_PORT } from "../base/host-port.ts";
import { RESOLVER_PORTS } from "./fabric.ts";

export interface BlockingFirewall {
  what: string;
  do: string;
}

const RESOLVERS = [RESOLVER_PORTS.first, RESOLVER_PORTS.first + RESOLVER_PORTS.count - 1];
const UDP_PORTS = [VXLAN_PORT, WIREGUARD_PORT];

/** Includes the ports of features that are not in use yet, because the warning does not return once the commands have run. */
function listTcpRanges(apiPort: number): string[] {
  return [`${apiPort}-${iscsiPort(apiPort)}`, `${MONITOR_PORT}`, `${DAEMON_PORTS.first}-${DAEMON_PORTS.last}`];
}

/** @param nft runs nft with these arguments, and returns its output */
export async function findBlockingFirewalls(nft: (...words: string[]) => Promise<string>, apiPort: number): Promise<BlockingFirewall[]> {
  const found: BlockingFirewall[] = [];
  for (const [, table = "", chains = ""] of (await nft("list", "chains")).matchAll(/^table ((?:ip|inet) \S+) \{\n(.*?)^\}/gms)) {
    const dropping = [...chains.matchAll(/chain (\S+) \{\s*type filter hook (input|forward) .*policy drop;/g)]
      .map(([, chain = "", hook = ""]) => ({ chain, hook }))
      // roost adds its own rules to this iptables chain (host-settings.ts).
      .filter(({ chain }) => table !== "ip filter" || chain !== "FORWARD");
    if (dropping.length === 0 && table !== "inet firewalld") continue;
    const rules = await nft("--terse", "list", "table", ...table.split(" "));
    // What arbitrary rules allow cannot be determined. If they mention roost's interfaces, assume that the operator has handled it.
    if (rules.replaceAll(/chain (?:FORWARD|DOCKER-USER) \{.*?^\t\}/gms, "").includes('"roost')) continue;
    const [name, commands] = openPortsHint(table, dropping, rules, listTcpRanges(apiPort));
    found.push({
      what: `${name} has no rules for roost, so it may block traffic from other nodes as well as DHCP and DNS requests from VMs`,
      do: commands,
    });
  }
  return found;
}

function openPortsHint(
  table: string,
  dropping: readonly { chain: string; hook: string }[],
  rules: string,
  tcpRanges: readonly string[],
): [name: string, commands: string] {
  if (table === "inet firewalld") {
    const ports = [...tcpRanges.map((range) => `${range}/tcp`), ...UDP_PORTS.map((port) => `${port}/udp`)]
      .map((port) => `--add-port=${port}`)
      .join(" ");
    // The libvirt package provides this zone. It forwards VM traffic and allows DHCP, DNS and SSH to the host.
    const zone = "--zone=libvirt --add-interface=roost+";
    return ["firewalld", `firewall-cmd --permanent ${ports}; firewall-cmd --permanent ${zone}; firewall-cmd --reload`];
  }
  const tcp = tcpRanges.join(",").replaceAll("-", ":");
  const udp = UDP_PORTS.join(",");
  if (rules.includes("chain ufw-user-input"))
    return [
      "ufw",
      `ufw allow ${tcp}/tcp; ufw allow ${udp}/udp; ufw allow in on roost+ to any port 53; ufw allow in on roost+ to any port 67; ufw allow in on roost+ to any port 547; ${["udp", "tcp"].map((protocol) => `ufw allow in on roost+ to any port ${RESOLVERS.join(":")} proto ${protocol}`).join("; ")}`,
    ];
  if (table === "ip filter" && dropping.some(({ chain }) => chain === "INPUT")) {
    const passes = [
      `-p tcp -m multiport --dports ${tcp}`,
      `-p udp -m multiport --dports ${udp}`,
      `-i roost+ -p udp -m multiport --dports 53,67,${RESOLVERS.join(":")}`,
    ];
    const commands = [...passes, `-i roost+ -p tcp -m multiport --dports 53,${RESOLVERS.join(":")}`].map(
      (pass) => `iptables -I INPUT ${pass} -j ACCEPT`,
    );
    return ["iptables", `${commands.join("; ")}   # and save them for the next boot`];
  }
  const input = [
    `tcp dport { ${tcpRanges.join(", ")} }`,
    `udp dport { ${udp} }`,
    `iifname "roost*" meta l4proto { tcp, udp } th dport { 53, 67, 547, ${RESOLVERS.join("-")} }`,
  ];
  const lines = dropping.flatMap(({ chain, hook }) =>
    (hook === "input" ? input : ['iifname "roost*"', 'oifname "roost*"']).map((pass) => `insert rule ${table} ${chain} ${pass} accept`),
  );
  return [`the nftables table ${table}`, `nft '${lines.join("; ")}'   # and add them to /etc/nftables.conf for the next boot`];
}

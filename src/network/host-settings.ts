/**
 * Builds idempotent shell scripts that prepare a host for virtual networks: sysctls, and exceptions in other programs' rules that would drop
 * VM traffic. Pure.
 */
import type { NodeNetworks } from "./fabric.ts";
import { interfaceNames } from "./interface-names.ts";

const SYSCTL_DIR = "/proc/sys/net";
const FORWARDING = `${SYSCTL_DIR}/ipv4/ip_forward`;

/** Rules for all of roost's bridges. A trailing + matches any suffix (iptables(8)). */
const ACCEPT_RULES = ["-i roost+ -j ACCEPT", "-o roost+ -j ACCEPT"];

/** Traffic to a LAN also crosses the host's bridge, where only the port identifies it as a VM's. */
const LAN_ACCEPT_RULES = ["in", "out"].map((way) => `-m physdev --physdev-is-bridged --physdev-${way} roost+ -j ACCEPT`);

/**
 * Docker, ufw and others drop forwarded traffic by default, even between VMs on the same bridge. Docker reserves the DOCKER-USER chain for
 * exceptions. A host without iptables has no such rules.
 */
const findChain = (program: "iptables" | "ip6tables"): string => `chain= tables=${program}
if command -v $tables > /dev/null; then
  if $tables -w -n -L DOCKER-USER > /dev/null 2>&1; then chain=DOCKER-USER
  elif $tables -w -S FORWARD 2> /dev/null | grep -q '^-P FORWARD DROP'; then chain=FORWARD
  fi
fi
`;

const NO_TRANSIT_TABLE = "ip roost_no_transit";
const ALLOW_TRANSIT = `nft 'add table ${NO_TRANSIT_TABLE}; delete table ${NO_TRANSIT_TABLE}'\n`;

/**
 * Keeps the host from routing between its own networks. Docker or libvirt may start later, find forwarding on, and rely on it. Their traffic is
 * told apart by its NAT, so the chain runs after that. Packets that the host sends itself, or that only cross a bridge, have no input interface.
 */
const NO_TRANSIT_RULES = `add table ${NO_TRANSIT_TABLE}
delete table ${NO_TRANSIT_TABLE}
table ${NO_TRANSIT_TABLE} {
  chain postrouting {
    type filter hook postrouting priority 110; policy accept;
    meta iif 0 accept
    iifname "roost*" accept
    oifname "roost*" accept
    ct status snat,dnat accept
    # A tunnel's packets keep the tunnel as their input interface.
    fib saddr type local accept
    drop
  }
}
`;

/** Loads the table only if it, or this release's rules, differ from what the note has recorded, because every reload counts as a change of the ruleset. */
function blockTransit(notePath: string): string {
  return `print_rules() {
cat << 'END'
${NO_TRANSIT_RULES}END
}
describe_table() { print_rules; nft list table ${NO_TRANSIT_TABLE} 2> /dev/null || :; }
if [ "$(describe_table)" != "$(cat ${notePath})" ]; then
  print_rules | nft -f -
  describe_table > ${notePath}
fi
`;
}

/** The script prints the chain to which it had to add rules. @param notePath exists while forwarding is on only for roost's sake */
export function hostSetupScript({ networks, allowsTransit }: Pick<NodeNetworks, "networks" | "allowsTransit">, notePath: string): string {
  const settings = networks.flatMap((network) => {
    const { bridge, own, ownPort, vxlan, hostPort, uplink } = interfaceNames(network);
    const withAddress = [bridge, own, uplink].flatMap((name) => [
      // Reply to ARP only on the interface that has the address.
      ["ipv4", name, "arp_ignore", 1],
      ["ipv4", name, "arp_announce", 2],
      // Routing is asymmetric: packets to VMs leave through the node's own interface, and replies arrive on the bridge.
      ["ipv4", name, "rp_filter", 2],
    ]);
    const withoutIpv6 = [...(network.subnet6 === undefined ? [bridge, own] : []), ownPort, vxlan, hostPort, uplink];
    return [...withAddress, ...withoutIpv6.map((name) => ["ipv6", name, "disable_ipv6", 1])];
  });
  const lines = settings.map(([family, name, key, value]) => {
    const path = `${SYSCTL_DIR}/${family}/conf/${name}/${key}`;
    return `[ ! -e ${path} ] || echo ${value} > ${path}\n`;
  });
  // Without br_netfilter, iptables sees nothing that passes a bridge. A rule about ports would load it.
  const forLans = `if [ -e ${SYSCTL_DIR}/bridge ]; then\n${LAN_ACCEPT_RULES.map(ensureRule).join("")}fi\n`;
  const allow = [...ACCEPT_RULES.map(ensureRule), ...(networks.some(({ lan }) => lan !== undefined) ? [forLans] : [])];
  const allow6 = networks.some(({ subnet6 }) => subnet6 !== undefined) ? [findChain("ip6tables"), ...ACCEPT_RULES.map(ensureRule)] : [];
  return `if [ "$(cat ${FORWARDING})" = 0 ]; then : > ${notePath}; fi
if [ -e ${notePath} ]; then
${allowsTransit === true ? ALLOW_TRANSIT : blockTransit(notePath)}[ "$(cat ${FORWARDING})" != 0 ] || echo 1 > ${FORWARDING}
fi
${lines.join("")}${findChain("iptables")}${allow.join("")}${allow6.join("")}`;
}

function ensureRule(rule: string): string {
  return `if [ -n "$chain" ] && ! $tables -w -C $chain ${rule} 2> /dev/null; then $tables -w -I $chain ${rule}; echo $chain; fi\n`;
}

/** Runs after the last network is removed. Forwarding stays on if the host has other bridges by now, and so does the table that confines it. */
export function hostRollbackScript(notePath: string): string {
  const forbid = [...ACCEPT_RULES, ...LAN_ACCEPT_RULES].map(
    (rule) => `[ -z "$chain" ] || $tables -w -D $chain ${rule} 2> /dev/null || :\n`,
  );
  return `${[findChain("iptables"), ...forbid, findChain("ip6tables"), ...forbid].join("")}if [ -e ${notePath} ]; then
  ! ls -d /sys/class/net/*/bridge > /dev/null 2>&1 || exit 0
  echo 0 > ${FORWARDING}
  ${ALLOW_TRANSIT}  rm ${notePath}
fi
`;
}

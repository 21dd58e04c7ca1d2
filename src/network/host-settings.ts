/**
 * Builds idempotent shell scripts that prepare a host for virtual networks: sysctls, and exceptions in other programs' rules that would drop
 * VM traffic. Pure.
 */
import type { LocalNetwork } from "./fabric.ts";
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
const FIND_CHAIN = `chain=
if command -v iptables > /dev/null; then
  if iptables -w -n -L DOCKER-USER > /dev/null 2>&1; then chain=DOCKER-USER
  elif iptables -w -S FORWARD 2> /dev/null | grep -q '^-P FORWARD DROP'; then chain=FORWARD
  fi
fi
`;

/** The script prints the chain to which it had to add rules. @param notePath records the host's previous setting */
export function hostSetupScript(networks: readonly LocalNetwork[], notePath: string): string {
  const settings = networks.flatMap((network) => {
    const { bridge, own, ownPort, vxlan, hostPort, uplink } = interfaceNames(network);
    const withAddress = [bridge, own, uplink].flatMap((name) => [
      // Reply to ARP only on the interface that has the address.
      ["ipv4", name, "arp_ignore", 1],
      ["ipv4", name, "arp_announce", 2],
      // Routing is asymmetric: packets to VMs leave through the node's own interface, and replies arrive on the bridge.
      ["ipv4", name, "rp_filter", 2],
    ]);
    return [...withAddress, ...[bridge, own, ownPort, vxlan, hostPort, uplink].map((name) => ["ipv6", name, "disable_ipv6", 1])];
  });
  const lines = settings.map(([family, name, key, value]) => {
    const path = `${SYSCTL_DIR}/${family}/conf/${name}/${key}`;
    return `[ ! -e ${path} ] || echo ${value} > ${path}\n`;
  });
  // Without br_netfilter, iptables sees nothing that passes a bridge. A rule about ports would load it.
  const forLans = `if [ -e ${SYSCTL_DIR}/bridge ]; then\n${LAN_ACCEPT_RULES.map(ensureRule).join("")}fi\n`;
  const allow = [...ACCEPT_RULES.map(ensureRule), ...(networks.some(({ lan }) => lan !== undefined) ? [forLans] : [])];
  return `if [ "$(cat ${FORWARDING})" = 0 ]; then mkdir -p "$(dirname ${notePath})"; : > ${notePath}; echo 1 > ${FORWARDING}; fi
${lines.join("")}${FIND_CHAIN}${allow.join("")}`;
}

function ensureRule(rule: string): string {
  return `if [ -n "$chain" ] && ! iptables -w -C $chain ${rule} 2> /dev/null; then iptables -w -I $chain ${rule}; echo $chain; fi\n`;
}

/** Runs after the last network is removed. Forwarding stays on if the host has other bridges by now. */
export function hostRollbackScript(notePath: string): string {
  const forbid = [...ACCEPT_RULES, ...LAN_ACCEPT_RULES].map(
    (rule) => `[ -z "$chain" ] || iptables -w -D $chain ${rule} 2> /dev/null || :\n`,
  );
  return `${FIND_CHAIN}${forbid.join("")}if [ -e ${notePath} ]; then
  rm ${notePath}
  ls -d /sys/class/net/*/bridge > /dev/null 2>&1 || echo 0 > ${FORWARDING}
fi
`;
}

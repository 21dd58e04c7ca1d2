/**
 * What a host has to let through for virtual networks, as shell scripts: the kernel's settings, and the rules of other programs that would drop
 * packets of VMs. Each may run again at any time. Pure.
 */
import type { LocalNetwork } from "./fabric.ts";
import { interfaceNames } from "./interface-names.ts";

const SYSCTL_DIR = "/proc/sys/net";
const FORWARDING = `${SYSCTL_DIR}/ipv4/ip_forward`;

/** Rules for all bridges of roost: a name that ends in + is a beginning (iptables(8)). */
const ACCEPT_RULES = ["-i roost+ -j ACCEPT", "-o roost+ -j ACCEPT"];

/** On its way to a LAN a packet also passes the host's bridge, where only the port tells that it is a VM's. */
const LAN_ACCEPT_RULES = ["in", "out"].map((way) => `-m physdev --physdev-is-bridged --physdev-${way} roost+ -j ACCEPT`);

/**
 * Programs such as Docker and ufw drop what passes a host unless their own tables say otherwise, also between VMs on one bridge. Docker leaves
 * the chain DOCKER-USER to others. A host without iptables has no such rules.
 */
const FIND_CHAIN = `chain=
if command -v iptables > /dev/null; then
  if iptables -w -n -L DOCKER-USER > /dev/null 2>&1; then chain=DOCKER-USER
  elif iptables -w -S FORWARD 2> /dev/null | grep -q '^-P FORWARD DROP'; then chain=FORWARD
  fi
fi
`;

/** @param notePath where is noted what the host had before. Prints the chain in which something had to be allowed. */
export function hostSetupScript(networks: readonly LocalNetwork[], notePath: string): string {
  const settings = networks.flatMap((network) => {
    const { bridge, own, ownPort, vxlan, hostPort, uplink } = interfaceNames(network);
    const withAddress = [bridge, own, uplink].flatMap((name) => [
      // Each address is answered by the interface that has it.
      ["ipv4", name, "arp_ignore", 1],
      ["ipv4", name, "arp_announce", 2],
      // VMs are reached by the node's own interface, and answer to the bridge.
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

/** After the last network has gone. A host that has other bridges by now needs its forwarding for them. */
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

/** The rules inside the namespace of a floating IP or a NAT gateway. `eth0` is on the LAN, and `eth1` in the virtual network. Pure. */
import { parseIp } from "../../model/network/ipv4.ts";
import type { NatEdge } from "../fabric.ts";
import { METADATA_SERVICES } from "./host.ts";

const TABLE = "ip roost_edge";

/** @param subnets of all virtual networks. The nodes route between those, so they must never be reached or impersonated through the LAN. */
export function buildNatRules({ kind, address, serves }: NatEdge, subnets: readonly string[]): string {
  const chains =
    serves === null
      ? "  chain prerouting { type filter hook prerouting priority -300; policy drop; }"
      : `  set subnets { type ipv4_addr; flags interval; elements = { ${subnets.join(", ")} } }
  chain prerouting {
    type filter hook prerouting priority -300; policy drop;
    iifname "eth0" ip daddr ${address} ip saddr != @subnets accept
    ip daddr ${METADATA_SERVICES} drop
    iifname "eth1" ip saddr ${serves} ip daddr != @subnets accept
  }
  # A reset from the edge itself would end a connection that it has yet to learn about.
  chain input {
    type filter hook input priority 0; policy drop;
    icmp type echo-request accept
  }
${kind === "floating-ip" ? oneToOneChains(address, serves) : gatewayChains(address)}`;
  return `add table ${TABLE}\ndelete table ${TABLE}\ntable ${TABLE} {\n${chains}\n}\n`;
}

/**
 * Connection tracking translates ICMP errors and fragments, which plain header rewriting cannot. It still holds nothing that a new holder would
 * miss: ports never change, so a packet in either direction recreates the same mapping.
 */
function oneToOneChains(address: string, vmIp: string): string {
  return `  # Connections to the VM that had the floating IP before must not keep their mappings.
  chain zone {
    type filter hook prerouting priority -299;
    ct zone set ${(parseIp(vmIp) ?? 0) % 2 ** 16}
  }
  chain inbound {
    type nat hook prerouting priority -100;
    ip daddr ${address} dnat to ${vmIp}
  }
  chain outbound {
    type nat hook postrouting priority 100;
    ip saddr ${vmIp} snat to ${address}
  }
  # Some packets cannot start a tracked connection, such as a FIN that is the first to arrive after a handover.
  chain untracked_inbound {
    type filter hook prerouting priority -90;
    ct state invalid ip daddr ${address} ip daddr set ${vmIp}
  }
  chain untracked_outbound {
    type filter hook postrouting priority 110;
    ct state invalid ip saddr ${vmIp} ip saddr set ${address}
  }`;
}

/** Source ports are kept where possible, so a new holder usually recreates a connection's mapping from the VM's next packet. */
function gatewayChains(address: string): string {
  return `  chain forward {
    type filter hook forward priority 0;
    ct state invalid drop
  }
  chain outbound {
    type nat hook postrouting priority 100;
    # NFS and others take a source port below 1024 as proof that root is calling.
    iifname "eth1" meta l4proto { tcp, udp, sctp } snat to ${address}:1024-65535
    iifname "eth1" snat to ${address}
  }`;
}

/** The rules that enforce firewalls. Pure. */
import type { GuestNic, IngressRule } from "../fabric.ts";
import { quote } from "./syntax.ts";

/** Linux's ephemeral range starts here by default, and others at 49152 (RFC 6335). */
export const FIRST_EPHEMERAL_PORT = 32_768;

/** Each firewalled NIC has its own set of UDP flows, so that one guest cannot fill another's. */
const UDP_FLOWS = "type inet_service . ipv4_addr . inet_service; size 4096; flags dynamic, timeout; timeout 3m;";

/** Filters inbound traffic to a firewalled VM. */
export function guestChain({ port, allow }: GuestNic): string {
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
export function trackUdpRule({ port }: GuestNic): string {
  return `\n    iifname ${quote(port)} udp sport < ${FIRST_EPHEMERAL_PORT} update @udp_${port} { udp sport . ip daddr . udp dport }`;
}

export function ruleMatch({ protocol, ports, from }: IngressRule): string {
  const source = from === null ? "" : `ip saddr { ${from.join(", ")} } `;
  if (protocol === "any") return source;
  const range = ports === null ? "1-65535" : ports[0] === ports[1] ? String(ports[0]) : ports.join("-");
  return `${source}${protocol === "icmp" ? "ip protocol icmp" : `${protocol} dport ${range}`} `;
}

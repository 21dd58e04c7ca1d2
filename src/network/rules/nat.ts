/** Outbound NAT and port forwards, in the IP table. Pure. */
import type { LocalForward } from "../fabric.ts";
import { ruleMatch } from "./firewall.ts";

export function outboundNatChain(): string {
  return `  chain postrouting {
    type nat hook postrouting priority 100; policy accept;
    # NFS and others take a source port below 1024 as proof that the host's root is calling.
    ip saddr @subnets ip daddr != @subnets meta l4proto { tcp, udp, sctp } masquerade to :1024-65535
    ip saddr @subnets ip daddr != @subnets masquerade
  }
`;
}

/** For connections to any address of the host, also from the host itself and from VMs. */
export function forwardChains(forwards: readonly LocalForward[]): string {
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

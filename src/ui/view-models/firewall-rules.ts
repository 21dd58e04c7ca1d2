/** Converts between a firewall rule (`tcp/22@10.0.0.0/8`) and the columns in which the web UI shows it. */
import { splitRules } from "../../model/network/firewall-rule.ts";

export interface RuleRow {
  protocol: string;
  ports: string;
  source: string;
}

export const PROTOCOLS: Readonly<Record<string, string>> = { tcp: "TCP", udp: "UDP", icmp: "ICMP", any: "Any" };

export function hasPorts(protocol: string): boolean {
  return protocol === "tcp" || protocol === "udp";
}

export function toRuleRow(rule: string): RuleRow {
  const [, protocol = "", ports = "", source = ""] = /^([^/@]*)(?:\/([^@]*))?(?:@(.*))?$/.exec(rule) ?? [];
  return { protocol, ports, source };
}

/** A row with several ports or sources (`80, 443`) becomes one rule for each. */
export function fromRuleRow({ protocol, ports, source }: RuleRow): string[] {
  const withPrefix = (prefix: string, text: string): string[] => {
    const items = splitRules(text);
    return items.length === 0 ? [""] : items.map((item) => prefix + item);
  };
  // iptables and Proxmox VE write ranges with a colon.
  const ranges = withPrefix("/", hasPorts(protocol) ? ports.replaceAll(/\s*[-:]\s*/g, "-") : "");
  return ranges.flatMap((range) => withPrefix("@", source).map((from) => protocol + range + from));
}

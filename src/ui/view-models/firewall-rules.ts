/** Converts between a firewall rule (`tcp/22@10.0.0.0/8`) and the columns in which the web UI shows it. */
import { hasPorts, IP_PROTOCOLS, splitRules } from "../../model/network/firewall-rule.ts";

export interface RuleRow {
  protocol: string;
  ports: string;
  source: string;
}

/** For a protocol without a name. Its number takes the place of the ports. */
export const BY_NUMBER = "number";

export const PROTOCOLS: Readonly<Record<string, string>> = {
  ...Object.fromEntries([...IP_PROTOCOLS.keys()].map((name) => [name, name.toUpperCase()])),
  [BY_NUMBER]: "Number",
  any: "Any",
};

export function toRuleRow(rule: string): RuleRow {
  const [, protocol = "", ports = "", source = ""] = /^([^/@]*)(?:\/([^@]*))?(?:@(.*))?$/.exec(rule) ?? [];
  return /^\d+$/.test(protocol) ? { protocol: BY_NUMBER, ports: protocol, source } : { protocol, ports, source };
}

/** A row with several ports or sources (`80, 443`) becomes one rule for each. */
export function fromRuleRow({ protocol, ports, source }: RuleRow): string[] {
  const withPrefix = (prefix: string, text: string): string[] => {
    const items = splitRules(text);
    return items.length === 0 ? [""] : items.map((item) => prefix + item);
  };
  // iptables and Proxmox VE write ranges with a colon.
  const ranges = withPrefix("/", hasPorts(protocol) ? ports.replaceAll(/\s*[-:]\s*/g, "-") : "");
  const services = protocol === BY_NUMBER && ports.trim() !== "" ? splitRules(ports) : ranges.map((range) => protocol + range);
  return services.flatMap((service) => withPrefix("@", source).map((from) => service + from));
}

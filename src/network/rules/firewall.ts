/** Matches for a rule's protocol and ports. Pure. */
import { type FirewallRule, getProtocolNumbers } from "../../model/network/firewall-rule.ts";
import type { IngressRule } from "../fabric.ts";
import type { IpFamily } from "./syntax.ts";

/**
 * Returns one match for each protocol number. A list in braces would be a set of its own, and each set slows down every later reload.
 * @param port null: ignore the ports
 */
export function matchService({ protocol, ports }: Pick<FirewallRule, "protocol" | "ports">, port: "dport" | "sport" | null): string[] {
  const range = ports === null || port === null ? "" : `th ${port} ${[...new Set(ports)].join("-")} `;
  return getProtocolNumbers(protocol)?.map((number) => `meta l4proto ${number} ${range}`) ?? [""];
}

/** The rules for one of the hosts' exceptions, as `pickRestricted` returns them. */
export function acceptException({ from, ...service }: IngressRule, { ip }: IpFamily): string[] {
  const source = from === null ? "" : `${ip} saddr { ${from.join(", ")} } `;
  return matchService(service, "dport").map((match) => `${source}${match}accept`);
}

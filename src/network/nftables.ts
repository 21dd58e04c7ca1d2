/**
 * Builds the ruleset of a node's networks for `nft -f`, which applies it atomically. Pure.
 * A VM interface that is not listed can send nothing, so a NIC is blocked until its rules are installed.
 */
import type { NodeNetworks } from "./fabric.ts";
import { bridgeTable } from "./rules/bridge.ts";
import { dhcpSnoopingTable } from "./rules/dhcp-snooping.ts";
import { ipTable } from "./rules/host.ts";
import { ip6Table } from "./rules/ipv6.ts";
import { steeringTable } from "./rules/steering.ts";
import { DROP_UNBRIDGED, FILTERED_MARK } from "./rules/syntax.ts";
import { VDC_TABLE, vdcTable } from "./rules/vdcs.ts";
import { connectionLimitTable } from "./rules/connection-limit.ts";

export const GUARD_TABLE = "bridge roost_guard";

/** One line, for `nft --interactive`. See flush-guard.ts. */
export const GUARD_RULES = [
  `add table ${GUARD_TABLE} { flags owner; }`,
  ...[
    ["prerouting", "iifname"],
    ["postrouting", "oifname"],
  ].flatMap(([hook, port]) => [
    `add chain ${GUARD_TABLE} ${hook} { type filter hook ${hook} priority -298; }`,
    `add rule ${GUARD_TABLE} ${hook} meta mark ${FILTERED_MARK} meta mark set 0 accept`,
    `add rule ${GUARD_TABLE} ${hook} ${port} "rg*" drop`,
  ]),
  "add table inet roost_guard { flags owner; }",
  "add chain inet roost_guard prerouting { type filter hook prerouting priority -298; }",
  `add rule inet roost_guard prerouting ${DROP_UNBRIDGED}`,
].join("; ");

/** Prints `table FAMILY NAME {` for each table. With `list tables`, nftables 1.0 first reads every rule, which can take a second. */
export const LIST_TABLES = ["nft", "list", "chains"] as const;

/** Each family of nftables has tables of its own. */
const NFT_TABLES = ["bridge roost", "ip roost", "ip6 roost", VDC_TABLE] as const;

/** The tables, as `FAMILY NAME`, to which a ruleset adds chains. */
export function listDeclaredTables(rules: string): string[] {
  return [...rules.matchAll(/^(?:table|add chain) (\S+ \S+)/gm)].map(([, table = ""]) => table);
}

export function buildRuleset(wanted: NodeNetworks): string {
  // "add" makes "delete" succeed where there was no table.
  const without =
    NFT_TABLES.map((table) => `add table ${table}\ndelete table ${table}\n`).join("") +
    dhcpSnoopingTable(wanted.nics) +
    steeringTable(wanted) +
    connectionLimitTable(wanted);
  return wanted.networks.length === 0
    ? without
    : `${without}${bridgeTable(wanted)}${ipTable(wanted)}${ip6Table(wanted)}${vdcTable(wanted)}`;
}

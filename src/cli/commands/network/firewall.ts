/** roost firewall test, roost network paths, and the hit counters in roost firewall show. The standard verbs come from src/cli/resource.ts. */
import type { ConnectionCheck__Output, PathHop__Output, RuleHits__Output } from "../../../gen/roost/v1/firewall.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { type Io, printWarnings } from "../../io.ts";
import { type Column, formatColumns } from "../../output/format.ts";
import { spellKind } from "../../../base/text/words.ts";
import { describePath, summarizePaths } from "../../../model/network/format-paths.ts";

const CHECK_COLUMNS: Column<ConnectionCheck__Output>[] = [
  { header: "CHECK", cell: ({ stage }) => stage },
  { header: "RESULT", cell: ({ allowed }) => (allowed ? "allowed" : "denied") },
  { header: "REASON", cell: ({ reason }) => reason },
];

const HIT_COLUMNS: Column<RuleHits__Output>[] = [
  { header: "DIRECTION", cell: ({ direction }) => direction },
  { header: "ACTION", cell: ({ action }) => action },
  { header: "RULE", cell: ({ rule }) => rule },
  { header: "HITS", cell: ({ hits }) => String(hits), right: true },
];

export function addFirewallVerbs(group: RoostCommand, io: Io): void {
  group
    .command("test <source> <destination> <traffic>")
    .summary("Show which rule decides on a connection")
    .description(
      "Show whether a connection between two VMs or IP addresses is allowed, and which rule decides. No packets are sent. Exits with 1 if it is denied, or if a node of these VMs does not have the latest rules.",
    )
    .option("--ipv6", "Use the IPv6 addresses of VMs")
    .addHelpText("after", "\nExamples:\n  roost firewall test web1 db1 tcp/5432\n  roost firewall test 203.0.113.7 web1 icmp")
    .sessionAction(async (session, source: string, destination: string, traffic: string, { ipv6 = false }: { ipv6?: boolean }) => {
      const request = { source, destination, traffic, ipv6, consistency: session.consistency };
      const result = await session.call("FirewallService", "ExplainConnection", request);
      const { allowed, sourceAddress, destinationAddress, checks } = result;
      if (session.isStructured) await session.print(session.json("ExplainConnectionResponse")(result));
      else {
        io.out(`${traffic} from ${sourceAddress} to ${destinationAddress} is ${allowed ? "allowed" : "denied"}.\n`);
        if (checks.length > 0) io.out(`\n${formatColumns(checks, CHECK_COLUMNS)}`);
      }
      printWarnings(io, result.warnings);
      if (!allowed || result.warnings.length > 0) throw new Exit(EXIT.failed);
    });
}

const HOP_COLUMNS: Column<PathHop__Output>[] = [
  { header: "HOP", cell: ({ kind, name }) => `${spellKind(kind)} ${name}` },
  { header: "STATE", cell: ({ state }) => state },
  { header: "REASON", cell: ({ reason, fix }) => (fix?.action === "allow" ? `${reason} Allow ${fix.rule} there.` : reason) },
];

export function addPathsCommand(group: RoostCommand): void {
  group
    .command("paths [vm]")
    .summary("Show the paths from outside to VMs")
    .description(
      "Show each path from outside the cluster to a VM, and the hop that blocks it. No packets are sent. Exits with 1 if one is blocked.",
    )
    .option("--traffic <traffic>", "Check this port or protocol, such as 443, udp/53 or icmp")
    .option("--source <address>", "Check for the client with this IPv4 address")
    .addHelpText("after", "\nExample:\n  roost network paths web1 --traffic 443")
    .sessionAction(async (session, vm: string | undefined, { traffic = "", source = "" }: { traffic?: string; source?: string }) => {
      const result = await session.call("FirewallService", "ListInboundPaths", {
        vm: vm ?? "",
        traffic,
        source,
        consistency: session.consistency,
      });
      const tables = result.paths.map((path) => `\n${describePath(path)}\n${formatColumns(path.hops, HOP_COLUMNS)}`);
      if (result.total > tables.length)
        tables.push(
          `\nShowing ${tables.length} of ${result.truncated ? "more than " : ""}${result.total} paths. Name a VM to see its own.\n`,
        );
      await session.printResult("ListInboundPathsResponse", result, `${summarizePaths(result, vm ?? "")}\n${tables.join("")}`);
      if (result.paths[0]?.state === "blocked") throw new Exit(EXIT.failed);
    });
}

export async function describeHits({ call }: Session, name: string): Promise<string> {
  const { rules, unreachableNodes } = await call("FirewallService", "GetFirewallHits", { name });
  const missing = unreachableNodes.map(({ node, reason }) => `Hits on ${node} are not included: ${reason}\n`);
  return rules.length === 0 ? "" : `\n${formatColumns(rules, HIT_COLUMNS)}${missing.join("")}`;
}

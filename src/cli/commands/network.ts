/** roost network … and roost lease …: virtual networks, and who has which address in them. */
import type { Command } from "commander";
import { invalid } from "../../base/errors.ts";
import { allPages } from "../../base/pages.ts";
import type { Lease__Output, Network__Output } from "../../gen/roost/v1/network.ts";
import { bootScript } from "../boot-script.ts";
import { confirm, YES } from "../confirm.ts";
import type { Io } from "../io.ts";
import { timeText } from "../moment.ts";
import { printList, printValue } from "../output.ts";
import type { Column } from "../output.ts";
import { networkRow } from "../rows.ts";
import { eachOf, findAll, showEach, withSession } from "../session.ts";
import type { Session } from "../session.ts";
import { facts, table } from "../table.ts";
import { wholeNumber } from "../../base/whole-number.ts";
import { addForwardCommands } from "./network-forward.ts";

const COLUMNS: Column<Network__Output>[] = [
  { header: "NAME", cell: (row) => row.name },
  { header: "SUBNET", cell: (row) => row.subnet },
  { header: "ADDRESSES", cell: addressesText },
  { header: "LEASED", cell: (row) => `${row.leased} of ${row.size}`, right: true },
  { header: "GATEWAY", cell: (row) => row.gateway },
  { header: "LAN", cell: lanText },
  { header: "MTU", cell: (row) => String(row.mtu), right: true, wide: true },
  { header: "BRIDGE", cell: (row) => row.bridge, wide: true },
  { header: "ID", cell: (row) => row.id, wide: true },
  { header: "NOTE", cell: noteOf },
];

const LEASE_COLUMNS: Column<Lease__Output>[] = [
  { header: "ADDRESS", cell: (row) => row.ip },
  { header: "MAC", cell: (row) => row.mac },
  { header: "NETWORK", cell: (row) => row.network },
  { header: "VM", cell: (row) => row.vm },
];

function addressesText({ first, last, fixed }: Network__Output): string {
  return fixed.length === 0 ? `${first} to ${last}` : `${fixed.length} fixed`;
}

function lanText({ hostBridge, vlan }: Network__Output): string {
  return vlan === 0 ? hostBridge : `${hostBridge}, VLAN ${vlan}`;
}

function dnsText({ hostBridge, gateway, dns }: Network__Output): string {
  if (dns.length === 0) return gateway;
  return `${hostBridge === "" ? `${gateway}, which asks ` : ""}${dns.join(", ")}`;
}

function noteOf({ nodes }: Network__Output): string {
  const bad = nodes.filter(({ problem }) => problem !== "");
  return bad.length === 0 ? "" : `${bad.length} of ${nodes.length} nodes: ${bad[0]?.problem ?? ""}`;
}

const OUTGOING = "VMs only reach out; for more, the node needs root, a host of its own and an address other than loopback";

function networkText(network: Network__Output): string {
  const nodes = network.nodes.map(({ node, mode, address, problem }) => [
    node,
    mode,
    address,
    problem === "" && mode === "outgoing" ? OUTGOING : problem,
  ]);
  return [
    facts([
      ["Network", network.name],
      ["ID", network.id],
      ["Subnet", network.subnet],
      ["Addresses", `${addressesText(network)}, ${network.leased} of ${network.size} leased (roost lease list)`],
      ["Fixed", network.fixed.map(({ ip, mac }) => (mac === "" ? ip : `${ip}=${mac}`)).join(", ")],
      ["LAN", lanText(network)],
      ["Gateway", network.gateway || "none"],
      ["DNS", dnsText(network) || "none"],
      ["Names", network.domain && `VM.${network.domain}`],
      ["MTU", String(network.mtu)],
      ["Bridge", network.bridge],
      ["Created", timeText(network.createdAtMs)],
    ]),
    table(["NODE", "MODE", "ADDRESS", "NOTE"], nodes),
  ].join("");
}

async function getNetwork({ client, consistency, limits }: Session, text: string): Promise<Network__Output> {
  const { network } = await client.call("NetworkService", "GetNetwork", { network: text, consistency }, limits);
  if (network === null) throw new Error("the answer has no network");
  return network;
}

export async function listNetworks({ client, consistency, limits }: Session): Promise<Network__Output[]> {
  return (await client.call("NetworkService", "ListNetworks", { consistency }, limits)).networks;
}

/** Ethernet's largest frames. */
const MTU_MAX = 9_000;
/** The largest subnet is a /8. */
const SIZE_MAX = 2 ** 24;

interface CreateOptions {
  base?: string;
  size: string;
  prefix?: string;
  mtu?: string;
  fixed?: string[];
  bridge?: string;
  vlan?: string;
  gateway?: string;
  dns?: string[];
}

type SetOptions = Partial<Pick<CreateOptions, "size" | "fixed" | "dns">>;

function fixedIn({ fixed = [] }: SetOptions): { ip: string; mac: string }[] {
  return fixed.map((word) => word.split("=")).map(([ip = "", ...mac]) => ({ ip, mac: mac.join("=") }));
}

async function setNetwork({ io, client, limits, format }: Session, name: string, options: SetOptions): Promise<void> {
  const { size, fixed, dns = [] } = options;
  if (size === undefined && fixed === undefined && dns.length === 0) throw invalid("options", "expected --size, --fixed or --dns");
  const clearDns = dns.join() === "default";
  const request = {
    network: name,
    size: size === undefined ? 0 : wholeNumber("--size", size, 1, SIZE_MAX),
    fixed: fixedIn(options),
    dns: clearDns ? [] : dns,
    clearDns,
    requestId: io.newId(),
  };
  const { network } = await client.call("NetworkService", "UpdateNetwork", request, limits);
  if (network === null) throw new Error("the answer has no network");
  if (format === "json" || format === "yaml") return printValue(io, format, networkRow(network));
  io.out(`${network.name}: changed, ${addressesText(network)} in ${network.subnet}, DNS ${dnsText(network) || "none"}\n`);
  if (dns.length > 0 && network.hostBridge !== "" && network.leased > 0)
    io.err("warning: its VMs keep their DNS servers until they boot again; those with cloud-init also need roost vm set VM --rerun\n");
}

export function addNetworkCommands(program: Command, io: Io): void {
  const network = program.command("network").description("virtual networks, the same on every node (docs/networks.md)");

  network
    .command("list")
    .alias("ls")
    .description("networks, and how many of their addresses are leased")
    .action((_options: object, command: Command) =>
      withSession(io, command, async (session) => printList(io, session.format, await listNetworks(session), COLUMNS, networkRow)),
    );

  network
    .command("show <network...>")
    .description("all about networks, and whether each node has made them")
    .action((names: string[], _options: object, command: Command) =>
      withSession(io, command, (session) =>
        showEach(session, names, { find: (name) => getNetwork(session, name), json: networkRow, text: networkText }),
      ),
    );

  network
    .command("create <name>")
    .description("make a network; --base 10.20.0.0 --size 250 gives VMs 10.20.0.1 to 10.20.0.250")
    .option(
      "--base <address>",
      "base address, with or without /PREFIX; VMs get the addresses after it; default: 64000 addresses that no other network has",
    )
    .option("--size <number>", "how many addresses VMs can have", "250")
    .option("--fixed <address...>", "in place of --base: the only addresses that VMs get, each as IP or IP=MAC")
    .option("--bridge <name>", "put the VMs on the LAN of this bridge, which you made on the nodes; needs --prefix")
    .option("--vlan <id>", "the VLAN on that bridge")
    .option("--gateway <address>", "with --bridge: the LAN's router; without: the address at which the nodes route")
    .option("--dns <address...>", "DNS servers; default: the gateway")
    .option("--prefix <bits>", "length of the subnet's prefix; default: enough for the addresses and 254 nodes")
    .option("--mtu <bytes>", "largest packet of the VMs; default: the same as in the network `default`, on a LAN 1500")
    .action((name: string, options: CreateOptions, command: Command) =>
      withSession(io, command, async (session) => {
        const [base = "", prefix = options.prefix] = (options.base ?? "").split("/");
        const request = {
          name,
          base,
          size: wholeNumber("--size", options.size, 1, SIZE_MAX),
          prefix: prefix === undefined ? 0 : wholeNumber("--prefix", prefix, 8, 30),
          mtu: options.mtu === undefined ? 0 : wholeNumber("--mtu", options.mtu, 576, MTU_MAX),
          fixed: fixedIn(options),
          hostBridge: options.bridge ?? "",
          vlan: options.vlan === undefined ? 0 : wholeNumber("--vlan", options.vlan, 1, 4_094),
          gateway: options.gateway ?? "",
          dns: options.dns ?? [],
          requestId: io.newId(),
        };
        const { network: made } = await session.client.call("NetworkService", "CreateNetwork", request, session.limits);
        if (made === null) throw new Error("the answer has no network");
        if (session.format === "json" || session.format === "yaml") return printValue(io, session.format, networkRow(made));
        io.out(`${made.name}: created, ${addressesText(made)} in ${made.subnet}\n`);
        if (noteOf(made) !== "") io.err(`warning: ${noteOf(made)} (roost network show ${made.name})\n`);
        if (made.gateway === "") io.err(`warning: without --gateway its VMs reach ${made.subnet} only\n`);
      }),
    );

  network
    .command("set <network>")
    .description("give a network more or fewer addresses, or other DNS servers; its VMs keep their addresses")
    .option("--size <number>", "how many addresses VMs can have, within its subnet")
    .option("--fixed <address...>", "for a network with a list of addresses: the whole new list, each as IP or IP=MAC")
    .option("--dns <address...>", "DNS servers, or the word default")
    .action((name: string, options: SetOptions, command: Command) =>
      withSession(io, command, (session) => setNetwork(session, name, options)),
    );

  network
    .command("delete <network...>")
    .alias("rm")
    .description("delete networks on all nodes; refused while a VM has an address in them")
    .option(...YES)
    .action((names: string[], { yes = false }: { yes?: boolean }, command: Command) =>
      withSession(io, command, async (session) => {
        const found = await findAll(io, names, { what: "network", find: (name) => getNetwork(session, name), destroys: true });
        await confirm(
          io,
          found.map((one) => `${one.name}: ${one.subnet} goes off all nodes`),
          "Delete?",
          yes,
        );
        await eachOf(io, found, async ({ id, name }) => {
          await session.client.call("NetworkService", "DeleteNetwork", { network: id, requestId: io.newId() }, session.limits);
          io.out(`${name}: deleted\n`);
        });
      }),
    );

  network
    .command("boot-script <network>")
    .description("print a script that gives a guest without cloud-init and DHCP its address, from its MAC address")
    .action((name: string, _options: object, command: Command) =>
      withSession(io, command, async (session) => io.out(bootScript(await getNetwork(session, name)))),
    );

  addForwardCommands(network, io);

  program
    .command("lease")
    .description("the addresses of VMs in virtual networks")
    .command("list [network]")
    .alias("ls")
    .description("which VM has which address, in all networks or in one")
    .action((name: string | undefined, _options: object, command: Command) =>
      withSession(io, command, async (session) => {
        const { client, consistency, limits } = session;
        const leases = await allPages(
          (pageToken) => client.call("NetworkService", "ListLeases", { network: name ?? "", consistency, pageToken }, limits),
          (answer) => answer.leases,
        );
        await printList(io, session.format, leases, LEASE_COLUMNS, session.json("Lease"));
      }),
    );
}

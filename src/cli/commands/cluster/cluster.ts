/** roost cluster, token, settings. */
import { invalid, notFound } from "../../../base/errors.ts";
import { parseDurationOption } from "../../../base/text/option-values.ts";
import { formatCount, formatList } from "../../../base/text/words.ts";
import { formatExpiry, formatBytes, formatDuration, formatSetting } from "../../../base/units.ts";
import { didYouMean } from "../../../base/text/suggest.ts";
import type { Setting__Output, Token__Output } from "../../../gen/roost/v1/cluster.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { colorize, type Io, printNote, printWarnings } from "../../io.ts";
import type { Handlers } from "../../handlers.ts";
import { addStateCommands } from "./state.ts";
import { findAll, forEachRow, type Session } from "../../client/session.ts";
import { type Column, formatFields } from "../../output/format.ts";
import { addBenchCommand } from "./bench.ts";
import { addRebootCommand } from "./reboot.ts";
import { addSelfTestCommand } from "./self-test.ts";
import { addPowerCommands, formatShutdown } from "./shutdown.ts";
import { addRecoveryKeyCommands } from "./recovery-key.ts";
import { addRebalance } from "../placement/rebalance.ts";
import { addRotateCa, formatCaRotation } from "./rotate-ca.ts";
import { listNodes } from "../node/select.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { findRow, type RowLookup, showRows } from "../../show-rows.ts";

export function addClusterCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const cluster = program.command("cluster").description("Inspect, test, shut down and recover the cluster");
  addBenchCommand(cluster, io);
  addRebootCommand(cluster);
  addSelfTestCommand(cluster, io);
  addStateCommands(program, cluster, io, handlers);
  addRebalance(cluster);
  addPowerCommands(cluster, io);
  cluster
    .command("browser-ca")
    .description("Print a CA certificate to import into browsers")
    .sessionAction(async ({ client, limits, io }) => {
      const { certificate, hosts } = await client.call("ClusterService", "GetBrowserCa", {}, limits);
      io.out(certificate);
      io.err(`It is valid for ${formatList(hosts)}. Import it again when the voters or their addresses change.\n`);
    });
  addRotateCa(cluster);
  addRecoveryKeyCommands(cluster, io);
  cluster
    .command("show")
    .description("Show the cluster's ID, leader, voters and CA")
    .sessionAction(async (session) => {
      const [cluster, nodes] = await Promise.all([
        session.call("ClusterService", "GetCluster", { consistency: session.consistency }),
        listNodes(session),
      ]);
      const leader = nodes.find((node) => node.id === cluster.leaderNodeId)?.name ?? cluster.leaderNodeId;
      if (session.isStructured) return session.print(session.json("GetClusterResponse")(cluster));
      const read = cluster.read;
      io.out(
        formatFields([
          ["Name", cluster.name],
          ["ID", cluster.id],
          ["Leader", leader === "" ? "none" : `${leader}, term ${cluster.term}`],
          ["Quorum", cluster.hasQuorum ? "yes" : colorize(io, "red", "no (the cluster is read-only)")],
          ["Power", formatShutdown(cluster.shutdown)],
          ["Generation", cluster.generation > 1 ? `${cluster.generation} (the cluster has been recovered or restored)` : ""],
          [
            "Feature level",
            `${cluster.level}${cluster.outdatedNodes.length === 0 ? "" : ` (not yet on ${cluster.outdatedNodes.join(", ")})`}`,
          ],
          ...cluster.alarms.map((alarm): [string, string] => ["Alarm", colorize(io, "red", alarm)]),
          ["Voters", formatVoters(nodes)],
          ["CA fingerprint", cluster.caFingerprint],
          ["Certificates", formatCertificates(cluster.caExpiresAtMs, nodes, io.nowMs())],
          ["CA", formatCaRotation(cluster.caRotation)],
          [
            "State backup",
            cluster.stateBackup === null
              ? ""
              : `${formatDuration(io.nowMs() - cluster.stateBackup.atMs)} ago by ${cluster.stateBackup.node} to ${cluster.stateBackup.destination}, ${formatBytes(cluster.stateBackup.bytes)}`,
          ],
          [
            "Recovery key",
            cluster.recoveryKeyConfirmed
              ? ""
              : cluster.hasRecoveryKey
                ? "not confirmed; run `roost cluster recovery-key confirm`"
                : "none; create one with `roost cluster recovery-key create`",
          ],
          ["Nodes", String(cluster.nodes)],
          ["VMs", String(cluster.vms)],
          [
            "Revision",
            read === null
              ? ""
              : `${read.revision}${read.linearizable ? "" : ` (stale, ${read.ageMs < 0 ? "age unknown" : `as of ${formatDuration(read.ageMs)} ago`})`}`,
          ],
        ]),
      );
    });
}

export function addTokenCommands(program: RoostCommand, io: Io): void {
  const token = program.command("token").description("Manage the tokens that let new nodes join");
  token
    .command("create")
    .summary("Create a join token")
    .description("Create a token for `roost join`. The token is shown only once.")
    .option("--ttl <duration>", "How long the token is valid (default: 1h, maximum: 7d)")
    .option("--uses <n>", "How many nodes can join with the token (default: 1)")
    .option("--zone <zone>", "Put the new nodes in this zone")
    .option("--voter", "Allow the new nodes to become voters (default: allowed only if fewer than three nodes can vote)")
    .option("--no-voter", "Never promote the new nodes to voters")
    .addHelpText("after", "\nExamples:\n  roost token create\n  roost token create --uses 3 --ttl 1d --zone east\n")
    .sessionAction(async (session, options: { ttl?: string; uses?: string; zone?: string; voter?: boolean }) => {
      const ttlMs = parseDurationOption("--ttl", options.ttl);
      const uses = options.uses === undefined ? 0 : Number(options.uses);
      // The API treats 0 as "use the default", so reject an explicit 0 here.
      if (options.uses !== undefined && !(Number.isSafeInteger(uses) && uses > 0))
        throw invalid("--uses", `expected a positive integer, not ${JSON.stringify(options.uses)}`);
      const answer = await session.call("ClusterService", "CreateToken", { ttlMs, uses, zone: options.zone, voter: options.voter });
      if (session.isStructured) return session.print(session.json("CreateTokenResponse")(answer));
      // Notes go to stderr, so that $(roost token create) captures only the token.
      const info = answer.info;
      if (info !== null) {
        const left = formatDuration(info.expiresAtMs - info.createdAtMs);
        io.err(
          `This token is valid for ${formatCount(info.usesLeft, "node")} and expires in ${left}. Run \`roost join\` on the new host and paste the token.\n`,
        );
        if (info.voter === "no" && options.voter === undefined)
          io.err(
            "The cluster has enough voters, so a node that joins with this token will not vote. To let it vote, create a token with `--voter`.\n",
          );
      }
      printWarnings(io, answer.warnings);
      if (io.isWorldReadable(null))
        printNote(io, "warning", "the output file is world-readable, so other users on this machine can join the cluster with this token");
      io.out(`${answer.token}\n`);
    });
  token
    .command("list")
    .summary("List join tokens")
    .description("List valid and recently expired join tokens. Their secrets are never shown.")
    .sessionAction(async (session) => session.printList("Token", [...(await fetchTokens(session)).rows], tokenColumns(io)));
  token
    .command("show <id...>")
    .description("Show the details of join tokens")
    .sessionAction(async (session, ids: string[]) =>
      showRows(session, ids, { ...(await fetchTokens(session)), columns: tokenColumns(io), json: session.json("Token") }),
    );
  token
    .command("delete <id...>")
    .description("Revoke join tokens")
    .option(...YES)
    .sessionAction(async (session, texts: string[], { yes = false }: { yes?: boolean }) => {
      const lookup = await fetchTokens(session);
      const find = async (text: string): Promise<{ id: string; name: string }> => {
        const { id } = findRow(lookup, text);
        return { id, name: id };
      };
      const tokens = await findAll(io, texts, { what: "token", find, destroys: true });
      const losses = tokens.map(({ id }) => `Join token ${id} will be revoked. Nodes that joined with it are not affected.`);
      await confirm(io, losses, "Revoke?", yes);
      await forEachRow(io, tokens, async ({ id }) => {
        await session.call("ClusterService", "DeleteToken", { id });
        io.out(`${id}: revoked\n`);
      });
    });
}

async function fetchTokens({ call }: Session): Promise<RowLookup<Token__Output>> {
  const { tokens } = await call("ClusterService", "ListTokens", {});
  return { what: "token", listCommand: "roost token list", rows: tokens, matches: ({ id }, text) => id.startsWith(text) };
}

function tokenColumns(io: Io): Column<Token__Output>[] {
  return [
    { header: "ID", cell: (row) => row.id },
    { header: "USES LEFT", cell: (row) => String(row.usesLeft), right: true },
    {
      header: "EXPIRES",
      cell: (row) => (row.expiresAtMs <= io.nowMs() ? "expired" : `in ${formatDuration(row.expiresAtMs - io.nowMs())}`),
    },
    { header: "ZONE", cell: (row) => row.zone },
    { header: "VOTER", cell: (row) => row.voter },
    { header: "CREATED BY", cell: (row) => row.createdBy },
  ];
}

/** The expiry of the CA and of the node certificate that expires first. Nodes renew their certificates automatically. */
function formatCertificates(caExpiresAtMs: number, nodes: readonly Node__Output[], nowMs: number): string {
  const ca = caExpiresAtMs === 0 ? [] : [`CA expires ${formatExpiry(caExpiresAtMs, nowMs)}`];
  const [first] = nodes
    .filter((node) => node.certificateExpiresAtMs !== 0 && node.state !== "removed")
    .toSorted((a, b) => a.certificateExpiresAtMs - b.certificateExpiresAtMs);
  return [
    ...ca,
    ...(first === undefined ? [] : [`next node certificate (${first.name}) expires ${formatExpiry(first.certificateExpiresAtMs, nowMs)}`]),
  ].join(", ");
}

/** The number of voters, which are unreachable, and how many more can fail without losing quorum. */
function formatVoters(nodes: readonly Node__Output[]): string {
  const voters = nodes.filter((node) => node.role === "voter" || node.role === "witness");
  const unreachable = voters.filter((node) => node.state === "unreachable" || node.state === "fenced").map((node) => node.name);
  const spare = Math.ceil(voters.length / 2) - 1 - unreachable.length;
  if (unreachable.length === 0) return `${voters.length} (${spare > 0 ? spare : "none"} can fail without losing quorum)`;
  return `${voters.length} (${formatList(unreachable.toSorted())} unreachable; ${spare > 0 ? spare : "no"} more can fail without losing quorum)`;
}

function formatVdcOverrides(row: Setting__Output): string {
  return Object.entries(row.vdcs)
    .map(([vdc, value]) => `${vdc}: ${value}`)
    .join(", ");
}

export function addSettingsCommands(program: RoostCommand, io: Io): void {
  const settings = program.command("settings").description("Show and change cluster-wide settings. Changes take effect immediately.");
  const all = async (session: Session): Promise<Setting__Output[]> => (await session.call("ClusterService", "ListSettings", {})).settings;
  settings
    .command("list")
    .summary("List all settings")
    .description("List all settings. An asterisk marks values that differ from the default.")
    .sessionAction(async (session) =>
      session.printList("Setting", await all(session), [
        { header: "KEY", cell: (row) => row.key },
        {
          header: "VALUE",
          cell: (row) => {
            const value = formatSetting(row.key, row.value);
            return row.value === row.defaultValue ? value : colorize(io, "bold", `${value} *`);
          },
        },
        { header: "VDC OVERRIDES", cell: formatVdcOverrides, wide: true },
        { header: "DEFAULT", cell: (row) => formatSetting(row.key, row.defaultValue) },
        { header: "ALLOWED", cell: (row) => row.expected, wide: true },
        {
          header: "DESCRIPTION",
          cell: (row) => (row.ignoredReason === "" ? row.description : colorize(io, "yellow", `has no effect: ${row.ignoredReason}`)),
        },
      ]),
    );
  const update = async (session: Session, key: string, wish: { value?: string; vdc: string; reset?: boolean }): Promise<void> => {
    const { setting } = await session.call("ClusterService", "SetSetting", { key, ...wish });
    if (session.isStructured) return session.print(setting && session.json("Setting")(setting));
    const now =
      wish.vdc === ""
        ? formatSetting(key, setting?.value ?? "")
        : `${setting?.vdcs[wish.vdc] ?? `${setting?.value ?? ""} (inherited from the cluster)`} in vdc ${wish.vdc}`;
    io.out(`${key}: ${now}\n`);
    if (setting !== null && setting.ignoredReason !== "") printNote(io, "warning", `this setting has no effect: ${setting.ignoredReason}`);
  };
  settings
    .command("set <key> <value>")
    .description("Change a setting")
    .option("--vdc <vdc>", "Override the setting for this vdc only")
    .addHelpText("after", "\nExamples:\n  roost settings set ha.tolerate 1\n  roost settings set scheduler.scoring consolidate --vdc web\n")
    .sessionAction((session, key: string, value: string, options: { vdc?: string }) =>
      update(session, key, { value, vdc: options.vdc ?? "" }),
    );
  settings
    .command("reset <key>")
    .summary("Reset a setting to its default")
    .description("Reset a setting to its default. A per-driver limit, such as libvirt.openSession, reverts to the limit for all drivers.")
    .option("--vdc <vdc>", "Remove this vdc's override, so that it inherits the cluster's value")
    .sessionAction((session, key: string, options: { vdc?: string }) => update(session, key, { vdc: options.vdc ?? "", reset: true }));
  settings
    .command("profile [name]")
    .summary("Apply or list settings profiles")
    .description("Apply a profile of related settings: default, aggressive or relaxed. Without a name, list the profiles.")
    .sessionAction(async (session, name: string | undefined) => {
      const { profiles } = await session.call("ClusterService", "ApplyProfile", { profile: name ?? "" });
      await session.printList(
        "SettingProfile",
        profiles.filter((one) => name === undefined || one.name === name),
        [
          { header: "PROFILE", cell: (one) => (one.current ? colorize(io, "bold", `${one.name} *`) : one.name) },
          {
            header: "VALUES",
            cell: (one) =>
              Object.entries(one.values)
                .map(([key, value]) => `${key}=${formatSetting(key, value)}`)
                .join(" "),
          },
          { header: "DESCRIPTION", cell: (one) => one.description },
        ],
      );
    });
  settings
    .command("show <key>")
    .description("Show a setting's purpose, value and allowed range")
    .sessionAction(async (session, key: string) => {
      const rows = await all(session);
      const row = rows.find((setting) => setting.key === key);
      const keys = rows.map((setting) => setting.key);
      if (row === undefined) throw notFound("setting", key, `list settings with \`roost settings list\`${didYouMean(key, keys)}`);
      if (session.isStructured) return session.print(session.json("Setting")(row));
      io.out(
        `${row.description}\n\n${formatFields([
          ["Key", row.key],
          ["Value", formatSetting(row.key, row.value)],
          ["Default", formatSetting(row.key, row.defaultValue)],
          ["Allowed", row.expected],
          ["VDC overrides", formatVdcOverrides(row)],
          ["Ignored because", row.ignoredReason],
        ])}`,
      );
    });
}

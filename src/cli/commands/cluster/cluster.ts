/** roost cluster, token, settings. */
import { invalid, notFound } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { formatExpiry, formatBytes, formatDuration, formatSetting, parseDuration } from "../../../base/units.ts";
import { didYouMean } from "../../../base/text/suggest.ts";
import type { Setting__Output } from "../../../gen/roost/v1/cluster.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { colorize, type Io } from "../../io.ts";
import type { Handlers } from "../../handlers.ts";
import { addStateCommands } from "./state.ts";
import { findAll, forEachRow, type Session } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";
import { addBenchCommand } from "./bench.ts";
import { addPowerCommands, formatShutdown } from "./shutdown.ts";
import { addRecoveryKeyCommands } from "./recovery-key.ts";
import { addRebalance } from "../placement/rebalance.ts";
import { addRotateCa, formatCaRotation } from "./rotate-ca.ts";
import { listNodes } from "../node/node.ts";

export function addClusterCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const cluster = program.command("cluster").description("the cluster as a whole");
  addBenchCommand(cluster, io);
  addStateCommands(program, cluster, io, handlers);
  addRebalance(cluster, io);
  addPowerCommands(cluster, io);
  addRotateCa(cluster);
  addRecoveryKeyCommands(cluster, io);
  cluster
    .command("show")
    .description("id, leader, voters, and how many nodes and VMs there are")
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
          ["Id", cluster.id],
          ["Leader", leader === "" ? "none" : `${leader}, term ${cluster.term}`],
          ["Quorum", cluster.hasQuorum ? "yes" : colorize(io, "red", "no: no changes are possible now")],
          ["Power", formatShutdown(cluster.shutdown)],
          ["Generation", cluster.generation > 1 ? `${cluster.generation}: the cluster was recovered or restored` : ""],
          [
            "Level",
            `${cluster.level}${cluster.outdatedNodes.length === 0 ? "" : `, held back by ${cluster.outdatedNodes.join(", ")}: upgrade roost there`}`,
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
          ["Recovery key", cluster.hasRecoveryKey ? "" : "none: `roost cluster recovery-key new` makes one"],
          ["Nodes", String(cluster.nodes)],
          ["VMs", String(cluster.vms)],
          [
            "Revision",
            read === null
              ? ""
              : `${read.revision}${read.linearizable ? "" : `, stale: ${read.ageMs < 0 ? "of an unknown age" : `as of ${formatDuration(read.ageMs)} ago`}`}`,
          ],
        ]),
      );
    });
}

export function addTokenCommands(program: RoostCommand, io: Io): void {
  const token = program.command("token").description("join tokens");
  token
    .command("create")
    .description("make a token for `roost join`; it is shown only once")
    .option("--ttl <duration>", "how long it can be used (default 1h, at most 7d)")
    .option("--uses <n>", "how many nodes can join with it (default 1)")
    .option("--zone <zone>", "put the nodes that join with it into this zone")
    .option("--voter", "allow them to become voters (default: only until three nodes may vote)")
    .option("--no-voter", "never allow them to become voters")
    .sessionAction(async (session, options: { ttl?: string; uses?: string; zone?: string; voter?: boolean }) => {
      const ttl = options.ttl === undefined ? null : parseDuration(options.ttl);
      if (ttl !== null && !ttl.ok) throw invalid("--ttl", `expected ${ttl.expected}`);
      const uses = options.uses === undefined ? 0 : Number(options.uses);
      // In the request 0 means the default, so the user cannot ask for it.
      if (options.uses !== undefined && !(Number.isSafeInteger(uses) && uses > 0))
        throw invalid("--uses", `expected a whole number from 1 on, not ${JSON.stringify(options.uses)}`);
      const answer = await session.call("ClusterService", "CreateToken", {
        ttlMs: ttl?.value ?? 0,
        uses,
        zone: options.zone ?? "",
        ...(options.voter === undefined ? {} : { voter: options.voter }),
        requestId: io.newId(),
      });
      if (session.isStructured) return session.print(session.json("CreateTokenResponse")(answer));
      // On standard error, so that $(roost token create) is only the token.
      const info = answer.info;
      if (info !== null) {
        const left = formatDuration(info.expiresAtMs - info.createdAtMs);
        io.err(
          `Valid for ${info.usesLeft} ${info.usesLeft === 1 ? "node" : "nodes"} within ${left}. On the new node: roost join, which asks for it\n`,
        );
        if (info.voter === "no" && options.voter === undefined)
          io.err("The cluster has enough voters, so a node that joins with this token will not vote. Use --voter to allow it.\n");
      }
      for (const warning of answer.warnings) io.err(`warning: ${warning}\n`);
      if (io.isWorldReadable(null)) io.err("warning: other users of this machine can read the file with this token, and join with it\n");
      io.out(`${answer.token}\n`);
    });
  token
    .command("list")
    .alias("ls")
    .description("tokens that can be used, or have just ended; their texts are never shown")
    .sessionAction(async (session) => {
      const { tokens } = await session.call("ClusterService", "ListTokens", {});
      await session.printList("Token", tokens, [
        { header: "ID", cell: (row) => row.id },
        { header: "USES", cell: (row) => String(row.usesLeft), right: true },
        {
          header: "EXPIRES",
          cell: (row) => (row.expiresAtMs <= io.nowMs() ? "expired" : `in ${formatDuration(row.expiresAtMs - io.nowMs())}`),
        },
        { header: "ZONE", cell: (row) => row.zone },
        { header: "VOTER", cell: (row) => row.voter },
        { header: "BY", cell: (row) => row.createdBy },
      ]);
    });
  token
    .command("revoke <id...>")
    .description("make tokens invalid")
    .sessionAction(async (session, ids: string[]) => {
      const { tokens } = await session.call("ClusterService", "ListTokens", {});
      const find = async (text: string): Promise<{ id: string; name: string }> => {
        const [token, another] = tokens.filter(({ id }) => id.startsWith(text));
        if (token === undefined) throw notFound("token", text, "roost token list shows them");
        if (another !== undefined) throw invalid("id", `${JSON.stringify(text)} is the beginning of several ids`, "write more of it");
        return { id: token.id, name: token.id };
      };
      await forEachRow(io, await findAll(io, ids, { what: "token", find, destroys: true }), async ({ id }) => {
        await session.call("ClusterService", "RevokeToken", { id, requestId: io.newId() });
        io.out(`${id}: revoked\n`);
      });
    });
}

/** When the CA ends, and the certificate of a node that ends first. Nodes renew theirs before that. */
function formatCertificates(caEndsMs: number, nodes: readonly Node__Output[], nowMs: number): string {
  const ca = caEndsMs === 0 ? [] : [`the CA ends ${formatExpiry(caEndsMs, nowMs)}`];
  const [first] = nodes
    .filter((node) => node.certificateExpiresAtMs !== 0 && node.state !== "removed")
    .toSorted((a, b) => a.certificateExpiresAtMs - b.certificateExpiresAtMs);
  return [
    ...ca,
    ...(first === undefined ? [] : [`of the nodes' the first, ${first.name}'s, ${formatExpiry(first.certificateExpiresAtMs, nowMs)}`]),
  ].join(", ");
}

/** The voters that do not answer, and how many more may fail. */
function formatVoters(nodes: readonly Node__Output[]): string {
  const voters = nodes.filter((node) => node.role === "voter" || node.role === "witness");
  const silent = voters.filter((node) => node.state === "unreachable" || node.state === "fenced").map((node) => node.name);
  const spare = Math.ceil(voters.length / 2) - 1 - silent.length;
  if (silent.length === 0) return `${voters.length}: ${spare > 0 ? spare : "none"} may be lost`;
  return `${voters.length}, silent: ${formatList(silent.toSorted())}; ${spare > 0 ? spare : "none"} more may be lost`;
}

function formatVdcOverrides(row: Setting__Output): string {
  return Object.entries(row.vdcs)
    .map(([vdc, value]) => `${vdc}: ${value}`)
    .join(", ");
}

export function addSettingsCommands(program: RoostCommand, io: Io): void {
  const settings = program.command("settings").description("settings of the whole cluster; changes apply at once");
  const all = async (session: Session): Promise<Setting__Output[]> => (await session.call("ClusterService", "ListSettings", {})).settings;
  settings
    .command("list")
    .alias("ls")
    .description("all settings; changed ones are marked")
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
        { header: "VDCS", cell: formatVdcOverrides, wide: true },
        { header: "DEFAULT", cell: (row) => formatSetting(row.key, row.defaultValue) },
        { header: "EXPECTED", cell: (row) => row.expected, wide: true },
        {
          header: "ABOUT",
          cell: (row) => (row.ignoredReason === "" ? row.description : colorize(io, "yellow", `without effect: ${row.ignoredReason}`)),
        },
      ]),
    );
  const update = async (session: Session, key: string, wish: { value?: string; vdc: string; reset?: boolean }): Promise<void> => {
    const { setting } = await session.call("ClusterService", "UpdateSetting", { key, ...wish, requestId: io.newId() });
    if (session.isStructured) return session.print(setting && session.json("Setting")(setting));
    const now =
      wish.vdc === ""
        ? formatSetting(key, setting?.value ?? "")
        : `${setting?.vdcs[wish.vdc] ?? `${setting?.value ?? ""} (the cluster's)`} in vdc ${wish.vdc}`;
    io.out(`${key}: ${now}\n`);
    if (setting !== null && setting.ignoredReason !== "")
      io.err(`${colorize(io, "yellow", "warning:", "err")} it has no effect: ${setting.ignoredReason}\n`);
  };
  settings
    .command("set <key> <value>")
    .description("change one setting")
    .option("--vdc <vdc>", "only for VMs of this vdc")
    .sessionAction((session, key: string, value: string, options: { vdc?: string }) =>
      update(session, key, { value, vdc: options.vdc ?? "" }),
    );
  settings
    .command("reset <key>")
    .description(
      "reset a setting to its default; with --vdc, to the cluster's value; the limit of one kind of driver, to the general limit",
    )
    .option("--vdc <vdc>", "which vdc")
    .sessionAction((session, key: string, options: { vdc?: string }) => update(session, key, { vdc: options.vdc ?? "", reset: true }));
  settings
    .command("profile [name]")
    .description("set several settings that belong together: default or aggressive; without a name, list the profiles")
    .sessionAction(async (session, name: string | undefined) => {
      const { profiles } = await session.call("ClusterService", "ApplyProfile", { profile: name ?? "", requestId: io.newId() });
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
          { header: "ABOUT", cell: (one) => one.description },
        ],
      );
    });
  settings
    .command("explain <key>")
    .description("what a setting does, its allowed values, default and present value")
    .sessionAction(async (session, key: string) => {
      const rows = await all(session);
      const row = rows.find((setting) => setting.key === key);
      if (row === undefined)
        throw notFound(
          "setting",
          key,
          `roost settings list shows them${didYouMean(
            key,
            rows.map((setting) => setting.key),
          )}`,
        );
      if (session.isStructured) return session.print(session.json("Setting")(row));
      io.out(
        `${row.description}\n\n${formatFields([
          ["Key", row.key],
          ["Value", formatSetting(row.key, row.value)],
          ["Default", formatSetting(row.key, row.defaultValue)],
          ["Expected", row.expected],
          ["VDCs", formatVdcOverrides(row)],
          ["No effect", row.ignoredReason],
        ])}`,
      );
    });
}

/** roost up, join, down, daemon, keeper, config: read here, and carried out by the handlers or the local agent. */
import { Option } from "commander";
import {
  CONFIG_KEYS,
  CONFIG_RULES,
  type ConfigKey,
  configPaths,
  fileKey,
  findConfigKey,
  flagName,
  resolveConfig,
  SAVED_KEYS,
  savedOptionsPath,
} from "../../../model/node/config.ts";
import { asRoostError, invalid, notFound, precondition, RoostError } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { didYouMean } from "../../../base/text/suggest.ts";
import { formatDuration, parseDuration } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import type { DaemonOptions, Handlers } from "../../handlers.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { readToken, TOKEN_HELP } from "../../input/join-token.ts";
import { printList, printValue } from "../../output/format.ts";
import { type GlobalOptions, withSession } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";

const SAVED_OPTIONS_HELP = `
Kept in the data folder once given, and used again by later starts: ${SAVED_KEYS.map(flagName).join(", ")}.
A config file, the environment and a flag change them; \`default\` for one of these flags forgets what was kept. See: roost config explain
`;

function withConfigOptions(command: RoostCommand): RoostCommand {
  command
    .option("--config <file>", "config file (default: config.yaml in the data folder, or /etc/roost/config.yaml)")
    .option("--foreground", "stay in the foreground and log to standard error");
  for (const key of CONFIG_KEYS) command.addOption(new Option(CONFIG_RULES[key].flag, CONFIG_RULES[key].about));
  return command.addHelpText("after", SAVED_OPTIONS_HELP);
}

function daemonOptions(options: Record<string, unknown>): DaemonOptions {
  const flags: Partial<Record<ConfigKey, string>> = {};
  for (const key of CONFIG_KEYS) {
    const value = options[key];
    if (typeof value === "string") flags[key] = value;
  }
  const configFile = options["config"];
  return { flags, configFile: typeof configFile === "string" ? configFile : null, foreground: options["foreground"] === true };
}

async function exitWith(code: Promise<number>): Promise<void> {
  const got = await code;
  if (got !== EXIT.ok) throw new Exit(got);
}

export function addDaemonCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  withConfigOptions(program.command("up").description("start this host's node; on a new host this creates a cluster with one node"))
    .option("--cluster-name <name>", "name of the new cluster")
    .action((options: Record<string, unknown>) => {
      const name = options["clusterName"];
      return exitWith(handlers.up({ ...daemonOptions(options), clusterName: typeof name === "string" ? name : null }));
    });

  withConfigOptions(
    program
      .command("join [token]")
      .description(
        "join this host to the cluster that made the token (roost token create); also for a node whose certificate ended while it was away",
      ),
  )
    .usage("[options]")
    .option("--token-file <file>", "read the token from this file; - is standard input")
    .option("--witness", "this node votes but runs no VMs, such as a third vote for two nodes")
    .option("--abandon", "delete the cluster that `roost up` created on this host by mistake; refused if it has VMs, disks or other nodes")
    .option(...YES)
    .addHelpText("after", TOKEN_HELP)
    .action(async (argument: string | undefined, options: Record<string, unknown> & { tokenFile?: string }) => {
      const token = await readToken(io, { argument, file: options.tokenFile });
      const confirmAbandon = (losses: readonly string[]): Promise<void> => confirm(io, losses, "Delete it?", options["yes"] === true);
      return exitWith(
        handlers.join(token, {
          ...daemonOptions(options),
          witness: options["witness"] === true,
          abandon: options["abandon"] === true && confirmAbandon,
        }),
      );
    });

  withConfigOptions(program.command("daemon", { hidden: true })).action((options: Record<string, unknown>) =>
    exitWith(handlers.daemon(daemonOptions(options))),
  );

  program
    .command("keeper", { hidden: true })
    .argument("[words...]")
    .allowUnknownOption()
    .action((words: string[]) => exitWith(handlers.keeper(words)));

  program
    .command("down")
    .description("stop this node's agent; its VMs keep running and are not recovered elsewhere meanwhile")
    .option("--data <dir>", "data folder of the node, as for `roost up`")
    .option("--park <duration>", "how long VMs under HA wait for the agent before they start elsewhere (default 10m)")
    .option(
      "--no-park",
      "stop although the cluster cannot record it, because there is no quorum or the node was removed; VMs under HA here end when their claims do",
    )
    .option("--all", "also stop the keeper; refused while VMs under HA run here, because the keeper guards them")
    .action((options: { data?: string; park?: string | boolean; all?: boolean }, command: RoostCommand) => {
      const park = typeof options.park === "string" ? parseDuration(options.park) : null;
      if (park !== null && !park.ok) throw invalid("--park", `expected ${park.expected}`);
      const { context, socket, data } = command.optsWithGlobals<GlobalOptions>();
      if (socket === undefined && data === undefined && (context !== undefined || (io.env["ROOST_CONTEXT"] ?? "") !== "")) {
        // Over the network, "this node" would be whichever node answers first.
        throw precondition(
          "roost down stops the agent of this host, but the context is for another machine",
          "run it on the node, without a context",
        );
      }
      return withSession(io, command, async (session) => {
        const withoutParking = options.park === false;
        const request = { parkMs: park?.value ?? 0, withoutParking, all: options.all === true };
        const { parkedMs, losesQuorum, haVms } = await session.call("NodeService", "StopAgent", request).catch(async (thrown: unknown) => {
          const { NO_AGENT_HINT } = await import("../../../base/rpc/client.ts");
          const { fault, hint } = asRoostError(thrown);
          const wasRefused = (fault.kind === "unavailable" && hint !== NO_AGENT_HINT) || fault.kind === "precondition";
          const mayHelp = wasRefused && !withoutParking && options.all !== true;
          throw mayHelp
            ? new RoostError(fault, "`roost down --no-park` stops it nevertheless; its VMs under HA end when their claims do")
            : thrown;
        });
        if (losesQuorum)
          io.err(
            "warning: too few voters are left: until one is back no changes are possible, and VMs under HA on the other nodes end with their claims\n",
          );
        io.out(
          parkedMs === 0
            ? "the agent stops; VMs without HA keep running, VMs under HA run until their claims end\n"
            : `the agent stops; its VMs keep running, and are not recovered elsewhere for ${formatDuration(parkedMs)}\nroost up starts the agent again\n`,
        );
        if (haVms.length > 0)
          io.out(
            `the keeper stays for the VMs under HA (${formatList(haVms)}): if the agent is not back in time, the keeper ends them, and then itself\n`,
          );
      });
    });

  program
    .command("install")
    .description("make this program the host's service, which starts at each boot; the Debian package does the same")
    .action(async () => io.out(`${(await handlers.install()).join("\n")}\n`));

  program
    .command("uninstall")
    .description("take back what `roost install` did; VMs keep running, and data stays")
    .addOption(new Option("--only-networks", "for the Debian package").hideHelp())
    .action(async ({ onlyNetworks = false }: { onlyNetworks?: boolean }) => {
      for (const line of await handlers.uninstall({ onlyNetworks })) io.out(`${line}\n`);
    });

  addConfigCommands(program, io);
}

/** The first of these files that exists; `text` is null if there is none. */
async function readFirst(io: Io, paths: readonly string[]): Promise<{ path: string; text: string | null }> {
  for (const path of paths) {
    const text = await io.readFile(path).catch(() => null);
    if (text !== null) return { path, text };
  }
  return { path: paths[0] ?? "", text: null };
}

function addConfigCommands(program: RoostCommand, io: Io): void {
  program
    .command("config")
    .description("options of this node; the strongest first: flags, environment, config file, the last start")
    .command("explain [key]")
    .description("what an option does, where it can be set, and its present value")
    .option("--config <file>", "the config file to read")
    .option("--data <dir>", "data folder of the node, as for `roost up`")
    .action(async (key: string | undefined, options: { config?: string; data?: string }, command: RoostCommand) => {
      const data = options.data ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial;
      const { path, text } = await readFirst(io, options.config === undefined ? configPaths(data) : [options.config]);
      if (text === null && options.config !== undefined) throw notFound("config file", path);
      const { readConfigFile } = await import("../../../base/text/yaml.ts");
      const file = readConfigFile(path, text ?? "");
      const kept = JSON.parse(await io.readFile(savedOptionsPath(data)).catch(() => "{}")) as Record<string, unknown>;
      const { values, sources } = resolveConfig({ kept, file, env: io.env, flags: options.data === undefined ? {} : { data } });
      // These options were fixed when the node was made, whatever the other sources say.
      const own = JSON.parse(await io.readFile(`${data}/identity.json`).catch(() => "{}")) as Record<string, unknown>;
      const fixed: Partial<Record<ConfigKey, unknown>> = { name: own["name"], listen: own["apiListen"], advertise: own["apiAddress"] };
      const wanted = key === undefined ? null : findConfigKey(key);
      if (key !== undefined && wanted === null)
        throw notFound("option", key, `roost config explain lists them${didYouMean(key, CONFIG_KEYS.map(fileKey))}`);
      const rows = CONFIG_KEYS.filter((candidate) => wanted === null || candidate === wanted).map((name) => {
        const { env, flag, initial, expected, about } = CONFIG_RULES[name];
        const [value, source] = typeof fixed[name] === "string" ? [fixed[name], "identity"] : [values[name], sources[name]];
        return { key: name, value, source, default: initial, environment: env, flag, expected, about };
      });
      const format = command.outputFormat();
      const [only] = rows;
      if (key === undefined || only === undefined) {
        return printList(
          io,
          format,
          rows,
          [
            { header: "KEY", cell: (row) => fileKey(row.key) },
            { header: "VALUE", cell: (row) => row.value },
            { header: "FROM", cell: (row) => row.source },
            { header: "ENVIRONMENT", cell: (row) => row.environment },
            { header: "FLAG", cell: (row) => row.flag },
            { header: "ABOUT", cell: (row) => row.about, wide: true },
          ],
          (row) => row,
        );
      }
      if (format === "json" || format === "yaml") return printValue(io, format, only);
      io.out(
        `${only.about}\n\n${formatFields([
          ["Key in the config file", fileKey(only.key)],
          ["Environment", only.environment],
          ["Flag", only.flag],
          ["Expected", only.expected],
          ["Default", only.default === "" ? "(none)" : only.default],
          ["Value", only.value === "" ? "(none)" : only.value],
          ["From", only.source],
        ])}`,
      );
    });
}

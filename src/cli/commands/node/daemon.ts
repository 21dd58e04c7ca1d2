/** roost up, join, down, install and config: the commands that act on this host. */
import { isExpected } from "../../../base/failures.ts";
import { Option } from "commander";
import {
  CONFIG_KEYS,
  CONFIG_RULES,
  type ConfigKey,
  configPaths,
  envName,
  fileKey,
  findConfigKey,
  flagName,
  resolveConfig,
  SAVED_KEYS,
  savedOptionsPath,
} from "../../../model/node/config.ts";
import { asRoostError, notFound, RoostError } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/words.ts";
import { didYouMean } from "../../../base/text/suggest.ts";
import { formatDuration } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import type { DaemonOptions, Handlers } from "../../handlers.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { type Io, printNote, readOptionalFile } from "../../io.ts";
import { readToken, TOKEN_HELP } from "../../input/secrets.ts";
import { type Column, formatFields, printList, printValue } from "../../output/format.ts";
import { resolveLocalTarget } from "../../client/context.ts";
import { type Session, withLocalSession } from "../../client/session.ts";
import { type AcceptOption, createAcceptOption, readConsents } from "../../input/accept.ts";
import { waitUntilSpared } from "./restart-wait.ts";
import { parseDurationOption } from "../../../base/text/option-values.ts";

const EXIT_TIMEOUT_MS = 60_000;

const SAVED_OPTIONS_HELP = `
These options are saved in the data directory and reused on later starts:
  ${SAVED_KEYS.map(flagName).join(", ")}
A config file, an environment variable or a flag overrides a saved value. Pass
\`default\` as the value to clear it. See \`roost config list\`.
`;

function withConfigOptions(command: RoostCommand): RoostCommand {
  command
    .option("--config <file>", "Config file (default: config.yaml in the data directory, or /etc/roost/config.yaml)")
    .option("--foreground", "Run in the foreground and log to standard error");
  for (const { flag, about } of Object.values(CONFIG_RULES)) {
    command.addOption(new Option(flag, about));
  }
  return command.addHelpText("after", SAVED_OPTIONS_HELP);
}

function daemonOptions(options: Record<string, unknown>): DaemonOptions {
  const flags: Partial<Record<ConfigKey, string>> = {};
  for (const key of CONFIG_KEYS) {
    const value = options[new Option(CONFIG_RULES[key].flag).attributeName()];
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
  withConfigOptions(program.command("up").description("Start the agent on this host. On a new host, this creates a one-node cluster."))
    .option("--cluster-name <name>", "Name of the new cluster")
    .action((options: Record<string, unknown>) => {
      const name = options["clusterName"];
      return exitWith(handlers.up({ ...daemonOptions(options), clusterName: typeof name === "string" ? name : null }));
    });

  withConfigOptions(
    program
      .command("join [token]")
      .description(
        "Join this host to a cluster with a token from `roost token create`. Also use this to rejoin a node whose certificate expired while it was offline.",
      ),
  )
    .usage("[options]")
    .option("--token-file <file>", "Read the token from this file, or - for standard input")
    .option("--witness", "Join as a witness, which votes but runs no VMs (a tiebreaker for two nodes)")
    .option(
      "--abandon",
      "Before joining, delete a cluster that you accidentally created on this host with `roost up` (only if it has no VMs, disks or other nodes)",
    )
    .option(...YES)
    .addHelpText("after", TOKEN_HELP)
    .action(async (argument: string | undefined, options: Record<string, unknown> & { tokenFile?: string }) => {
      const token = await readToken(io, { argument, file: options.tokenFile });
      const confirmAbandon = (losses: readonly string[]): Promise<void> =>
        confirm(io, losses, "Delete this cluster?", options["yes"] === true);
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
    .description("Stop this node's agent. Its VMs keep running, and their failover is suspended for a limited time (the node is parked).")
    .option("--data <dir>", "Data directory of the node")
    .option("--park <duration>", "How long the agent can stay down before HA VMs fail over (default: 10m)")
    .option(
      "--no-park",
      "Stop without suspending failover, for example if the node has no quorum or was removed; its HA VMs stop when their claims expire",
    )
    .option("--all", "Also stop the keeper, the process that guards HA VMs (not allowed while HA VMs are running on this node)")
    .addOption(createAcceptOption())
    .action((options: { data?: string; park?: string | boolean; all?: boolean } & AcceptOption, command: RoostCommand) => {
      const parkMs = typeof options.park === "string" ? parseDurationOption("--park", options.park) : 0;
      return withLocalSession(io, command, async (session) => {
        const withoutParking = options.park === false;
        if (!withoutParking) await waitUntilSpared(session, readConsents(options));
        const request = { parkMs, withoutParking, all: options.all === true };
        const dataDir = await findDataDir(io, command);
        const isRunning = async (): Promise<boolean> => (await handlers.readAgentPhase(dataDir)) === "running";
        const wasRunning = await isRunning();
        const response = await session.call("NodeService", "StopAgent", request).catch(async (thrown: unknown) => {
          if (wasRunning && isExpected(thrown, ["timeout", "unreachable"]) && !(await isRunning())) return null;
          const { NO_AGENT_HINT } = await import("../../../base/rpc/client.ts");
          const { fault, hint } = asRoostError(thrown);
          const wasRefused =
            (fault.kind === "unavailable" && fault.code !== "agent-busy" && hint !== NO_AGENT_HINT) || fault.kind === "precondition";
          const mayHelp = wasRefused && !withoutParking && options.all !== true;
          throw mayHelp
            ? new RoostError(fault, "use `roost down --no-park` to stop the agent anyway; its HA VMs will stop when their claims expire")
            : thrown;
        });
        if (response === null) {
          await waitForExit(session, handlers, dataDir);
          printNote(io, "warning", "the agent did not respond; to see whether it is parked, run `roost node list` on another node");
          return io.out("The agent has stopped. Start it again with `roost up`.\n");
        }
        const { parkedMs, losesQuorum, haVms } = response;
        if (losesQuorum)
          printNote(
            io,
            "warning",
            "the cluster is losing quorum; until a voter returns, the cluster will be read-only, and HA VMs on other nodes will stop when their claims expire",
          );
        await waitForExit(session, handlers, dataDir);
        io.out(
          parkedMs === 0
            ? "The agent has stopped. HA VMs will run until their claims expire. Other VMs will keep running.\n"
            : `The agent has stopped. Its VMs keep running and will not fail over for ${formatDuration(parkedMs)}.\nStart it again with \`roost up\`.\n`,
        );
        if (haVms.length > 0)
          io.out(
            `The keeper is still guarding the HA VMs (${formatList(haVms)}). If the agent does not return in time, the keeper stops them and exits.\n`,
          );
      });
    });

  program
    .command("install")
    .description("Install this binary as a systemd service that starts at boot. The Debian package does this for you.")
    .action(async () => io.out(`${(await handlers.install()).join("\n")}\n`));

  program
    .command("uninstall")
    .description("Undo `roost install`. VMs keep running and no data is deleted.")
    .addOption(new Option("--only-networks", "Remove only the networks (used by the Debian package)").hideHelp())
    .action(async ({ onlyNetworks = false }: { onlyNetworks?: boolean }) => {
      for (const line of await handlers.uninstall({ onlyNetworks })) io.out(`${line}\n`);
    });

  addConfigCommands(program, io);
}

async function findDataDir(io: Io, command: RoostCommand): Promise<string> {
  const [socket = ""] = (await resolveLocalTarget(io, command.optsWithGlobals())).endpoints;
  return socket.slice(0, socket.lastIndexOf("/"));
}

/** Until then, the agent holds its state open, and commands such as `roost cluster recover` would fail. */
async function waitForExit({ io, givenTimeoutMs }: Session, handlers: Handlers, dataDir: string): Promise<void> {
  const afterMs = givenTimeoutMs ?? EXIT_TIMEOUT_MS;
  if (await handlers.waitForAgentExit(dataDir, AbortSignal.any([io.signal, AbortSignal.timeout(afterMs)]))) return;
  io.signal.throwIfAborted();
  throw new RoostError({ kind: "timeout", what: "waiting for the agent to exit", afterMs }, "it is still stopping; see `roost log`");
}

/** Other users may read about the options, although they cannot see the node's values. */
function readNodeFile(io: Io, path: string): Promise<string | null> {
  return readOptionalFile(io, path).catch((error: Error) => {
    if (!isExpected(error.cause, "EACCES")) throw error;
    printNote(io, "warning", `the values in ${path} are not shown, because you may not read it; run this command as root`);
    return null;
  });
}

/** Reads the first file that exists. `text` is null if none does. */
async function readFirst(io: Io, paths: readonly string[]): Promise<{ path: string; text: string | null }> {
  for (const path of paths) {
    const text = await readNodeFile(io, path);
    if (text !== null) return { path, text };
  }
  return { path: paths[0] ?? "", text: null };
}

function addConfigCommands(program: RoostCommand, io: Io): void {
  const config = program
    .command("config")
    .description(
      "Show this node's startup options. Flags take precedence over environment variables, then the config file, then values saved from the last start.",
    );
  const addCommand = (usage: string): RoostCommand =>
    config.command(usage).option("--config <file>", "Config file to read").option("--data <dir>", "Data directory of the node");
  addCommand("list")
    .description("List all options with their values and sources")
    .action((_options: object, command: RoostCommand) => printConfig(io, undefined, command));
  addCommand("show [key]")
    .description("Show an option's purpose, value and source")
    .action((key: string | undefined, _options: object, command: RoostCommand) => printConfig(io, key, command));
}

/** Without a key, lists all options. */
async function printConfig(io: Io, key: string | undefined, command: RoostCommand): Promise<void> {
  const options = command.opts<{ config?: string; data?: string }>();
  const data = options.data ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial;
  const { path, text } = await readFirst(io, options.config === undefined ? configPaths(data) : [options.config]);
  if (text === null && options.config !== undefined) throw notFound("config file", path);
  const { readConfigFile } = await import("../../../base/text/yaml.ts");
  const file = readConfigFile(path, text ?? "");
  const kept = JSON.parse((await readNodeFile(io, savedOptionsPath(data))) ?? "{}") as Record<string, unknown>;
  const { values, sources } = resolveConfig({ kept, file, env: io.env, flags: options.data === undefined ? {} : { data } });
  // These options are fixed when the node is created, so they override every other source.
  const own = JSON.parse((await readNodeFile(io, `${data}/identity.json`)) ?? "{}") as Record<string, unknown>;
  const fixed: Partial<Record<ConfigKey, unknown>> = { name: own["name"], listen: own["apiListen"], advertise: own["apiAddress"] };
  const wanted = key === undefined ? null : findConfigKey(key);
  if (key !== undefined && wanted === null)
    throw notFound("option", key, `list options with \`roost config list\`${didYouMean(key, CONFIG_KEYS.map(fileKey))}`);
  const rows = CONFIG_KEYS.filter((candidate) => wanted === null || candidate === wanted).map((name) => {
    const { flag, initial, expected, about } = CONFIG_RULES[name];
    const env = envName(name);
    const [value, source] = typeof fixed[name] === "string" ? [fixed[name], "identity"] : [values[name], sources[name]];
    return { key: name, value, source, default: initial, environment: env, flag, expected, about };
  });
  const format = command.outputFormat();
  const [only] = rows;
  if (key === undefined || only === undefined) {
    const columns: Column<(typeof rows)[number]>[] = [
      { header: "KEY", cell: (row) => fileKey(row.key) },
      { header: "VALUE", cell: (row) => row.value },
      { header: "SOURCE", cell: (row) => row.source },
      { header: "ENVIRONMENT", cell: (row) => row.environment },
      { header: "FLAG", cell: (row) => row.flag },
      { header: "DESCRIPTION", cell: (row) => row.about, wide: true },
    ];
    return printList(io, format, rows, columns, (row) => row);
  }
  if (format === "json" || format === "yaml") return printValue(io, format, only);
  io.out(
    `${only.about}\n\n${formatFields([
      ["Config file key", fileKey(only.key)],
      ["Environment", only.environment],
      ["Flag", only.flag],
      ["Allowed", only.expected],
      ["Default", only.default === "" ? "(none)" : only.default],
      ["Value", only.value === "" ? "(none)" : only.value],
      ["Source", only.source],
    ])}`,
  );
}

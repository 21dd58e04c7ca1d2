/** Builds the command tree. Heavy modules are imported lazily, so that help and completion start quickly. */
import { type Command, CommanderError, Help, Option } from "commander";
import { invalid, notFound } from "../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../base/failures.ts";
import { didYouMean } from "../base/text/suggest.ts";
import { CONFIG_KEYS, fileKey } from "../model/node/config.ts";
import { COMMIT, VERSION, versionLine } from "../base/version.ts";
import { kindCommand, type ResourceKind } from "../model/resource.ts";
import { findKind, RESOURCE_KINDS } from "../model/resources.ts";
import { listObjects } from "./client/objects.ts";
import { addAlertCommands, addReceiverVerbs } from "./commands/cluster/alert.ts";
import { addAuditCommands } from "./commands/ha/run-audit.ts";
import { addRestoreCommand } from "./commands/backup/restore.ts";
import { addBackupCommands, addBackupStoreVerbs } from "./commands/backup/backup.ts";
import { addClusterCommands, addSettingsCommands, addTokenCommands } from "./commands/cluster/cluster.ts";
import { addContextCommands } from "./commands/access/context.ts";
import { addEventCommands, addSubscriptionVerbs } from "./commands/cluster/events.ts";
import { addLogCommand } from "./commands/node/log.ts";
import { addDoctorCommand } from "./commands/cluster/doctor.ts";
import { addDaemonCommands } from "./commands/node/daemon.ts";
import { addDriverCommands } from "./commands/node/driver.ts";
import { addHaCommands } from "./commands/ha/ha.ts";
import { addLimitCommands } from "./commands/limits.ts";
import { addSchedulerCommands } from "./commands/placement/scheduler.ts";
import { addManifestCommands } from "./commands/apply.ts";
import { addStorageCommands } from "./commands/ceph/ceph.ts";
import { addPoolVerbs } from "./commands/pool/pool.ts";
import { addFirewallVerbs } from "./commands/network/firewall.ts";
import { addFloatingIpVerbs, addLeaseCommands, addNetworkVerbs } from "./commands/network/network.ts";
import { addLoginCommands, addUiCommand } from "./commands/access/login.ts";
import { addNodeCommands } from "./commands/node/node.ts";
import { addPolicyVerbs, addZoneCommands } from "./commands/placement/policy.ts";
import { addTaskCommands } from "./commands/task.ts";
import { addDatacenterCommands } from "./commands/cluster/datacenter.ts";
import { addStatusCommand } from "./commands/cluster/status.ts";
import { addTopCommand } from "./commands/cluster/top.ts";
import { addTrashCommands } from "./commands/vm/trash.ts";
import { addUpgradeCommand } from "./commands/node/upgrade.ts";
import { addUserCommands } from "./commands/access/user.ts";
import { listAllVms } from "./commands/vm/select.ts";
import { WAIT } from "./client/follow-task.ts";
import { YES } from "./input/confirm.ts";
import { addVmCommands } from "./commands/vm/vm.ts";
import { addImageCommands } from "./commands/image/image.ts";
import { addVolumeCommands } from "./commands/volume/volume.ts";
import { RoostCommand } from "./command.ts";
import { SHELLS } from "./completion.ts";
import { contextsDir } from "./client/context.ts";
import { DryRun } from "./dry-run.ts";
import { addOpenNebulaCommands } from "./commands/opennebula/commands.ts";
import { addOtherToolCommands, addTerraformCommands } from "./commands/other-tools.ts";
import { addDocsCommand } from "./commands/docs.ts";
import { EXIT, Exit, printError } from "./exit.ts";
import type { Handlers } from "./handlers.ts";
import { applySummaries, formatOverview } from "./command-groups.ts";
import { toFlagName } from "./flag-names.ts";
import { TOPICS } from "./help.ts";
import type { Io } from "./io.ts";
import { suggestCommands } from "./foreign-commands.ts";
import { parseFormat, printValue } from "./output/format.ts";
import { addResourceCommands, listResources } from "./resource.ts";
import { type GlobalOptions, type Session, withSession } from "./client/session.ts";
import { addSnapshotCommands } from "./commands/snapshot/snapshot.ts";
import { addServiceCommands } from "./commands/service/service.ts";
import { addTemplateCommands } from "./commands/snapshot/template.ts";
import { addUsageCommands } from "./commands/cluster/usage-report.ts";
import { addSourceVerbs } from "./commands/vm/source.ts";
import { addCloudVerbs } from "./commands/cloud/cloud.ts";

export interface ProgramOptions {
  io: Io;
  handlers: Handlers;
  /** Lists the file names in a directory; empty if it does not exist. */
  listDir: (path: string) => Promise<string[]>;
}

/** Verbs of resource kinds beyond the standard ones. */
const EXTRA_VERBS: Readonly<Record<string, (group: RoostCommand, io: Io, kind: ResourceKind) => void>> = {
  "backup-store": addBackupStoreVerbs,
  cloud: addCloudVerbs,
  firewall: addFirewallVerbs,
  "floating-ip": addFloatingIpVerbs,
  network: addNetworkVerbs,
  policy: addPolicyVerbs,
  pool: addPoolVerbs,
  receiver: addReceiverVerbs,
  source: addSourceVerbs,
  subscription: addSubscriptionVerbs,
  "vpn-peer": (group) => {
    for (const command of group.commands) command.aliases({ create: ["add"], delete: ["remove"] }[command.name()] ?? []);
  },
};

/** @param only a top-level command. Most others are then left out, because building all of them takes longer than running most. */
export function buildProgram(options: ProgramOptions, dryRun = new DryRun(options.io, options.handlers), only?: string): Command {
  const needs = (names: string): boolean => only === undefined || names.split(" ").includes(only);
  const { io, handlers } = dryRun;
  const { listDir } = options;
  const program = new RoostCommand(io, "roost");
  program
    .description("Run virtual machines on a cluster of Linux hosts.")
    .version(versionLine(), "-V, --version", "Show the version")
    .option("-o, --output <format>", "Output format: table, wide, json or yaml", "table")
    .option("--timeout <duration>", "Request timeout (default: 15s; 5m with --wait)")
    .option("--context <name|file>", "Context that selects the cluster and the user")
    .option("--socket <path>", "Socket of the local agent")
    .option("--stale", "Read the node's local state, even without quorum")
    .configureHelp({
      subcommandTerm: (command) => command.name(),
      formatHelp: (command, helper) => formatOverview(command, { all: false }) ?? Help.prototype.formatHelp.call(helper, command, helper),
    })
    .helpOption("-h, --help", "Show help")
    .configureOutput({ writeOut: io.out, writeErr: io.err, outputError: () => {} })
    .showSuggestionAfterError(false)
    .exitOverride();

  if (needs("up join daemon keeper down install uninstall config")) addDaemonCommands(program, io, handlers);
  if (needs("upgrade upgrade-successor")) addUpgradeCommand(program, io, handlers);
  if (needs("cluster state")) addClusterCommands(program, io, handlers);
  if (needs("node")) addNodeCommands(program, io, handlers);
  if (needs("driver")) addDriverCommands(program, io, handlers);
  if (needs("token")) addTokenCommands(program, io);
  if (needs("vm")) addVmCommands(program, io, handlers);
  if (needs("task")) addTaskCommands(program, io);
  if (needs("limits")) addLimitCommands(program, io);
  if (needs("apply export")) addManifestCommands(program, io);
  if (needs("backup")) addBackupCommands(program, io);
  if (needs("restore")) addRestoreCommand(program);
  for (const kind of RESOURCE_KINDS.filter((one) => needs(kindCommand(one).split(" ")[0]!))) {
    const group = addResourceCommands(program, io, kind);
    EXTRA_VERBS[kind.name]?.(group, io, kind);
  }
  if (needs("storage")) addStorageCommands(program, io, listDir);
  if (needs("volume")) addVolumeCommands(program);
  if (needs("image")) addImageCommands(program, io, handlers);
  if (needs("snapshot")) addSnapshotCommands(program);
  if (needs("template")) addTemplateCommands(program);
  if (needs("service")) addServiceCommands(program);
  if (needs("lease")) addLeaseCommands(program);
  if (needs("trash")) addTrashCommands(program, io);
  if (needs("zone")) addZoneCommands(program, io);
  if (needs("ha")) addHaCommands(program, io);
  if (needs("audit")) addAuditCommands(program, io);
  if (needs("explain what-if scheduler")) addSchedulerCommands(program, io, handlers);
  if (needs("status")) addStatusCommand(program);
  if (needs("datacenter")) addDatacenterCommands(program);
  if (needs("top")) addTopCommand(program, io);
  if (needs("usage")) addUsageCommands(program);
  if (needs("alert")) addAlertCommands(program, io);
  if (needs("events")) addEventCommands(program, io);
  if (needs("log")) addLogCommand(program, io);
  if (needs("doctor")) addDoctorCommand(program, io, handlers);
  if (needs("settings")) addSettingsCommands(program, io);
  if (needs("user")) addUserCommands(program, io);
  if (needs("login logout")) addLoginCommands(program, io);
  if (needs("ui")) addUiCommand(program, io);
  if (needs("context")) addContextCommands(program, io, listDir);
  if (needs("onevm onehost onevnet")) addOpenNebulaCommands(program);
  if (needs("terraform")) addTerraformCommands(program, io, handlers);
  if (needs("inventory ssh-config libvirt-uri libvirt-server")) addOtherToolCommands(program, handlers);
  if (needs("docs")) addDocsCommand(program, io, handlers);
  if (only === undefined) addBuiltinCommands(program, io, { handlers, listDir });
  for (const command of allCommands(program)) {
    command.exitOverride().configureOutput({ writeOut: io.out, writeErr: io.err, outputError: () => {} });
    applySummaries(command.helpCommand(false));
  }
  for (const command of allCommands(program)) {
    if (command.commands.length > 0) continue;
    dryRun.addTo(command, commandPath(command).join(" "));
    addCommonOptions(command);
  }
  return program;
}

const GLOBAL_OPTIONS_NOTE =
  "\nGlobal options: -o table|wide|json|yaml, --timeout 30s, --context NAME,\n  --token-file FILE, --data DIR, --stale";

/** Adds, as hidden options, the flags that work everywhere unless the command defines its own. */
function addCommonOptions(command: Command): void {
  const has = (flag: string): boolean => command.options.some(({ long }) => long === flag);
  const add = (option: Option): void => void (has(option.long ?? "") || command.addOption(option.hideHelp()));
  add(new Option("--data <dir>", "Data directory of the local agent"));
  add(new Option("--token-file <file>", "Authenticate with the API token in this file"));
  // Scripts can pass these to any command that makes changes, even if it never prompts or is already synchronous.
  if (has("--dry-run")) for (const [flags, description] of [YES, WAIT]) add(new Option(flags, description));
  const collect = (code: string, codes: string[] | undefined): string[] => [...(codes ?? []), code];
  if (has("--dry-run")) add(new Option("--accept-loss <code>", "Accept the data loss that an error has named").argParser(collect));
  command.addHelpText("after", GLOBAL_OPTIONS_NOTE);
}

function allCommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}

function addBuiltinCommands(program: Command, io: Io, { handlers, listDir }: Pick<ProgramOptions, "handlers" | "listDir">): void {
  program
    .command("help [words...]")
    .description("Show help for a command or topic")
    .option("-a, --all", "Include rarely used commands")
    .action((words: string[], { all = false }: { all?: boolean }) => {
      const topic = TOPICS[words.join(" ")];
      if (topic !== undefined) return io.out(topic);
      let at: Command = program;
      for (const word of words) {
        const next = at.commands.find((command) => command.name() === word || command.aliases().includes(word));
        if (next === undefined) {
          const known = [...at.commands.map((command) => command.name()), ...(at === program ? Object.keys(TOPICS) : [])];
          throw notFound(
            "command or topic",
            words.join(" "),
            didYouMean(word, known)
              .trim()
              .replace(/^\(|\)$/g, "") || "list them with `roost help --all`",
          );
        }
        at = next;
      }
      const overview = formatOverview(at, { all });
      if (overview === null) at.outputHelp();
      else io.out(overview);
    });
  program
    .command("version")
    .description("Show the version, commit and runtime. With `-o json`, also show the feature level.")
    .action(async (_options: object, command: Command) => {
      const format = parseFormat(command.optsWithGlobals<GlobalOptions>().output);
      if (format !== "json" && format !== "yaml") return io.out(`${versionLine()}\n`);
      await printValue(io, format, { version: VERSION, commit: COMMIT, node: process.version, level: await handlers.level() });
    });
  program
    .command("licenses")
    .description("Show the licenses of bundled packages")
    .action(async () => io.out(await handlers.licenses()));
  program
    .command("completion <shell>")
    .description("Print a completion script for bash, zsh or fish")
    .action((shell: string) => {
      const script = Object.hasOwn(SHELLS, shell) ? SHELLS[shell as keyof typeof SHELLS] : undefined;
      if (script === undefined) throw invalid("shell", `expected bash, zsh or fish, not ${JSON.stringify(shell)}`);
      io.out(script(program));
    });
  // Called by the completion scripts. Errors are ignored, because they would garble the user's prompt.
  program.command("__complete <kind>", { hidden: true }).action(async (kind: string, _options: object, command: Command) => {
    const names = await completionNames(io, kind, command, listDir).catch(ignore(ANY_OPERATIONAL, []));
    io.out(names.map((name) => `${name}\n`).join(""));
  });
}

async function completionNames(io: Io, kind: string, command: Command, listDir: ProgramOptions["listDir"]): Promise<string[]> {
  if (kind === "config") return CONFIG_KEYS.map(fileKey);
  if (kind === "contexts")
    return (await listDir(contextsDir(io))).filter((file) => file.endsWith(".yaml")).map((file) => file.slice(0, -5));
  let names: string[] = [];
  command.setOptionValue("stale", true).setOptionValue("timeout", "2s");
  await withSession(io, command, async (session) => {
    names = await namesInCluster(session, kind);
  });
  return names;
}

async function namesInCluster(session: Session, kind: string): Promise<string[]> {
  const { call, consistency } = session;
  const namesOf = (rows: readonly { name: string }[]): string[] => rows.map(({ name }) => name);
  if (kind === "vms") return namesOf(await listAllVms(session, {}));
  if (kind === "backups") return (await listObjects(session, "backup")).map(({ id }) => id);
  const named = (["node", "image", "service", "template", "volume"] as const).find((one) => kind === `${one}s`);
  if (named !== undefined) return namesOf(await listObjects(session, named));
  if (kind === "zones") return namesOf((await call("PolicyService", "ListZones", { consistency })).zones);
  if (kind === "tasks") return (await call("TaskService", "ListTasks", { consistency, pageSize: 100 })).tasks.map(({ id }) => id);
  if (kind === "settings") return (await call("ClusterService", "ListSettings", {})).settings.map(({ key }) => key);
  if (kind === "tokens") return (await call("ClusterService", "ListTokens", {})).tokens.map(({ id }) => id);
  const resourceKind = findKind(kind);
  return resourceKind === undefined ? [] : namesOf(await listResources(session, resourceKind));
}

/** Runs one command line and returns its exit code. Never throws or exits the process. */
export async function runProgram(argv: readonly string[], options: ProgramOptions): Promise<number> {
  let running: Command | null = null;
  const isStructured = (): boolean => ["json", "yaml"].includes(String(running?.optsWithGlobals()["output"]));
  const io: Io = { ...options.io, flagName: (field) => (running === null ? field : toFlagName(running, field)), isStructured };
  const dryRun = new DryRun(io, options.handlers);
  const buildAll = (): Command => buildProgram(options, dryRun);
  const part = buildProgram(options, dryRun, argv[0] ?? "");
  const program = (part.commands.length > 0 ? part : buildAll()).hook("preAction", (_program, command) => void (running = command));
  const code = await parseAndRun(io, program, argv, buildAll);
  await dryRun.report(code);
  return code;
}

async function parseAndRun(io: Io, program: Command, argv: readonly string[], buildAll: () => Command): Promise<number> {
  if (argv.length === 0) {
    program.outputHelp();
    return EXIT.usage;
  }
  try {
    await program.parseAsync([...argv], { from: "user" });
    // Commands that follow a stream return normally when interrupted, but scripts need to see the interruption.
    return io.signal.aborted ? EXIT.interrupted : EXIT.ok;
  } catch (error) {
    if (error instanceof Exit) return error.code;
    if (error instanceof CommanderError) return usageError(io, buildAll(), argv, error);
    if (io.signal.aborted) return EXIT.interrupted;
    return printError(io, error);
  }
}

function usageError(io: Io, program: Command, argv: readonly string[], error: CommanderError): number {
  if (error.exitCode === 0 || error.code === "commander.help") return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
  // Find the deepest command named, to suggest its subcommands, options and help.
  let at = program;
  for (const word of argv) {
    const next = at.commands.find((command) => command.name() === word || command.aliases().includes(word));
    if (next !== undefined) at = next;
  }
  const wrong = /'([^']+)'/.exec(error.message)?.[1] ?? "";
  const known = wrong.startsWith("-")
    ? [...at.options, ...program.options].map((option) => option.long ?? "")
    : at.commands.map((command) => command.name());
  const ours = error.code === "commander.unknownCommand" ? suggestCommands(wrong, at) : [];
  const meant =
    ours.length === 0 ? didYouMean(wrong, known) : ` (did you mean ${ours.map((words) => JSON.stringify(words)).join(" or ")}?)`;
  const message = error.message.replace(/^error: /, "").split("\n")[0] ?? "";
  const line = ["roost", ...commandPath(at)].join(" ");
  const isOfGuest = error.code === "commander.unknownOption" && at.registeredArguments.some((argument) => argument.name() === "command");
  const hint = isOfGuest ? `put \`--\` before the guest command, as in \`${line} VM -- ping -c1 web2\`` : `see \`${line} --help\``;
  return printError(io, invalid("", `${message}${meant}`, hint));
}

function commandPath(command: Command): string[] {
  return command.parent === null ? [] : [...commandPath(command.parent), command.name()];
}

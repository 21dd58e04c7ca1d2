/** The options that every command takes, before or after its name. */
import { type Command, Option } from "commander";
import { invalid } from "../base/errors.ts";
import { WAIT } from "./client/follow-task.ts";
import { YES } from "./input/confirm.ts";

/** The program itself parses these. */
export function createProgramOptions(): Option[] {
  return [
    new Option("-o, --output <format>", "Output format: table, wide, json or yaml").default("table"),
    new Option("--timeout <duration>", "Timeout (default: 15s; --wait: 5m without progress)"),
    new Option("--context <name|file>", "Context that selects the cluster and the user"),
    new Option("--socket <path>", "Socket of the local agent"),
    new Option("--stale", "Read the node's local state, even without quorum"),
  ];
}

/** Each command parses these, because some give them a meaning of their own. */
function createCommandOptions(): Option[] {
  return [
    new Option("--data <dir>", "Data directory of the local agent"),
    new Option("--token-file <file>", "Authenticate with the API token in this file"),
  ];
}

/** Scripts can pass these to any command that makes changes, even if it never prompts or is already synchronous. */
function createChangeOptions(): Option[] {
  const collect = (code: string, codes: string[] | undefined): string[] => [...(codes ?? []), code];
  return [
    ...[YES, WAIT].map(([flags, description]) => new Option(flags, description)),
    new Option("--accept-loss <code>", "Accept the data loss that an error has named").argParser(collect),
  ];
}

const GLOBAL_OPTIONS_NOTE =
  "\nGlobal options: -o table|wide|json|yaml, --timeout 30s, --context NAME,\n  --token-file FILE, --data DIR, --stale";

/** Adds, as hidden options, the flags that work everywhere unless the command defines its own. */
export function addCommonOptions(command: Command): void {
  const has = (flag: string | undefined): boolean => command.options.some(({ long }) => long === flag);
  for (const option of [...createCommandOptions(), ...(has("--dry-run") ? createChangeOptions() : [])])
    if (!has(option.long)) command.addOption(option.hideHelp());
  command.addHelpText("after", GLOBAL_OPTIONS_NOTE);
}

/** How many words the global options at the start take. */
function countOptionWords(words: readonly string[]): number {
  const options = [...createProgramOptions(), ...createCommandOptions(), ...createChangeOptions(), new Option("--dry-run")];
  let count = 0;
  while (count < words.length) {
    const [, flag, attached] = /^(--[^=]+|-\w)(.*)$/s.exec(words[count]!) ?? [];
    const option = options.find(({ long, short }) => flag !== undefined && (flag === long || flag === short));
    if (option === undefined) break;
    count += option.required && attached === "" ? 2 : 1;
  }
  return count;
}

/** The first word that is not a global option or its value. */
export function findCommandName(argv: readonly string[]): string {
  return argv[countOptionWords(argv)] ?? "";
}

/** Commander looks for a command's options only after its name, so this moves the global ones there. */
export function moveOptionsAfterCommand(command: Command, argv: readonly string[]): string[] {
  const count = countOptionWords(argv);
  const [name, ...rest] = argv.slice(count);
  const next = findSubcommand(command, name);
  if (name === undefined || command.commands.length === 0) return [...argv];
  if (next === undefined) return name.startsWith("-") ? [...argv] : [name, ...argv.slice(0, count), ...rest];
  return [name, ...moveOptionsAfterCommand(next, [...argv.slice(0, count), ...rest])];
}

function findSubcommand({ commands }: Command, name: string | undefined): Command | undefined {
  return commands.find((one) => one.name() === name || one.aliases().some((alias) => alias === name));
}

/** Without `--` before a guest's `df -h`, roost would take the option for its own. */
export function rejectGuestOptions(command: Command, argv: readonly string[]): void {
  const next = findSubcommand(command, argv[0]);
  if (next !== undefined) return rejectGuestOptions(next, argv.slice(1));
  const guestAt = command.registeredArguments.findIndex((argument) => argument.name() === "command" && argument.required);
  if (guestAt === -1) return;
  const withValues = [...createProgramOptions(), ...command.options].filter(({ required }) => required);
  let operands = 0;
  for (let i = 0; i < argv.length && argv[i] !== "--"; i++) {
    const word = argv[i]!;
    if (!/^-./.test(word)) operands++;
    else if (operands > guestAt)
      throw invalid(
        "",
        `${word} could be an option of roost or of the guest command`,
        "put roost's options first, and `--` before the guest command",
      );
    else if (withValues.some(({ long, short }) => word === long || word === short)) i++;
  }
}

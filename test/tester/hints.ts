/** Turns a command that roost has suggested into the one that a trusting operator would type. */
import type { Command } from "commander";
import { buildProgram } from "../../src/cli/program.ts";
import { NothingToPick, type Picker } from "./picker.ts";

/** They need a terminal or more of a host than is simulated, never end, or would let a tenant out of their vdc. */
const OUT_OF_REACH =
  /^(up|join|down|install|help|docs|ui|login|log|storage|state|context|user|cluster (recover|rejoin|recovery-key|shutdown)|node (delete|readdress|fencing)|pool delete|vm (console|ssh|vnc|edit|logs)|(vm|task) watch|image import)\b|--(follow|help)/;

const PLACEHOLDERS: Readonly<Record<string, (pick: Picker) => string>> = {
  VM: (pick) => pick.vm(),
  POOL: (pick) => pick.pool(),
  NODE: (pick) => pick.node(),
  VOLUME: (pick) => pick.volume(),
  NAME: (pick) => pick.newName("name"),
  NEW_NAME: (pick) => pick.newName("name"),
};

const PROGRAM = await buildProgram({ io: { env: {} } as never, handlers: {} as never, listDir: async () => [] });

/** True if the command takes `--dry-run`, `--yes` and `--wait`. */
export function isChange(text: string): boolean {
  return hasOption(text, "--dry-run");
}

export function hasOption(text: string, flag: string): boolean {
  return findCommand(text.split(" ")).command.options.some(({ long }) => long === flag);
}

function findCommand(words: readonly string[], parent: Command = PROGRAM): { command: Command; rest: readonly string[] } {
  const command = parent.commands.find((one) => [one.name(), ...one.aliases()].includes(words[0] ?? ""));
  return command === undefined ? { command: parent, rest: words } : findCommand(words.slice(1), command);
}

/** @throws NothingToPick if it cannot be followed here */
export function fillHint(hint: string, pick: Picker): string {
  const { command, rest } = findCommand(hint.split(" "));
  // Many hints only name a command, and leave its arguments to the reader.
  pick.require(!OUT_OF_REACH.test(hint) && (rest.length > 0 || command.registeredArguments.length === 0));
  return hint
    .replaceAll(/ --(yes|wait|dry-run)\b/g, (flag) => (hint.startsWith("doctor") ? flag : ""))
    .replaceAll(/(?<=[ =])[A-Z][A-Z_]+\b/g, (placeholder) => {
      pick.require(Object.hasOwn(PLACEHOLDERS, placeholder));
      return PLACEHOLDERS[placeholder]!(pick);
    });
}

/** Empty if it cannot be followed here. */
export function tryFillHint(hint: string, pick: Picker): string[] {
  try {
    return [fillHint(hint, pick)];
  } catch (error) {
    if (error instanceof NothingToPick) return [];
    throw error;
  }
}

/** The commands that a text suggests, without `roost`. */
export function listHints(text: string): string[] {
  return [...text.matchAll(/`roost ([^`\n]+)`/g)].map(([, hint]) => hint!);
}

/**
 * A run is a seed and a script. A script has one step on each line, and is what a person would type:
 *
 *     pools zfs lvm                          only as the first line: the drivers of `fast` and `shared`, by default `dir`
 *     root@n1$ roost vm stop web --force     a command. The next step waits until it has ended
 *     alice@n2$ roost vm start web &         a tenant's command, in the background
 *     root@n1$ roost trash empty ?           a command whose dry run is checked first, if the cluster is idle
 *     root@n1$ roost A && roost B            B undoes A, so a healthy cluster that accepts A must accept B
 *     root@n1$ roost A & roost B             they overlap but are independent, so it must accept both or neither
 *     power-off n2                           a fault (faults.ts)
 *     restore-state n1                       a procedure from a how-to guide (procedures.ts)
 *     foreign-disk n1 fast vm-7-disk-0       another hypervisor has left a disk in a pool's storage (foreign-disks.ts)
 *     place-file n1 fast NAME label7         the same for a file with a label, which all its copies keep (named-files.ts)
 *     check-protection                       no cell of `roost protection` may be green against what is known (protection.ts)
 *     disaster node                          loses a node, a VM's `pool` or the first `store`, if a green cell claims to survive that
 *     disaster emptied                       empties a store, or lets its chunks `rot`, and checks that roost notices by itself
 *     wait 300                               lets this many ms pass
 *     wait-steps 3                           lets tasks take this many steps, so that the next fault hits between two of them
 *
 * The other steps are `repair`, `interrupt` (Ctrl-C for the background commands), `write PATH TEXT` and `fail-over NODE`.
 * IDs change when a script is shrunk, so it refers to them by position: `$BACKUP_0` is the newest backup, and `$TASK_0` the newest task. `$FILE_0` is
 * the newest volume as `POOL/FILE`. `$LOSS` is the last code that a command has offered for `--accept-loss`.
 */
import type { View } from "../../src/model/view.ts";
import { volumeReference } from "../../src/model/volume/volume.ts";

export const WAIT = "--wait --timeout 30s";

export interface CommandLine {
  user: string;
  node: string;
  /** The words of each command. Only `undo` and `overlap` have more than one. */
  commands: string[][];
  mode: "foreground" | "background" | "dry-run" | "undo" | "overlap";
}

export function splitWords(line: string): string[] {
  return [...line.matchAll(/'([^']*)'|"([^"]*)"|(\S+)/g)].map(([, single, double, bare]) => single ?? double ?? bare!);
}

/** Null for the other steps. */
export function parseCommand(line: string): CommandLine | null {
  const [, user, node = "", text = "", mark] = /^(\w+)@(\w+)\$ roost (.*?)(?: ([&?]))?$/.exec(line) ?? [];
  const modes = {
    undo: text.includes(" && "),
    overlap: text.includes(" & "),
    background: mark === "&",
    "dry-run": mark === "?",
    foreground: true,
  };
  const mode = Object.entries(modes).find(([, applies]) => applies)![0] as CommandLine["mode"];
  return user === undefined ? null : { user, node, commands: text.split(/ &&? roost /).map(splitWords), mode };
}

/** Takes `<<< TEXT` and `> PATH` out of a command's words. */
export function parseRedirections(words: readonly string[]): { argv: string[]; input: string; outputPath: string | undefined } {
  const findOperand = (operator: string): string | undefined => (words.includes(operator) ? words[words.indexOf(operator) + 1] : undefined);
  const argv = words.filter((word, i) => ![word, words[i - 1]].some((one) => one === "<<<" || one === ">"));
  return { argv, input: findOperand("<<<") ?? "", outputPath: findOperand(">") };
}

function listIds({ vmBackups, tasks, tokens }: View): Record<string, string[]> {
  return { BACKUP: [...vmBackups.keys()].toReversed(), TASK: [...tasks.keys()].toReversed(), TOKEN: [...tokens.keys()].toReversed() };
}

export function replaceIds(line: string, view: View): string {
  const ids = Object.entries(listIds(view));
  return line.replaceAll(/(?<= )(t\d+|[\da-f]{8}[\da-f-]*)(?= |$)/g, (word) => {
    const isMeant = (id: string): boolean => id === word || (word.length >= 8 && id.replaceAll("-", "").startsWith(word));
    const [kind, known] = ids.find(([, all]) => all.some(isMeant)) ?? [];
    return known === undefined ? word : `$${kind}_${known.includes(word) ? known.indexOf(word) : known.findIndex(isMeant)}`;
  });
}

export function resolveIds(line: string, view: View, lossCode: string): string {
  const files = [...view.volumes.values()].toReversed().map(volumeReference);
  return line
    .replaceAll(/\$FILE_(\d+)/g, (_, index: string) => files[Math.min(Number(index), files.length - 1)] ?? "shared/none")
    .replaceAll(/\$([A-Z]+)_(\d+)/g, (_, kind: string, index: string) => {
      const known = listIds(view)[kind]!;
      return known[Math.min(Number(index), known.length - 1)] ?? "none";
    })
    .replace("$LOSS", lossCode);
}

/** Removes ever smaller runs of steps for as long as the script still fails in the same way (delta debugging). */
export async function shrink(
  script: readonly string[],
  stillFails: (script: readonly string[]) => Promise<boolean>,
): Promise<readonly string[]> {
  for (let size = Math.ceil(script.length / 2); size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2))
    for (let end = script.length; end > 0; end -= size) {
      const shorter = script.toSpliced(Math.max(0, end - size), Math.min(size, end));
      if (await stillFails(shorter)) script = shorter;
    }
  return script;
}

/** The commands in the documentation's shell blocks, and what the CLI's parser says to them. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { buildProgram } from "../../src/cli/program.ts";

export const PARSER_OPTIONS = { io: { out() {}, err() {} } as never, handlers: {} as never, listDir: async () => [] };

/** Each command once, without the program's name. */
export function listDocumentedCommands(checkout: string, patterns: string[]): string[] {
  const pages = globSync(patterns, { cwd: checkout }).map((file) => readFileSync(join(checkout, file), "utf8"));
  const blocks = pages.flatMap((page) => page.match(/```(?:sh|console)\n[^]*?```/g) ?? []);
  const lines = blocks
    .join("\n")
    .replaceAll("\\\n", "")
    .matchAll(/(?:^ *|[$|&] )roost (.*)/gm);
  return [...new Set(lines.map(([, line = ""]) => line))].toSorted();
}

/** Each command that the parser would not run, with its complaint. */
export async function listRejectedCommands(lines: readonly string[]): Promise<string[]> {
  const rejected: string[] = [];
  for (const line of lines) {
    const error = await findUsageError(splitWords(line));
    if (error !== null) rejected.push(`roost ${line}: ${error}`);
  }
  return rejected;
}

/** Splits a line of a shell into words, up to its first operator or comment. */
function splitWords(line: string): string[] {
  const words = line.replaceAll(/\$\([^()]*\)/g, "X").match(/(?:"[^"]*"|'[^']*'|[^\s"'])+/g) ?? [];
  const end = words.findIndex((word) => /^(?:[|&<>#;]|2>)/.test(word));
  return words.slice(0, end === -1 ? undefined : end).map((word) => word.replaceAll(/["']/g, ""));
}

/** Returns the parser's complaint, or null if it would run the command. */
async function findUsageError(words: string[]): Promise<string | null> {
  const accepted = new Error("accepted");
  const parser = await buildProgram(
    PARSER_OPTIONS,
    undefined,
    ["help", "completion"].includes(words[0]!) || words[0]!.startsWith("-") ? undefined : words[0],
  );
  parser.hook("preAction", () => Promise.reject(accepted));
  return await parser.parseAsync(words, { from: "user" }).then(
    () => "it has no action",
    (error: Error & { exitCode?: number }) => (error === accepted || error.exitCode === 0 ? null : error.message),
  );
}

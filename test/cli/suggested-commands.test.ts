/** Every `roost …` command in a message or a document names subcommands and flags that exist. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { retryCommand } from "../../src/api/messages/task-description.ts";
import { TASK_DEFINITIONS } from "../../src/model/task/definitions.ts";
import type { Task } from "../../src/model/task/task.ts";
import { buildProgram } from "../../src/cli/program.ts";
import { COMMAND_GROUPS, listSuggestions } from "../../src/base/text/suggestions.ts";
import { listDocumentedCommands, listRejectedCommands, PARSER_OPTIONS } from "../support/documented-commands.ts";

const ROOT = join(import.meta.dirname, "../..");
const program = await buildProgram(PARSER_OPTIONS);

/** Returns the first unknown word. "roost" followed by a word that is no command is prose. */
function findUnknownWord(line: string): string | undefined {
  let command = program;
  for (const word of line.trim().split(/ +/)) {
    const next = command.commands.find((one) => one.name() === word || one.aliases().includes(word));
    if (next !== undefined) command = next;
    else if (command === program || word === "--") return undefined;
    else if (/^--?[a-z]/.test(word)) {
      const flag = /^[a-z0-9-]+/.exec(word)?.[0];
      if (flag !== "--help" && ![...command.options, ...program.options].some(({ long, short }) => flag === long || flag === short))
        return word;
    } else if (command.commands.length > 0) return /^[a-z-]+$/.test(word) && !PROSE.has(word) ? word : undefined;
  }
  return undefined;
}

/** "roost cluster key" and "roost cluster generation" are labels for key derivation and signatures. */
const PROSE = new Set(["key", "generation", "and", "or", "is", "has", "with", "shows", "lists", "says"]);

t.test("the command that repeats a task exists", (t) => {
  for (const action of Object.keys(TASK_DEFINITIONS)) {
    const kind = action.endsWith("-volume") ? "volume" : "vm";
    const command = retryCommand({ action, object: { kind, name: "web" } } as Task);
    t.notMatch(command ?? "", /[{}]/, action);
    if (command !== null) t.equal(findUnknownWord(command.replace(/^roost /, "")), undefined, action);
  }
  t.end();
});

t.test("the commands of the tests that do not run by default exist", (t) => {
  const unknown: string[] = [];
  for (const file of globSync(["test/**/*.{long.test,emulated.test,soak}.ts", "test/{e2e,bench}/**/*.ts", "scripts/lab/*.ts"], {
    cwd: ROOT,
  })) {
    // Joins argument lists into lines, with X for each variable.
    const text = readFileSync(join(ROOT, file), "utf8")
      .replaceAll(/\$\{[^{}]*\}/g, "X")
      // An argument that starts with two words and has a flag is a command of its own.
      .replaceAll(/,\s+(["`][a-z]+ [a-z][^"`\n]* --)/g, "; roost($1")
      .replaceAll(/["`],\s+((?:[\w.!]+(?:\([^()]*\))?,\s+)*)["`]/g, (_, variables: string) => (variables === "" ? " " : " X "));
    for (const [, line = ""] of text.matchAll(
      /(?:\b(?:roost|must|json)\w*(?:<.*?>)?\(\s*(?:\w+, )?\[?\s*["`](?!roost )|(?<![\w/.-])roost )((?:(?!roost )[^\n`"';|&\\])+)/g,
    )) {
      // Tests also run iproute2 and Terraform.
      const word = /^ip (?!create|set|attach|detach|delete)|-refresh-only|-auto-approve|^state rm/.test(line)
        ? undefined
        : findUnknownWord(line);
      if (word !== undefined) unknown.push(`${file}: ${word} in "${line}"`);
    }
  }
  t.equal(unknown.join("\n"), "");
  t.end();
});

t.test("suggested commands exist", (t) => {
  t.equal(findUnknownWord("vm reconfigure web"), "reconfigure");
  t.equal(findUnknownWord("vm start web --nope"), "--nope");
  const unknown: string[] = [];
  for (const file of globSync(["src/**/*.{ts,tsx}", "docs/**/*.md", "README.md"], { cwd: ROOT })) {
    const text = readFileSync(join(ROOT, file), "utf8").replaceAll(/\$\{[^{}]*\}/g, "X");
    for (const [, line = ""] of text.matchAll(/(?<![\w/.-])roost ((?:(?!roost |[.:] )[^\n`"'();,|&#\\<])+)/g)) {
      const word = findUnknownWord(line);
      if (word !== undefined) unknown.push(`${file}: ${word} in "roost ${line}"`);
    }
  }
  t.equal(unknown.join("\n"), "");
  t.end();
});

/** These keep working, but messages and the manual teach only the command that replaces them. */
const OLDER_SPELLINGS: readonly [older: RegExp, taught: string][] = [
  [/\bvm apply\b/, "roost apply"],
  [/\bvm create (-f|--file)\b/, "roost apply"],
];

t.test("one command is taught for each job", async (t) => {
  // The CLI reference lists all commands.
  const files = globSync(["src/**/*.{ts,tsx}", "docs/**/*.md", "examples/**/*.{md,yaml}", "README.md"], { cwd: ROOT });
  const found = files
    .filter((file) => file !== "docs/reference/cli.md")
    .flatMap((file) => {
      const lines = readFileSync(join(ROOT, file), "utf8").split("\n");
      const text = lines.filter((line) => file.endsWith(".md") || !/^\s*(\/[/*]|\*)/.test(line)).join("\n");
      return OLDER_SPELLINGS.filter(([older]) => older.test(text)).map(([older, taught]) => `${file}: use ${taught}, not ${older.source}`);
    });
  t.same(found, []);
});

t.test("the parser accepts every command in the documentation's shell blocks", async (t) => {
  t.match(await listRejectedCommands(["state backup"]), ["missing required argument"]);
  t.same(await listRejectedCommands(listDocumentedCommands(ROOT, ["docs/**/*.md", "*.md"])), []);
});

t.test("the API splits a suggested command where the CLI does", async (t) => {
  const listGroups = (parent: typeof program, path: string): string[] =>
    parent.commands.flatMap((one) =>
      one.commands.length === 0 ? [] : [path + one.name(), ...listGroups(one as typeof program, `${path}${one.name()} `)],
    );
  t.same([...COMMAND_GROUPS].toSorted(), listGroups(program, "").toSorted());
  t.match(listSuggestions("see `roost explain web`, then `roost backup store scan nas --wait`"), [
    { command: "explain", arguments: ["web"] },
    { command: "backup store scan", arguments: ["nas"], options: { wait: "" } },
  ]);
});

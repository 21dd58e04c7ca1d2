/** The generated pages are up to date, and everything that points to the documentation finds a page. */
import { globSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import t from "tap";
import { GENERATED_PAGES } from "../../scripts/docs.ts";
import { buildDocsSite, readDocs } from "../../scripts/docs/site.ts";
import { TRANSITIONS } from "../../src/model/vm/lifecycle.ts";

const docs = readDocs();
const pages = [...docs.keys()].filter((path) => path.endsWith(".md"));

t.test("the generated pages are up to date; if not, run: node scripts/docs.ts", async (t) => {
  for (const [path, render] of Object.entries(GENERATED_PAGES))
    t.equal(readFileSync(new URL(`../../docs/${path}`, import.meta.url), "utf8"), render(), path);
  t.notMatch(docs.get("reference/vm-definition.md")?.toString(), /\| {2}\|$/m, "every key of a VM definition is described");
});

t.test("every page that a message or the web UI refers to exists", async (t) => {
  const names = pages.filter((path) => !path.startsWith("design/")).map((path) => basename(path, ".md"));
  t.same(names, [...new Set(names)], "`roost docs NAME` needs unique names");
  const sources = globSync(join(import.meta.dirname, "../../src/**/*.{ts,tsx}")).map((path) => readFileSync(path, "utf8"));
  const find = (pattern: RegExp): string[] => sources.flatMap((text) => [...text.matchAll(pattern)].map(([, name = ""]) => name));
  const commands = find(/roost docs ([a-z][a-z0-9-]+)/g);
  const links = find(/(?:"|docs\/)((?:how-to|explanation|reference)\/[a-z0-9-]+)/g);
  t.ok(commands.length > 0 && links.length > 0);
  t.same([...commands.filter((name) => !names.includes(name)), ...links.filter((path) => !docs.has(`${path}.md`))], []);
});

t.test("the index lists every page for users, and no link on the site is broken", async (t) => {
  const index = docs.get("README.md")?.toString() ?? "";
  t.same(
    pages.filter((path) => !/^(design|development|README)/.test(path) && !index.includes(`(${path})`)),
    [],
  );
  const site = buildDocsSite();
  const broken = [...site].flatMap(([path, html]) =>
    [...(path.endsWith(".html") ? html.toString() : "").matchAll(/href="(\/docs\/[^"#]+|(?=#))(?:#([^"]+))?"/g)].flatMap(
      ([link, target, anchor]) => {
        const found = site.get(target || path) ?? site.get(`${target}.html`);
        return found !== undefined && (anchor === undefined || found.includes(`id="${anchor}"`)) ? [] : [`${path}: ${link}`];
      },
    ),
  );
  t.same(broken, []);
});

const page = docs.get("explanation/lifecycle.md")?.toString() ?? "";

// The diagram shares what it can; drawn out again it must be the table.
const boxed = new Set<string>();
const moves = new Set<string>();
for (const line of page.slice(page.indexOf("stateDiagram")).split("\n")) {
  const move = /^ +(\S+) --> (\S+)$/.exec(line);
  if (move === null) {
    const member = /^ {4}(\w+)$/.exec(line)?.[1];
    if (member !== undefined) boxed.add(member);
    continue;
  }
  const [, from = "", to = ""] = move;
  if (from === "[*]" || to === "[*]") continue;
  for (const state of from === "claimed" ? boxed : [from]) moves.add(`${state} → ${to}`);
}
const table = Object.entries(TRANSITIONS).flatMap(([from, all]) => all.map((to) => `${from} → ${to}`));
t.same([...moves].sort(), table.sort(), "the diagram has every move of the table and no other");

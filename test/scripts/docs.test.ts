/** The generated pages are up to date, and everything that points to the documentation finds a page. */
import { globSync, readFileSync } from "node:fs";
import { basename, join, posix } from "node:path";
import t from "tap";
import { GENERATED_PAGES } from "../../scripts/docs.ts";
import { buildDocsSite, isForContributors, readAllDocs, readDocs } from "../../scripts/docs/site.ts";
import { listTopics } from "../../src/model/docs-topics.ts";
import { TRANSITIONS } from "../../src/model/vm/lifecycle.ts";

const ROOT = join(import.meta.dirname, "../..");
const SOURCE_PATHS = globSync("src/**/*.{ts,tsx}", { cwd: ROOT });
const readSource = (path: string): string => readFileSync(join(ROOT, path), "utf8");
const MAX_WORDS = 120_000;
const MAX_LIMITATIONS = 100;
const docs = readDocs();
const pages = [...docs.keys()].filter((path) => path.endsWith(".md"));

t.test("the generated pages are up to date; if not, run: node scripts/docs.ts", async (t) => {
  for (const [path, render] of Object.entries(GENERATED_PAGES))
    t.equal(readFileSync(new URL(`../../docs/${path}`, import.meta.url), "utf8"), render(), path);
  t.notMatch(docs.get("reference/vm-definition.md")?.toString(), /\| {2}\|$/m, "every key of a VM definition is described");
});

t.test("every page that a message, a help text or the web UI refers to is in the manual", async (t) => {
  const listPageTopics = (path: string): string[] => listTopics(String(docs.get(path))).map(({ name }) => name);
  const names = pages.flatMap((path) => [basename(path, ".md"), ...listPageTopics(path)]);
  t.same(names, [...new Set(names)], "`roost docs NAME` needs unique names");
  const sources = SOURCE_PATHS.map(readSource);
  const find = (pattern: RegExp, texts = sources): string[] =>
    texts.flatMap((text) => [...text.matchAll(pattern)].map(([, name = ""]) => name));
  const commands = find(/roost docs ([a-z][a-z0-9-]+)/g, [...sources, ...pages.map((path) => String(docs.get(path)))]);
  const links = find(/(?:"|docs\/)((?:how-to|explanation|reference)\/[a-z0-9-]+(?:(?:\.md)?#[a-z0-9-]+)?)/g).map((link) =>
    link.replace(".md", ""),
  );
  const site = buildDocsSite();
  const exists = (link: string): boolean => {
    const [path, anchor] = link.split("#");
    return site.get(`/docs/${path}.html`)?.includes(anchor === undefined ? "" : `id="${anchor}"`) ?? false;
  };
  t.ok(commands.length > 0 && links.length > 0);
  t.same([...commands.filter((name) => !names.includes(name)), ...links.filter((path) => !exists(path))], []);
});

function findBrokenLinks(site: Map<string, Buffer>): string[] {
  return [...site].flatMap(([path, html]) =>
    [...(path.endsWith(".html") ? html.toString() : "").matchAll(/href="(\/docs\/[^"#]+|(?=#))(?:#([^"]+))?"/g)].flatMap(
      ([link, target, anchor]) => {
        const found = site.get(target || path) ?? site.get(`${target}.html`);
        return found !== undefined && (anchor === undefined || found.includes(`id="${anchor}"`)) ? [] : [`${path}: ${link}`];
      },
    ),
  );
}

t.test("the index lists every page of the manual, and no link is broken", async (t) => {
  const index = docs.get("README.md")?.toString() ?? "";
  t.same(
    pages.filter((path) => path !== "README.md" && !index.includes(`(${path})`)),
    [],
  );
  t.same(findBrokenLinks(buildDocsSite()), [], "in the binary");
  t.same(findBrokenLinks(buildDocsSite(readAllDocs())), [], "in the repository");
});

t.test("the manual stays short, and has one page of limitations", async (t) => {
  const written = pages.map((path) => [path, String(docs.get(path))] as const).filter(([, text]) => !text.startsWith("<!-- Generated"));
  const words = written.reduce((sum, [, text]) => sum + text.trim().split(/\s+/).length, 0);
  t.ok(words <= MAX_WORDS, `${words} words`);
  const entries = String(docs.get("known-limitations.md")).match(/^- /gm)!.length;
  t.ok(entries <= MAX_LIMITATIONS, `${entries} limitations`);
  t.same(
    written.flatMap(([path, text]) => (/^##+ (?:Known l|L)imit(?:ation)?s$/m.test(text) ? path : [])),
    [],
  );
});

t.test("no page of the manual has an anchor twice", async (t) => {
  const repeated = [...buildDocsSite()].flatMap(([path, html]) => {
    const anchors: string[] = path.endsWith(".html") ? (html.toString().match(/(?<=<h\d id=")[^"]+/g) ?? []) : [];
    return anchors.flatMap((anchor, i) => (anchors.indexOf(anchor) === i ? [] : `${path}#${anchor}`));
  });
  t.same(repeated, []);
});

t.test("the binary has no page for contributors, and nothing in it names one", async (t) => {
  const mention = /\b(?:design|development)\/[a-z]/;
  const site = [...buildDocsSite()].filter(([path, contents]) => mention.test(path) || mention.test(contents.toString()));
  t.same(
    site.map(([path]) => path),
    [],
  );
  const code = SOURCE_PATHS.filter((path) =>
    readSource(path)
      .split("\n")
      .some((line) => mention.test(line.replace(/^\s*\/?\*.*|(?:^|\s)\/\/.*/, ""))),
  );
  t.same(code, [], "only comments may");
});

t.test("CONTRIBUTING.md leads to every page for contributors", async (t) => {
  const reached = new Set(["../CONTRIBUTING.md"]);
  for (const path of reached) {
    for (const [, link = ""] of readSource(join("docs", path)).matchAll(/\]\(([\w./-]+\.md)[#)]/g)) {
      const target = posix.relative("/docs", posix.join("/docs", posix.dirname(path), link));
      if (isForContributors(target)) reached.add(target);
    }
  }
  t.same(
    [...readAllDocs().keys()].filter((path) => isForContributors(path) && !reached.has(path)),
    [],
  );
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

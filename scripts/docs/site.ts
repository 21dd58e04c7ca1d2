/** Renders the manual for the binary, which serves it under /docs/ and prints it with `roost docs`. */
import { globSync, readFileSync } from "node:fs";
import { join, posix } from "node:path";
import { Marked, type Tokens } from "marked";
import { listTopics, TOPIC_ANCHOR } from "../../src/model/docs-topics.ts";
import type { DocsTopic } from "../../src/ui/search/docs-topic.ts";

const DOCS = join(import.meta.dirname, "..", "..", "docs");

/** These stay in the repository, where CONTRIBUTING.md leads to them. */
export function isForContributors(path: string): boolean {
  return /^(design|development)\//.test(path);
}

/** The manual, as the binary and the packages ship it, by path under docs/. */
export function readDocs(): Map<string, Buffer> {
  return new Map([...readAllDocs()].filter(([path]) => !isForContributors(path)));
}

/** Everything under docs/, by relative path. */
export function readAllDocs(): Map<string, Buffer> {
  const paths = globSync("**/*.*", { cwd: DOCS }).toSorted();
  return new Map(paths.map((path) => [path, readFileSync(join(DOCS, path))]));
}

/** The files by URL path, with an HTML page beside each Markdown file, and one that leads to each topic. */
export function buildDocsSite(docs = readDocs()): Map<string, Buffer> {
  const site = new Map<string, Buffer>();
  for (const [path, contents] of docs) {
    site.set(`/docs/${path}`, contents);
    if (!path.endsWith(".md")) continue;
    const page = `/docs/${path.replace(/\.md$/, "")}`;
    site.set(`${page}.html`, Buffer.from(renderPage(path, contents.toString())));
    for (const { name } of listTopics(contents.toString())) site.set(`/docs/${name}.html`, Buffer.from(renderRedirect(`${page}#${name}`)));
  }
  site.set("/docs/index.json", Buffer.from(JSON.stringify(listSections(docs))));
  return site;
}

/** The title and the sections of each page, for the web UI's search. */
function listSections(docs: ReadonlyMap<string, Buffer>): DocsTopic[] {
  const pages = [...docs].filter(([path]) => path.endsWith(".md"));
  const topics = pages.flatMap(([path, contents]) => {
    const href = `/docs/${path.replace(/\.md$/, "")}`;
    const headings = new Marked().lexer(contents.toString()).filter((token): token is Tokens.Heading => token.type === "heading");
    const page = headings[0]?.text.replaceAll("`", "") ?? path;
    const sections = headings.filter(({ depth }) => depth === 2 || depth === 3);
    return [
      { page, section: "", href },
      ...sections.map(({ text }) => ({ page, section: text.replaceAll("`", ""), href: `${href}#${toAnchor(text)}` })),
    ];
  });
  return topics.toSorted((a, b) => Number(a.section !== "") - Number(b.section !== ""));
}

function renderPage(path: string, markdown: string): string {
  const resolve = (href: string): string => posix.join("/docs", posix.dirname(path), href);
  const marked = new Marked({
    renderer: {
      heading({ tokens, depth, text }: Tokens.Heading) {
        return `<h${depth} id="${toAnchor(text)}">${this.parser.parseInline(tokens)}</h${depth}>\n`;
      },
      paragraph: ({ text }: Tokens.Paragraph) => (`${text}\n\n`.replaceAll(TOPIC_ANCHOR, "") === "" ? `${text}\n` : false),
      link({ href, tokens }: Tokens.Link) {
        if (/^(#|\w+:)/.test(href)) return false;
        const target = resolve(href);
        const label = this.parser.parseInline(tokens);
        // The rest of the repository is not served.
        return target.startsWith("/docs/") ? `<a href="${target.replace(/\.md(?=#|$)/, "")}">${label}</a>` : label;
      },
      // Placeholders such as <name> are text, and the content security policy would block anything else.
      html: ({ text }) => (text.startsWith("<!--") ? "" : escapeHtml(text)),
    },
  });
  // Both scroll sideways on a phone, so the keyboard must be able to reach them.
  const body = marked.parse(markdown, { async: false }).replaceAll(/<(pre|table)>/g, '<$1 tabindex="0">');
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>${escapeHtml(/^# (.*)/m.exec(markdown)?.[1] ?? path)} · roost</title>
<link rel="icon" href="/icon.svg">
<link rel="stylesheet" href="/docs.css">
<nav><a href="/">Web UI</a> <a href="/docs/">Documentation</a></nav>
<main>
${body}</main>
</html>
`;
}

function renderRedirect(href: string): string {
  return `<!doctype html>\n<meta http-equiv="refresh" content="0; url=${href}">\n<a href="${href}">Continue</a>\n`;
}

/** The anchor that GitHub gives the heading, so that links work in both places. */
function toAnchor(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, "")
    .replaceAll(" ", "-");
}

function escapeHtml(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
}

/** The maturity of features, as a table and as a note in the guides of the less tested ones. The rest of these pages is written by hand. */
import { readdirSync, readFileSync } from "node:fs";
import { basename } from "node:path";
import { FEATURES, listPageNotes, MATURITY_LABELS } from "../../src/model/features.ts";

const readPage = (path: string): string => readFileSync(new URL(`../../docs/${path}.md`, import.meta.url), "utf8");

export function featuresPage(): string {
  const rows = FEATURES.map(
    ({ name, maturity, guides }) => `| [${name}](../how-to/${guides[0].replace(/#|$/, ".md$&")}) | ${MATURITY_LABELS[maturity]} |\n`,
  );
  return readPage("reference/features").replace(/^(\| Feature \| Level \|\n.*\n)(?:\|.*\n)*/m, `$1${rows.join("")}`);
}

/** A note follows the heading of the page or of the topic that it is about. */
function guidePage(path: string): string {
  const headings = /^(# .*\n\n)(?:> .* See \[Maturity\].*\n\n)*|(?<=\n)(<a id="(.*)"><\/a>\n\n## .*\n\n)(?:> .* See \[Maturity\].*\n\n)*/g;
  return readPage(path).replaceAll(headings, (_, title?: string, heading?: string, topic?: string) => {
    const notes = listPageNotes(topic === undefined ? path : `${path}#${topic}`);
    return [title ?? heading, ...notes.map((note) => `> ${note} See [Maturity](../reference/features.md#maturity).\n\n`)].join("");
  });
}

/** Every guide, so that one whose feature has left the table or has reached the first level loses its note. */
export const GUIDE_PAGES = Object.fromEntries(
  readdirSync(new URL("../../docs/how-to", import.meta.url)).map(
    (file) => [`how-to/${file}`, () => guidePage(`how-to/${basename(file, ".md")}`)] as const,
  ),
);

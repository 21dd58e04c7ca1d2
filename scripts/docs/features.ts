/** The maturity of features, as a table, a list in the README, and a note in their guides. The rest of these pages is written by hand. */
import { readFileSync } from "node:fs";
import { AUDIT_AREAS, EXPERIMENTAL_AREAS, FEATURES, listPageNotes, MATURITY_LABELS } from "../../src/model/features.ts";

const readPage = (path: string): string => readFileSync(new URL(`../../docs/${path}.md`, import.meta.url), "utf8");

export function featuresPage(): string {
  const rows = FEATURES.map(({ name, maturity, guides }) => `| [${name}](../how-to/${guides[0]}.md) | ${MATURITY_LABELS[maturity]} |\n`);
  return readPage("reference/features").replace(/^(\| Feature \| Level \|\n.*\n)(?:\|.*\n)*/m, `$1${rows.join("")}`);
}

export function readmePage(): string {
  const items = EXPERIMENTAL_AREAS.map(({ name }) => `- ${name}\n`);
  return readPage("../README").replace(/(\*\*experimental\*\*[^:]*:\n\n)(?:- .*\n)*/, `$1${items.join("")}`);
}

function guidePage(path: string): string {
  const notes = listPageNotes(path).map((note) => `> ${note} See [Maturity](../reference/features.md#maturity).\n\n`);
  return readPage(path).replace(/^(# .*\n\n)(?:> .* See \[Maturity\].*\n\n)*/, `$1${notes.join("")}`);
}

export const GUIDE_PAGES = Object.fromEntries(
  [...FEATURES, ...AUDIT_AREAS].flatMap(({ guides }) =>
    guides.map((guide) => [`how-to/${guide}.md`, () => guidePage(`how-to/${guide}`)] as const),
  ),
);

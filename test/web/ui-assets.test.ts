/** The page as it is built and served: small, and whole without any other server. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import t from "tap";
import { collectLicenses } from "../../scripts/bundle/licenses.ts";
import { buildUi, writeUiBundle } from "../../scripts/ui.ts";
import { findUiAsset } from "../../src/web/ui-assets.ts";

const MOST_BYTES = 60 * 1024;

await writeUiBundle(join(import.meta.dirname, "../../dist"));
const text = (path: string): string => gunzipSync(findUiAsset(path).body).toString();

/** What a browser loads at first: the document, what it names, and what that imports at once. */
function firstLoad(): string[] {
  const paths = ["/", ...[...text("/").matchAll(/(?:src|href)="([^"]+)"/g)].map(([, path = ""]) => path)];
  for (const path of paths)
    if (path.endsWith(".js")) paths.push(...[...text(path).matchAll(/(?:from|import)"\.(\/[^"]+)"/g)].map(([, chunk = ""]) => chunk));
  return [...new Set(paths)];
}

t.test("the first page has at most 60 KiB, compressed", (t) => {
  const sizes = firstLoad().map((path) => ({ path, bytes: findUiAsset(path).body.length }));
  t.ok(sizes.length >= 4);
  t.ok(sizes.reduce((sum, { bytes }) => sum + bytes, 0) <= MOST_BYTES, JSON.stringify(sizes));
  t.end();
});

t.test("web UI routes are served the index document, and asset paths their files", (t) => {
  t.equal(findUiAsset("/vms/web1"), findUiAsset("/index.html"));
  t.match(text("/docs/how-to/networks"), /<h1 id="how-to-/);
  t.match(text("/docs/fencing"), "url=/docs/how-to/ha#fencing");
  t.match(text("/docs/how-to/ha"), '<a id="fencing"></a>\n<h2');
  t.equal(findUiAsset("/docs/"), findUiAsset("/docs/README"));
  t.equal(findUiAsset("/docs/design/consensus"), findUiAsset("/docs/README"), "pages for contributors are not served");
  t.match(findUiAsset("/app.js").type, /^text\/javascript/);
  t.not(findUiAsset("/app.js").etag, findUiAsset("/app.css").etag);
  t.end();
});

t.test("every link to the documentation leads to a page", (t) => {
  const root = join(import.meta.dirname, "../..");
  const sources = globSync(join(root, "src/ui/**/*.{ts,tsx}")).map((file) => readFileSync(file, "utf8"));
  const links = sources.join("\n").matchAll(/(?<=DocsLink page=")[^"]+|(?<=")(?:how-to|explanation|reference)\/[^"]+/g);
  const pages = [...links].map(([link]) => link.split("#")[0]);
  t.ok(pages.length > 10);
  t.same(
    pages.filter((page) => !existsSync(join(root, "docs", `${page}.md`))),
    [],
  );
  t.end();
});

t.test("nothing is loaded from elsewhere, and nothing is inline, which the content security policy would refuse", (t) => {
  t.notMatch(text("/"), /https?:|style=|<script>|<style/);
  t.notMatch(text("/app.css"), /url\(|@import/);
  t.end();
});

t.test("the licences of all packages in the page, and of what these have in them, are known", async (t) => {
  const text = collectLicenses(join(import.meta.dirname, "../.."), (await buildUi()).inputs);
  t.match(text, /^@novnc\/novnc \S+ +MPL-2\.0$/m);
  t.match(text, /^@xterm\/xterm \S+ +MIT$/m);
  t.match(text, "Copyright (C) 2014-2016 by Vitaly Puzrin", "pako, a copy of which is in noVNC");
});

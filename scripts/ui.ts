/**
 * Builds or serves the web UI (src/ui).
 *
 *   node scripts/ui.ts          builds dist/ui.json, which the binary embeds, and prints the file sizes
 *   npm run ui -- LINK          serves the UI from source against a running cluster. Get LINK from `roost ui --print`.
 *                               Each reload picks up your changes.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { request } from "node:https";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import { UI_BUNDLE, contentType, resolveAssetPath } from "../src/web/ui-assets.ts";
import { buildDocsSite } from "./docs/site.ts";

const ROOT = join(import.meta.dirname, "..");
const SOURCE = join(ROOT, "src", "ui");
const PORT = 7780;

export interface UiBundle {
  /** Uncompressed contents by path. Each `import()` becomes a separate file that loads on demand. */
  files: Map<string, Buffer>;
  /** Paths of the sources, from the root of the source tree. */
  inputs: string[];
}

export async function buildUi(): Promise<UiBundle> {
  const result = await build({
    entryPoints: ["app.tsx", "app.css", "console.tsx", "console.css", "docs.css"].map((name) => join(SOURCE, name)),
    outdir: "/",
    write: false,
    metafile: true,
    bundle: true,
    splitting: true,
    minify: true,
    format: "esm",
    target: "es2022",
    jsx: "automatic",
    jsxImportSource: "preact",
    legalComments: "none",
    logLevel: "warning",
  });
  const files = new Map<string, Buffer>(result.outputFiles.map((file) => [file.path, Buffer.from(file.contents)]));
  for (const name of ["/index.html", "/console.html", "/icon.svg"]) files.set(name, readFileSync(join(SOURCE, name)));
  for (const [path, contents] of buildDocsSite()) files.set(path, contents);
  return { files, inputs: Object.keys(result.metafile.inputs) };
}

/** Writes all files as one asset into `folder`, and returns its path. */
export async function writeUiBundle(folder: string, page?: UiBundle): Promise<string> {
  const files = [...(page ?? (await buildUi())).files].map(([path, contents]) => [
    path,
    gzipSync(contents, { level: 9 }).toString("base64"),
  ]);
  const path = join(folder, UI_BUNDLE);
  mkdirSync(folder, { recursive: true });
  // Renamed in one step: a test may read it while another one builds it.
  writeFileSync(`${path}.${process.pid}`, JSON.stringify(Object.fromEntries(files)));
  renameSync(`${path}.${process.pid}`, path);
  return path;
}

/** Serves the UI from source, and proxies all other requests to the node in the link. */
function serve(link: URL): void {
  let page = buildUi();
  createServer((asked, answer) => {
    const path = asked.url?.split("?")[0] ?? "/";
    if (/^\/(v1|session|login|metrics)\b/.test(path)) return passOn(link, asked, answer);
    const isPlace = !/\.(js|css|svg)$/.test(path);
    if (isPlace) page = buildUi();
    page.then(
      ({ files }) => {
        const name = resolveAssetPath(files, path);
        answer.setHeader("content-type", contentType(name)).end(files.get(name));
      },
      (error: unknown) => answer.writeHead(500).end(String(error)),
    );
  }).listen(PORT, "localhost", () => process.stdout.write(`open http://localhost:${PORT}${link.pathname}\n`));
}

function passOn({ origin, host, hostname, port }: URL, asked: IncomingMessage, answer: ServerResponse): void {
  const headers = { ...asked.headers, host, ...(asked.headers.origin === undefined ? {} : { origin }) };
  // The certificate comes from the lab's own CA, and this proxy is only for development.
  const call = request({ hostname, port, method: asked.method, path: asked.url, headers, rejectUnauthorized: false }, (got) => {
    answer.writeHead(got.statusCode ?? 502, got.headers);
    got.pipe(answer);
  });
  call.on("error", (error) => (answer.headersSent ? answer.destroy() : answer.writeHead(502).end(error.message)));
  answer.on("close", () => call.destroy());
  asked.pipe(call);
}

if (import.meta.main) {
  const [link] = process.argv.slice(2);
  if (link !== undefined) serve(new URL(link));
  else {
    for (const [path, contents] of (await buildUi()).files)
      if (!path.startsWith("/docs/"))
        process.stdout.write(`${path.padEnd(24)} ${(gzipSync(contents, { level: 9 }).length / 1024).toFixed(1).padStart(6)} KiB\n`);
    process.stdout.write(`${await writeUiBundle(join(ROOT, "dist"))}\n`);
  }
}

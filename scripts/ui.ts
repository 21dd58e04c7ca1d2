/**
 * Builds or serves the web UI (src/ui).
 *
 *   node scripts/ui.ts          builds dist/ui.json, which the binary embeds, and prints the file sizes
 *   npm run ui -- LINK          serves the UI from source against a running cluster. Get LINK from `roost ui --print`.
 *                               Each reload picks up your changes.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import { UI_BUNDLE } from "../src/web/ui-assets.ts";
import { buildDocsSite } from "./docs/site.ts";
import { serveFromSource } from "./ui-proxy.ts";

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

if (import.meta.main) {
  const [link] = process.argv.slice(2);
  if (link !== undefined) {
    const url = new URL(link);
    await serveFromSource(url, PORT, async () => (await buildUi()).files);
    process.stdout.write(`open http://localhost:${PORT}${url.pathname}\n`);
  } else {
    for (const [path, contents] of (await buildUi()).files)
      if (!path.startsWith("/docs/"))
        process.stdout.write(`${path.padEnd(24)} ${(gzipSync(contents, { level: 9 }).length / 1024).toFixed(1).padStart(6)} KiB\n`);
    process.stdout.write(`${await writeUiBundle(join(ROOT, "dist"))}\n`);
  }
}

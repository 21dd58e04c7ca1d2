/**
 * Builds dist/roost, a single executable that contains Node, roost, its worker threads and its native addons.
 *
 *   npm run build                       src/main.ts → dist/roost
 *   npm run build -- --version 9.0.0 --out FILE  override the version, for example to test upgrades
 *   npm run build -- --portable [--out DIR]      src/main.ts → dist/portable, the client for other systems in the npm package
 *   npm run build -- --main FILE --out FILE [--worker NAME=FILE]   bundle another entry point, to test the bundler itself
 *
 * Everything comes from node_modules, including Node (node-linux-*), so the build works offline. The settings are in pkg.config.json.
 */
import { execFileSync } from "node:child_process";
import { chmodSync, copyFileSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { parseArgs } from "node:util";
import { build as esbuild, type BuildOptions as EsbuildOptions } from "esbuild";
import { ASSETS } from "../src/base/assets.ts";
import { WORKERS, workerAsset } from "../src/base/process/worker.ts";
import { VERSION } from "../src/base/version.ts";
import { LICENSES_PATH, UI_BUNDLE } from "../src/web/ui-assets.ts";
import { createExecutable } from "./bundle/executable.ts";
import { collectLicenses } from "./bundle/licenses.ts";
import { embeddedAddons, embeddedProtos, lazyFunction, lazyObject } from "./bundle/plugins.ts";
import { buildUi, writeUiBundle } from "./ui.ts";

const ROOT = join(import.meta.dirname, "..");

interface PkgConfig {
  arch: string;
  /** Node's configuration of a single executable application. */
  sea: { assets: Record<string, string> };
}

interface BuildOptions {
  main: string;
  out: string;
  workers: Record<string, string>;
  /** The version that the binary reports. Defaults to the one in package.json. */
  version?: string;
}

export async function buildBinary(options: BuildOptions): Promise<void> {
  const config = JSON.parse(readFileSync(join(ROOT, "pkg.config.json"), "utf8")) as PkgConfig;
  if (config.arch !== process.arch)
    throw new Error(`the code cache for ${config.arch} can be built only on that architecture, but this machine is ${process.arch}`);
  const work = join(dirname(options.out), "build");
  mkdirSync(work, { recursive: true });

  const main = join(work, "main.cjs");
  const inputs = await bundle(options.main, main, options);
  const assets: Record<string, string> = Object.fromEntries(
    Object.entries(config.sea.assets).map(([name, path]) => [name, join(ROOT, path)]),
  );
  for (const path of ASSETS) assets[path] = join(ROOT, "src", path);
  for (const [name, entry] of Object.entries(options.workers)) {
    const asset = workerAsset(name);
    assets[asset] = join(work, asset);
    inputs.push(...(await bundle(entry, assets[asset], options)));
  }
  assets[UI_BUNDLE] = await bundleUi(work, inputs);

  const baked = join(work, "roost");
  createExecutable(baked, { node: baseNode(work), main, config: { ...config.sea, assets } });
  // Copy and rename, so that a running roost keeps its file and a failed build leaves the last good one. The copy also saves memory:
  // Node writes the file in one huge write, which leaves such large pages in the page cache that every process is charged about
  // 18 MB more resident memory than it touches.
  const fresh = `${options.out}.new`;
  copyFileSync(baked, fresh);
  rmSync(baked);
  chmodSync(fresh, 0o755);
  renameSync(fresh, options.out);
}

/**
 * Builds a directory that Node 26 runs on any system. Its script loads the dependencies that npm installs, which have each system's native
 * addons. It has only the assets and the thread that client commands use.
 */
async function buildPortable(options: BuildOptions): Promise<void> {
  const { main, out } = options;
  rmSync(out, { recursive: true, force: true });
  await bundle(main, join(out, "roost.cjs"), options, {
    packages: "external",
    alias: { "node:sea": join(ROOT, "scripts", "bundle", "portable-sea.ts") },
  });
  // A thread is started from text, so it could not find npm's packages.
  const inputs = await bundle(options.workers["description"]!, join(out, workerAsset("description")), options);
  await bundleUi(out, inputs, []);
}

/** Returns the path of the web UI's bundle, which also has the documentation and the licenses of `inputs`. */
async function bundleUi(directory: string, inputs: readonly string[], unbundled?: readonly string[]): Promise<string> {
  const page = await buildUi();
  page.files.set(LICENSES_PATH, Buffer.from(collectLicenses(ROOT, [...inputs, ...page.inputs], unbundled)));
  return await writeUiBundle(directory, page);
}

/** Bundles into one CommonJS file, in which `await import()` stays lazy. Returns the input paths, relative to the repository. */
async function bundle(entry: string, out: string, { version = VERSION }: BuildOptions, more: EsbuildOptions = {}): Promise<string[]> {
  const { metafile } = await esbuild({
    ...more,
    entryPoints: [entry],
    outfile: out,
    metafile: true,
    bundle: true,
    platform: "node",
    target: "node26",
    format: "cjs",
    // Stack traces still show method names, which make up most frames. keepNames would redefine the other names each time a function is
    // created, costing 6% of an agent's CPU time. Not minifying them would cost every process 2 MB.
    minify: true,
    legalComments: "none",
    define: {
      __ROOST_VERSION__: JSON.stringify(version),
      __ROOST_COMMIT__: JSON.stringify(commit()),
      // `ws` would look for optional native addons, which the binary does not have.
      "process.env.WS_NO_BUFFER_UTIL": "true",
      "process.env.WS_NO_UTF_8_VALIDATE": "true",
    },
    plugins: [embeddedAddons(ROOT), embeddedProtos(ROOT), lazyFunction(ROOT, "string-width"), lazyObject(ROOT, "sodium-native")],
    // The defines above eliminate these uses of import.meta, but esbuild warns before it removes them.
    logOverride: { "empty-import-meta": "silent" },
    logLevel: "warning",
  });
  return Object.keys(metafile.inputs);
}

/** Strips the symbol tables (a tenth of the size) from the npm package's Node, once per version. */
function baseNode(work: string): string {
  const source = join(ROOT, "node_modules", `node-linux-${process.arch}`, "bin", "node");
  if (!existsSync(source)) throw new Error(`${relative(ROOT, source)} is missing: run \`npm ci\``);
  const stripped = join(work, `node-${process.versions.node}-${process.arch}`);
  if (existsSync(stripped) && statSync(stripped).mtimeMs >= statSync(source).mtimeMs) return stripped;
  const partial = `${stripped}.new`;
  copyFileSync(source, partial);
  try {
    execFileSync("strip", ["--strip-all", partial], { stdio: ["ignore", "ignore", "pipe"] });
  } catch (error) {
    const missing = error instanceof Error && "code" in error && error.code === "ENOENT";
    if (!missing) throw error;
    process.stderr.write("strip is not installed (package binutils), so the binary will be about 15 MB larger\n");
    rmSync(partial);
    return source;
  }
  renameSync(partial, stripped);
  return stripped;
}

/** The short commit hash, with `-dirty` if tracked files have changed, or `unknown` outside a checkout. */
function commit(): string {
  const git = (...args: string[]): string =>
    execFileSync("git", args, { cwd: ROOT, encoding: "utf8", stdio: ["ignore", "pipe", "ignore"] }).trim();
  try {
    return git("rev-parse", "--short=7", "HEAD") + (git("status", "--porcelain", "--untracked-files=no") === "" ? "" : "-dirty");
  } catch {
    // Without git or a repository, as in a source archive, only the version identifies the build.
    return "unknown";
  }
}

async function main(args: string[]): Promise<void> {
  const { values } = parseArgs({
    args,
    options: {
      main: { type: "string" },
      out: { type: "string" },
      portable: { type: "boolean", default: false },
      version: { type: "string" },
      worker: { type: "string", multiple: true },
    },
  });
  const workers =
    values.main === undefined
      ? Object.fromEntries(Object.entries(WORKERS).map(([name, path]) => [name, join(ROOT, "src", "base", "process", path)]))
      : Object.fromEntries(
          (values.worker ?? []).map((pair) => [pair.slice(0, pair.indexOf("=")), resolve(pair.slice(pair.indexOf("=") + 1))]),
        );
  const out = resolve(values.out ?? join(ROOT, "dist", values.portable ? "portable" : "roost"));
  const startedMs = performance.now();
  await (values.portable ? buildPortable : buildBinary)({
    main: resolve(values.main ?? join(ROOT, "src", "main.ts")),
    out,
    workers,
    version: values.version ?? VERSION,
  });
  const seconds = ((performance.now() - startedMs) / 1000).toFixed(1);
  const { size } = statSync(values.portable ? join(out, "roost.cjs") : out);
  process.stdout.write(`${relative(process.cwd(), out)}: ${(size / 1e6).toFixed(1)} MB in ${seconds} s\n`);
}

if (import.meta.main) await main(process.argv.slice(2));

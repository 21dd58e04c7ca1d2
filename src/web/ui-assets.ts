/** The static files of the web UI (src/ui). The build embeds them in the binary; when running from source, they are read from dist/. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { getAsset } from "node:sea";
import { gunzipSync } from "node:zlib";
import { notFound } from "../base/errors.ts";
import type { Exchange } from "./exchange.ts";
import { MethodNotAllowedError } from "./problem-details.ts";

// Substituted at build time (scripts/bundle.ts); absent when running from source.
declare const __ROOST_VERSION__: string | undefined;

export interface UiAsset {
  type: string;
  /** Gzip-compressed; send it with `content-encoding: gzip`, which every browser supports. */
  body: Buffer;
  /** Changes with the contents. */
  etag: string;
}

/** A binary asset, also in dist/: all files by path, gzipped and base64-encoded. Built by scripts/ui.ts. */
export const UI_BUNDLE = "ui.json";

/** The licenses of all packages in the binary. Only the build generates this file. */
export const LICENSES_PATH = "/licenses.txt";

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  html: "text/html; charset=utf-8",
  js: "text/javascript; charset=utf-8",
  css: "text/css; charset=utf-8",
  svg: "image/svg+xml",
  png: "image/png",
  json: "application/json",
  md: "text/plain; charset=utf-8",
  yml: "text/plain; charset=utf-8",
  txt: "text/plain; charset=utf-8",
};

export function contentType(path: string): string {
  return CONTENT_TYPES[path.split(".").at(-1) ?? ""] ?? "application/octet-stream";
}

let cachedAssets: ReadonlyMap<string, UiAsset> | null = null;

function loadAssets(): ReadonlyMap<string, UiAsset> {
  // Loaded on the first request, so that agents that serve no browser do not spend memory on it.
  cachedAssets ??= new Map(
    Object.entries(JSON.parse(readBundle()) as Record<string, string>).map(([name, base64]) => [name, toAsset(name, base64)]),
  );
  return cachedAssets;
}

/**
 * Returns the asset for a path outside the API. Paths that are not files are routes of the web UI, such as `/vms/web1`, and get index.html.
 * @throws RoostError `not-found` when running from source without a built web UI
 */
export function findUiAsset(path: string): UiAsset {
  const file = loadAssets().get(resolveAssetPath(loadAssets(), path));
  if (file === undefined) throw new Error(`${UI_BUNDLE} has no index.html`);
  return file;
}

/** A path that is not a file is a page of the documentation, or else a route of the web UI. */
export function resolveAssetPath(files: ReadonlyMap<string, unknown>, path: string): string {
  if (files.has(path)) return path;
  if (!/^\/docs(\/|$)/.test(path)) return "/index.html";
  // Hints name a page without its directory, as `roost docs` does.
  const pages = ["", "first-week/", "how-to/", "explanation/", "reference/"].map(
    (directory) => `${path.replace("/docs/", `/docs/${directory}`)}.html`,
  );
  return pages.find((page) => files.has(page)) ?? "/docs/README.html";
}

/** The Markdown pages of the documentation, by path without extension: `how-to/networks`. */
export function readDocPages(): Map<string, string> {
  const pages = new Map<string, string>();
  for (const [path, { body }] of loadAssets()) {
    const name = /^\/docs\/(.+)\.md$/.exec(path)?.[1];
    if (name !== undefined) pages.set(name, gunzipSync(body).toString("utf8"));
  }
  return pages;
}

/** @throws RoostError `not-found` when running from source, where each package has its license in its own directory */
export function readLicenses(): string {
  const file = typeof __ROOST_VERSION__ === "undefined" ? undefined : loadAssets().get(LICENSES_PATH);
  if (file !== undefined) return gunzipSync(file.body).toString("utf8");
  throw notFound("file", LICENSES_PATH, "this file is only included in the binary; build the binary with `npm run build`");
}

/** Sends a web UI file. The browser caches it and revalidates on each use. */
export function sendUiAsset({ request, response, url }: Pick<Exchange, "request" | "response" | "url">): void {
  const { method = "" } = request;
  if (method !== "GET" && method !== "HEAD") throw new MethodNotAllowedError(method, url.pathname, "GET, HEAD");
  const { type, body, etag } = findUiAsset(url.pathname);
  const headers = { "content-type": type, "cache-control": "no-cache", etag };
  if (request.headers["if-none-match"] === etag) response.writeHead(304, headers).end();
  else
    response
      .writeHead(200, { ...headers, "content-encoding": "gzip", "content-length": body.length })
      .end(method === "HEAD" ? undefined : body);
}

function toAsset(name: string, base64: string): UiAsset {
  const body = Buffer.from(base64, "base64");
  const etag = `"${createHash("sha256").update(body).digest("base64url").slice(0, 16)}"`;
  return { type: contentType(name), body, etag };
}

function readBundle(): string {
  if (typeof __ROOST_VERSION__ !== "undefined") return getAsset(UI_BUNDLE, "utf8");
  try {
    return readFileSync(join(import.meta.dirname, "../../dist", UI_BUNDLE), "utf8");
  } catch {
    throw notFound("file", `dist/${UI_BUNDLE}`, "build the web UI with `node scripts/ui.ts`");
  }
}

/** The files of the web page (src/ui). The build embeds them in the binary; when the sources run as they are, they are read from dist/. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { getAsset } from "node:sea";
import { gunzipSync } from "node:zlib";
import { notFound } from "../base/errors.ts";
import type { Exchange } from "./exchange.ts";
import { WrongVerb } from "./problem.ts";

// Replaced by text at build time (scripts/bundle.ts); absent when the sources run as they are.
declare const __ROOST_VERSION__: string | undefined;

export interface PageFile {
  type: string;
  /** Compressed by gzip: send it with `content-encoding: gzip`. Every browser can read that. */
  body: Buffer;
  /** Changes with the contents. */
  etag: string;
}

/** Among the binary's assets and in dist/: all files by path, each compressed by gzip, in base64. Made by scripts/ui.ts. */
export const PAGE_ASSET = "ui.json";

/** The licences of all packages in the binary. Only the build makes this file. */
export const LICENSES = "/licenses.txt";

const TYPES: Readonly<Record<string, string>> = {
  html: "text/html; charset=utf-8",
  js: "text/javascript; charset=utf-8",
  css: "text/css; charset=utf-8",
  svg: "image/svg+xml",
  txt: "text/plain; charset=utf-8",
};

export function typeOf(path: string): string {
  return TYPES[path.split(".").at(-1) ?? ""] ?? "application/octet-stream";
}

let all: ReadonlyMap<string, PageFile> | null = null;

function files(): ReadonlyMap<string, PageFile> {
  // Read when the first browser comes, so that other agents need no memory for it.
  all ??= new Map(Object.entries(JSON.parse(packed()) as Record<string, string>).map(([name, base64]) => [name, toFile(name, base64)]));
  return all;
}

/**
 * What to answer for a path outside of the API. Paths that are no file are places in the page, such as `/vms/web1`, and get index.html.
 * @throws RoostError `not-found` if the sources run as they are and the page was not built
 */
export function pageFile(path: string): PageFile {
  const file = files().get(path) ?? files().get("/index.html");
  if (file === undefined) throw new Error(`${PAGE_ASSET} has no index.html`);
  return file;
}

/** @throws RoostError `not-found` if the sources run as they are: then each package has its licence in its own folder */
export function licenses(): string {
  const file = typeof __ROOST_VERSION__ === "undefined" ? undefined : files().get(LICENSES);
  if (file !== undefined) return gunzipSync(file.body).toString("utf8");
  throw notFound("file", LICENSES, "only the built program has it: npm run build");
}

/** Answers with a file of the page. The browser keeps it, and asks each time whether it is still the same. */
export function sendPage({ request, response, url }: Pick<Exchange, "request" | "response" | "url">): void {
  const { method = "" } = request;
  if (method !== "GET" && method !== "HEAD") throw new WrongVerb(method, url.pathname, "GET, HEAD");
  const { type, body, etag } = pageFile(url.pathname);
  const headers = { "content-type": type, "cache-control": "no-cache", etag };
  if (request.headers["if-none-match"] === etag) response.writeHead(304, headers).end();
  else
    response
      .writeHead(200, { ...headers, "content-encoding": "gzip", "content-length": body.length })
      .end(method === "HEAD" ? undefined : body);
}

function toFile(name: string, base64: string): PageFile {
  const body = Buffer.from(base64, "base64");
  const etag = `"${createHash("sha256").update(body).digest("base64url").slice(0, 16)}"`;
  return { type: typeOf(name), body, etag };
}

function packed(): string {
  if (typeof __ROOST_VERSION__ !== "undefined") return getAsset(PAGE_ASSET, "utf8");
  try {
    return readFileSync(join(import.meta.dirname, "../../dist", PAGE_ASSET), "utf8");
  } catch {
    throw notFound("file", `dist/${PAGE_ASSET}`, "build the page: node scripts/ui.ts");
  }
}

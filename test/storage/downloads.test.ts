/** Downloads into a pool, from a server on this machine that breaks off, changes its file, or knows nothing of ranges. Needs curl. */
import { createHash } from "node:crypto";
import { readdir, readFile } from "node:fs/promises";
import t from "tap";
import { RoostError } from "../../src/base/errors.ts";
import { FolderDownloads } from "../../src/storage/downloads.ts";
import { openPool } from "../../src/storage/open.ts";
import type { Downloads } from "../../src/storage/pool.ts";
import { OLD, serveImage, SIZE } from "../support/image-server.ts";
import { errorOf, faultOf, poolRow } from "./support.ts";

const NEW = Buffer.alloc(SIZE, "the new data, ");

async function downloads(folder: string): Promise<Downloads> {
  const { downloads } = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
  if (downloads === undefined) throw new Error("a folder takes downloads");
  return downloads;
}

const sha = (kind: "sha256" | "sha512", body: Buffer): string => createHash(kind).update(body).digest("hex");

async function contentOf(got: ReturnType<Downloads["get"]>): Promise<Buffer> {
  const at = await got;
  if (at.kind !== "file") throw new Error("expected a file");
  return await readFile(at.path);
}

t.test("a connection that breaks is replaced, and only the rest is sent again", async (t) => {
  const { site, url } = await serveImage(t);
  const folder = t.testdir();
  const pool = await downloads(folder);
  site.cuts = [100_000, 50_000];
  t.ok((await contentOf(pool.get("one", { url, checksum: sha("sha256", OLD) }))).equals(OLD));
  t.equal(site.asked.length, 3);
  t.match(site.asked[1], /^bytes=[1-9]/);
  await pool.drop("one");
  t.same(
    (await readdir(folder)).filter((name) => name.includes("download")),
    [],
  );
});

t.test("what an earlier process has got is kept, also if all of it was there", async (t) => {
  const { site, url } = await serveImage(t);
  const folder = t.testdir();
  const first = await downloads(folder);
  await first.get("one", { url, checksum: null });
  const again = await downloads(folder);
  t.ok((await contentOf(again.get("one", { url, checksum: sha("sha512", OLD) }))).equals(OLD));
  t.same(site.asked, [undefined, `bytes=${SIZE}-`], "the server is asked only whether there is more");
  t.ok((await contentOf(again.get("two", { url: url.replace("image", "moved"), checksum: null }))).equals(OLD), "where it has moved to");
});

t.test("if the file on the server has changed, nothing old is mixed in", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.cuts = [100_000];
  site.sent = () => (site.body = NEW);
  t.ok((await contentOf(pool.get("one", { url, checksum: null }))).equals(NEW));
});

t.test("if the server names no version of its file, only a download with a checksum goes on", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.tags = false;
  for (const checksum of [null, sha("sha256", OLD)]) {
    site.cuts = [100_000];
    t.ok((await contentOf(pool.get(String(checksum), { url, checksum }))).equals(OLD));
  }
  t.same(site.asked.map(Boolean), [false, false, false, true]);
});

t.test("a server without ranges sends all of it again", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.ranges = false;
  site.cuts = [100_000];
  t.ok((await contentOf(pool.get("one", { url, checksum: null }))).equals(OLD));
});

t.test("what is wrong is said: another checksum, no such file, a web page, no server", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  const wrong = await errorOf(pool.get("one", { url, checksum: "0".repeat(64) }));
  t.match(wrong.message, `checksum: ${url} has the sha256 checksum ${sha("sha256", OLD)}, not 000`);
  const missing = await errorOf(pool.get("two", { url: `${url}s`, checksum: null }));
  t.equal(missing.message, `downloading ${url}s: The requested URL returned error: 404`);
  site.body = Buffer.from("<!DOCTYPE html><title>Choose your mirror</title>");
  t.match(await faultOf(pool.get("three", { url, checksum: null })), {
    violations: [{ message: `${url} is no disk image: it is a web page` }],
  });
  t.match(await faultOf(pool.get("four", { url: "http://127.0.0.1:1/image", checksum: null })), { kind: "unavailable" });
});

t.test("a cancelled download ends at once, and can go on", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  const cancel = new AbortController();
  site.stalls = true;
  site.cuts = [1_000];
  site.sent = () => cancel.abort();
  await t.rejects(pool.get("one", { url, checksum: null }, { signal: cancel.signal }));
  t.ok((await contentOf(pool.get("one", { url, checksum: null }))).equals(OLD));
});

t.test("a download that would fill the pool ends", async (t) => {
  const { site, url } = await serveImage(t);
  site.stalls = true;
  site.cuts = [100_000];
  const asked: number[] = [];
  const pool = new FolderDownloads({
    path: t.testdir(),
    nodeId: "a",
    within: (_work, act) => act(),
    needRoom: (bytes) => {
      asked.push(bytes);
      return Promise.reject(new RoostError({ kind: "exhausted", reason: "the pool is 94 % full" }));
    },
  });
  t.match(await faultOf(pool.get("one", { url, checksum: null })), { kind: "exhausted" });
  t.ok(asked.length === 1 && asked[0]! < SIZE, "it needs room only for what is yet to come");
});

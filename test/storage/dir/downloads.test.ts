/** Downloads into a pool, from a server on this machine that breaks off, changes its file, or knows nothing of ranges. Needs curl. */
// @slow
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { type AddressInfo, createServer } from "node:net";
import t from "tap";
import { exhausted } from "../../../src/base/errors.ts";
import { DirDownloads } from "../../../src/storage/dir/downloads.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { Downloads } from "../../../src/storage/pool.ts";
import { OLD, serveImage, SIZE } from "../../support/fakes/image-server.ts";
import { errorOf, faultOf, poolRow } from "../support.ts";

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

t.test("a download resumes after a broken connection", async (t) => {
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

t.test("a header that is padded with blanks does not stall the agent", async (t) => {
  const response = `HTTP/1.1 200 OK\r\nX:${" ".repeat(20_000)}a\u2028b\r\nContent-Length: ${SIZE}\r\n\r\n`;
  await using server = createServer((socket) => socket.resume().end(Buffer.concat([Buffer.from(response), OLD]))).listen(0, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/image`;
  t.ok((await contentOf((await downloads(t.testdir())).get("one", { url, checksum: null }))).equals(OLD));
});

t.test("data from an earlier process is kept, even if it is already complete", async (t) => {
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
  Object.assign(site, { body: OLD, cuts: [100_000], ignoresIfRange: true });
  t.ok((await contentOf(pool.get("two", { url, checksum: null }))).equals(NEW), "even if the server sends the rest of the new one");
});

t.test("without a file version from the server, only a download with a checksum resumes", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.tags = false;
  for (const checksum of [null, sha("sha256", OLD)]) {
    site.cuts = [100_000];
    t.ok((await contentOf(pool.get(String(checksum), { url, checksum }))).equals(OLD));
  }
  t.same(site.asked.map(Boolean), [false, false, false, true]);
});

t.test("an error does not reveal the link to a VM's archive, which a viewer could download", async (t) => {
  const { url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  for (const from of [
    { url: `${url}/SECRET`, checksum: null },
    { url, checksum: sha("sha256", NEW) },
  ])
    t.notMatch((await errorOf(pool.get("one", { ...from, isForeign: true }))).message, "/image");
});

t.test("a server without ranges sends all of it again", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.ranges = false;
  site.cuts = [100_000];
  t.ok((await contentOf(pool.get("one", { url, checksum: null }))).equals(OLD));
});

t.test("a wrong checksum, a missing file, a web page and an unreachable server are each reported", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  const wrong = await errorOf(pool.get("one", { url, checksum: "0".repeat(64) }));
  t.match(wrong.message, `checksum: sha256 mismatch for ${url}: got ${sha("sha256", OLD)}, expected 000`);
  const missing = await errorOf(pool.get("two", { url: `${url}s`, checksum: null }));
  t.equal(missing.message, `downloading ${url}s: The requested URL returned error: 404`);
  site.body = Buffer.from("<!DOCTYPE html><title>Choose your mirror</title>");
  t.match(await faultOf(pool.get("three", { url, checksum: null })), {
    violations: [{ message: `${url} is not a disk image: it is a web page` }],
  });
  t.match(await faultOf(pool.get("four", { url: "http://127.0.0.1:1/image", checksum: null })), { kind: "unavailable" });
});

t.test("a download fails if a server without ranges always closes early", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  site.ranges = false;
  site.cuts = Array.from({ length: 12 }, () => 100_000);
  t.match(await faultOf(pool.get("one", { url, checksum: null })), { kind: "precondition", reason: /does not support resuming/ });
});

t.test("documents, archives and backups are not raw images", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  const tar = (first: string): string => `${first.padEnd(257, "\0")}ustar`.padEnd(1_024, "\0");
  for (const [body, what] of [
    ['<?xml version="1.0"?><Error><Code>AccessDenied</Code></Error>', "an XML document"],
    ["\xef\xbb\xbf<Error/>", "an XML document"],
    ['{"error": "expired"}', "a JSON document"],
    ["403 Forbidden\n", "14 B of plain text"],
    ["VMA\0\0\0\0\x01".padEnd(1_024, "\0"), "a Proxmox VE backup"],
    [tar("web.ovf"), "an OVA archive"],
    [tar("disk.raw"), "an archive (tar)"],
    ["PK\x03\x04", "an archive (zip)"],
    ["7z\xbc\xaf\x27\x1c", "an archive (7z)"],
  ] as const) {
    site.body = Buffer.from(body, "latin1");
    t.match((await errorOf(pool.get(body, { url, checksum: null }))).message, `is not a disk image: it is ${what}`);
  }
});

t.test("a truncated raw image is never imported, however the server ends its response", async (t) => {
  const { site, url } = await serveImage(t);
  const pool = await downloads(t.testdir());
  const blank = (): Buffer => Buffer.alloc(SIZE);
  const mbr = blank();
  const gpt = blank();
  const iso = blank();
  for (const disk of [mbr, gpt]) disk.writeUInt16LE(0xaa55, 510);
  // One Linux partition from sector 64 to the end.
  mbr[450] = 0x83;
  mbr.writeUInt32LE(64, 454);
  mbr.writeUInt32LE(SIZE / 512 - 64, 458);
  gpt.write("EFI PART", 512);
  gpt.writeBigUInt64LE(BigInt(SIZE / 512 - 1), 544);
  iso.write("\x01CD001", 32_768, "latin1");
  iso.writeUInt32LE(Math.floor(SIZE / 2_048), 32_848);
  iso.writeUInt16LE(2_048, 32_896);
  const get = (key: string): ReturnType<Downloads["get"]> => pool.get(key, { url, checksum: null });
  for (const [name, body] of Object.entries({ mbr, gpt, iso })) {
    Object.assign(site, { body, framing: "close", cuts: [102_400] });
    t.match((await errorOf(get(`${name} cut`))).message, /is truncated: it is 102,400 bytes long/, name);
    t.ok((await contentOf(get(name))).equals(body), `${name}, complete`);
  }
  Object.assign(site, { body: blank(), cuts: [100_000] });
  t.match((await errorOf(get("no table"))).message, /the download ended after 100,000 bytes/);
  Object.assign(site, { body: mbr, framing: "chunked", cuts: [102_400] });
  t.ok((await contentOf(get("chunked"))).equals(mbr), "a missing last chunk is noticed, and the download resumes");
  Object.assign(site, { body: mbr.subarray(0, 102_400), framing: "length" });
  t.match((await errorOf(get("short on the server"))).message, /its partition table requires 300,032/);
  t.ok(await pool.get("as published", { url, checksum: sha("sha256", site.body) }), "the publisher's checksum overrides the table");
});

t.test("a cancelled download ends at once, and can be resumed", async (t) => {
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
  const pool = new DirDownloads({
    path: t.testdir(),
    nodeId: "a",
    locate: (name) => Promise.resolve(name),
    protect: () => Promise.resolve(),
    withPool: (_work, act) => act(),
    requireSpace: (bytes) => {
      asked.push(bytes);
      return Promise.reject(exhausted("injected", "the pool is 94 % full"));
    },
  });
  t.match(await faultOf(pool.get("one", { url, checksum: null })), { kind: "exhausted" });
  t.ok(asked.length === 1 && asked[0]! < SIZE, "it needs room only for what is yet to come");
});

/** The checks that nobody asks for: the read-back before a commit, and scrubs, in a directory and in a bucket. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import t, { type Test } from "tap";
import type { StoreLocation } from "../../../src/storage/backup/contract.ts";
import { toChunkKey } from "../../../src/storage/backup/format.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { backUp, createPattern, createTempDir, describeBackup, MIB, restore, serveBuffer } from "./support.ts";

const CHUNKS = 40;
const data = Buffer.concat(Array.from({ length: CHUNKS }, (_, i) => createPattern(String(i))));
const toKey = (chunk: number): string =>
  toChunkKey(
    `${createHash("sha256")
      .update(createPattern(String(chunk)))
      .digest("hex")}00`,
  );

async function setUp(t: Test, locate: (dir: string) => StoreLocation) {
  const dir = await createTempDir(t);
  const store = await openBackupStore({ location: locate(dir), key: null }, { nodeId: "n1", mayInitialize: true });
  t.teardown(() => store.close());
  const disk = await serveBuffer(t, dir, data);
  await backUp(store, "one", disk);
  return { dir, store, disk };
}

/** A bucket whose ETags are the MD5 of what it holds now, or that of nothing at all. */
async function startBucket(t: Test, { hasMd5 }: { hasMd5: boolean }) {
  const objects = new Map<string, { body: Buffer; md5: string }>();
  const downloads: string[] = [];
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { pathname, searchParams } = new URL(request.url!, "http://127.0.0.1");
    const key = pathname.slice("/b/".length);
    const body = await buffer(request);
    const found = objects.get(key);
    if (request.method === "PUT") objects.set(key, { body, md5: String(request.headers["x-amz-meta-roost-md5"]) });
    else if (request.method === "DELETE") objects.delete(key);
    else if (key === "") {
      const keys = [...objects.keys()].filter((one) => searchParams.has("list-type") && one.startsWith(searchParams.get("prefix")!));
      const entries = keys.map((one) => `<Contents><Key>${one}</Key><Size>1</Size><LastModified>2027-01-01</LastModified></Contents>`);
      response.write(`<ListBucketResult><IsTruncated>false</IsTruncated>${entries.join("")}</ListBucketResult>`);
    } else if (found === undefined) response.writeHead(404).write("<Error><Code>NoSuchKey</Code></Error>");
    else {
      if (request.method === "GET") downloads.push(key);
      const etag = `"${createHash("md5")
        .update(hasMd5 ? found.body : "")
        .digest("hex")}"`;
      response.writeHead(200, { etag, "x-amz-meta-roost-md5": found.md5, "content-length": found.body.length }).write(found.body);
    }
    response.end();
  };
  const server = createServer((request, response) => void answer(request, response));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.teardown(() => server.close().closeAllConnections());
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const location = { kind: "s3", endpoint, region: "", bucket: "b", prefix: "", accessKeyId: "id", secretAccessKey: "secret" } as const;
  return { objects, downloads, location };
}

t.test("the parts of a scrub read each chunk once, and one of them finds the damage", async (t) => {
  const { dir, store } = await setUp(t, (dir) => ({ kind: "dir", path: join(dir, "store") }));
  await rm(join(dir, "store", toKey(7)));
  const results = [];
  for (let part = 0; part < 3; part++) results.push(await store.scrub(["one"], { part, parts: 3 }, {}));
  t.equal(
    results.reduce((sum, { checkedBytes }) => sum + checkedBytes, 0),
    CHUNKS * MIB,
  );
  t.ok(results.every(({ checkedBytes }) => checkedBytes > 0));
  t.same(
    results.flatMap(({ damaged }) => damaged),
    [{ backupId: "one", targets: ["vda"] }],
  );
});

t.test("an incremental backup replaces a damaged chunk that its bitmap calls unchanged", async (t) => {
  const { dir, store, disk } = await setUp(t, (dir) => ({ kind: "dir", path: join(dir, "store") }));
  await rm(join(dir, "store", toKey(7)));
  const pending = await store.write([{ ...disk, base: { backupId: "one", changedRanges: [] } }], {});
  t.same(pending.check, { isComplete: true, repairedChunks: 1 });
  t.equal((await pending.commit(describeBackup("two"))).readBytes, MIB);
  t.ok((await restore(store, dir, "one")).equals(data));
});

t.test("in a bucket, a scrub downloads only a sample, and the server's checksums reveal the rest", async (t) => {
  const { objects, downloads, location } = await startBucket(t, { hasMd5: true });
  const { store } = await setUp(t, () => location);
  const dataKeys = new Set(Array.from({ length: CHUNKS }, (_, i) => toKey(i)));
  t.same((await store.scrub(["one"], { part: 0, parts: 1 }, {})).damaged, []);
  const sampled = downloads.filter((key) => dataKeys.has(key)).length;
  t.ok(sampled >= 8 && sampled < CHUNKS / 2, `${sampled} chunks`);
  objects.get(toKey(CHUNKS - 1))!.body[9]! ^= 1;
  t.match((await store.scrub(["one"], { part: 0, parts: 1 }, {})).damaged, [{ backupId: "one" }]);
});

t.test("an ETag that is no MD5 is no damage", async (t) => {
  const { location } = await startBucket(t, { hasMd5: false });
  const { store } = await setUp(t, () => location);
  t.same((await store.scrub(["one"], { part: 0, parts: 1 }, {})).damaged, []);
});

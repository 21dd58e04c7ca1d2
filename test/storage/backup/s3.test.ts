/** The failures that a real S3 server does not produce on demand. */
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import t, { type Test } from "tap";
import { listAll } from "../../../src/storage/backup/backends/backend.ts";
import { S3Backend } from "../../../src/storage/backup/backends/s3.ts";

const respond =
  (status: number, body = "", headers = {}): RequestListener =>
  (_, response) =>
    void response.writeHead(status, headers).end(body);
const fail = (status: number, code: string, headers = {}): RequestListener =>
  respond(status, `<Error><Code>${code}</Code></Error>`, headers);
const reset: RequestListener = (request) => void request.socket.destroy();
const hang: RequestListener = () => {};
const cutShort: RequestListener = (request, response) =>
  void response.writeHead(200, { "content-length": 9 }).write("da", () => request.socket.destroy());

/** The server answers its requests with these listeners in turn, and repeats the last. */
async function connect(t: Test, script: RequestListener[], silenceMs = 30_000): Promise<S3Backend> {
  const server = createServer((request, response) => (script.length > 1 ? script.shift()! : script[0]!)(request, response));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const location = { kind: "s3", endpoint, region: "", bucket: "b", prefix: "p", accessKeyId: "id", secretAccessKey: "secret" } as const;
  const backend = new S3Backend(location, { silenceMs });
  t.teardown(() => {
    backend.close();
    server.close().closeAllConnections();
  });
  return backend;
}

t.test("transient failures are retried", async (t) => {
  const backend = await connect(t, [respond(200), fail(503, "SlowDown"), reset, cutShort, respond(200, "data")]);
  await backend.put("key", [Buffer.from("data")]);
  t.equal(String(await backend.get("key", 9)), "data");
});

t.test("a silent server is an error", async (t) => {
  await t.rejects((await connect(t, [hang], 20)).get("key", 9), {
    name: "RoostError",
    fault: { kind: "unavailable" },
    message: /timed out/,
  });
});

t.test("a delete that got no response may happen later", async (t) => {
  t.same(await (await connect(t, [reset, respond(204)])).remove("key"), { mayRecur: true });
  t.same(await (await connect(t, [fail(503, "SlowDown"), respond(204)])).remove("key"), { mayRecur: false });
});

t.test("only NoSuchKey means that an object is missing", async (t) => {
  t.equal(await (await connect(t, [fail(404, "NoSuchKey")])).get("key", 9), null);
  for (const reply of [
    fail(404, "NoSuchBucket"),
    respond(404, "<html>Not Found</html>"),
    respond(307, "", { location: "http://127.0.0.1:1" }),
  ])
    await t.rejects((await connect(t, [reply])).get("key", 9), { name: "RoostError", fault: { kind: "unavailable" } });
});

t.test("a full bucket is not retried", async (t) => {
  for (const reply of [fail(403, "QuotaExceeded"), fail(507, "XMinioStorageFull")])
    await t.rejects((await connect(t, [reply, respond(200)])).put("key", [Buffer.from("x")]), {
      name: "RoostError",
      fault: { kind: "exhausted" },
    });
});

t.test("a broken listing is not an empty one", async (t) => {
  const bodies = [
    "",
    "<html>Welcome</html>",
    "<ListBucketResult><IsTruncated>false</IsTruncated>",
    "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
    "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>same</NextContinuationToken></ListBucketResult>",
    "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>p/backups/b1</Key></Contents></ListBucketResult>",
  ];
  for (const body of bodies) await t.rejects(listAll(await connect(t, [respond(200, body)]), "backups/"), /invalid listing/, body);
});

t.test("requests are signed with the server's time if ours is wrong", async (t) => {
  const date = "Mon, 01 Jan 2001 00:00:00 GMT";
  const check: RequestListener = (request, response) =>
    (String(request.headers["x-amz-date"]).startsWith("2001") ? respond(200, "data") : fail(403, "RequestTimeTooSkewed", { date }))(
      request,
      response,
    );
  t.equal(String(await (await connect(t, [check])).get("key", 9)), "data");
});

t.test("only a lifecycle rule that covers all chunks lets a versioned bucket shrink", async (t) => {
  const versioned = respond(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
  const expire = "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>";
  const rule = (body: string, status = "Enabled") =>
    respond(200, `<LifecycleConfiguration><Rule><Status>${status}</Status>${body}</Rule></LifecycleConfiguration>`);
  const cases: [string, RequestListener[], boolean][] = [
    ["no versioning", [respond(200, "<VersioningConfiguration/>")], false],
    ["a server without versioning", [fail(501, "NotImplemented")], false],
    ["no rule", [versioned, fail(404, "NoSuchLifecycleConfiguration")], true],
    ["the rules cannot be read", [versioned, fail(403, "AccessDenied")], true],
    ["the whole bucket", [versioned, rule(`<Filter/>${expire}`)], false],
    ["the store's prefix", [versioned, rule(`<Filter><Prefix>p/</Prefix></Filter>${expire}`)], false],
    ["another prefix", [versioned, rule(`<Prefix>logs/</Prefix>${expire}`)], true],
    ["tagged objects", [versioned, rule(`<Filter><Tag><Key>a</Key></Tag></Filter>${expire}`)], true],
    ["a disabled rule", [versioned, rule(expire, "Disabled")], true],
    ["current versions", [versioned, rule("<Expiration><Days>7</Days></Expiration>")], true],
  ];
  for (const [name, script, expected] of cases) t.equal(await (await connect(t, script)).keepsDeletedData(), expected, name);
});

t.test("a header behind a delete marker is a hidden store", async (t) => {
  const entry = "<Key>p/roost-store.json</Key><Size>9</Size><LastModified>2027-01-01T00:00:00Z</LastModified>";
  const list = (entries: string) => respond(200, `<ListVersionsResult><IsTruncated>false</IsTruncated>${entries}</ListVersionsResult>`);
  const emptied = list(`<DeleteMarker>${entry}</DeleteMarker><Version>${entry}</Version>`);
  t.equal(await (await connect(t, [fail(404, "NoSuchKey"), emptied])).hasHiddenStore(), true);
  t.equal(await (await connect(t, [fail(404, "NoSuchKey"), list("")])).hasHiddenStore(), false);
  t.equal(await (await connect(t, [fail(404, "NoSuchKey"), fail(501, "NotImplemented")])).hasHiddenStore(), false);

  const lockable = respond(200, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>");
  const nothing = respond(200, "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>");
  const withHeader = [respond(200), list(`<Version>${entry}</Version>`), lockable, nothing, nothing];
  const manifest = list(`<Version>${entry.replace("roost-store.json", "backups/b1")}</Version>`);
  t.equal(await (await connect(t, [...withHeader, manifest])).hasHiddenStore(), true, "so are backups behind delete markers");
  t.equal(await (await connect(t, [...withHeader, list("")])).hasHiddenStore(), false);
});

t.test("a page of the longest keys can be listed", async (t) => {
  const entry = `<Contents><Key>p/backups/${"&quot;".repeat(1_014)}</Key><Size>9</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>`;
  const page = respond(200, `<ListBucketResult><IsTruncated>false</IsTruncated>${entry.repeat(1_000)}</ListBucketResult>`);
  t.equal((await listAll(await connect(t, [page]), "backups/")).length, 1_000);
});

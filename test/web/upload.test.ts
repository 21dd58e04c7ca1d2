/** Images that are sent by the tus protocol. The page's client is in upload.real.test.ts, a client of others in lab.long.test.ts. */
import { request } from "node:https";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import { unavailable } from "../../src/base/errors.ts";
import { groupImageCopies } from "../../src/model/image/image.ts";
import { testCluster } from "../support/api/cluster.ts";
import { acceptUploads } from "../support/api/uploads.ts";
import { type WebResponse, startTestWeb, withSessionKey } from "../support/web/server.ts";

t.setTimeout(120_000);
const IMAGE = Buffer.alloc(9 * 2 ** 20 + 7, "an image that is longer than any other request may be, ");
const UPLOADS = "/v1/image-uploads";

const cluster = await testCluster();
const node = await acceptUploads(cluster, t.testdir());
const { call, login, port, ca } = await startTestWeb(t, cluster);
const tus = { cookie: await login(), "tus-resumable": "1.0.0" };
const at = (offset: number) => ({ ...tus, "content-type": "application/offset+octet-stream", "upload-offset": String(offset) });
const hasImage = (name: string): boolean => groupImageCopies(cluster.store.view()).has(name);

function create(about: Record<string, string>, bytes = IMAGE.length, headers = {}): Promise<WebResponse> {
  const pairs = Object.entries(about).map(([key, text]) => `${key} ${btoa(text)}`);
  return call("POST", UPLOADS, { ...tus, "upload-length": String(bytes), "upload-metadata": pairs.join(","), ...headers });
}
const begin = async (...asked: Parameters<typeof create>): Promise<string> => new URL((await create(...asked)).headers.location!).pathname;

t.test("an upload in one request resumes after a disconnect, and its last byte creates the image", async (t) => {
  t.match(await call("OPTIONS", UPLOADS), { status: 204, headers: { "tus-version": "1.0.0", "tus-extension": "creation,termination" } });
  const path = await begin({ filename: "Debian 13.qcow2", filetype: "" });
  const cut = request({
    host: "127.0.0.1",
    port,
    ca,
    path,
    method: "PATCH",
    headers: withSessionKey({ ...at(0), "content-length": IMAGE.length }),
  });
  cut.on("error", () => {});
  await new Promise<void>((arrived) => {
    node.after = () => void (node.offsets.length > 0 && arrived());
    cut.write(IMAGE.subarray(0, 1.5 * 2 ** 20));
  });
  cut.destroy();
  const offset = Number((await call("HEAD", path, tus)).headers["upload-offset"]);
  t.ok(offset >= 2 ** 20 && !hasImage("debian-13"));
  const whole = { "upload-offset": String(IMAGE.length) };
  t.match(await call("PATCH", path, at(offset), IMAGE.subarray(offset)), { status: 204, headers: { ...whole, "roost-task": /^t/ } });
  t.ok(hasImage("debian-13") && (await node.arrived()).equals(IMAGE));
  t.match(await call("HEAD", path, tus), { status: 200, headers: whole }, "for a client that has missed the last answer");
  t.match(await create({ image: "debian-13" }), { status: 409, body: { detail: /already exists/ } });
});

t.test("an upload that broke after its last byte becomes an image when the client asks for its offset", async (t) => {
  const path = await begin({ image: "late" }, 5);
  node.offsets.length = 0;
  node.after = () => {
    if (node.offsets.length > 0) throw unavailable("injected", "the node is away");
  };
  t.match(await call("POST", path, { ...at(0), "x-http-method-override": "PATCH" }, Buffer.from("image")), { status: 503 });
  node.after = () => {};
  t.notOk(hasImage("late"));
  t.match(await call("HEAD", path, tus), { headers: { "upload-offset": "5" } });
  t.ok(hasImage("late"));
});

t.test("termination deletes what has arrived, unless that is already an image", async (t) => {
  const path = await begin({ image: "unwanted" });
  const readOffset = async () => (await call("HEAD", path, tus)).headers["upload-offset"];
  await call("PATCH", path, at(0), IMAGE.subarray(0, 3));
  t.match(await call("DELETE", path, { ...tus, cookie: "" }), { status: 401 });
  t.equal(await readOffset(), "3");
  t.match(await call("DELETE", path, tus), { status: 204 });
  t.equal(await readOffset(), "0");
  await call("PATCH", path, at(0), IMAGE);
  t.match(await call("DELETE", path, tus), { status: 409 });
  t.ok((await node.arrived()).equals(IMAGE));
});

t.test("an invalid request is refused with the protocol's status code, and appends nothing", async (t) => {
  const wrong = (detail: RegExp) => ({ status: 400, body: { detail } });
  t.match(await create({}), wrong(/expected an "image" or "filename"/));
  t.match(await create({ image: "../a b" }), wrong(/image: expected/));
  t.match(await create({ image: "a", checksum: "abc" }), wrong(/SHA-256/));
  t.match(await create({ image: "a" }, -1), wrong(/Upload-Length/));
  t.match(await create({ image: "a" }, 0), wrong(/empty/));
  t.match(await create({}, 1, { "upload-metadata": "image a b" }), wrong(/Base64/));
  t.match(await create({ image: "a" }, 1, { "tus-resumable": "0.2.2" }), { status: 412 });
  const path = await begin({ image: "small" }, 6);
  const bytes = Buffer.from("abc");
  t.match(await call("PATCH", path, at(3), bytes), { status: 409 });
  t.match(await call("PATCH", path, { ...at(0), "content-type": "text/plain" }, bytes), { status: 415 });
  t.match(await call("PATCH", path, at(0), Buffer.alloc(7)), { status: 413 });
  t.match(await call("PATCH", path, { ...at(0), "transfer-encoding": "chunked" }, Buffer.alloc(7)), { status: 413 });
  t.match(await call("PATCH", path, at(0), Buffer.from("<html>")), wrong(/a web page/));
  t.match(await call("GET", path, tus), { status: 405 });
  t.match(await call("HEAD", `${UPLOADS}/nothing`, tus), { status: 404 });

  for (const [name, role] of Object.entries({ ann: "admin", otto: "operator" }))
    await userService.CreateUser({ name, description: "", grants: { role, vdcs: {}, vms: {} }, requestId: "" }, cluster.as());
  const cookie = await login({ kind: "user", name: "otto", grants: { role: "operator" }, endsMs: Infinity });
  t.match(await call("PATCH", path, { ...at(0), cookie }, bytes), { status: 403 }, "the address gives no right");
  t.match(await call("PATCH", path, { ...at(0), cookie: "" }, bytes), { status: 401 });
  t.equal((await call("HEAD", path, tus)).headers["upload-offset"], "0");
});

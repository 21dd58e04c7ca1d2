/** Who reaches the port for browsers, and how much of this process strangers can use. */
// @slow
import http2 from "node:http2";
import { request } from "node:https";
import { connect } from "node:net";
import { connect as connectTls } from "node:tls";
import { gunzipSync } from "node:zlib";
import t from "tap";
import { UNAUTHENTICATED } from "../../src/base/rpc/connection-limits.ts";
import { createWebServer } from "../../src/web/server.ts";
import { testCluster } from "../support/api/cluster.ts";
import { serveWithVdc } from "../support/api/tls-server.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

t.test("a non-voting node forwards browser connections, and never sees their content", async (t) => {
  const { cluster, port, ca, login } = await startTestWeb(t, await testCluster(2));
  const cookie = await login();
  const [, worker = ""] = cluster.nodeIds;
  const calls = { methods: new Map(), identifyUser: () => t.fail("the worker reads a request") };
  // The first one does not answer any more.
  const elsewhere = (): string[] => ["127.0.0.1:1", `127.0.0.1:${port}`];
  const web = createWebServer(calls as never, {
    identity: await cluster.identity({ kind: "node", nodeId: worker }),
    proxyTargets: elsewhere,
  });
  t.teardown(() => web.close());
  const there = await web.listenAt(["127.0.0.1:0"]);
  const status = await new Promise((resolve, reject) => {
    const headers = withSessionKey({ cookie });
    request({ host: "127.0.0.1", port: there, path: "/v1/vms", headers, ca, agent: false }, (answer) => resolve(answer.statusCode))
      .on("error", reject)
      .end();
  });
  t.equal(status, 200);
});

t.test("unauthenticated logins are limited in size and concurrency", async (t) => {
  const { call, login } = await startTestWeb(t, await testCluster());
  const large = { user: "ann", password: "x".repeat(UNAUTHENTICATED.requestBytes) };
  t.match(await call("POST", "/v1/session", {}, large), { status: 400, body: { detail: /larger than 16 KiB/ } });
  t.match(await call("POST", "/v1/session", { cookie: await login() }, large), {
    status: 400,
    body: { detail: /^password: expected at most/ },
  });
  const guesses = await Promise.all(Array.from({ length: 12 }, () => call("POST", "/v1/session", {}, { user: "ann", password: "guess" })));
  t.same(new Set(guesses.map(({ status }) => status)), new Set([401, 429]));
});

t.test("an unauthenticated connection is closed after a few hundred requests", async (t) => {
  const { port, ca } = await startTestWeb(t, await testCluster());
  const client = http2.connect(`https://127.0.0.1:${port}`, { ca });
  client.on("error", () => {});
  let answered = 0;
  const ask = async (): Promise<boolean> => {
    const stream = client.request({ ":path": "/ca.pem" });
    stream.on("error", () => {});
    stream.on("response", () => (answered += 1));
    stream.resume();
    await new Promise((resolve) => stream.once("close", resolve));
    return !client.destroyed && answered < 2 * UNAUTHENTICATED.calls;
  };
  while (await ask());
  t.equal(answered, UNAUTHENTICATED.calls);
});

t.test("a logged-in browser can load any number of pages over one connection", async (t) => {
  const { port, ca, login } = await startTestWeb(t, await testCluster());
  const credentials = withSessionKey({ cookie: await login() });
  const client = http2.connect(`https://127.0.0.1:${port}`, { ca }).on("error", () => {});
  t.teardown(() => client.destroy());
  const get = (path: string, headers = {}): Promise<unknown> =>
    new Promise((resolve) => {
      const stream = client.request({ ":path": path, ...headers }).on("error", () => {});
      stream.resume().on("response", (response) => resolve(response[":status"]));
      stream.on("close", resolve);
    });
  const statuses = new Set<unknown>();
  // A browser sends no session key with the requests for a page's files.
  for (let i = 0; i < 2 * UNAUTHENTICATED.calls && !client.destroyed; i++)
    statuses.add(await (i % 20 === 0 ? get("/v1/caller", credentials) : get("/ca.pem")));
  t.same([...statuses], [200]);
});

t.test("long answers are compressed", async (t) => {
  const { call, open, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const plain = await call("GET", "/v1/settings", { cookie });
  const response = await open("GET", "/v1/settings", { cookie, "accept-encoding": "gzip, br" });
  const parts: Buffer[] = [];
  for await (const part of response as AsyncIterable<Buffer>) parts.push(part);
  t.equal(response.headers["content-encoding"], "gzip");
  t.same(JSON.parse(gunzipSync(Buffer.concat(parts)).toString("utf8")), plain.body);
});

t.test("two nodes that each believe the other to be a voter do not forward a connection forever", async (t) => {
  const cluster = await testCluster(1);
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const { calls } = await serveWithVdc(t, cluster);
  let passed = 0;
  const ports = [0, 0];
  const doors = [1, 0].map((other) => createWebServer(calls, { identity, proxyTargets: () => [`127.0.0.1:${(passed++, ports[other])}`] }));
  t.teardown(() => doors.forEach((door) => door.close()));
  for (const [i, door] of doors.entries()) ports[i] = await door.listenAt(["127.0.0.1:0"]);
  const socket = connect(ports[0]!, "127.0.0.1");
  socket.on("error", () => {});
  socket.write("hello");
  await new Promise((resolve) => socket.once("close", resolve));
  t.ok(passed <= 4 * UNAUTHENTICATED.perAddress, `it was passed on ${passed} times`);
});

t.test("a refused WebSocket upgrade frees its socket and the user's quota", async (t) => {
  const { port, ca, call, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const credentials = Object.entries(withSessionKey({ cookie })).map(([name, value]) => `${name}: ${value}\r\n`);
  const head = `GET /v1/console HTTP/1.1\r\nhost: a\r\n${credentials.join("")}connection: upgrade\r\nupgrade: websocket\r\n\r\n`;
  for (let i = 0; i < 100; i++) {
    const socket = connectTls({ host: "127.0.0.1", port, ca }).on("error", () => {});
    socket.resume().write(head, () => socket.end("x"));
    await new Promise((resolve) => socket.once("close", resolve));
  }
  t.equal((await call("GET", "/v1/caller", { cookie })).status, 200);
});

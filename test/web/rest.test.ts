/** REST: the same answers and rights as over gRPC, in JSON, sessions in a cookie, and events without a gap. */
import http2 from "node:http2";
import type { IncomingMessage } from "node:http";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import { newRequestId } from "../../src/base/ids.ts";
import { ROUTES } from "../../src/web/routes.ts";
import { testCluster } from "../support/api/cluster.ts";
import { identityProvider } from "../support/fakes/identity-provider.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

t.test("no two methods have the same address", (t) => {
  const addresses = ROUTES.map(({ verb, segments }) => `${verb} /${segments.join("/")}`);
  t.same(addresses, [...new Set(addresses)]);
  t.end();
});

t.test("a link logs a browser in once", async (t) => {
  const { cluster, call, login } = await startTestWeb(t, await testCluster());
  t.match(await call("GET", "/ca.pem"), { status: 200, body: cluster.ca.certificatePem });
  t.match(await call("GET", "/v1/vms"), {
    status: 401,
    headers: { "content-type": "application/problem+json" },
    body: { status: 401, reason: "DENIED", hint: /./ },
  });
  const { url } = await userService.CreateLoginLink({}, cluster.as());
  const { origin, pathname } = new URL(url!);
  t.equal(origin, "https://10.0.0.1:7712");
  const entered = await call("GET", pathname);
  t.match(entered, { status: 200, body: `data-key="${String(entered.headers["roost-session-key"])}"` });
  t.match(entered.headers["set-cookie"]?.[0], /^__Host-roost=.*; Path=\/; Secure; HttpOnly; SameSite=Strict$/);
  t.match(await call("GET", pathname), { status: 401, body: { detail: /already used/ } });
  t.match(await call("GET", "/login/guess", { accept: "text/html" }), {
    status: 401,
    body: /^Access denied\n\nthis login link was already used/,
  });
  const cookie = entered.headers["set-cookie"]![0]!.split(";")[0]!;
  t.match(await call("GET", "/v1/caller", { cookie }), { status: 200, body: { name: "root@n1", grants: { role: "admin" } } });
  t.match((await call("DELETE", "/v1/session", { cookie })).headers["set-cookie"]?.[0], /^__Host-roost=; Max-Age=0/);
  t.match(await call("GET", "/v1/caller", { cookie }), { status: 401, body: { detail: /session has expired/ } }, "a copy of the cookie");
  t.match(await call("DELETE", "/v1/session", { cookie }), { status: 200 }, "logging out twice is no error");

  // As long as there is no user, everybody with a certificate is an admin, and so is his browser.
  const first = { kind: "user", name: "ann", grants: { role: "admin" }, endsMs: Infinity } as const;
  const early = await login(first);
  t.match(await call("GET", "/v1/caller", { cookie: early }), { body: { name: "ann", hasUsers: false } });
  const other = await login({ ...first, name: "bob" });
  t.match(await call("POST", "/v1/users", { cookie: early }, { name: "ann", grants: { role: "admin" } }), { status: 200 });
  t.match(await call("GET", "/v1/caller", { cookie: early }), { body: { name: "ann", hasUsers: true } });
  t.match(await call("GET", "/v1/caller", { cookie: other }), { status: 401 }, "and no longer");
});

t.test("the tasks of a VM are below its address", async (t) => {
  const { call, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  await call("POST", "/v1/vms", { cookie }, { definitions: ["web", "db"].map((name) => ({ name, cpus: 1, memoryMib: 128 })) });
  const { body } = await call("GET", "/v1/vms/db/tasks", { cookie });
  t.match(body, { tasks: { length: 1, 0: { objectName: "db" } } });
  t.match(await call("GET", "/v1/vms/none/tasks", { cookie }), { status: 404 });
});

t.test("a browser logs in at the identity provider", async (t) => {
  const { call, login, port } = await startTestWeb(t, await testCluster());
  const done = `https://127.0.0.1:${port}/login/provider`;
  const { issuer, people, browse } = await identityProvider(t, "secret", done);
  const cookie = await login();
  t.match(await call("GET", "/v1/login"), { status: 200, body: { provider: "" } });
  t.match(await call("GET", "/login/provider", { accept: "text/html" }), { status: 409, body: /no identity provider/ });
  const rules = [{ claim: "groups", value: "ops", role: "operator" }];
  const provider = { issuer, clientId: "roost", scope: "openid profile groups", rules };
  t.match(await call("POST", "/v1/users", { cookie }, { name: "ann", grants: { role: "admin" } }), { status: 200 });
  t.match(await call("PUT", "/v1/identity-provider", { cookie }, { provider, clientSecret: "secret" }), { status: 200 });
  t.match(await call("GET", "/v1/login"), { body: { provider: issuer } });
  people.set("olga", { preferred_username: "olga", groups: ["ops"] });
  const begun = await call("GET", "/login/provider");
  const back = new URL(await browse(begun.headers.location!, "olga"));
  const ticket = begun.headers["set-cookie"]![0]!.split(";")[0]!;
  const there = back.pathname + back.search;
  t.match(await call("GET", there, { "sec-fetch-site": "cross-site" }), { status: 401 }, "only in the browser that began it");
  const ended = await call("GET", there, { "sec-fetch-site": "cross-site", cookie: ticket });
  t.equal(ended.status, 200);
  const session = ended.headers["set-cookie"]![0]!.split(";")[0]!;
  t.match(await call("GET", "/v1/caller", { cookie: session }), { body: { name: "olga", grants: { role: "operator" } } });
});

t.test("requests and answers are JSON, and each wrong field is named", async (t) => {
  const { cluster, call, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const headers = { cookie, "idempotency-key": newRequestId(Date.now()) };
  const body = { definitions: [{ name: "web", cpus: 1, memory_mib: 128, labels: { tier: "front" } }], hold: true };
  const made = await call("POST", "/v1/vms", headers, body);
  t.match(made, { status: 200, body: { vms: [{ name: "web", definition: { memoryMib: 128, context: null }, node: "" }] } });
  t.same((await call("POST", "/v1/vms", headers, body)).body, made.body, "a repeat with the same key does nothing more");
  t.equal(cluster.store.state.vms.size, 1);
  t.match(await call("GET", "/v1/vms?labels=tier%3Dfront&pageSize=5&consistency=stale", { cookie }), {
    status: 200,
    body: { vms: [{ name: "web" }], read: { linearizable: false } },
  });
  t.match(await call("GET", "/v1/vms?labels=tier%3Dback", { cookie }), { body: { vms: [] } });
  const [id] = [...cluster.store.state.vms.keys()];
  t.match(await call("GET", `/v1/vms?ids=${id}&ids=gone`, { cookie }), { body: { vms: { length: 1, 0: { id } } } });
  t.match(await call("GET", "/v1/vms?ids=gone", { cookie }), { body: { vms: { length: 0 } } });
  t.match(await call("GET", "/v1/vms/db", { cookie }), { status: 404, body: { reason: "NOT_FOUND", objectKind: "vm", name: "db" } });
  t.match(await call("POST", "/v1/vms", { cookie }, { definitions: [{ name: 7, cpu: { model: [] } }], holt: true }), {
    status: 400,
    body: {
      violations: [
        { field: "definitions[0].name", message: "expected a string" },
        { field: "definitions[0].cpu.model", message: "expected a string" },
        { field: "holt", message: /unknown field.*hold/ },
      ],
    },
  });
  t.match(await call("GET", "/v1/vms?pageSize=many", { cookie }), { status: 400, body: { violations: [{ field: "pageSize" }] } });
  t.match(await call("PATCH", "/v1/vms", { cookie }), { status: 405, headers: { allow: "GET, POST" } });
  t.match(await call("GET", "/v1/nothing", { cookie }), { status: 404 });
  t.match(await call("DELETE", "/v1/vms/web", { cookie }), { status: 200, body: { vm: { desired: "deleted" } } });
});

t.test("an answer has only the fields that were asked for", async (t) => {
  const { call, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  await call("POST", "/v1/vms", { cookie }, { definitions: [{ name: "web", cpus: 2, memoryMib: 128 }] });
  const only = async (fields: string): Promise<unknown> => (await call("GET", `/v1/vms?fields=${fields}`, { cookie })).body;
  t.strictSame(await only("vms.name,vms.definition.memory_mib,nextPageToken"), {
    vms: [{ name: "web", definition: { memoryMib: 128 } }],
    nextPageToken: "",
  });
  for (const fields of ["vms,vms.name", "vms.name&fields=vms"]) t.strictSame(await only(fields), await only("vms"), fields);
  t.match(await only("vms.nmae"), { status: 400, detail: /vms.nmae.*did you mean.*name/i });
  for (const fields of ["", "vms.name.first", "__proto__"]) t.match(await only(fields), { status: 400 }, fields);
});

t.test("pages of other sites are refused, whatever cookie the browser sends", async (t) => {
  const { call, login, port } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const own = `https://127.0.0.1:${port}`;
  t.match(await call("GET", "/v1/vms", { cookie, origin: own, "sec-fetch-site": "same-origin" }), { status: 200 });
  for (const headers of [{ origin: "https://evil.example" }, { origin: "https://127.0.0.1:8006" }, { "sec-fetch-site": "same-site" }])
    t.match(await call("GET", "/v1/vms", { cookie, ...headers }), {
      status: 403,
      body: { detail: /cross-origin requests .* are not allowed/ },
    });
  for (const path of ["//evil.example/v1/vms", "/\\evil.example/v1/vms", "https://evil.example/v1/vms"])
    t.match(await call("GET", path, { cookie, origin: "https://evil.example" }), { status: 404 }, `the path ${path} names no origin`);
});

t.test("a viewer is told which permission is missing, and the refusal is audited", async (t) => {
  const { cluster, call, login } = await startTestWeb(t, await testCluster());
  const admin = await login();
  for (const [name, role] of [
    ["ann", "admin"],
    ["vic", "viewer"],
  ])
    t.match(await call("POST", "/v1/users", { cookie: admin }, { name, grants: { role } }), { status: 200 });
  const cookie = await login({ kind: "user", name: "vic", grants: { role: "viewer" }, endsMs: Infinity });
  t.match(await call("DELETE", "/v1/pools/a", { cookie }), {
    status: 403,
    body: { detail: /^deleting a pool requires the admin role in the cluster; vic has viewer/ },
  });
  t.match((await cluster.server.localAudit.read()).at(-1), { actor: "user:vic", action: "DeletePool", refused: /requires the admin role/ });
});

t.test("the API also works over HTTP/2", async (t) => {
  const { port, ca, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const client = http2.connect(`https://127.0.0.1:${port}`, { ca });
  t.teardown(() => client.close());
  const get = async (path: string): Promise<string> => {
    const parts: Buffer[] = [];
    const stream = client.request(withSessionKey({ ":path": path, cookie, origin: `https://127.0.0.1:${port}` }));
    for await (const part of stream as AsyncIterable<Buffer>) parts.push(part);
    return Buffer.concat(parts).toString("utf8");
  };
  t.match(JSON.parse(await get("/v1/nodes")), { nodes: [{ name: "n1" }] });
  t.equal(await get("/ca.pem"), ca);
});

interface Told {
  id: number;
  event: string;
  data: { revision: number; events?: { revision: number; position: number; kind: string }[] };
}

/** Reads messages until `isLast`, then hangs up. */
async function read(response: IncomingMessage, isLast: (told: Told) => boolean): Promise<Told[]> {
  const all: Told[] = [];
  let text = "";
  for await (const part of response as AsyncIterable<Buffer>) {
    text += part.toString("utf8");
    const messages = text.split("\n\n");
    text = messages.pop() ?? "";
    for (const message of messages) {
      const field = (name: string): string => new RegExp(`^${name}: (.*)$`, "m").exec(message)?.[1] ?? "";
      if (field("data") === "") continue;
      const told = { id: Number(field("id")), event: field("event"), data: JSON.parse(field("data")) as Told["data"] };
      all.push(told);
      if (isLast(told)) return all;
    }
  }
  return all;
}

t.test("events resume where the client stopped, each exactly once", async (t) => {
  const { cluster, call, open, login } = await startTestWeb(t, await testCluster());
  const cookie = await login();
  const create = (name: string): Promise<unknown> =>
    call("POST", "/v1/vms", { cookie }, { definitions: [{ name, cpus: 1, memoryMib: 128 }] });
  const from = cluster.store.state.index + 1;
  await create("a");
  await create("b");
  const events = (told: Told[]): string[] =>
    told.flatMap(({ data }) => (data.events ?? []).map((one) => `${one.revision}.${one.position} ${one.kind}`));
  const whole = events(await read(await open("GET", `/v1/events?fromRevision=${from}&noFollow=true`, { cookie }), () => false));
  t.ok(whole.length > 2);
  // Cut after the first revision.
  const first = await read(await open("GET", `/v1/events?fromRevision=${from}`, { cookie }), ({ data }) => data.events !== undefined);
  const last = String(first.at(-1)!.id);
  const rest = await open("GET", `/v1/events?fromRevision=${from}`, { cookie, "last-event-id": last });
  const then = await read(rest, ({ id }) => id >= cluster.store.state.index);
  t.same([...events(first), ...events(then)], whole);
  const live = read(await open("GET", "/v1/events", { cookie }), ({ data }) => data.events !== undefined);
  await create("c");
  t.match((await live).at(-1), { data: { events: [{ subjectName: "c" }] } });
});

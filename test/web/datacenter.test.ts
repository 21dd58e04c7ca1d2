/** Requests that a node forwards to another datacenter for a browser. */
import { once } from "node:events";
import t from "tap";
import { WebSocket } from "ws";
import { scopeStore } from "../../src/api/auth/vdc-scope.ts";
import { datacenterService } from "../../src/api/cluster/datacenter.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { addDatacenter, ANN } from "../support/web/other-datacenter.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

const home = await autoCluster(1, 2_048);
const web = await startTestWeb(t, home);
const west = await addDatacenter(t, home);
const local = await web.login();
const JSON_BODY = { "content-type": "application/json" };

const call = (verb: string, path: string, cookie: string, body?: object) =>
  web.call(verb, `/v1${path}${path.includes("?") ? "&" : "?"}datacenter=west`, { cookie, ...JSON_BODY }, body);

async function logIn(): Promise<string> {
  const { headers } = await call("POST", "/session", local, ANN);
  return headers["set-cookie"]![0]!.split(";")[0]!;
}

t.test("it takes a login in both clusters", async (t) => {
  t.match(
    await call("GET", "/vms", local),
    { status: 401, body: { detail: /log in to datacenter west/ } },
    "the cloud's token is not used",
  );
  t.match(await call("POST", "/session", local, { ...ANN, password: "wrong" }), { status: 401 });
  t.match(await call("POST", "/session", "", ANN), { status: 401, body: { detail: /log in to this cluster/ } });
  const remote = await logIn();
  t.match(remote, /^__Host-roost-in-/);
  t.match(await call("GET", "/vms", remote), { status: 401 });
  t.match(await web.call("GET", "/v1/vms", { cookie: remote }), { status: 401 });
  t.match(await web.call("GET", "/v1/vms?datacenter=nowhere", { cookie: local }), { status: 404 });
  t.match(await web.call("GET", "/metrics?datacenter=west", { cookie: `${local}; ${remote}` }), { status: 404 });
  t.match(await call("GET", "/vms", `${local}; ${remote.split("=")[0]}=no token \u00e4`), { status: 401 });
});

t.test("calls, dry runs, events and consoles have the user's permissions there", async (t) => {
  const cookie = `${local}; ${await logIn()}`;
  const { body } = await call("GET", "/datacenter", cookie);
  t.match(body, { datacenter: { nodes: { length: 0 }, vms: { length: 1, 0: { name: "db1", state: "running" } } } });
  t.match(await call("GET", "/nodes", cookie), { status: 403 });
  t.match(await call("POST", "/vms/payroll/stop", cookie, {}), { status: 404 });

  west.cluster.server.subsystems.consoles.serial = async function* (_vm, _wish, input) {
    yield Buffer.from("login: ");
    for await (const bytes of input) yield Buffer.from(bytes);
  };
  const { ticket } = (await call("POST", "/vms/db1/console-tickets", cookie, { kind: "serial" })).body as { ticket: string };
  const socket = new WebSocket(`wss://127.0.0.1:${web.port}/v1/console?ticket=${ticket}&datacenter=west`, {
    ca: web.ca,
    headers: withSessionKey({ cookie }),
  });
  await new Promise<void>((resolve) =>
    socket.on("message", (data: Buffer) => {
      if (String(data) === "login: ") socket.send(Buffer.from("ann"));
      if (String(data) === "ann") resolve();
    }),
  );
  socket.close();
  await once(socket, "close");

  t.match(await call("POST", "/dry-run/vms/db1/stop", cookie, {}), { status: 200, body: { summary: /db1/ } });
  const events = await web.open("GET", `/v1/events?fromRevision=${west.cluster.store.state.index + 1}&datacenter=west`, { cookie });
  t.match(await call("POST", "/vms/db1/stop", cookie, {}), { status: 200, body: { vm: { name: "db1" } } });
  let text = "";
  for await (const part of events as AsyncIterable<Buffer>) if ((text += String(part)).includes("db1")) break;
  t.match([...west.cluster.store.state.tasks.values()].at(-1), { actor: /ann/ });
});

t.test("the session goes only to the CA that issued it, and ends with the local one", async (t) => {
  const remote = await logIn();
  const cookie = `${local}; ${remote}`;
  const setCloud = (changes: object): void =>
    home.store.state.write({ table: "clouds", key: west.cloud.id, row: { ...west.cloud, ...changes } });
  setCloud({ caFingerprint: "ab".repeat(32) });
  t.match(await call("GET", "/vms", cookie), { status: 403, body: { detail: /fingerprint/ } });
  setCloud({});
  await west.api.close(0);
  t.match(await call("GET", "/vms", cookie), { status: 503 });
  const { headers } = await web.call("DELETE", "/v1/session", { cookie });
  t.match(headers["set-cookie"], [/^__Host-roost=; Max-Age=0/, `${remote.split("=")[0]}=; Max-Age=0`]);
});

t.test("a tenant reaches only the datacenters that are shared with their vdc", async (t) => {
  const tenant = home.as({ kind: "user", name: "olga", grants: { vdcs: { web: "operator" } }, endsMs: Infinity });
  const context = { ...tenant, store: scopeStore(home.store, tenant.identity, "") };
  const count = async () => (await datacenterService.ListDatacenters({ consistency: "CONSISTENCY_STALE" }, context)).datacenters?.length;
  t.equal(await count(), 1);
  home.store.state.write({ table: "clouds", key: west.cloud.id, row: { ...west.cloud, vdcs: ["web"] } });
  t.equal(await count(), 2);
});

/** `roost login` from a machine that knows nothing of the cluster: by password, and in a browser at an identity provider. */
// @slow
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { TOTP } from "otpauth";
import t from "tap";
import { startApi } from "../../../src/api/server.ts";
import { newSecret } from "../../../src/base/ids.ts";
import { serializeContext } from "../../../src/cli/client/context.ts";
import { createCa, fingerprint } from "../../../src/cluster/certificates/ca.ts";
import { cliHost } from "../../support/api/cli.ts";
import { identityProvider } from "../../support/fakes/identity-provider.ts";
import { serveWithVdc } from "../../support/api/tls-server.ts";

t.test("a login creates a context, and makes it the current one", async (t) => {
  const provider = await identityProvider(t, "a secret");
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { cluster, files } = host;
  const api = await serveWithVdc(t, cluster);
  const address = `127.0.0.1:${api.port}`;
  const elsewhere = { env: {}, nowMs: () => Date.now() };

  files.set("-", "correct horse battery\n");
  await host.run(["user", "create", "ann", "--role", "admin"]);
  t.match(await host.run(["user", "password", "ann"]), { code: 0 });
  const login = ["login", address, "--user", "ann"];
  t.match(await host.run(login, elsewhere), { code: 2, err: /--fingerprint: is required/ });
  t.match(await host.run([...login, "--fingerprint", "00"], elsewhere), { code: 7, err: /has the fingerprint [0-9a-f]{64}/ });
  const known = ["--fingerprint", fingerprint(cluster.ca.certificatePem)];
  const asked: string[] = [];
  const ask = async (question: string): Promise<string> => (asked.push(question), "n");
  t.match(await host.run(login, { ...elsewhere, ask }), { code: 1, err: new RegExp(`The CA fingerprint of .* is ${known[1]}`) });
  t.same(asked, ["Trust this cluster? [y/N] "]);
  t.match(await host.run([...login, ...known], elsewhere), {
    code: 0,
    out: /^Logged in as ann for 1[12]h.*\. Switched to context ann@lab\.$/m,
  });
  t.match(await host.run(["user", "list"], elsewhere), { code: 0, out: /^ann +admin/m });

  const set = ["user", "provider", "set", "--issuer", provider.issuer, "--client-id", "roost", "--scope", "openid profile groups"];
  files.set("-", "a secret\n");
  t.match(await host.run([...set, "--grant", "groups=web:boss"]), { code: 2, err: /--grant: expected one of viewer/ });
  t.match(await host.run([...set, "--grant", "groups=web:operator@web", "--secret-file", "-"]), {
    code: 0,
    out: /groups=web: +operator in vdc web/,
  });
  provider.people.set("olga", { preferred_username: "olga", groups: ["web"] });
  let isOpened = false;
  // What the person at the terminal does with the address that is shown.
  const err = (text: string): void => {
    const [url] = /http:\/\/127\.0\.0\.1:\d+\/auth\S+/.exec(text) ?? [];
    if (url === undefined) return;
    isOpened = true;
    void provider.browse(url, "olga").then((back) => fetch(back));
  };
  const answer = await host.run(["login", "--browser"], { ...elsewhere, err });
  t.match(answer, { code: 0, out: /^Logged in as olga/ });
  t.ok(isOpened);
  t.match(await host.run(["user", "show"], elsewhere), { out: /Roles: +web=operator/ });
  t.match(await host.run(["logout"], elsewhere), { code: 0 });
  t.match(await host.run(["vm", "list"], elsewhere), { code: 7, err: /your session has expired\nhint: log in again with `roost login`/ });
});

t.test("a context from before a CA rotation is distinguished from a cluster that is down", async (t) => {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { cluster, files } = host;
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const api = await startApi(cluster.server, { socketPath: null, tls: { listen: ["127.0.0.1:0"], identity } });
  const endpoints = [`127.0.0.1:${api.port}`];
  const { certificatePem: ca } = await createCa({ clusterId: "lab", nowMs: Date.now(), serial: newSecret(16) });
  files.set("./old.yaml", await serializeContext({ name: "old", endpoints, ca, token: "a-token" }));
  const list = ["vm", "list", "--context", "./old.yaml"];
  t.match(await host.run(list, { env: {} }), { code: 7, err: /is not signed by the CA that this context trusts\nhint: .*roost login/ });
  await api.close(0);
  t.match(await host.run(list, { env: {} }), { code: 5, err: /cannot connect/ });
});

t.test("two-factor authentication is enabled, asked for at login, and disabled", async (t) => {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { cluster, files } = host;
  const api = await serveWithVdc(t, cluster);
  const password = "correct horse battery";
  files.set("-", `${password}\n`);
  await host.run(["user", "create", "ann", "--role", "admin"]);
  await host.run(["user", "password", "ann"]);
  const login = ["login", `127.0.0.1:${api.port}`, "--user", "ann", "--fingerprint", fingerprint(cluster.ca.certificatePem)];
  const script = { env: {}, nowMs: () => Date.now() };
  const terminal = (answer: () => string) => ({ ...script, askSecret: async () => password, ask: async () => answer() });
  await host.run(login, script);
  t.match(await host.run(["user", "totp", "enable"], script), { code: 2, err: /needs a terminal/ });

  let shown = "";
  const readApp = (): string => new TOTP({ secret: /[A-Z2-7]{32}/.exec(shown)![0] }).generate();
  const enabled = await host.run(["user", "totp", "enable"], { ...terminal(readApp), err: (text) => void (shown += text) });
  t.match(shown, "█", "a QR code");
  const [first = "", second = "", third = ""] = enabled.out.split("\n");
  t.match(await host.run(login, script), { code: 2, err: /--code: is required/ });
  t.match(await host.run([...login, "--code", first], script), { code: 0 });
  t.match(
    await host.run(
      login,
      terminal(() => first),
    ),
    { code: 7 },
  );
  t.match(
    await host.run(
      login,
      terminal(() => second),
    ),
    { code: 0 },
  );
  t.match(await host.run(["user", "show", "ann"], script), { out: /Two-factor: +enabled, 8 recovery codes left/ });
  t.match(
    await host.run(
      ["user", "totp", "disable"],
      terminal(() => third),
    ),
    { code: 0, out: /disabled/ },
  );
  t.match(await host.run(login, script), { code: 0 });
});

t.test("passwords and other secrets are never sent to a node that does not vote", async (t) => {
  const host = await cliHost(2, Date.now());
  t.teardown(() => host.close());
  const { cluster, files } = host;
  const api = await serveWithVdc(t, cluster);
  const { ca, cert, key } = await cluster.identity({ kind: "user", name: "ann" });
  // The only node that responds is not among the context's voters.
  const known = { nodes: cluster.nodeIds, voters: cluster.nodeIds.slice(1), seenMs: Date.now() };
  files.set("./ann.yaml", await serializeContext({ name: "ann", endpoints: [`127.0.0.1:${api.port}`], ca, cert, key, ...known }));
  const answer = async (): Promise<string> => "correct horse battery";
  const run = (line: string) =>
    host.run([...line.split(" "), "--context", "./ann.yaml"], { env: {}, nowMs: () => Date.now(), ask: answer, askSecret: answer });
  t.match(await run("vm list"), { code: 0 });
  for (const line of [
    "user totp enable",
    "user totp disable",
    "user password",
    "user provider set --issuer https://id.example.org --client-id roost --grant groups=ops:admin",
    "vm password web1 --login root",
    "node fencing set n1 --agent redfish",
  ])
    t.match((await run(line)).err, /not\s+a\s+known\s+node/, line);
});

t.test("a cluster cannot choose which file a login replaces", async (t) => {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { cluster, files } = host;
  const api = await serveWithVdc(t, cluster);
  files.set("-", "correct horse battery\n");
  await host.run(["user", "create", "ann", "--role", "admin"]);
  await host.run(["user", "password", "ann"]);
  const pinned = fingerprint(cluster.ca.certificatePem);
  const logIn = () =>
    host.run(["login", `127.0.0.1:${api.port}`, "--user", "ann", "--fingerprint", pinned], { env: {}, nowMs: () => Date.now() });
  for (let i = 0; i < 2; i++) t.match(await logIn(), { code: 0, out: /context ann@lab\.$/m });

  const path = [...files.keys()].find((one) => one.endsWith("/ann@lab.yaml"))!;
  const { ca, cert, key } = await cluster.identity({ kind: "user", name: "ann" });
  const { certificatePem: otherCa } = await createCa({ clusterId: "other", nowMs: Date.now(), serial: newSecret(16) });
  for (const credentials of [
    { ca: otherCa, token: "secret" },
    { ca, cert, key },
  ]) {
    const text = await serializeContext({ name: "ann@lab", endpoints: ["10.0.0.1:7710"], ...credentials });
    files.set(path, text);
    t.match(await logIn(), { code: 0, out: `context ann@lab-${pinned.slice(0, 8)}.` });
    t.equal(files.get(path), text);
  }

  const { state } = cluster.store;
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, name: "/../$(prod)" } });
  t.match(await logIn(), { code: 0, out: "context ann@_..___prod_." });
});

t.test("--timeout limits a login", async (t) => {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const silent = createServer((socket) => socket.resume()).listen(0, "127.0.0.1");
  t.teardown(() => void silent.close());
  await once(silent, "listening");
  const address = `127.0.0.1:${(silent.address() as AddressInfo).port}`;
  t.match(await host.run(["login", address, "--timeout", "100ms"], { env: {} }), { err: /no response within 100ms/ });
});

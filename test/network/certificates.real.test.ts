/** Certificates from the API to a TLS handshake, with HAProxy, the web listener, lego, and Pebble as the CA. */
import "../support/real/private-network.ts";
import { spawn } from "node:child_process";
import type { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createServer } from "node:https";
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { LoadBalancerService } from "../../src/agent/edge/load-balancer.ts";
import { systemClock } from "../../src/base/clock.ts";
import { silentLogger } from "../../src/base/log.ts";
import { DAY_MS } from "../../src/base/units.ts";
import { decryptEdgeKey } from "../../src/cluster/secrets/edge-keys.ts";
import { createCertificateController } from "../../src/controllers/edge/certificates.ts";
import { openWeb } from "../../src/daemon/parts/web.ts";
import { checkEdgeNode } from "../../src/model/edge/info.ts";
import { tlsCertificateFindings } from "../../src/model/health/resources.ts";
import { generateAccount, orderCertificate, parseUpload } from "../../src/network/edge/certificates.ts";
import type { EdgeNamespace } from "../../src/network/edge/namespace.ts";
import { createNetworkRunner, isInstalled } from "../../src/network/programs.ts";
import { catchError, create, LIMITS, openTestApi } from "../support/api/users.ts";
import { createNetwork } from "../support/cluster/commands.ts";
import { createControllers, reconcileAll } from "../support/cluster/controllers.ts";
import { fetchCertificate, selfSign } from "../support/real/self-signed.ts";

const ACME = { email: "ann@example.org", acmeDirectory: "https://localhost:14000/dir" };

t.setTimeout(280_000);
const { root, cluster, certified } = await openTestApi(t);
const {
  store,
  server: { vault, nodeId },
} = cluster;
const { state } = store;
const call = (method: string, request: object, by = root): Promise<unknown> =>
  by.call("ResourceService", method as never, request as never, LIMITS);
const findRow = (name: string) => [...state.certificates.values()].find((row) => row.name === name)!;
const listFindings = (name: string, nowMs: number) =>
  tlsCertificateFindings(state, nowMs).filter(({ subject }) => subject === `certificate ${name}`);
await store.propose(createNetwork({ id: "net", name: "default", base: "10.200.0.0", size: 20, prefix: 16, mtu: 1_450 }), { actor: "test" });

function handshake(port: number, servername: string): Promise<X509Certificate> {
  return fetchCertificate("127.0.0.1", port, servername);
}

await t.test("an upload is checked, and its key is never returned", async (t) => {
  const good = selfSign("*.example.com");
  const refuse = async (request: object, field: string, message: RegExp): Promise<unknown> =>
    t.match(await catchError(call("CreateCertificate", { name: "bad", ...request })), { violations: [{ field, message }] });
  await refuse({ chain: good.chain }, "key", /private key in PEM/);
  await refuse({ ...good, chain: "text" }, "chain", /in PEM/);
  await refuse({ ...good, key: selfSign("other").key }, "key", /does not belong/);
  await refuse(selfSign("weak", 1_024), "chain", /RSA 2048/);
  await refuse({ ...ACME, domains: ["a.org }\n  bind :22"] }, "domains", /DNS names/);
  await refuse({ domains: ["a.org"], email: "a/../../b@a.org" }, "email", /address/);
  const response = await call("CreateCertificate", { name: "wild", webUi: true, ...good, chain: good.chain.replaceAll("\n", "\r\n") });
  t.match(response, { certificate: { names: ["*.example.com"] } });
  t.notMatch(JSON.stringify(response), "PRIVATE KEY");
  t.same(
    [1, 70, 91].map((days) => listFindings("wild", Date.now() + days * DAY_MS)[0]?.severity),
    [undefined, "warning", "error"],
  );
});

await t.test("an operator can neither pose as the web UI, nor choose the CA, nor use another vdc's certificate", async (t) => {
  await create(root, "alice", "admin");
  await create(root, "olga", "operator");
  const olga = await certified("olga");
  t.match(await catchError(call("CreateCertificate", { name: "own", domains: ["a.org"], ...ACME }, olga)), { kind: "denied" });
  t.match(await catchError(call("SetCertificate", { name: "wild", ...selfSign("a.org") }, olga)), { kind: "denied" });
  await call("CreateCertificate", { name: "theirs", vdc: "web", ...selfSign("a.org") });
  for (const name of ["wild", "theirs"])
    t.match(await catchError(call("CreateLoadBalancer", { name, port: 80, vms: ["a"], certificates: [name] }, olga)), {
      violations: [{ field: "certificates" }],
    });
});

await t.test("a certificate that serves is not replaced by one that cannot yet", async (t) => {
  await t.rejects(parseUpload(selfSign("a.org"), Date.now() - DAY_MS), /not valid before/);
  await call("CreateCertificate", { name: "old", ...selfSign("*.a.org") });
  await call("CreateCertificate", { name: "other", ...selfSign("b.org") });
  await call("CreateCertificate", { name: "new", domains: ["www.a.org"], ...ACME });
  await call("CreateLoadBalancer", { name: "shop", port: 443, vms: ["a"], certificates: ["old", "other"] });
  const use = (...certificates: string[]) => call("SetLoadBalancer", { name: "shop", certificates, updateMask: ["certificates"] });
  await t.rejects(use("new", "other"), /new has not been issued yet/);
  await t.rejects(use("new"), /new has not been issued yet/);
  await t.resolves(use("new", "old"));
  await call("DeleteLoadBalancer", { name: "shop" });
});

const missing = ["haproxy", "lego", "pebble"].find((program) => !isInstalled(program));
const skip =
  process.env["TEST_IN_OWN_NETWORK"] === undefined ? "needs a network namespace" : missing !== undefined && `${missing} is not installed`;

await t.test("a hostile CA cannot make the ACME client write to the host", { skip }, async (t) => {
  const { chain, key } = selfSign("localhost");
  const dir = t.testdir({ chain, marker: "untouched" });
  process.env["LEGO_CA_CERTIFICATES"] = `${dir}/chain`;
  const origin = "https://localhost:14001";
  const identifier = { type: "dns", value: "a.example.org" };
  // lego uses the token as a path, and as the start of the file's content.
  const challenge = { type: "http-01", url: `${origin}/challenge`, status: "pending", token: `${"/..".repeat(20)}${dir}/marker` };
  const responses: Record<string, object> = {
    "/dir": { newNonce: `${origin}/nonce`, newAccount: `${origin}/account`, newOrder: `${origin}/order` },
    "/account": { status: "valid" },
    "/order": { status: "pending", identifiers: [identifier], authorizations: [`${origin}/authz`], finalize: `${origin}/finalize` },
    "/authz": { status: "pending", identifier, challenges: [challenge] },
    "/challenge": { ...challenge, status: "invalid", error: { type: "urn:ietf:params:acme:error:unauthorized" } },
  };
  const requested: string[] = [];
  const server = createServer({ cert: chain, key }, ({ url = "" }, response) => {
    requested.push(url);
    response.writeHead(200, { "replay-nonce": `n${requested.length}`, location: origin + url, "content-type": "application/json" });
    response.end(JSON.stringify(responses[url] ?? {}));
  });
  await once(server.listen(14_001, "127.0.0.1"), "listening");
  t.teardown(() => void server.close());
  const acme = { domains: [identifier.value], email: ACME.email, directory: `${origin}/dir` };
  await t.rejects(orderCertificate(acme, generateAccount().key, `${dir}/order`, new AbortController().signal));
  t.ok(requested.includes("/authz"), "it has received the token");
  t.equal(readFileSync(`${dir}/marker`, "utf8"), "untouched");
});

await t.test("ACME", { skip }, async (t) => {
  const { chain, key } = selfSign("localhost");
  const pebble = { listenAddress: "127.0.0.1:14000", certificate: "chain", privateKey: "key", httpPort: 80, tlsPort: 443 };
  const dir = t.testdir({ chain, key, "pebble.json": JSON.stringify({ pebble }), lb: {} });
  Object.assign(process.env, {
    LEGO_CA_CERTIFICATES: `${dir}/chain`,
    PEBBLE_VA_NOSLEEP: "1",
    PEBBLE_AUTHZREUSE: "0",
    PEBBLE_WFE_NONCEREJECT: "0",
  });
  for (const line of ["pebble-challtestsrv -defaultIPv6=", "pebble -config pebble.json -dnsserver 127.0.0.1:8053"]) {
    const child = spawn(line.split(" ")[0]!, line.split(" ").slice(1), { cwd: dir, stdio: "ignore" });
    t.teardown(() => void child.kill("SIGKILL"));
  }
  await waitFor("Pebble", () => handshake(14_000, "localhost").catch(() => undefined), 30_000);
  let nowMs = Date.now();
  const clock = { ...systemClock, wallMs: () => nowMs, after: (_ms: number, then: () => void) => systemClock.after(0, then) };
  const order = (): Promise<void> => reconcileAll(createCertificateController(store, { vault, clock, dir }), store.term);

  await t.test("a load balancer gets a certificate, keeps it if a renewal fails, and serves the renewed one", async (t) => {
    const namespace = { dir: `${dir}/lb`, runWith: createNetworkRunner("configuring an edge", []) } as unknown as EdgeNamespace;
    const service = new LoadBalancerService({ namespace, readEdgeKey: async (view, id) => decryptEdgeKey(vault, view, id) });
    t.teardown(() => service.stop());
    await call("CreateCertificate", { name: "www", domains: ["www.example.org", "example.org"], ...ACME });
    await order();
    t.notOk(findRow("www").lastOrder, "nothing is ordered while nothing could answer");
    const site = { name: "site", port: 80, protocol: "http", vms: ["a"], certificates: ["www"], redirectHttp: true };
    await call("CreateLoadBalancer", { ...site, allowedSources: ["192.0.2.0/24"] });
    const edge = [...state.edges.values()][0]!;
    t.equal(checkEdgeNode(state, edge, { ...state.nodes.get(nodeId)!, role: "non-voter" }), "is not a voter");
    state.write({ table: "edges", key: edge.id, row: { ...edge, nodeId, status: { problem: "", members: {} } } });
    await service.configure(state, edge);
    await order();
    t.equal(findRow("www").lastOrder?.problem, "", "the CA gets past the redirect and the allowed sources");
    await t.rejects(fetch("http://127.0.0.1/", { redirect: "manual" }), "other requests do not");

    await call("SetLoadBalancer", { name: "site", port: 443, updateMask: ["port", "allowedSources", "redirectHttp"] });
    await service.configure(state, edge);
    const first = await handshake(443, "example.org");
    t.match(first.issuer, "Pebble");
    t.match(await catchError(call("DeleteCertificate", { name: "www" })), { code: "in-use" });

    await service.stop();
    nowMs = Date.parse(first.validTo) - DAY_MS;
    await order();
    await order();
    t.equal(findRow("www").lastOrder?.failures, 1, "another leader waits too");
    t.match(listFindings("www", nowMs), [{ severity: "warning", what: /^the CA refused the order: .*example.org/ }]);
    await service.configure(state, edge);
    t.equal((await handshake(443, "example.org")).serialNumber, first.serialNumber);

    nowMs += 120_000;
    await order();
    await service.configure(state, edge);
    await waitFor("the renewed certificate", async () => (await handshake(443, "example.org")).serialNumber !== first.serialNumber, 30_000);
    t.equal(readdirSync(dir, { recursive: true }).filter((file) => /\.(pem|key)$/.test(String(file))).length, 1, "no old key is left");
  });

  await t.test("the web UI presents the certificate for the name that a client asks for", async (t) => {
    await call("CreateCertificate", { name: "ui", domains: ["roost.example.org"], webUi: true, ...ACME });
    const context = {
      config: { webCertificate: "" },
      identity: { nodeId },
      certificate: { served: await cluster.identity({ kind: "node", nodeId }), onChange() {} },
      stopping: { onStop: (end: () => void) => t.teardown(end) },
      controllers: createControllers(t, systemClock, store),
      clock: systemClock,
      log: silentLogger,
      vault,
    };
    const listenAt = openWeb(context as never, store, { calls: {} as never, troubles: new Map() });
    await listenAt(["127.0.0.1:7710"]);
    await waitFor("port 80", () => fetch("http://127.0.0.1/").catch(() => undefined), 30_000);
    await order();
    t.match((await handshake(7_712, "roost.example.org")).issuer, "Pebble");
    t.equal((await handshake(7_712, "ui.example.com")).subject, "CN=*.example.com", "also with another type of key than the node's");
    t.match((await handshake(7_712, "example.org")).subjectAltName, nodeId, "and never a load balancer's");

    state.write({ table: "nodes", key: nodeId, row: { ...state.nodes.get(nodeId)!, role: "non-voter" } });
    await listenAt(["127.0.0.1:7710"]);
    const isClosed = (): Promise<true | undefined> =>
      fetch("http://127.0.0.1/").then(
        () => undefined,
        () => true,
      );
    await t.resolves(waitFor("port 80 to close", isClosed, 30_000), "a non-voter answers no challenge");
  });
});

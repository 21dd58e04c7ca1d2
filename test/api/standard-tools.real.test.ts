/** Standard tools work with the API: buf, grpcurl by reflection, and a TypeScript client generated from the OpenAPI document. */
import { GRPCURL, grpcurlMissing, TOOLS_DIR } from "../support/client-tools.ts";
import "../support/real/private-network.ts";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { run, tryRun } from "../../scripts/lab/run.ts";
import { METHODS } from "../../src/api/methods.ts";
import { testCluster } from "../support/api/cluster.ts";
import { serveWithVdc } from "../support/api/tls-server.ts";
import { listReleases, RELEASE_FILES } from "../support/releases/files.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

// Inside the tools' directory, so that the generated client finds its packages.
const directory = await mkdtemp(join(TOOLS_DIR, "run-"));
t.teardown(() => rm(directory, { recursive: true, force: true }));
const options = { timeoutMs: 120_000, env: { BUF_CACHE_DIR: join(directory, "buf") } };
const tool = (name: string): string => join(TOOLS_DIR, "node_modules", ".bin", name);

async function writeTempFile(name: string, text: string): Promise<string> {
  await writeFile(join(directory, name), text);
  return join(directory, name);
}

t.test("buf lint finds nothing", async (t) => {
  t.match(await tryRun([tool("buf"), "lint", CHECKOUT], options), { code: 0, stdout: /^$/, stderr: /^$/ });
});

for (const { version, directory: release } of listReleases())
  t.test(`buf finds no change that breaks the API of ${version}`, async (t) => {
    const words = ["breaking", CHECKOUT, "--against", join(release, RELEASE_FILES.api)];
    t.match(await tryRun([tool("buf"), ...words], options), { code: 0, stdout: /^$/, stderr: /^$/ });
  });

t.test("grpcurl lists, describes and calls by reflection", { skip: grpcurlMissing }, async (t) => {
  const cluster = await testCluster(1);
  const { port } = await serveWithVdc(t, cluster);
  const { ca, cert, key } = await cluster.identity({ kind: "user", name: "alice" });
  const tls = ["-cacert", await writeTempFile("ca.pem", ca)];
  tls.push("-cert", await writeTempFile("cert.pem", cert), "-key", await writeTempFile("key.pem", key));
  const grpcurl = (words: string[], flags: string[] = []): Promise<string> =>
    run([GRPCURL, ...tls, ...flags, `127.0.0.1:${port}`, ...words], options);

  const services = ["grpc.health.v1.Health", ...Object.keys(METHODS).map((name) => `roost.v1.${name}`)];
  t.same((await grpcurl(["list"])).trim().split("\n"), services.toSorted());
  t.match(await grpcurl(["describe", "roost.v1.VmDefinition"]), /int64 memory_mib = \d+;[^]*map<string, string> labels = \d+;/);
  t.match(await grpcurl(["grpc.health.v1.Health/Check"]), /"status": "SERVING"/);

  const definitions = [{ name: "web", cpus: 1, memory_mib: 128, labels: { tier: "front" } }];
  await grpcurl(["roost.v1.VmService/CreateVm"], ["-d", JSON.stringify({ definitions })]);
  t.match(JSON.parse(await grpcurl(["roost.v1.VmService/ListVms"])), {
    vms: [{ name: "web", definition: { memoryMib: "128", labels: { tier: "front" } } }],
  });
  await t.rejects(grpcurl(["roost.v1.VmService/GetVm"], ["-d", '{"vm": "missing"}']), /Code: NotFound/);

  const reflected = join(directory, "reflected.binpb");
  await grpcurl(["describe"], ["-protoset-out", reflected]);
  const compiled = join(directory, "compiled.binpb");
  await run([tool("buf"), "build", CHECKOUT, "--path", join(CHECKOUT, "proto", "roost"), "-o", compiled], options);
  const config = join(CHECKOUT, "buf.yaml");
  const compared = await tryRun([tool("buf"), "breaking", reflected, "--against", compiled, "--config", config], options);
  t.match(compared, { code: 0, stdout: /^$/, stderr: /^$/ }, "reflection describes the same API as proto/");
});

/** Compiles only if response fields are required, request fields are optional unless marked, and closed sets are enums. */
const CLIENT = `
import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

declare const process: { env: Record<string, string> };
const api = createClient<paths>({ baseUrl: process.env.BASE_URL, headers: JSON.parse(process.env.HEADERS!) });

const created = await api.POST("/vms", { body: { definitions: [{ name: "typed", cpus: 1, memoryMib: 64, labels: { a: "b" } }] } });
const listed = await api.GET("/vms", { params: { query: { labels: ["a=b"] } } });
const names: string[] = listed.data!.vms.map((vm) => vm.name.toUpperCase());
const deleted = await api.DELETE("/vms/{vm}", { params: { path: { vm: "typed" } } });
const missing = await api.GET("/vms/{vm}", { params: { path: { vm: "missing" } } });
// @ts-expect-error: definitions is required
const empty = await api.POST("/vms", { body: {} });
// @ts-expect-error: not a VM state
const state: components["schemas"]["Vm"]["state"] = "sleeping";

const statuses = [created, deleted, empty].map(({ response }) => response.status);
console.log(JSON.stringify({ statuses, names, reason: missing.error?.reason }));
`;

t.test("a client generated from the OpenAPI document compiles and manages a VM", async (t) => {
  const { call, login, port, ca } = await startTestWeb(t, await testCluster(1));
  const cookie = await login();
  const document = await writeTempFile("openapi.json", JSON.stringify((await call("GET", "/v1/openapi.json", { cookie })).body));
  await run([tool("openapi-typescript"), document, "-o", join(directory, "api.d.ts")], options);
  const client = await writeTempFile("client.ts", CLIENT);
  const flags = ["--strict", "--noEmit", "--skipLibCheck", "--module", "nodenext", "--typeRoots", join(directory, "none")];
  t.match(await tryRun([tool("tsc"), ...flags, client], options), { code: 0, stdout: /^$/ });

  const env = {
    BASE_URL: `https://127.0.0.1:${port}/v1`,
    HEADERS: JSON.stringify(withSessionKey({ cookie })),
    NODE_EXTRA_CA_CERTS: await writeTempFile("web-ca.pem", ca),
  };
  const output = await run([process.execPath, client], { ...options, env });
  t.same(JSON.parse(output), { statuses: [200, 200, 400], names: ["TYPED"], reason: "NOT_FOUND" });
});

/** Only admins can list or import the VMs of a vSphere cloud, and only a node that is importing from it gets its password. */
import t from "tap";
import { buildResealCommand } from "../../../src/cluster/secrets/vault.ts";
import { orchestrate, RoundRobin } from "../../../src/controllers/task/orchestrate.ts";
import { nodeInfo } from "../../support/api/cluster.ts";
import { catchError, create, LIMITS, openTestApi } from "../../support/api/users.ts";
import { createInventoryDriver } from "../../support/fakes/inventory.ts";
import { createPool } from "../../support/cluster/commands.ts";

const DENIED = { kind: "denied" };
const { root, cluster, client, withToken } = await openTestApi(t, 3);
const { store, server, nodeIds } = cluster;
const asLeader = { actor: "test", term: store.term };
const keys = new Map([[nodeIds[0]!, server.vault.own.publicKey]]);
await store.propose(
  buildResealCommand(store.view(), (secret) => server.vault.open(store.view(), secret), keys, "test"),
  asLeader,
);
await store.propose(createPool({ name: "p", path: "/srv/p", shared: false }), asLeader);
for (const id of nodeIds) {
  const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 2 ** 34, freeBytes: 2 ** 33 }];
  store.state.write({ table: "nodes", key: id, row: { ...store.view().nodes.get(id)!, info: nodeInfo({ pools }) } });
}
const logins: string[] = [];
server.subsystems.external.openCloud = async ({ endpoint, secret }) => (logins.push(`${secret}@${endpoint}`), createInventoryDriver());
await root.call(
  "ResourceService",
  "CreateCloud",
  { name: "esx", driver: "vsphere", endpoint: "esx", username: "root", secret: "hunter2" },
  LIMITS,
);
const cloudId = [...store.view().clouds.keys()][0]!;
const request = { source: "esx", vms: ["wiki"], pool: "p", node: "n2", vdc: "web", networks: { "*": "none" } };
const asNode = async (i: number) => client(await cluster.identity({ kind: "node", nodeId: nodeIds[i]! }));

await t.test("tenants, operators and non-voters cannot use it", async (t) => {
  await create(root, "admin", "admin");
  await create(root, "tenant", "", { web: "operator" });
  await create(root, "operator", "operator");
  for (const by of [await withToken({ user: "tenant" }), await withToken({ user: "operator" }), await asNode(1)])
    for (const call of [
      () => by.call("ImportService", "ImportVm", request, LIMITS),
      () => by.call("ImportService", "ImportVm", { ...request, validateOnly: true }, LIMITS),
      () => by.call("CloudService", "DiscoverCloud", { name: "esx" }, LIMITS),
      () => by.call("CloudService", "AdoptInstances", { name: "esx", vms: ["wiki"], vdc: "web" }, LIMITS),
      () => by.call("InternalSecretService", "GetCloudSecrets", { cloudId }, LIMITS),
      () => by.call("ResourceService", "SetCloud", { name: "esx", username: "other" }, LIMITS),
    ])
      t.match(await catchError(call()), DENIED, String(call));
  t.same(logins, ["hunter2@esx"]);
});

await t.test("not even an admin can read the password, or send it elsewhere", async (t) => {
  t.notMatch(JSON.stringify([await root.call("ResourceService", "ListClouds", {}, LIMITS), ...store.state.rows()]), "hunter2");
  t.match(await catchError(root.call("InternalSecretService", "GetCloudSecrets", { cloudId }, LIMITS)), DENIED);
  for (const change of [{ endpoint: "evil" }, { fingerprint: "0".repeat(64) }])
    t.match(await catchError(root.call("ResourceService", "SetCloud", { name: "esx", ...change }, LIMITS)), { kind: "invalid" });
  t.same(logins, ["hunter2@esx"]);
});

await t.test("a non-voter gets the password while its import is dispatched", async (t) => {
  const read = async (i: number) => (await asNode(i)).call("InternalSecretService", "GetCloudSecrets", { cloudId }, LIMITS);
  await root.call("ImportService", "ImportVm", request, LIMITS);
  t.match(await catchError(read(1)), DENIED, "not while it is queued");
  const sends = orchestrate(store.view(), { inFlight: [], roundRobin: new RoundRobin(), atMs: store.nowMs, max: 100 });
  await store.propose({ type: "task.dispatch", sends }, asLeader);
  t.same((await read(1)).secrets, { secret: "hunter2" });
  t.match(await catchError(read(2)), DENIED);
});

await t.test("a dry run warns if the disks may not fit in the pool", async (t) => {
  server.subsystems.external.openCloud = async () => createInventoryDriver(2 ** 40);
  const { warnings } = await root.call("ImportService", "ImportVm", { ...request, name: "large", validateOnly: true }, LIMITS);
  t.match(warnings, [/add up to 1 ?TiB, and pool p has only 8 ?GiB free/]);
});

await t.test("a running original is shut down for disks that may not fit only with consent", async (t) => {
  const importVm = (vm: string, name: string, acceptLoss: string[] = [], validateOnly = false) =>
    root.call("ImportService", "ImportVm", { ...request, vms: [vm], name, newIdentity: true, validateOnly }, { ...LIMITS, acceptLoss });
  server.subsystems.external.openCloud = async () => createInventoryDriver(2 ** 40);
  t.same((await importVm("erp", "erp", [], true)).plans[0]?.blockers, [], "a dry run only warns");
  const tasks = store.view().tasks.size;
  const refusal = await catchError(importVm("erp", "erp"));
  t.match(refusal, { code: "data-loss", reason: /shut down erp in vSphere, although the disks may not fit/ });
  t.equal(store.view().tasks.size, tasks);
  t.equal((await importVm("erp", "erp", [(refusal as { acceptLoss: string }).acceptLoss])).taskIds.length, 1);
});

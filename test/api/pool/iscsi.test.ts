/** The rules for iSCSI pools and SAN LUNs in the API. */
import t from "tap";
import { checkPoolsServed } from "../../../src/model/pool/backing.ts";
import type { View } from "../../../src/model/view.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { mentions } from "../../support/messages.ts";
import { diskIn } from "../../state/log.ts";
import { testVm } from "../../support/cluster/builders.ts";
import { catchError, LIMITS, openTestApi } from "../../support/api/users.ts";

await t.test("iSCSI pools", async (t) => {
  const { root, cluster, client, certified } = await openTestApi(t, 2);
  const { store, nodeIds } = cluster;
  const node = store.view().nodes.get(nodeIds[0]!)!.name;
  const create = (name: string, driver: string, settings: Record<string, string>, path = "") =>
    root.call("ResourceService", "CreatePool", { name, driver, settings, path }, LIMITS);
  await create("data", "dir", {}, "/srv/data");

  t.match(await catchError(create("luns", "iscsi", { backing: "none", node })), { violations: [{ field: "backing" }] });
  t.match(await catchError(create("luns", "iscsi", { backing: "data" })), { violations: [{ field: "node", message: /required/ }] });
  t.match(await catchError(create("luns", "iscsi", { backing: "data", node: "none" })), { violations: [{ field: "node" }] });
  const { pool } = await create("luns", "iscsi", { backing: "data", node });
  t.match(pool, { shared: true, findings: [{ nodes: [node], message: /single point of failure/ }] });
  t.match(await catchError(root.call("ResourceService", "DeletePool", { name: "data" }, LIMITS)), { reason: /pool luns/ });
  t.match(await catchError(root.call("NodeService", "DeleteNode", { node }, LIMITS)), { code: "storage-node", reason: mentions("luns") });

  const user = testVm("v1", { name: "web1", disks: [diskIn("luns")] });
  const withUser = (claim: Vm["claim"]): View =>
    Object.create(store.view(), { vms: { value: new Map([["v1", { ...user, claim }]]) } }) as View;
  const running = withUser({ nodeId: nodeIds[1]! } as Vm["claim"]);
  t.match(checkPoolsServed(running, nodeIds[0]!), /serves pool luns to web1/, "a drain waits for the pool's VMs on other nodes");
  t.equal(checkPoolsServed(running, nodeIds[1]!), null);
  t.equal(checkPoolsServed(withUser(null), nodeIds[0]!), null);

  const request = { poolId: pool!.id, operation: "delete", params: JSON.stringify({ name: "x.raw", stamp: null }) };
  const nonVoter = client(await cluster.identity({ kind: "node", nodeId: nodeIds[1]! }));
  for (const caller of [root, nonVoter])
    t.match(await catchError(caller.call("InternalDiskService", "CallStorageNode", request, LIMITS)), { kind: "denied" });

  await create("erp", "iscsi-san", { portal: "10.0.5.10", target: "iqn.2001-05.com.example:erp", lun: "1" });
  for (const [name, role] of Object.entries({ ada: "admin", olga: "operator" }))
    await root.call("UserService", "CreateUser", { name, grants: { role } }, LIMITS);
  const createVm = (by: typeof root, name: string) =>
    by.call(
      "VmService",
      "CreateVm",
      { definitions: [{ name, cpus: 1, memoryMib: 64, disks: [{ source: "erp/lun", clone: false }] }], stopped: true },
      LIMITS,
    );
  const olga = await certified("olga");
  t.match(await catchError(createVm(olga, "db1")), { kind: "denied", reason: /SAN LUN erp\/lun/ });
  await createVm(root, "db1");
  const pools = [...store.view().pools.keys()].map((poolId) => ({ poolId, available: true, problem: "", totalBytes: 0, freeBytes: 0 }));
  const first = store.view().nodes.get(nodeIds[0]!)!;
  store.state.write({ table: "nodes", key: first.id, row: { ...first, info: { ...first.info!, pools } } });
  const capture = olga.call("ImageService", "CaptureImage", { name: "loot", vm: "db1", pool: "data", allVdcs: true }, LIMITS);
  t.match(await catchError(capture), { kind: "denied", reason: /SAN LUN erp\/lun/ }, "nor can an operator copy it into an image");
  t.match(await catchError(createVm(root, "db2")), { code: "device-in-use", reason: mentions("db1") });

  const erp = () => store.view().pools.get(store.view().poolIdByName.get("erp")!)!;
  for (const lunId of ["naa.6001", "naa.6002"]) {
    const info = { ...first.info!, pools: pools.map((status) => ({ ...status, lunId })) };
    await store.propose({ type: "node.info", nodeId: first.id, info }, { actor: `node:${first.id}` });
  }
  await root.call("ResourceService", "SetPool", { name: "erp", updateMask: ["lun_id"] }, LIMITS);
  t.equal(erp().lunId, "naa.6001", "neither a later report nor an empty value replaces the LUN's identifier");
  await root.call("ResourceService", "SetPool", { name: "erp", lunId: "naa.6002" }, LIMITS);
  t.equal(erp().lunId, "naa.6002");
  const [db1] = store.view().vms.values();
  store.state.write({ table: "vms", key: db1!.id, row: { ...db1!, state: "running" } });
  const change = root.call("ResourceService", "SetPool", { name: "erp", lunId: "naa.6003" }, LIMITS);
  t.match(await catchError(change), { code: "vm-not-stopped", reason: /in use by db1/ });

  const twin = { portal: "10.0.5.11", target: "iqn.2001-05.com.example:erp", lun: "1" };
  await create("crm", "iscsi-san", twin);
  const sameLun = root.call("ResourceService", "SetPool", { name: "crm", lunId: "naa.6002" }, LIMITS);
  t.match(await catchError(sameLun), { code: "pool-location-taken" }, "another portal leads to the same LUN");

  const consent = (name: string) => root.call("ResourceService", "SetPool", { name, allowVolatileReservations: true }, LIMITS);
  t.match(await catchError(consent("data")), { violations: [{ message: /only to the driver lvm/ }] });
  t.match(await create("san", "lvm", { device: "3600a098038303053" }), { pool: { allowVolatileReservations: false } });
  t.match(await consent("san"), { pool: { allowVolatileReservations: true } });
});

await t.test("a new CHAP password needs consent while guests are logged in with the old one", async (t) => {
  const { root, cluster } = await openTestApi(t, 1);
  const { store, nodeIds } = cluster;
  const settings = { portal: "10.0.5.10", target: "iqn.2001-05.com.example:erp", lun: "1", user: "roost" };
  await root.call("ResourceService", "CreatePool", { name: "erp", driver: "iscsi-san", settings, secrets: { password: "first" } }, LIMITS);
  const definitions = [{ name: "db1", cpus: 1, memoryMib: 64, disks: [{ source: "erp/lun", clone: false }] }];
  await root.call("VmService", "CreateVm", { definitions, stopped: true }, LIMITS);
  const setPassword = (password: string, acceptLoss: string[] = []) =>
    root.call("ResourceService", "SetPool", { name: "erp", secrets: { password } }, { ...LIMITS, acceptLoss });
  await t.resolves(setPassword("second"), "not while the VM is stopped");

  const [db1] = store.view().vms.values();
  const claim = { nodeId: nodeIds[0]!, generation: 1 } as Vm["claim"];
  store.state.write({ table: "vms", key: db1!.id, row: { ...db1!, state: "running", claim } });
  await t.resolves(setPassword("second"), "nor if a manifest repeats it");
  const refusal = await catchError(setPassword("third"));
  t.match(refusal, { code: "data-loss", reason: /leave db1 with the old CHAP password of pool erp/ });
  await setPassword("third", [(refusal as { acceptLoss: string }).acceptLoss]);
  await t.resolves(setPassword("third"), "it has been stored");
});

await t.test("an rbd pool's monitors can be changed", async (t) => {
  const { root } = await openTestApi(t, 1);
  const settings = { monitors: "10.0.0.1", pool: "roost", user: "roost" };
  await root.call(
    "ResourceService",
    "CreatePool",
    { name: "ceph", driver: "rbd", settings, secrets: { key: `AQ${"A".repeat(36)}==` } },
    LIMITS,
  );
  const set = (change: Record<string, string>) => root.call("ResourceService", "SetPool", { name: "ceph", settings: change }, LIMITS);
  t.same((await set({ monitors: "10.0.1.1" })).pool?.settings, { ...settings, monitors: "10.0.1.1" });
  await t.rejects(set({ pool: "other" }), /cannot be changed/);
});

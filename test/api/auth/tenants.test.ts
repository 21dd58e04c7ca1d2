/** An operator of one vdc tries to reach beyond it. users.test.ts has what he may see and do. */
import tap from "tap";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { listVmFirewalls } from "../../../src/model/network/firewall.ts";
import { nodeInfo, type TestCluster } from "../../support/api/cluster.ts";
import { create, catchError, LIMITS, openTestApi, vm } from "../../support/api/users.ts";
import { createNetwork, createPool } from "../../support/cluster/commands.ts";

/** Olga works in vdc web. The VM hidden1 of vdc hidden has the address 10.20.0.1. */
async function withTenant(t: Pick<typeof tap, "teardown">): Promise<{ root: RpcClient; olga: RpcClient; cluster: TestCluster }> {
  const { root, certified, cluster } = await openTestApi(t);
  const by = { actor: "test" };
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  await cluster.store.propose(createPool({ name: "p", shared: true }), by);
  const network = { id: "n", name: "default", base: "10.20.0.0", size: 250, prefix: 23, mtu: 1_450 };
  await cluster.store.propose(createNetwork(network), by);
  const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 1, freeBytes: 1 }];
  const info = nodeInfo({ pools, bridges: ["roost1"] });
  await cluster.store.propose({ type: "node.info", nodeId: cluster.nodeIds[0]!, info }, by);
  await stopped(root, vm("hidden1", "hidden"));
  return { root, olga: await certified("olga"), cluster };
}

const stopped = (by: RpcClient, definition: object): Promise<unknown> =>
  by.call("VmService", "CreateVm", { definitions: [definition], stopped: true }, LIMITS);

tap.test("a VM cannot be undeleted under an invalid name, or out of its firewall", async (t) => {
  const { root, olga, cluster } = await withTenant(t);
  const { state } = cluster.store;
  await stopped(olga, { ...vm("web1", "web"), disks: [{ pool: "p", sizeBytes: 512 }] });
  const row = state.vms.get(state.vmIdByName.get("web1") ?? "")!;
  state.write({ table: "vms", key: row.id, row: null });
  state.write({ table: "trash", key: row.id, row: { vm: row, policyIds: [], atMs: 0, by: "test" } });
  // The first would be a line of its own in the files of DHCP and DNS. The second would get the calls for that VM.
  for (const name of ["x\n10.20.0.2 hidden1", state.vmIdByName.get("hidden1") ?? ""])
    t.match(await catchError(olga.call("VmService", "UndeleteVm", { vm: "web1", name }, LIMITS)), { violations: [{ field: "name" }] });
  await root.call("ResourceService", "CreateFirewall", { name: "f", vms: ["web1"] }, LIMITS);
  t.match(await catchError(olga.call("VmService", "UndeleteVm", { vm: "web1", name: "web2" }, LIMITS)), { kind: "denied" });
  await root.call("VmService", "UndeleteVm", { vm: "web1", name: "web2" }, LIMITS);
  t.same(state.firewalls.get("f")?.vms, ["web1", "web2"]);
});

tap.test("a tenant cannot remove a name from a firewall by briefly giving it to their own VM", async (t) => {
  const { root, olga, cluster } = await withTenant(t);
  await root.call("ResourceService", "CreateFirewall", { name: "db", vms: ["db1"], allow: ["tcp/22"] }, LIMITS);
  await stopped(olga, vm("db1", "web"));
  const rename = (by: RpcClient, from: string, to: string): Promise<unknown> =>
    catchError(by.call("VmService", "SetVm", { vm: from, definition: vm(to, "web") }, LIMITS));
  t.match(await rename(olga, "db1", "web1"), { kind: "denied", reason: /a name that a firewall refers to/ });
  t.ok(listVmFirewalls(cluster.store.view(), { name: "db1", labels: {} })[0], "db1 is made later, or comes back from the trash");
  t.equal(await rename(root, "db1", "web1"), null);
  await stopped(olga, vm("web2", "web"));
  t.equal(await rename(olga, "web2", "web3"), null);
});

tap.test("no error reveals the name of another vdc's VM to a tenant", async (t) => {
  const { root, olga, cluster } = await withTenant(t);
  const { mac } = cluster.store.state.leases.get("10.20.0.1")!;
  await stopped(olga, vm("web1", "web"));
  for (const nic of [{ ip: "10.20.0.1" }, { mac }])
    for (const dryRun of [true, false]) {
      const faults = [
        await catchError(olga.call("VmService", "CreateVm", { definitions: [{ ...vm("web2", "web"), nics: [nic] }], dryRun }, LIMITS)),
        await catchError(
          olga.call("VmService", "SetVm", { vm: "web1", definition: { ...vm("web1", "web"), nics: [nic] }, dryRun }, LIMITS),
        ),
      ];
      for (const fault of faults) t.match(fault, { violations: [{ message: /is already used by a VM in another vdc/ }] });
    }
  t.match(await catchError(stopped(root, { ...vm("hidden2", "hidden"), nics: [{ mac }] })), { violations: [{ message: /VM hidden1/ }] });
});

tap.test("a tenant cannot refer to an image before another tenant creates it, or write to an image", async (t) => {
  const { olga, cluster } = await withTenant(t);
  const use = (disk: object): Promise<unknown> => catchError(stopped(olga, { ...vm("web1", "web"), disks: [disk] }));
  t.match(await use({ source: "p/image-shop-1.2" }), { kind: "denied" });
  const own = {
    id: "i",
    pool: "p",
    file: "image-own",
    image: "own",
    vdc: "web",
    nodeId: null,
    vmId: null,
    role: { kind: "imported" },
    format: "raw",
  } as const;
  cluster.store.state.volumes.write("i", { ...own, sizeBytes: 512, state: "ready", source: "", createdAtMs: 0, revision: 1 });
  // The first bytes of an image say its format. A guest could make them the header of a qcow2 file that names a file of the host.
  t.match(await use({ image: "own", clone: false, format: "raw" }), { kind: "denied", reason: /^writing directly to p\/image-own/ });
  t.equal(await use({ image: "own", clone: false, format: "raw", readonly: true }), null);
});

tap.test("an operator of the default vdc cannot delete a shared image by addressing it as a volume", async (t) => {
  const { root, certified, cluster } = await openTestApi(t);
  await create(root, "alice", "admin");
  await create(root, "dora", "", { default: "operator" });
  await cluster.store.propose(createPool({ name: "p", shared: false }), { actor: "test" });
  const gold = { id: "i", pool: "p", file: "image-gold", image: "gold", vdc: "default", nodeId: cluster.nodeIds[0]!, vmId: null };
  cluster.store.state.volumes.write("i", {
    ...gold,
    isPublic: true,
    role: { kind: "imported" },
    format: "raw",
    sizeBytes: 512,
    state: "ready",
    source: "",
    createdAtMs: 0,
    revision: 1,
  });
  const dora = await certified("dora");
  t.match(await catchError(dora.call("VolumeService", "DeleteVolume", { volume: "p/image-gold" }, LIMITS)), { kind: "denied" });
});

tap.test("a tenant can move only the disks of their own VMs", async (t) => {
  const { olga, cluster } = await withTenant(t);
  await cluster.store.propose(createPool({ name: "q", shared: true }), { actor: "test" });
  await stopped(olga, { ...vm("web1", "web"), disks: [{ pool: "p", sizeBytes: 512 }] });
  const move = (name: string): Promise<unknown> => catchError(olga.call("VmService", "MoveDisks", { vm: name, pool: "q" }, LIMITS));
  t.match(await move("hidden1"), { kind: "not-found", what: "vm" });
  t.equal(await move("web1"), null);
  t.match([...cluster.store.state.volumes.values()], [{ pool: "q", vdc: "web" }]);
});

tap.test("a tenant attaches only volumes of their own vdc, and a detached volume does not become a shared image", async (t) => {
  const { olga, cluster } = await withTenant(t);
  const { state } = cluster.store;
  const row = {
    pool: "p",
    nodeId: null,
    vmId: null,
    role: { kind: "imported" },
    format: "raw",
    sizeBytes: 512,
    state: "ready",
    source: "",
    createdAtMs: 0,
    revision: 0,
  } as const;
  const add = (id: string, more: { vdc: string; lastVmId?: string; isPublic?: true }): void =>
    state.write({ table: "volumes", key: id, row: { ...row, id, file: `${id}.raw`, ...more } });
  add("own", { vdc: "web" });
  add("other", { vdc: "hidden" });
  add("shared", { vdc: "default", isPublic: true });
  add("used", { vdc: "default", lastVmId: "gone" });
  const use = (disk: object): Promise<unknown> => catchError(stopped(olga, { ...vm("web1", "web"), disks: [disk] }));
  t.match(await use({ volumeId: "other" }), { violations: [{ message: /not found/ }] });
  t.match(await use({ volumeId: "shared" }), { kind: "denied" });
  t.match(await use({ source: "p/used.raw" }), { kind: "denied" });
  t.equal(await use({ volumeId: "p/own.raw" }), null);
});

tap.test("a tenant learns nothing about another vdc's volume by naming it as a source", async (t) => {
  const { olga, cluster } = await withTenant(t);
  const other = {
    id: "v",
    pool: "p",
    file: "victim.qcow2",
    vdc: "hidden",
    nodeId: null,
    vmId: null,
    role: { kind: "imported" },
    format: "qcow2",
  } as const;
  cluster.store.state.volumes.write("v", { ...other, sizeBytes: 4_096, state: "ready", source: "", createdAtMs: 0, revision: 1 });
  cluster.server.subsystems.vms.checkDisks = async () => [[{ field: "disks[0].size", message: "expected at least 4096 bytes" }]];
  const definitions = [{ ...vm("web1", "web"), disks: [{ source: "p/victim.qcow2", sizeBytes: 512 }] }];
  t.match(await catchError(olga.call("VmService", "CreateVm", { definitions }, LIMITS)), { kind: "denied" });
});

tap.test("a tenant manages the volumes of their own vdc, and no others", async (t) => {
  const { root, olga, cluster } = await withTenant(t);
  const { store } = cluster;
  const createIn = (by: RpcClient, vdc: string) => by.call("VolumeService", "CreateVolume", { name: "data", sizeBytes: 512, vdc }, LIMITS);
  t.match(await catchError(createIn(olga, "hidden")), { kind: "denied" });
  const [own = "", other = ""] = [await createIn(olga, "web"), await createIn(root, "hidden")].map(({ volume }) => volume?.id);
  t.match(await catchError(root.call("VolumeService", "GetVolume", { volume: "data" }, LIMITS)), {
    violations: [{ message: /2 volumes/ }],
  });
  const row = { ...store.state.volumes.get(other)!, id: "public", name: "base", file: "base.raw", vdc: "default", isPublic: true as const };
  store.state.volumes.write(row.id, row);
  for (const [id, volume] of store.state.volumes) store.state.volumes.write(id, { ...volume, state: "ready" });
  await stopped(olga, vm("web1", "web"));
  const methods = [
    "AttachVolume",
    "ResizeVolume",
    "SetVolume",
    "DetachVolume",
    "AcceptVolumeFile",
    "CloneVolume",
    "DeleteVolume",
    "UndeleteVolume",
  ] as const;
  for (const method of methods) {
    const name = method.toLowerCase();
    const fields = { vm: "web1", name, sizeBytes: 1_024 };
    const call = (volume: string) => catchError(olga.call("VolumeService", method, { volume, ...fields }, LIMITS));
    t.match(await call(other), { kind: "not-found" }, method);
    t.match(await call("base"), { kind: "denied" }, method);
    t.equal(await call(method === "AttachVolume" ? "data" : own), null, method);
  }
  t.match(await catchError(olga.call("VmService", "SuspendVm", { vm: "hidden1" }, LIMITS)), { kind: "not-found" });
});

/** The `roost` cloud driver, against the real API of a cluster in memory. */
// @slow
import t, { type Test } from "tap";
import { unavailable } from "../../src/base/errors.ts";
import { IDLE_CONTEXT } from "../support/fakes/cloud-context.ts";
import type { CloudDriver, InstanceSpec } from "../../src/cloud/driver.ts";
import { openCloudDriver } from "../../src/cloud/drivers.ts";
import { RemoteCluster } from "../../src/cloud/roost/client.ts";
import { getRemoteName, RoostDriver } from "../../src/cloud/roost/driver.ts";
import { LABELS } from "../../src/cloud/roost/labels.ts";
import type { CloudSpec, CloudVm } from "../../src/model/cloud/cloud.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { cloudContract } from "../contract/cloud.ts";
import { catchError, LIMITS } from "../support/api/users.ts";
import { startOtherCluster } from "./other-cluster.ts";
import { ConnectionExplainer, resolveConnection } from "../../src/model/network/explain-connection.ts";

const SPEC: InstanceSpec = {
  vmId: "vm-1",
  generation: 1,
  name: "web1",
  vdc: "default",
  type: "",
  cpus: 2,
  memoryMib: 512,
  image: "debian-13",
  diskBytes: null,
  context: { userData: "#!/bin/sh\n" },
  tunnelPort: 51_820,
};

function open(t: Test, cloud: CloudSpec, clusterId = "home"): CloudDriver {
  const driver = new RoostDriver({ cloud, clusterId, ...IDLE_CONTEXT });
  t.teardown(() => driver.close());
  return driver;
}

t.test("the contract", async (t) => {
  const { cloud, cluster } = await startOtherCluster(t);
  const { store } = cluster;
  let settling: Promise<void> | null = null;
  const timer = setInterval(() => void (settling ??= cluster.settle().finally(() => (settling = null))), 10);
  t.teardown(() => clearInterval(timer));
  let losesResponse = false;
  const propose = store.propose.bind(store);
  store.propose = async (command, options) => {
    const result = await propose(command, options);
    if (command.type !== "vm.create" || !losesResponse) return result;
    losesResponse = false;
    throw unavailable("injected", "the leader has changed");
  };
  cloudContract(t, {
    open: ({ clusterId, secret = cloud.secret }) => openCloudDriver({ cloud: { ...cloud, secret }, clusterId, ...IDLE_CONTEXT }),
    spec: { image: "debian-13" },
    loseNextLaunchResponse: () => (losesResponse = true),
  });
});

t.test("it trusts only the pinned CA, and skips an endpoint that is down", async (t) => {
  const { cloud, cluster } = await startOtherCluster(t);
  t.equal(await catchError(open(t, { ...cloud, endpoint: `127.0.0.1:1,${cloud.endpoint}` }).check()), null);
  t.match(await catchError(open(t, { ...cloud, caFingerprint: "ab".repeat(32) }).check()), { kind: "denied", code: "ca-mismatch" });
  t.match(await catchError(open(t, { ...cloud, secret: "wrong" }).check()), { kind: "denied" });
  t.match(await catchError(open(t, { ...cloud, endpoint: "127.0.0.1:1" }).check()), { kind: "unavailable" });
  t.match(await catchError(open(t, cloud, cluster.clusterId).check()), { kind: "invalid" }, "a cluster is not its own cloud");
});

t.test("with an admin's token, the tunnel goes through a port forward that is deleted with the VM", async (t) => {
  const { cloud, cluster } = await startOtherCluster(t);
  const { state } = cluster.store;
  const driver = open(t, cloud);
  const [first, second] = await Promise.all([driver.launch(SPEC), open(t, cloud).launch(SPEC)]);
  t.same(second, first, "two leaders get the same instance");
  t.match(first.tunnelEndpoint, /^127\.0\.0\.1:29\d{3}$/);
  t.match([...state.portForwards.values()], [{ protocol: "udp", vmPort: 51_820 }]);
  const [vm, ...others] = state.vms.values();
  t.same(others, []);
  t.match(vm?.definition.context, { hostname: "web1", userData: "#!/bin/sh\n" });
  t.equal(vm?.definition.clouds, undefined, "it cannot burst onwards");
  await cluster.settle();

  t.match(await catchError(open(t, cloud, "another").terminate(first.id)), { kind: "invalid" }, "only its own cluster may delete it");
  t.equal(await driver.terminate(first.id), "terminating");
  await cluster.settle();
  t.match(await driver.list(), [{ id: first.id, state: "terminated" }]);
  t.match(await open(t, cloud).launch(SPEC), { id: first.id, state: "terminated" }, "a late launch creates nothing");
  t.same([state.vms.size, state.portForwards.size], [0, 0]);
});

t.test("a clone inherits the labels of an instance, but is not one", async (t) => {
  const { cloud, cluster, root } = await startOtherCluster(t);
  const { state } = cluster.store;
  const { id } = await open(t, cloud).launch({ ...SPEC, tunnelPort: null });
  const [original] = [...state.vms.values()] as [Vm];
  const { labels } = original.definition;
  const clone = { name: "kept", cpus: 1, memoryMib: 512, disks: [{ image: "debian-13" }], labels };
  await root.call("VmService", "CreateVm", { definitions: [clone] }, LIMITS);
  const listIds = async (driver: CloudDriver): Promise<string[]> => (await driver.list()).map((instance) => instance.id);
  t.same(await listIds(open(t, cloud)), [id]);

  state.write({ table: "vms", key: original.id, row: { ...original, definition: { ...original.definition, name: "renamed" } } });
  const listVms = (): CloudVm[] => [{ id: SPEC.vmId, instance: { id, generation: SPEC.generation } } as CloudVm];
  const driver = new RoostDriver({ cloud, clusterId: "home", ...IDLE_CONTEXT, listVms });
  t.teardown(() => driver.close());
  t.same(await listIds(driver), [id], "an instance that is in use may be renamed");
});

t.test("with a tenant's token, the tunnel goes to a routed network that is shared with the vdc", async (t) => {
  const { cloud, cluster, root, tenantToken } = await startOtherCluster(t);
  const driver = open(t, { ...cloud, secret: tenantToken });
  t.match(await catchError(driver.launch(SPEC)), { kind: "invalid", hint: /share one/ });
  t.equal(cluster.store.state.vms.size, 0);

  const wanted = { name: "outer", subnet: "192.0.2.0/24", routed: true, sharedWith: ["east"] };
  const { network } = await root.call("ResourceService", "CreateNetwork", wanted, LIMITS);
  const node = cluster.store.state.nodes.get(cluster.nodeIds[0]!)!;
  cluster.store.state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, bridges: [network!.bridge] } } });
  const { id, tunnelEndpoint } = await driver.launch(SPEC);
  t.match(id, /^east\//);
  t.match(tunnelEndpoint, /^192\.0\.2\.\d+:51820$/);
});

t.test("an image must be public there, or mapped by an admin", async (t) => {
  const { cloud, cluster, tenantToken } = await startOtherCluster(t);
  const { state } = cluster.store;
  const debian = state.volumes.get("debian-13")!;
  state.write({ table: "volumes", key: debian.id, row: { ...debian, vdc: "east" } });
  const spec = { ...SPEC, tunnelPort: null };
  for (const secret of [cloud.secret, tenantToken])
    for (const image of ["debian-13", "missing"])
      await t.rejects(open(t, { ...cloud, secret }).launch({ ...spec, image }), { message: /has no public image named/ });
  const mapped = open(t, { ...cloud, images: { base: "debian-13" } });
  await t.rejects(mapped.launch(spec), { message: /that is public or in its vdc default/ }, "another tenant may have taken the name");
  t.equal(state.vms.size, 0);
  t.match(await open(t, { ...cloud, secret: tenantToken, images: { base: "debian-13" } }).launch(spec), { id: /^east\// });
});

t.test("a VM that the token cannot see anymore is not terminated", async (t) => {
  const { cloud, cluster, tenantToken } = await startOtherCluster(t);
  const { id } = await open(t, cloud).launch(SPEC);
  await cluster.settle();
  t.match(await catchError(open(t, { ...cloud, secret: tenantToken }).terminate(id)), { kind: "denied" });
});

t.test("a full cluster and a used-up quota are `exhausted`, and nothing is created", async (t) => {
  const { cloud, cluster, root } = await startOtherCluster(t);
  const driver = open(t, cloud);
  await driver.launch({ ...SPEC, memoryMib: 1_500 });
  await cluster.settle();
  t.match(await catchError(driver.launch({ ...SPEC, vmId: "vm-2" })), { kind: "exhausted", reason: /memory|MiB/ });
  await root.call("ResourceService", "SetVdc", { name: "default", maxVms: 1 }, LIMITS);
  t.match(await catchError(driver.launch({ ...SPEC, vmId: "vm-2", memoryMib: 64 })), { kind: "exhausted", reason: /quota/ });
  t.equal(cluster.store.state.vms.size, 1);
});

t.test("CPU load is in busy vCPUs", async (t) => {
  const { cloud, cluster } = await startOtherCluster(t);
  const driver = open(t, cloud);
  const { id } = await driver.launch(SPEC);
  await cluster.settle();
  const { subsystems } = cluster.server;
  const [vmId] = cluster.store.state.vms.keys();
  const measured = [{ total: { vmId, cpus: 2 }, rates: { cpuPercent: 75 } }] as unknown as ReturnType<typeof subsystems.usage.vms>;
  subsystems.usage = { ...subsystems.usage, vms: () => measured };
  t.same(await driver.readCpuLoad!([id]), new Map([[id, 1.5]]));
});

t.test("a cluster that keeps inventing instances does not fill the leader's memory", async (t) => {
  let invented = 0;
  let asked = 0;
  const labels = { [LABELS.cluster]: "home", [LABELS.generation]: "1" };
  const name = getRemoteName("home", { vmId: "", generation: 1 });
  const invent = () => ({ id: String(++invented).padStart(36, "0"), state: "running", definition: { name, labels } });
  const call = async (_service: string, method: string): Promise<object> => {
    if (method === "ListVms") return { vms: Array.from({ length: 3_000 }, invent), nextPageToken: "" };
    asked++;
    return { vm: { definition: { labels } } };
  };
  t.capture(RemoteCluster.prototype, "call", call);
  const driver = open(t, { endpoint: "" } as CloudSpec);
  for (let n = 0; n < 4; n++) {
    asked = 0;
    await driver.list();
  }
  t.ok(asked > 0 && asked <= 2_000, `it still asks about ${asked} earlier ones`);
});

t.test("an instance that is in the other cluster's trash, or that its state has lost, is not terminated", async (t) => {
  const { cloud, cluster, root, tenantToken } = await startOtherCluster(t);
  const vms: CloudVm[] = [];
  const driver = new RoostDriver({ ...IDLE_CONTEXT, cloud: { ...cloud, secret: tenantToken }, clusterId: "home", listVms: () => vms });
  t.teardown(() => driver.close());
  const listStates = async (): Promise<string[]> => (await driver.list()).map(({ state }) => state);
  const { id } = await driver.launch({ ...SPEC, tunnelPort: null });
  vms.push({ id: SPEC.vmId, instance: { id, generation: 1 } } as CloudVm);
  await cluster.settle();
  const { state } = cluster.store;
  const row = [...state.vms.values()][0]!;
  state.write({ table: "vms", key: row.id, row: null });
  t.same(await listStates(), []);
  state.write({ table: "vms", key: row.id, row });
  await root.call("VmService", "DeleteVm", { vm: row.id }, LIMITS);
  await cluster.settle();
  t.same(await listStates(), ["stopped"]);
  await root.call("VmService", "EmptyTrash", { vms: [row.id] }, LIMITS);
  await cluster.settle();
  t.same(await listStates(), ["terminated"]);
});

t.test("the instances of different vdcs cannot reach each other", async (t) => {
  const { cloud, cluster, root } = await startOtherCluster(t);
  const driver = open(t, cloud);
  const specs = ["red", "red", "blue"].map((vdc, i) => ({ ...SPEC, vmId: `vm-${i}`, name: `web${i}`, vdc, memoryMib: 128 }));
  const instances = await Promise.all(specs.map((spec) => driver.launch(spec)));
  const { state } = cluster.store;
  const isAllowed = (...ends: [number, number]): boolean => {
    const [from, to] = ends.map((i) => state.vms.get(state.vmIdByName.get(getRemoteName("home", specs[i]!))!)!);
    return new ConnectionExplainer(state).explain(resolveConnection(state, [from!, to!], "tcp/22", false)).every(({ allowed }) => allowed);
  };
  t.same([isAllowed(0, 1), isAllowed(0, 2), isAllowed(2, 0)], [true, false, false]);
  for (const { id } of instances) await driver.terminate(id);
  t.same((await root.call("ResourceService", "ListFirewalls", {}, LIMITS)).firewalls, []);
});

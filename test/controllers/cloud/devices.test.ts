/** A cloud's own devices, its image exports, and its cleanup. */
import t, { type Test } from "tap";
import { denied, exhausted } from "../../../src/base/errors.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";

const TYPE = "--instance-type small:2:2GiB:0.1";
const ALL_DEVICES = "--device security-group --device elastic-ip --device load-balancer";

async function setUp(t: Test, flags = ALL_DEVICES) {
  const cluster = await cloudCluster(t);
  const cloud = await cluster.addCloud("aws", `${TYPE} ${flags}`.trim());
  await cluster.roost("firewall create web --vms web1 --allow tcp/22 --allow tcp/443@0.0.0.0/0");
  const findTask = (action: string) => [...cluster.store.state.tasks.values()].find((task) => task.action === action)!;
  return { ...cluster, cloud, findTask };
}

t.test("device jobs follow the launch and use the cloud's own slots, and later changes need no job", async (t) => {
  const { roost, createVm, pass, cloud, store, findTask, vm } = await setUp(t);
  await roost("lb create shop --port 80 --vms web1");
  const slots = new Set<string | null>();
  store.subscribe(() => findTask("deploy")?.jobs.forEach(({ state, slot }) => state === "sent" && slots.add(slot)));
  await createVm("web1");
  await pass(10);
  t.same(
    findTask("deploy").jobs.map(({ name, state }) => `${name} ${state}`),
    ["place done", "configure done", "register-firewall done", "register-load-balancer done", "power-on done"],
  );
  t.equal(slots.size, 1);
  t.match([...slots][0], vm("web1").instance?.cloudId);
  t.hasStrict(cloud.devices, [{ instanceId: "i-1", hasAddress: false, balancers: [{ name: "shop", isActive: true }] }]);
  t.same(cloud.devices[0]?.ingress, [{ protocol: "6", ports: [443, 443], source: "0.0.0.0/0" }]);

  await roost("firewall delete web --yes");
  await pass(2);
  t.same(cloud.devices[0]?.ingress, []);
  await roost("vm stop web1");
  await pass(10);
  t.equal(cloud.devices[0]?.balancers[0]?.isActive, false);
  await roost("vm start web1");
  await pass(10);
  t.equal(vm("web1").state, "running");
  t.equal(cloud.devices[0]?.balancers[0]?.isActive, true);
  await roost("vm set web1 --label load-balancer=none");
  await pass(2);
  t.equal(cloud.devices[0]?.balancers[0]?.isActive, false);
  await roost("vm delete web1 --yes");
  await pass(15);
  t.same(cloud.devices, []);
});

t.test("without `--device`, nothing is opened", async (t) => {
  const { roost, createVm, pass, cloud, findTask } = await setUp(t, "");
  await createVm("web1");
  await pass(10);
  t.equal(findTask("deploy").jobs.length, 3);
  t.same(cloud.devices, []);
  await roost("cloud set aws --device security-group");
  await pass(2);
  t.equal(cloud.devices[0]?.ingress.length, 1);
});

for (const toError of [exhausted, denied])
  t.test(`rules that the cloud refuses (${toError.name}) roll the launch back, and lasting failures and resources are shown`, async (t) => {
    const { roost, run, createVm, pass, cloud, findTask, vm } = await setUp(t);
    await createVm("web1");
    const error = toError("injected", "too many rules");
    const failures = [{ device: "firewall" as const, vmIds: [vm("web1").id], error }];
    cloud.deviceReport = { resources: ["elastic IP 192.0.2.9 (unused)"], failures, isSettled: true };
    await pass(13);
    t.has(findTask("deploy"), { state: "failed", error: { message: "too many rules" } });
    t.match(cloud.instances[0]?.state, /^stop/);
    t.match(await roost("cloud show aws"), /Resources:? +elastic IP 192\.0\.2\.9 \(unused\)/);
    t.match((await run("doctor")).out, /too many rules; its security groups/);
  });

t.test("a cloud is cleaned up only when it is really deleted", async (t) => {
  const { roost, run, createVm, pass, cloud } = await setUp(t);
  await roost("cloud delete aws --dry-run");
  await createVm("web1");
  await pass(10);
  t.match((await run("cloud delete aws --yes")).err, /is used by VM web1/);
  t.notOk(cloud.isReleased);
  await roost("vm delete web1 --yes");
  await pass(15);
  await roost("cloud delete aws --yes");
  t.ok(cloud.isReleased);
});

t.test("an export goes to a voter, keeps its cloud, and leaves the image alone when it is cancelled", async (t) => {
  const { roost, run, store, findTask } = await setUp(t);
  await roost("image export debian --cloud aws");
  const { id, targetNodeId } = findTask("export-image");
  t.equal(store.state.nodes.get(targetNodeId!)?.role, "voter");
  t.match(await roost("image export debian --cloud aws"), `roost task watch ${id}`);
  t.match((await run("cloud delete aws --yes")).err, `is used by task ${id}`);
  await roost(`task cancel ${id}`);
  t.equal(store.state.volumes.get("debian")?.state, "ready");
  const { isPublic: _, ...image } = store.state.volumes.get("debian")!;
  store.state.write({ table: "volumes", key: "debian", row: { ...image, vdc: "acme" } });
  t.match((await run("image export debian --cloud aws")).err, /image debian is private/);
});

t.test("a restored state neither stops an instance that was started since, nor releases addresses", async (t) => {
  const { roost, createVm, pass, cloud, recover, changeLeader, vm } = await setUp(t);
  await createVm("web1");
  await pass(10);
  await roost("vm stop web1");
  await pass(10);
  cloud.setState(cloud.instances[0]!, "running");
  await recover();
  changeLeader();
  await pass(20);
  t.same([vm("web1").state, cloud.instances[0]?.state, cloud.mayRelease], ["running", "running", false]);
});

import t from "tap";
import { type CloudCluster, cloudCluster } from "../../support/cluster/clouds.ts";
import { formatText } from "../../../src/model/messages/format.ts";

const listReasons = (cluster: CloudCluster, name: string): string =>
  cluster
    .vm(name)
    .pendingReasons.map(({ detail }) => formatText(detail))
    .join("; ");

await t.test("a VM goes to a cloud only if it allows that and no host fits", async (t) => {
  const cluster = await cloudCluster(t);
  const aws = await cluster.addCloud("aws");
  const dear = await cluster.addCloud("dear", "--instance-type one:2:2GiB:0.2");
  await cluster.createVm("first", "--memory 1GiB --cloud any");
  await cluster.pass(2);
  await cluster.createVm("local", "--memory 1GiB");
  await cluster.createVm("second", "--memory 1GiB --cloud any");
  await cluster.createVm("big", "--memory 4GiB --cloud aws");
  await cluster.pass(10);
  t.match(cluster.vm("first"), { state: "running", instance: undefined });
  t.match(cluster.vm("local"), { state: "pending" });
  t.match(cluster.vm("second"), { state: "running", underHa: false, homeNodeId: null, instance: { tunnelEndpoint: /^192/ } });
  t.same(
    aws.alive
      .map(({ spec }) => [spec.name, spec.type, spec.image, spec.tunnelPort])
      .toSorted(([a], [b]) => String(b).localeCompare(String(a))),
    [
      ["second", "small", "ami-1", 51_871],
      ["big", "large", "ami-1", 51_871],
    ],
  );
  t.same(dear.instances, []);
  t.equal(cluster.store.state.usage.totalCpus, 4, "cloud VMs do not count in the hosts' usage");

  await cluster.roost("vm delete local --yes");
  await cluster.roost("vm stop first");
  await cluster.pass(2);
  await cluster.createVm("filler", "--memory 1GiB");
  await cluster.pass(2);
  await cluster.roost("vm start first");
  await cluster.pass(2);
  t.match(listReasons(cluster, "first"), "no cloud is used, because the VM has data on the hosts");
});

await t.test("the caps hold within one plan, and free capacity is used again", async (t) => {
  const cluster = await cloudCluster(t);
  const aws = await cluster.addCloud("aws", "--instance-type small:2:2GiB:0.1 --max-vms 3 --max-cost-per-hour 0.25");
  for (const name of ["a", "b", "c", "d"]) await cluster.createVm(name);
  await cluster.pass(10);
  t.equal(aws.alive.length, 2);
  t.match(listReasons(cluster, "c"), "cloud aws would exceed its cost limit (0.25 per hour)");
  const { index } = cluster.store.state;
  await cluster.pass(40);
  t.equal(cluster.store.state.index, index, "waiting writes nothing to the log");

  await cluster.roost("vm stop a");
  await cluster.pass(45);
  t.same(aws.alive.map(({ state }) => state).toSorted(), ["running", "running", "stopped"]);
  t.match(listReasons(cluster, "d"), "cloud aws has reached its limit of VMs (3)");
  await cluster.roost("vm start a");
  await cluster.pass(5);
  t.equal(listReasons(cluster, "a"), "cloud aws would exceed its cost limit (0.25 per hour)");
  await cluster.roost("cloud set aws --max-cost-per-hour none --max-vms 4");
  await cluster.pass(8);
  t.same(
    aws.alive.map(({ state }) => state),
    ["running", "running", "running", "running"],
  );
});

await t.test("a stopped cloud VM starts only in its cloud", async (t) => {
  const cluster = await cloudCluster(t);
  const aws = await cluster.addCloud("aws");
  await cluster.createVm("filler", "--memory 1GiB");
  await cluster.pass(2);
  await cluster.createVm("web", "--memory 1GiB --cloud aws");
  await cluster.pass(8);
  const before = cluster.vm("web").instance!;
  await cluster.roost("vm stop web filler");
  await cluster.pass(8);
  t.match(cluster.vm("web"), { state: "stopped", instance: { id: before.id, tunnelEndpoint: undefined } });
  aws.fail("start", "no-capacity");
  await cluster.roost("vm start web");
  await cluster.pass(20);
  t.match(cluster.vm("web"), { state: "running", instance: { id: before.id, tunnelEndpoint: /^192/ } }, "a failed start keeps its disk");
  t.not(cluster.vm("web").instance?.tunnelEndpoint, before.tunnelEndpoint);
  t.equal(aws.instances.length, 1);
});

await t.test("no capacity is retried with backoff, and does not tie the VM to the cloud", async (t) => {
  const cluster = await cloudCluster(t);
  const aws = await cluster.addCloud("aws");
  let launches = 0;
  aws.fault = (method) => (method === "launch" && ++launches > 0 ? "no-capacity" : null);
  await cluster.createVm("filler", "--memory 1GiB");
  await cluster.pass(2);
  await cluster.createVm("small", "--memory 1GiB --cloud any");
  await cluster.pass(120);
  t.ok(launches >= 4 && launches <= 8, `${launches} attempts`);
  t.match(await cluster.roost("vm show small"), "cloud aws will be retried: the cloud has no capacity");
  await cluster.roost("vm stop filler");
  await cluster.pass(4);
  t.match(cluster.vm("small"), { state: "running", instance: undefined, underHa: true, cloudFailures: undefined });

  const dear = await cluster.addCloud("dear", "--instance-type one:2:2GiB:0.2");
  await cluster.createVm("large");
  await cluster.pass(10);
  t.match(dear.alive, [{ spec: { name: "large" }, state: "running" }]);
});

await t.test("a vdc uses only the clouds that are shared with it", async (t) => {
  const cluster = await cloudCluster(t);
  await cluster.roost("vdc create acme");
  const aws = await cluster.addCloud("aws");
  t.match((await cluster.run("vm create a --image debian --vdc acme --network none --cloud aws")).err, 'vdc acme has no cloud named "aws"');
  await cluster.createVm("filler", "--memory 1GiB");
  await cluster.pass(2);
  await cluster.createVm("a", "--memory 1GiB --vdc acme --network none --cloud any");
  await cluster.pass(2);
  t.match(listReasons(cluster, "a"), "vdc acme has no cloud that the VM and its policies allow");
  await cluster.roost("cloud set aws --vdcs acme");
  await cluster.pass(8);
  t.match(aws.alive, [{ spec: { vdc: "acme", tunnelPort: null } }]);
});

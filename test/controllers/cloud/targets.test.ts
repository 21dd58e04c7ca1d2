import t from "tap";
import { cloudCluster } from "../../support/cluster/clouds.ts";

await t.test("a VM runs in its target although a host fits, and never on a host", async (t) => {
  const { addCloud, createVm, pass, roost, run, vm } = await cloudCluster(t);
  const aws = await addCloud("aws", "--instance-type one:2:2GiB:0.2 --max-vms 1");
  const cheap = await addCloud("cheap");
  // 0.2 per hour for 730 hours.
  t.match(await createVm("web", "--memory 1GiB --target aws --dry-run"), /aws[^]*146/);
  await createVm("web", "--memory 1GiB --target aws");
  await createVm("more", "--memory 1GiB --target aws");
  await pass(10);
  t.same([aws.alive.length, cheap.alive.length], [1, 0]);
  t.match(await roost("explain web"), "placed in cloud aws as one, because that is its target");
  t.match(await roost("vm show more"), "cloud aws has reached its limit of VMs (1)");
  t.match((await run("vm set web --target cheap")).err, "the VM's data is in cloud aws, and cannot move to cheap");
  await roost("vm set more --target none");
  await pass(4);
  t.match(vm("more"), { state: "running", instance: undefined });
  t.match((await run("vm set more --target aws")).err, "the VM's data is on the hosts");
  t.match((await run("vm create a --image debian --target awz")).err, /has no cloud named "awz".*aws/);
  t.match((await run("vm create a --image debian --target aws --cloud any")).err, "cannot be combined with `target`");
  t.match((await run("vm create a --image debian --target aws --tpm")).err, "cannot have a TPM");
  await createVm("later", "--target cheap --stopped");
  t.match((await run("cloud delete cheap --yes")).err, "VM later");
});

await t.test("a target's image needs no local copy", async (t) => {
  const { addCloud, pass, roost, run } = await cloudCluster(t);
  const aws = await addCloud("aws", "--instance-type one:2:2GiB:0.2 --image windows=ami-2");
  t.match((await run("vm create a --target aws --target-image bsd")).err, "cloud aws has no image for bsd");
  t.match((await run("vm create a --target-image windows")).err, "requires `target`");
  await roost("vm create a --target aws --target-image windows");
  await pass(8);
  t.match(aws.alive, [{ state: "running", spec: { image: "ami-2", diskBytes: null } }]);
});

await t.test("a policy sends new VMs to clouds, or keeps them out, but strands none that has data", async (t) => {
  const { addCloud, createVm, pass, roost, run, vm } = await cloudCluster(t);
  const us = await addCloud("us");
  const eu = await addCloud("eu", "--instance-type one:2:2GiB:0.2");
  await createVm("old", "--memory 256MiB --label tier=batch");
  await pass(2);
  t.match((await run("policy create p --rule prefer --clouds us --selector a=b")).err, "expected must or must-not");
  t.match((await run("policy create p --rule must --clouds uk --selector a=b")).err, 'cloud "uk" not found');
  t.match(
    (await run("policy create batch --rule must --clouds us,eu --selector tier=batch")).err,
    /old is running on n1, but .*must be in cloud us or eu/,
  );
  await roost("policy create gdpr --rule must-not --clouds us --selector data=personal");
  await createVm("a", "--memory 256MiB --label tier=batch");
  await createVm("b", "--memory 256MiB --label tier=batch data=personal");
  await createVm("c", "--memory 256MiB --label data=personal --target us");
  await roost("vm stop old");
  await pass(8);
  await roost("vm start old");
  await pass(4);
  t.same(
    [us, eu].map(({ alive }) => alive.map(({ spec }) => spec.name)),
    [["a"], ["b"]],
  );
  t.match(await roost("explain a"), "because policy batch requires it");
  t.match(await roost("vm show c"), "has no cloud that the VM and its policies allow");
  t.match(vm("old"), { state: "running", instance: undefined });
  await roost("vm set a --label data=personal");
  t.match(await roost("policy show gdpr"), /a is on us, but .*must not be in cloud us/);
  t.match((await run("cloud delete eu --yes")).err, "policy batch");
});

await t.test("a role's target is priced in the dry run of its service", async (t) => {
  const { addCloud, host, roost } = await cloudCluster(t);
  await addCloud("aws", "--instance-type one:2:2GiB:0.2");
  const role = { cpus: 1, memory: "1GiB", disks: [{ image: "debian" }] };
  const roles = {
    web: { vm: { ...role, target: "aws" }, count: 2 },
    batch: { vm: role, count: 1, placement: [{ rule: "must", clouds: ["aws"] }] },
  };
  host.files.set("shop.json", JSON.stringify({ name: "shop", roles }));
  // 3 VMs at 0.2 per hour for 730 hours.
  t.match(await roost("service apply -f shop.json --dry-run"), /438/);
});

await t.test("an update asks before it replaces members that boot a target's image", async (t) => {
  const { addCloud, host, pass, run } = await cloudCluster(t);
  await addCloud("aws", "--instance-type one:2:2GiB:0.2 --image windows=ami-2");
  const apply = (memory: string) => {
    const vm = { cpus: 1, memory, target: "aws", "target-image": "windows" };
    host.files.set("shop.json", JSON.stringify({ name: "shop", roles: { db: { vm, count: 2 } } }));
    return run("service apply -f shop.json");
  };
  t.has(await apply("1GiB"), { code: 0 });
  await pass(20);
  t.match(await apply("2GiB"), { code: 2, err: /2 members of role db will be replaced.*in a cloud are deleted permanently/ });
});

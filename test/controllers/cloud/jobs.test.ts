import t from "tap";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { errorWith } from "../../support/messages.ts";

await t.test("a cloud VM stops, starts, restarts and is deleted for good", async (t) => {
  const { addCloud, createVm, pass, roost, run, store, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  t.match(await createVm("web", "--memory 2GiB --cloud aws --dry-run"), /web.* aws/);
  await createVm("web");
  await pass(6);
  t.match(await roost("vm show web"), /Cloud: +aws, i-1, small, 0\.10 per hour/);
  t.match(await roost("explain web"), /Clouds: +placed in cloud aws as small, because no host fits/);
  t.match(await roost("cloud list"), /aws +ec2 +aws-1 +1\/10 +0\.10/);
  t.match((await run("cloud delete aws --yes")).err, "cloud aws is used by VM web");
  await roost("vm restart web");
  await pass(2);
  t.equal(aws.instances[0]?.reboots, 1);
  t.match((await run("vm delete web")).err, "its disk in cloud aws does not go to the trash");
  t.match(await roost("vm delete web --dry-run"), "permanently delete the disk of VM web, because a cloud has no trash");
  await roost("vm delete web --yes");
  await pass(1);
  t.match(vm("web"), { desired: { deleted: true } }, "only `terminated` proves that it is gone");
  await pass(6);
  t.same([vm("web"), aws.alive, store.state.trash.size, store.state.leases.size], [undefined, [], 0, 0]);
  await roost("cloud delete aws --yes");
});

await t.test("operations that need a host are refused", async (t) => {
  const { addCloud, createVm, pass, run } = await cloudCluster(t);
  await addCloud("aws");
  await createVm("web");
  await pass(6);
  const lines = [
    "vm pause web",
    "vm suspend web",
    "vm migrate web",
    "vm set web --cpus 1",
    "snapshot create web now",
    "vm clone web --name copy",
  ];
  for (const line of lines) t.match((await run(line)).err, "VM web is in cloud aws, where roost cannot", line);
  t.match((await run("vm create tpm --image debian --tpm --cloud any")).err, "a VM that may run in a cloud cannot have a TPM");
  t.match((await run("vm create huge --image debian --memory 1TiB --cloud aws")).err, "cloud aws has no instance type with 2 vCPUs");
});

await t.test("wrong credentials create nothing, and the secret is stored encrypted", async (t) => {
  const { addCloud, host, run, store } = await cloudCluster(t);
  host.files.set("secret", "wrong");
  await t.rejects(addCloud("aws"), /--secret-file: the credentials are wrong/);
  t.equal(store.state.clouds.size, 0);
  host.files.set("secret", "secret");
  await addCloud("aws");
  t.match((await run("cloud set aws --endpoint https://example.org")).err, "must be given again");
});

await t.test("a cloud with VMs cannot be pointed at another account", async (t) => {
  const { addCloud, createVm, host, pass, roost, run } = await cloudCluster(t);
  const aws = await addCloud("aws");
  await createVm("web");
  await pass(6);
  const setKey = (id: string, instances: typeof aws.instances) => {
    host.cluster.server.subsystems.external.openCloud = async ({ secret }) => ({ ...aws.open(secret), list: async () => instances });
    return run(`cloud set aws --access-key-id ${id} --secret-file secret`);
  };
  t.match(await setKey("ROTATED", aws.instances), { code: 0 });
  t.match((await setKey("OTHER", [])).err, /would lose sight of VM web.*\n.*roost cloud abandon aws/);
  await roost("cloud abandon aws --yes");
  t.match(await setKey("OTHER", []), { code: 0 });
});

await t.test("jobs take the cloud's slots, and show throttling", async (t) => {
  const { addCloud, createVm, pass, roost, store, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  await roost("settings set ec2.openSession 1");
  aws.fail("launch", "throttled", 2);
  await createVm("a");
  await createVm("b");
  await pass(2);
  t.match(await roost("limits"), /compute on aws +1\/1 +1 /);
  const [taskId] = store.state.tasksByNode.get(vm("a").instance!.cloudId)!;
  t.match(await roost(`task show ${taskId}`), "the request was throttled; retrying in 2s");
  await pass(15);
  t.same([vm("a").state, vm("b").state, aws.instances.length], ["running", "running", 2]);
});

await t.test("a start that is cancelled after a lost response stops its instance", async (t) => {
  const { addCloud, changeLeader, createVm, pass, roost, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  aws.listDelayMs = 20_000;
  aws.fail("launch", "lost");
  await createVm("web");
  await pass(0.75);
  t.match([aws.alive.length, vm("web").instance], [1, { id: undefined }]);
  changeLeader();
  await roost("vm stop web --force --yes");
  await pass(45);
  t.match([aws.instances[0]?.state, aws.instances.length, vm("web")], ["stopped", 1, { state: "stopped", instance: undefined }]);
});

await t.test("an instance that may have served during an outage of its cloud is kept", async (t) => {
  const { addCloud, createVm, pass } = await cloudCluster(t);
  const aws = await addCloud("aws");
  aws.fault = (method) => (method === "launch" ? null : "throttled");
  await createVm("web");
  await pass(700);
  aws.fault = () => null;
  await pass(200);
  t.same(
    aws.instances.map(({ state }) => state),
    ["running"],
  );
});

await t.test("an instance that the cloud never starts is listed as a stray, so that its VM can go elsewhere", async (t) => {
  const { addCloud, createVm, pass, store } = await cloudCluster(t);
  const aws = await addCloud("aws");
  const setState = aws.setState.bind(aws);
  aws.setState = (instance, state) => (state === "pending" ? undefined : setState(instance, state));
  await createVm("web");
  await pass(750);
  t.equal(aws.instances[0]?.state, "pending");
  t.ok([...store.state.clouds.values()][0]?.strays?.includes(aws.instances[0]!.id));
});

for (const seconds of [30, 200])
  await t.test(`calling off a start after ${seconds} s of an outage does not cost the instance`, async (t) => {
    const { addCloud, createVm, pass, roost, vm } = await cloudCluster(t);
    const aws = await addCloud("aws");
    await createVm("web");
    let hasBegun = false;
    aws.fault = () => {
      hasBegun ||= vm("web").state === "boot";
      return hasBegun ? "throttled" : null;
    };
    await pass(seconds);
    await roost("vm stop web --force --yes");
    await pass(40);
    aws.fault = () => null;
    await pass(200);
    t.equal(aws.alive.length, 1);
  });

await t.test("changes from outside are noticed", async (t) => {
  const { addCloud, createVm, pass, roost, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  await createVm("web");
  await pass(6);
  aws.setState(aws.instances[0]!, "terminated");
  await pass(15);
  t.match(vm("web"), { state: "running", instance: { id: "i-2" } });
  aws.setState(aws.instances[1]!, "stopped");
  await pass(15);
  t.match(vm("web"), { state: "stopped", instance: { id: "i-2" } });
  aws.setState(aws.instances[1]!, "running");
  aws.launch({ ...aws.instances[1]!.spec, vmId: "forgotten" });
  await pass(75);
  t.same(
    aws.alive.map(({ state }) => state),
    ["stopped", "running"],
    "an instance without a claim is stopped, and a stray is left alone",
  );
  t.match(await roost("cloud show aws"), /Strays: +i-3/);
  await roost("cloud terminate-strays aws --yes");
  await pass(15);
  t.same(
    aws.alive.map(({ id }) => id),
    ["i-2"],
  );
});

await t.test("a VM stays in a cloud that is silent until an admin abandons it", async (t) => {
  const { addCloud, createVm, pass, roost, run, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  for (const name of ["missing", "deleted"]) await createVm(name);
  await pass(8);
  aws.instances.find(({ spec }) => spec.name === "missing")!.listedAtMs = Infinity;
  await pass(400);
  t.match([vm("missing").state, aws.instances.length], ["running", 2]);
  t.match((await run("doctor")).out, "The instance of VM missing is missing");
  aws.secret = "rotated";
  await roost("vm delete deleted --yes");
  await pass(10);
  t.match((await run("doctor")).out, "Cloud aws is unavailable");
  await roost("cloud abandon aws --yes");
  t.match([vm("missing"), vm("deleted")], [{ state: "stopped", claim: null, instance: undefined }, undefined]);
  await roost("cloud delete aws --yes");
});

await t.test("only the current leader reports on a cloud's jobs", async (t) => {
  const { addCloud, createVm, pass, store, vm } = await cloudCluster(t);
  (await addCloud("aws")).fault = () => "throttled";
  await createVm("web");
  await pass(1);
  const { nodeId, generation } = vm("web").claim!;
  const [taskId = ""] = store.state.tasksByNode.get(nodeId)!;
  const answer = {
    type: "task.answer",
    taskId,
    path: "1",
    attempt: 1,
    nodeId,
    generation,
    outcome: { ok: true },
    steps: [] as never[],
  } as const;
  await t.rejects(store.propose(answer, { actor: "test", term: store.term - 1 }), errorWith("not-leader"));
  store.state.write({ table: "nodes", key: store.origin, row: { ...store.state.nodes.get(store.origin)!, role: "non-voter" } });
  await t.rejects(store.propose(answer, { actor: "test", term: store.term }), errorWith("not-leader"));
});

await t.test("an instance that was launched before a recovery is kept", async (t) => {
  const { addCloud, changeLeader, createVm, pass, store } = await cloudCluster(t);
  const aws = await addCloud("aws");
  aws.fail("launch", "lost");
  await createVm("web");
  await pass(0.75);
  aws.fault = () => "denied";
  await store.propose(
    { type: "cluster.recover", generation: 2, keepNodeId: store.origin, node: null, off: [], why: "restore" },
    { actor: "test" },
  );
  changeLeader();
  await pass(10);
  aws.fault = () => null;
  await pass(120);
  t.not(aws.instances[0]!.state, "terminated");
});

await t.test("a VM gets back the instance that a restored state does not know", async (t) => {
  const { addCloud, createVm, finishReview, pass, recover, roost, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  await createVm("other");
  await createVm("web", "--target aws --stopped");
  await pass(6);
  const { id } = aws.launch({ ...aws.instances[0]!.spec, vmId: vm("web").id });
  await recover().then(finishReview);
  await roost("vm start web");
  await pass(20);
  t.match([aws.instances.length, vm("web")], [2, { state: "running", instance: { id, generation: aws.instances[1]!.generation } }]);
});

await t.test("another datacenter may start an instance again only if it was stopped there", async (t) => {
  const { addCloud, createVm, pass, roost, store, vm } = await cloudCluster(t);
  const west = await addCloud("west");
  for (const row of store.state.clouds.values()) store.state.write({ table: "clouds", key: row.id, row: { ...row, driver: "roost" } });
  await createVm("web");
  await pass(6);
  const instance = west.instances[0]!;
  west.setState(instance, "stopped");
  await pass(20);
  west.setState(instance, "running");
  await pass(20);
  t.same([vm("web").state, instance.state], ["running", "running"]);
  await roost("vm stop web");
  await pass(10);
  west.setState(instance, "running");
  await pass(20);
  t.same([vm("web").state, instance.state], ["stopped", "stopped"]);
});

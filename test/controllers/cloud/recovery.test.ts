/** A restored state shows a task as unfinished, but the instance has long been in use again. */
import t from "tap";
import { createServiceController } from "../../../src/controllers/service/controller.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

for (const [state, command] of [
  ["running", "vm stop erp"],
  ["running", "vm stop erp --force --yes"],
  ["running", "vm restart erp"],
  ["running", "vm delete erp --yes"],
  ["stopped", "vm delete erp --yes"],
  ["running", "snapshot delete erp clean --yes"],
] as const)
  await t.test(`${command} is not repeated for a VM that was ${state}`, async (t) => {
    const { addHypervisor, changeLeader, pass, recover, roost, store, vm } = await cloudCluster(t);
    const vc = await addHypervisor("vc");
    const erp = vc.addForeignVm("erp", state);
    await roost("cloud adopt vc erp");
    await roost("vm unprotect erp");
    await roost("snapshot create erp clean");
    await pass(4);
    await roost(command);
    vc.setState(erp, "running");
    await recover().then(changeLeader);
    await pass(20);
    t.same([erp.state, erp.reboots, vm("erp")?.state], ["running", 0, "running"]);
    t.same([vc.snapshots.get(erp.id)?.length, store.state.snapshots.size], [1, 1]);
    await roost("vm delete erp --yes");
    await pass(10);
    t.equal(erp.state, "terminated", "a new task works");
  });

for (const isRestored of [true, false])
  await t.test(`a start with an unknown outcome is not undone by cutting the power (restored: ${isRestored})`, async (t) => {
    const { addCloud, changeLeader, createVm, finishReview, pass, recover, roost, vm } = await cloudCluster(t);
    const aws = await addCloud("aws");
    await createVm("web");
    await pass(6);
    await roost("vm stop web");
    await pass(8);
    await roost("vm start web");
    for (let step = 0; step < 240 && aws.instances[0]?.state === "stopped"; step++) await pass(0.25);
    t.not(aws.instances[0]?.state, "stopped");
    aws.fault = () => "denied";
    if (isRestored) await recover().then(changeLeader);
    await pass(3);
    const requests = new Set<string>();
    aws.fault = (method) => (requests.add(method), null);
    await pass(45);
    finishReview();
    await pass(45);
    t.same([requests.has("stop"), vm("web").state], [false, "running"]);
  });

await t.test("the stop of a service is not repeated", async (t) => {
  const { addCloud, changeLeader, host, pass, recover, roost, store } = await cloudCluster(t);
  const aws = await addCloud("aws");
  const clock = new ManualClock();
  clock.wallMs = () => store.nowMs;
  const controller = createServiceController(store, { clock });
  const settle = async (): Promise<void> => {
    for (let step = 0; step < 20; step++) await reconcileAll(controller, store.term).then(() => pass(0.5));
  };
  host.files.set("f", "{name: shop, roles: {db: {vm: {cpus: 1, memory: 1GiB, disks: [{image: debian}], target: aws}}}}");
  await roost("service apply -f f");
  await settle();
  aws.fail("stop", "throttled", Infinity);
  await roost("service stop shop");
  await settle();
  await recover().then(changeLeader);
  aws.fault = () => null;
  await settle();
  t.equal(aws.instances[0]?.state, "running");
  t.match(await roost("service list"), /shop +running/);
});

await t.test("a snapshot whose task a restore has ended stays in the cloud, because that task may have succeeded", async (t) => {
  const { addHypervisor, changeLeader, pass, recover, roost, store } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  vc.addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  vc.fault = () => "throttled";
  await roost("snapshot create erp clean");
  await pass(1);
  await recover().then(changeLeader);
  vc.fault = () => "denied";
  await pass(20);
  t.same(
    [...store.state.tasks.values()].flatMap(({ action, state }) => (action.includes("snapshot") ? `${action} ${state}` : [])),
    ["snapshot-instance cancelled", "delete-snapshot cancelled"],
  );
});

await t.test("a launch that is refused after a restore does not cost the instance that it once created", async (t) => {
  const { addCloud, changeLeader, createVm, pass, recover } = await cloudCluster(t);
  const aws = await addCloud("aws");
  aws.fault = (method) => (method === "launch" ? "lost" : "throttled");
  await createVm("web");
  await pass(2);
  const [instance] = aws.instances;
  await recover().then(changeLeader);
  aws.fault = (method) => (method === "launch" ? "misconfigured" : null);
  await pass(180);
  t.equal(instance?.state, "running");
});

/** What the cluster does with the VMs of a vSphere cloud. test/cloud/vsphere has the driver. */
// @slow
import t from "tap";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { listDueVms } from "../../../src/model/schedule/schedule.ts";

t.setTimeout(120_000);
const HOME = "--network default";

await t.test("adopted VMs keep their power state, whatever the caps, and can be forgotten", async (t) => {
  const { addHypervisor, pass, roost, run, store, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc", "--max-vms 0");
  const erp = vc.addForeignVm("ERP 1", "running", 2 ** 20);
  const wiki = vc.addForeignVm("wiki", "stopped");
  t.match(await roost("cloud adopt vc --all --dry-run"), "adopt all VMs in cloud vc");
  t.equal(store.state.vms.size, 0);
  t.equal(await roost("cloud adopt vc --all"), "erp-1: adopted\nwiki: adopted\n");
  t.match((await run("cloud adopt vc wiki --name twice")).err, "it is already VM wiki");
  await roost("vm set erp-1 --label size=huge");
  await pass(20);
  t.same([erp.state, wiki.state, vm("erp-1").state, vm("wiki").state], ["running", "stopped", "running", "stopped"]);
  vc.setState(wiki, "running");
  vc.setState(erp, "stopped");
  await pass(20);
  t.same([erp.state, wiki.state, vm("erp-1").state, vm("wiki").state], ["stopped", "running", "stopped", "running"]);
  await roost("cloud abandon vc --yes");
  await pass(200);
  t.same([store.state.vms.size, erp.state, wiki.state, [...store.state.clouds.values()][0]?.strays ?? []], [0, "stopped", "running", []]);
});

await t.test("a resize changes only what the user has changed, and the price", async (t) => {
  const { addHypervisor, pass, roost, run, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc", "--instance-type s:1:1GiB:0.1 --instance-type m:4:1GiB:0.3");
  const { spec } = vc.addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  spec.memoryMib = 999;
  t.match((await run("vm set erp --cpus 8")).err, "has no instance type with 8 vCPUs");
  t.match((await run("vm set erp --threads 2 --cpus 2")).err, "where roost cannot change its threads");
  await roost("vm set erp --cpus 4");
  await pass(4);
  t.equal(spec.cpus, 1);
  await roost("vm restart erp --yes");
  await pass(15);
  t.match(
    [spec, vm("erp")],
    [
      { cpus: 4, memoryMib: 999 },
      { state: "running", instance: { type: "m", costPerHour: 300_000 } },
    ],
  );
});

await t.test("a rollback stops the VM, keeps its state in the trash, and starts it again", async (t) => {
  const { addCloud, addHypervisor, createVm, pass, roost, run, store, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  await addCloud("aws");
  await createVm("web", "--target vc");
  await createVm("other", "--target aws");
  await pass(8);
  t.match((await run("snapshot create other s")).err, "where roost cannot take a snapshot of it");
  await roost("snapshot create web clean");
  await pass(4);
  t.match((await run("vm create copy --from-snapshot web/clean")).err, "is stored in a cloud");
  t.match((await run("vm set web --disk-size vda=30GiB")).err, "while that has snapshots");
  t.match(await roost("snapshot rollback web clean --dry-run"), "the current content of the disks of VM web");
  await roost("snapshot rollback web clean --yes");
  await pass(20);
  const rows = [...store.state.snapshots.values()];
  t.match(rows, [
    { name: "clean", state: "ready", consistency: "crash" },
    { name: /^before-t/, state: "ready", inTrash: true, consistency: "stopped" },
  ]);
  t.same([[...vc.snapshots.values()], vc.reverts, vm("web").state], [[rows.map(({ id }) => id)], [rows[0]!.id], "running"]);
  await roost("snapshot delete web clean --yes");
  await pass(4);
  t.same([...vc.snapshots.values()], [[rows[1]!.id]]);
  await roost("vm delete web --yes");
  await pass(8);
  t.equal(store.state.snapshots.size, 0);
});

await t.test("a VM that moves home keeps its identity, and one that fails to starts again in vSphere", async (t) => {
  const { addHypervisor, createVm, moves, pass, roost, run, store, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  await createVm("web", "--target vc --memory 256MiB --label app=shop");
  await pass(8);
  const { id } = vm("web");
  const original = vc.alive[0]!;
  moves.fate = () => "wait";
  await roost(`vm move-home web ${HOME}`);
  await pass(20);
  for (const line of [
    "vm start web",
    "vm delete web --yes",
    "vm set web --cpus 1",
    "snapshot create web s",
    `vm move-home web ${HOME}`,
    "cloud abandon vc --yes",
  ])
    t.match((await run(line)).err, "is moving home", line);
  moves.fate = () => "fail";
  await pass(15);
  t.match([vm("web"), original], [{ state: "running", instance: { id: original.id } }, { state: "running" }]);
  moves.fate = () => "succeed";
  await roost(`vm move-home web ${HOME}`);
  await pass(10);
  t.match(vm("web"), {
    id,
    state: "running",
    instance: undefined,
    underHa: true,
    definition: { target: undefined, labels: { app: "shop" } },
  });
  t.same([original.state, vc.bars.has(original.id), store.state.leases.size], ["stopped", true, 1]);
  t.same(
    [...store.state.volumes.values()].filter(({ vmId }) => vmId === id).map(({ state }) => state),
    ["ready"],
  );
});

await t.test("a VM is not shut down for a move if no host could start it", async (t) => {
  const { addHypervisor, createVm, pass, roost, run } = await cloudCluster(t);
  (await addHypervisor("vc")).addForeignVm("erp", "running", 1_024);
  await roost("cloud adopt vc erp");
  await createVm("filler", "--memory 1GiB");
  await pass(2);
  t.match((await run(`vm move-home erp ${HOME} --dry-run`)).out, "no node could start VM erp");
  t.match((await run(`vm move-home erp ${HOME}`)).err, "no node could start VM erp");
  t.match((await run(`vm move-home filler ${HOME}`)).err, "is not in a cloud");
});

await t.test("a move that failed while the guest was running does not restart the original during the next one", async (t) => {
  const { addHypervisor, moves, pass, roost, vm } = await cloudCluster(t);
  const original = (await addHypervisor("vc")).addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  Object.assign(moves, { ignoresShutdown: true, fate: () => "fail" });
  await roost(`vm move-home erp ${HOME}`);
  await pass(10);
  Object.assign(moves, { ignoresShutdown: false, fate: () => "wait" });
  await roost(`vm move-home erp ${HOME}`);
  await pass(60);
  t.same([original.state, vm("erp").state], ["stopped", "stopped"]);
});

await t.test("a start that outlasts an outage of vCenter does not cut the guest's power", async (t) => {
  const { addHypervisor, pass, roost, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  const original = vc.addForeignVm("erp", "stopped");
  await roost("cloud adopt vc erp");
  const methods: string[] = [];
  let isDown = true;
  vc.fault = (method) => (methods.push(method), isDown && original.state !== "stopped" ? "throttled" : null);
  await roost("vm start erp");
  await pass(200);
  isDown = false;
  await pass(90);
  t.same([methods.includes("stop"), original.state, vm("erp").state], [false, "running", "running"]);
});

for (const fault of ["throttled", "denied"] as const)
  await t.test(`a new VM keeps its disks if vCenter cannot say how its first start ended (${fault})`, async (t) => {
    const { addHypervisor, createVm, pass, vm } = await cloudCluster(t);
    const vc = await addHypervisor("vc");
    await createVm("web", "--target vc");
    let hasBegun = false;
    vc.fault = () => {
      hasBegun ||= vm("web").state === "boot";
      return hasBegun ? fault : null;
    };
    await pass(200);
    vc.fault = () => null;
    await pass(200);
    t.same([hasBegun, vc.instances.map(({ state }) => state), vm("web").state], [true, ["running"], "running"]);
  });

await t.test("a snapshot stays listed if its deletion fails, and a rollback keeps a size that vSphere's admins chose", async (t) => {
  const { addHypervisor, pass, roost, store } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  const { spec } = vc.addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  spec.memoryMib = 999;
  await roost("snapshot create erp clean");
  await pass(4);
  await roost("snapshot rollback erp clean --yes");
  await pass(20);
  t.equal(spec.memoryMib, 999);
  vc.fault = () => "denied";
  await roost("snapshot delete erp clean --yes");
  await pass(4);
  t.match(
    [...store.state.snapshots.values()].find(({ name }) => name === "clean"),
    { state: "ready" },
  );
});

await t.test("a cluster shutdown ends a move, and waits for no VM that starts meanwhile", async (t) => {
  const { addHypervisor, moves, pass, roost, store, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  vc.addForeignVm("erp", "running");
  const wiki = vc.addForeignVm("wiki", "stopped");
  await roost("cloud adopt vc --all");
  moves.fate = () => "wait";
  await roost(`vm move-home erp ${HOME}`);
  await pass(20);
  await store.propose({ type: "cluster.shutdown", limitMs: 60_000 }, { actor: "test" });
  vc.setState(wiki, "running");
  await pass(20);
  t.match([vm("erp"), vm("wiki")], [{ reservedDefinition: undefined, claim: null }, { claim: null }]);
  t.same(store.state.cluster?.shutdown?.vms, [vm("erp").id]);
});

await t.test("the instance of a VM is no stray, wherever it is listed", async (t) => {
  const { addHypervisor, createVm, pass, store } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  await createVm("web", "--target vc");
  await pass(8);
  (await addHypervisor("esx1")).instances.push({ ...vc.instances[0]!, id: "7" });
  vc.instances[0]!.id = "registered-again";
  await pass(75);
  t.same(
    [...store.state.clouds.values()].flatMap(({ strays = [] }) => strays),
    [],
  );
});

await t.test("a snapshot schedule includes VMs in vSphere", async (t) => {
  const { addHypervisor, roost, store } = await cloudCluster(t);
  (await addHypervisor("vc")).addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  await roost("schedule create hourly --action snapshot --vms erp --cron @hourly");
  t.equal(listDueVms(store.state, [...store.state.schedules.values()][0]!).length, 1);
});

for (const event of ["a state restore", "a start in vSphere"])
  await t.test(`a rollback does not continue after ${event}`, async (t) => {
    const { addHypervisor, changeLeader, pass, recover, roost } = await cloudCluster(t);
    const vc = await addHypervisor("vc");
    const erp = vc.addForeignVm("erp", "stopped");
    await roost("cloud adopt vc erp");
    await roost("snapshot create erp clean");
    await pass(4);
    vc.fault = () => (vc.snapshots.get(erp.id)?.length === 2 ? "throttled" : null);
    await roost("snapshot rollback erp clean --yes");
    await pass(4);
    if (event === "a start in vSphere") vc.setState(erp, "running");
    else await recover().then(changeLeader);
    await pass(1);
    vc.fault = () => null;
    await pass(40);
    t.same([vc.reverts.length, vc.snapshots.get(erp.id)?.length], [0, 2]);
    await roost("snapshot rollback erp clean --yes");
    await pass(20);
    t.equal(vc.reverts.length, 1, "a new one works");
  });

await t.test("a VM that was adopted through vCenter is neither a stray nor adoptable on its host", async (t) => {
  const { addHypervisor, pass, roost, run, store } = await cloudCluster(t);
  const uuid = "4201aabb-ccdd-eeff-0011-223344556677";
  // It has the tag of a VM that a restored state has lost.
  const erp = Object.assign((await addHypervisor("vc")).addForeignVm("erp", "running"), { id: `vm-1/${uuid}`, generation: 1 });
  (await addHypervisor("esx1")).instances.push({ ...erp, id: `7/${uuid}` });
  await roost("cloud adopt vc erp");
  await pass(75);
  t.same(
    [...store.state.clouds.values()].flatMap(({ strays = [] }) => strays),
    [],
  );
  t.match((await run("cloud adopt esx1 erp --name twice")).err, "it is already VM erp");
});

await t.test("a rollback does not continue after a wait in which the guest may have run", async (t) => {
  const { addHypervisor, pass, roost } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  const erp = vc.addForeignVm("erp", "stopped");
  await roost("cloud adopt vc erp");
  await roost("snapshot create erp clean");
  await pass(4);
  vc.fault = () => (vc.snapshots.get(erp.id)?.length === 2 ? "throttled" : null);
  await roost("snapshot rollback erp clean --yes");
  await pass(70);
  vc.fault = () => null;
  await pass(40);
  t.same(vc.reverts, []);
});

await t.test("a rollback does not discard what a short run in vSphere has written", async (t) => {
  const { addHypervisor, pass, roost, store } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  const erp = vc.addForeignVm("erp", "stopped");
  await roost("cloud adopt vc erp");
  await roost("snapshot create erp clean");
  await pass(4);
  await roost("snapshot rollback erp clean --yes");
  const getTask = () => [...store.state.tasks.values()].find(({ action }) => action === "roll-back-instance")!;
  store.subscribe(() => {
    if (getTask().jobs[0]!.state !== "done" || getTask().jobs[1]!.attempt > 0) return;
    vc.setState(erp, "running");
    vc.setState(erp, "stopped");
  });
  await pass(20);
  t.same(vc.reverts, []);
  t.match(getTask(), { state: "failed", error: { message: /has run in its cloud/ } });
});

await t.test("a VM starts again if its move home is cancelled while its guest is shutting down", async (t) => {
  const { addHypervisor, moves, pass, roost, store, vm } = await cloudCluster(t);
  const vc = await addHypervisor("vc");
  const erp = vc.addForeignVm("erp", "running");
  await roost("cloud adopt vc erp");
  moves.ignoresShutdown = true;
  await roost(`vm move-home erp ${HOME}`);
  await pass(4);
  await roost(`task cancel ${[...store.state.tasks.values()].find(({ action }) => action === "import")!.id}`);
  await pass(4);
  vc.setState(erp, "stopped");
  await pass(40);
  t.same([erp.state, vm("erp").state], ["running", "running"]);
});

await t.test("a VM that is stopped while another datacenter has it down stays stopped", async (t) => {
  const { addCloud, changeLeader, createVm, pass, roost, store, vm } = await cloudCluster(t);
  const other = await addCloud("other");
  for (const name of ["kept", "stopped"]) await createVm(name, "--target other");
  await pass(20);
  for (const row of store.state.clouds.values()) store.state.write({ table: "clouds", key: row.id, row: { ...row, driver: "roost" } });
  changeLeader();
  for (const instance of other.instances) other.setState(instance, "stopped");
  await pass(20);
  await roost("vm stop stopped");
  for (const instance of other.instances) other.setState(instance, "running");
  await pass(30);
  const listStates = (name: string) => [vm(name).state, other.instances.find(({ vmId }) => vmId === vm(name).id)?.state];
  t.same(listStates("kept"), ["running", "running"]);
  t.same(listStates("stopped"), ["stopped", "stopped"]);
});

/** The cluster goes off and on again: whichever node is switched on first, what ran runs, in order of priority, and nothing else. */
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import { shouldStopWithCluster } from "../../../src/model/cluster/shutdown.ts";
import { BOOT_WAIT_MS, createShutdownController } from "../../../src/controllers/cluster/shutdown.ts";
import { placementCluster } from "../../support/cluster/placing.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { INFO } from "../../state/log.ts";
import { orchestrate, RoundRobin } from "../../../src/controllers/task/orchestrate.ts";

const LIMIT_MS = 60_000;

/** VMs `high` (priority 9), `low1` and `low2` (1) run on three nodes; `off` does not. */
async function running() {
  const cluster = await placementCluster(3);
  const { store, as, create, run, work, vm } = cluster;
  let boots = 0;
  const boot = (id: string): Promise<void> => {
    const info = { ...INFO };
    const { parkRevision } = store.view().nodes.get(id)!;
    return as(id, {
      type: "node.hello",
      nodeId: id,
      run: `${id} ${++boots}`,
      info,
      parkRevision,
      apiAddress: `${id}:1`,
      peerAddress: `${id}:2`,
    });
  };
  for (const id of ["n1", "n2", "n3"]) await boot(id);
  const ha = (priority: number) => ({ ha: { enabled: true, priority, onQuorumLoss: "stop" as const } });
  await create("high", ha(9));
  for (const id of ["low1", "low2"]) await create(id, ha(1));
  await create("off", ha(5));
  await run();
  await work();
  await as("n1", { type: "vm.desire", vmId: "off", action: "force-shutdown", nodeId: null });
  await work();
  const time = { ms: 0 };
  const clock = { monotonicMs: () => time.ms, wallMs: () => store.nowMs, after: () => () => {} };
  /** Any leader goes on where one was. */
  const leader = (nodeId = "n1") => createShutdownController(store, { clock, log: silentLogger, nodeId });
  const wanted = (): string[] => [...store.view().vms.values()].filter(({ desired }) => desired.power === "on").map(({ id }) => id);
  const phase = (): string | undefined => store.view().cluster?.shutdown?.phase;
  const shutDown = (): Promise<void> => as("n1", { type: "cluster.shutdown", limitMs: LIMIT_MS });
  const ends = (nodeId: string): boolean => shouldStopWithCluster(store.view(), { nodeId, run: store.view().nodes.get(nodeId)?.run ?? "" });
  return { ...cluster, boot, time, leader, wanted, phase, shutDown, ends, vm };
}

t.test("a shutdown stops VMs by priority, lowest first, and then the agents", async (t) => {
  const { leader, wanted, phase, shutDown, work, ends, as, vm } = await running();
  t.same(wanted(), ["high", "low1", "low2"]);
  await shutDown();
  await reconcileAll(leader(), 1);
  t.same(wanted(), ["high"]);
  await reconcileAll(leader(), 1);
  t.same(wanted(), ["high"], "it waits for those before");
  await work();
  await reconcileAll(leader(), 1);
  t.same(wanted(), []);
  t.match(vm("high").desired, { how: "graceful" });
  t.notOk(ends("n1"));
  await work();
  await reconcileAll(leader(), 1);
  t.equal(phase(), "off");
  t.ok(["n1", "n2", "n3"].every(ends));
  await t.rejects(as("n1", { type: "vm.desire", vmId: "off", action: "start", nodeId: null }), /the cluster is shut down/);
  await reconcileAll(leader(), 1);
  t.equal(phase(), "off", "the leader that ends begins nothing");
});

t.test("a guest that ignores the shutdown is forced off after its timeout", async (t) => {
  const { leader, shutDown, time, vm } = await running();
  await shutDown();
  const service = leader();
  await reconcileAll(service, 1);
  time.ms = LIMIT_MS - 1;
  await reconcileAll(service, 1);
  t.match(vm("low1").desired, { power: "off", how: "graceful" });
  time.ms = LIMIT_MS;
  await reconcileAll(service, 1);
  t.match(vm("low1").desired, { power: "off", how: "force" });
});

t.test("a VM that cannot be stopped does not hold up those of a higher priority", async (t) => {
  const { leader, shutDown, as, store, wanted } = await running();
  await shutDown();
  for (const vmId of ["low1", "low2"]) await as("n1", { type: "vm.desire", vmId, action: "force-shutdown", nodeId: null });
  const sends = orchestrate(store.view(), { inFlight: [], roundRobin: new RoundRobin(), atMs: store.nowMs, max: 100 });
  await store.propose({ type: "task.dispatch", sends }, { actor: "test", term: store.term });
  await reconcileAll(leader(), 1);
  t.same(wanted(), ["high"]);
  const outcome = { ok: false, error: { code: "unavailable", message: "the pool hangs", hint: "" } } as const;
  for (const { taskId, path, attempt, nodeId, generation } of sends)
    await as(nodeId, { type: "task.answer", taskId, path, attempt, nodeId, generation, outcome, steps: [] });
  await reconcileAll(leader(), 1);
  t.same(wanted(), []);
});

async function off() {
  const cluster = await running();
  await cluster.shutDown();
  for (let i = 0; i < 3; i++) {
    await reconcileAll(cluster.leader(), 1);
    await cluster.work();
  }
  return cluster;
}

t.test("a startup waits for all nodes, and then starts the VMs that were running, highest priority first", async (t) => {
  const { leader, wanted, phase, boot, run, work, ends, vm } = await off();
  await boot("n2");
  t.notOk(ends("n3"), "one that hears only now that all was off goes on with the others");
  const service = leader("n2");
  await reconcileAll(service, 1);
  await boot("n1");
  await reconcileAll(service, 1);
  t.same([phase(), wanted()], ["off", []], "n3 is not there yet");
  await boot("n3");
  await reconcileAll(service, 1);
  await reconcileAll(service, 1);
  t.same(wanted(), ["high"]);
  await reconcileAll(service, 1);
  t.same(wanted(), ["high"], "it does not run yet");
  await run();
  await work();
  await reconcileAll(service, 1);
  t.same(wanted(), ["high", "low1", "low2"]);
  t.equal(phase(), undefined);
  await run();
  await work();
  t.same(
    ["high", "low1", "low2", "off"].map((id) => vm(id).state),
    ["running", "running", "running", "stopped"],
  );
});

t.test("a node that does not return does not block the startup forever", async (t) => {
  const { leader, phase, boot, time, store, as } = await off();
  await boot("n1");
  await boot("n2");
  const service = leader();
  await reconcileAll(service, 1);
  await as("n1", { type: "node.suspect", nodeId: "n3", silentMs: 1_500 });
  time.ms = BOOT_WAIT_MS - 1;
  await reconcileAll(service, 1);
  t.equal(phase(), "off");
  time.ms = BOOT_WAIT_MS;
  await reconcileAll(service, 1);
  t.equal(phase(), "starting");
  t.equal(store.view().cluster?.shutdown?.vms.length, 3);
});

t.test("a second shutdown, while the cluster waits for a node after the first, stops the new agents", async (t) => {
  const { leader, phase, boot, shutDown, ends, store } = await off();
  await shutDown();
  t.equal(phase(), "off", "a repeated request changes nothing");
  for (const id of ["n1", "n2"]) await boot(id);
  await shutDown();
  await reconcileAll(leader(), 1);
  t.same([phase(), ends("n1"), ends("n2")], ["off", true, true]);
  t.equal(store.view().cluster?.shutdown?.vms.length, 3, "the VMs still start afterward");
});

t.test("cancelling a shutdown halfway keeps running VMs on, and restarts the others", async (t) => {
  const { leader, shutDown, as, wanted, phase, run, work, vm } = await running();
  const service = leader();
  await shutDown();
  await reconcileAll(service, 1);
  await as("n1", { type: "cluster.start" });
  await reconcileAll(service, 1);
  t.same(wanted(), ["high"], "the others are on their way down");
  await work();
  await reconcileAll(service, 1);
  t.same([wanted(), phase()], [["high", "low1", "low2"], undefined]);
  await run();
  await work();
  t.same(
    ["high", "low1", "low2"].map((id) => vm(id).state),
    ["running", "running", "running"],
  );
});

t.test("a VM that was already stopping is forced off too", async (t) => {
  const { leader, shutDown, as, time, vm } = await running();
  await as("n1", { type: "vm.desire", vmId: "low1", action: "shutdown", nodeId: null });
  await shutDown();
  const service = leader();
  await reconcileAll(service, 1);
  time.ms = LIMIT_MS;
  await reconcileAll(service, 1);
  t.match(vm("low1").desired, { how: "force" });
});

t.test("a held VM does not keep the cluster on", async (t) => {
  const { create, shutDown, leader, work, phase } = await running();
  await create("held", {}, true);
  await shutDown();
  for (let i = 0; i < 4; i++) await reconcileAll(leader(), 1).then(work);
  t.equal(phase(), "off");
});

t.test("a VM whose start is refused does not hold up lower priorities", async (t) => {
  const { store, as, leader, wanted } = await off();
  await as("n1", { type: "cluster.start" });
  const propose = store.propose.bind(store);
  store.propose = (command, options) =>
    command.type === "vm.desire" && command.vmId === "high" ? Promise.reject(new Error("no disks yet")) : propose(command, options);
  await reconcileAll(leader(), 1);
  t.same(wanted(), ["low1", "low2"]);
});

t.test("a VM on a dead node does not keep the cluster starting", async (t) => {
  const { as, vm, shutDown, leader, time, phase } = await running();
  await as("n1", { type: "node.suspect", nodeId: vm("low1").claim!.nodeId, silentMs: 1_500 });
  await shutDown();
  await as("n1", { type: "vm.desire", vmId: "low1", action: "force-shutdown", nodeId: null });
  await as("n1", { type: "cluster.start" });
  const service = leader();
  for (let i = 0; i < 6; i++, time.ms += LIMIT_MS) await reconcileAll(service, 1);
  t.equal(phase(), undefined);
});

t.test("a shutdown waits for the last sync of a disk replica, but only until its time limit", async (t) => {
  for (const ending of ["sync", "timeout"]) {
    const { leader, phase, shutDown, work, store, time, vm } = await running();
    const controller = leader();
    await shutDown();
    for (let group = 0; group < 2; group++) await reconcileAll(controller, 1).then(work);
    const point = { nodeId: "n2", disks: [], number: 1, checkpoint: "c", atMs: 0 };
    const replica = { vmId: "high", nodeId: "n2", disks: [], point, revision: 1 };
    store.state.write({ table: "vms", key: "high", row: { ...vm("high"), homeNodeId: "n1" } });
    store.state.write({ table: "diskReplicas", key: "high", row: replica });
    await reconcileAll(controller, 1);
    t.equal(phase(), "stopping");
    if (ending === "timeout") time.ms += LIMIT_MS;
    else store.state.write({ table: "diskReplicas", key: "high", row: { ...replica, point: { ...point, isCurrent: true } } });
    await reconcileAll(controller, 1);
    t.equal(phase(), "off", ending);
  }
});

t.test("a VM that a user stops while it waits for its turn stays stopped", async (t) => {
  for (const when of ["before the start", "while others start", "while its start is on its way"]) {
    const { store, leader, wanted, phase, shutDown, work, run, as } = await running();
    await shutDown();
    while (phase() !== "off") await reconcileAll(leader(), 1).then(() => work());
    const stop = (): Promise<void> => as("n1", { type: "vm.desire", vmId: "low1", action: "shutdown", nodeId: null });
    if (when === "before the start") await stop();
    await as("n1", { type: "cluster.start" });
    await reconcileAll(leader(), 1);
    t.same(wanted(), ["high"]);
    if (when === "while others start") await stop();
    const propose = store.propose.bind(store);
    store.propose = async (command, options) => {
      if (command.type === "vm.desire" && command.vmId === "low1" && command.action === "start") {
        if (when === "while its start is on its way") await stop();
      }
      return await propose(command, options);
    };
    await run();
    await work();
    for (let i = 0; i < 2; i++) await reconcileAll(leader(), 1);
    t.same([wanted(), phase()], [["high", "low2"], undefined], when);
  }
});

t.test("a shutdown reverses the start order, whatever the priorities", async (t) => {
  const { leader, wanted, shutDown, work, create, run } = await running();
  await create("dns", { startOrder: 1 });
  await create("db", { startOrder: 2 });
  await run();
  await work();
  await shutDown();
  const left: string[] = [];
  for (let i = 0; i < 4; i++) {
    await reconcileAll(leader(), 1);
    left.push(wanted().toSorted().join());
    await work();
  }
  t.same(left, ["db,dns,high", "db,dns", "dns", ""]);
});

t.test("a shutdown that a power failure has interrupted does not turn the cluster off again", async (t) => {
  const { leader, phase, as, work, boot } = await running();
  await as("n1", { type: "cluster.shutdown", limitMs: LIMIT_MS, powersOff: true });
  const controller = leader();
  for (let i = 0; i < 2; i++) {
    await reconcileAll(controller, 1);
    await work();
  }
  await boot("n1");
  await reconcileAll(controller, 1);
  t.equal(phase(), "stopping", "one restart may be the first of several");
  await boot("n2");
  await reconcileAll(controller, 1);
  t.equal(phase(), "starting");
});

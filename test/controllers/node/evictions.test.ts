/** Drains of nodes that cannot live-migrate, beside the service controller and the scheduler. */
import t from "tap";
import { createDrainController } from "../../../src/controllers/node/drain.ts";
import type { Consent } from "../../../src/model/disruption/cost.ts";
import { isReady } from "../../../src/model/service/service.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { CommandLog, definition } from "../../state/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { createRole, ServiceWorld } from "../service/world.ts";
import { planDrain } from "../../../src/controllers/node/drain-plan.ts";
import { createResource } from "../../support/cluster/commands.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";

const READY = { port: 80, path: "", timeoutMs: 3_600_000 };

/** Everything that `fill` creates runs on n2. */
async function setUp(fill: (world: ServiceWorld) => Promise<unknown>) {
  const world = new ServiceWorld();
  const { store, clock } = world;
  const setOthers = (enabled: boolean) =>
    Promise.all(["n1", "n3"].map((nodeId) => world.propose({ type: "node.enable", nodeId, enabled })));
  await setOthers(false);
  await fill(world);
  await world.run(10);
  await setOthers(true);
  const drainer = createDrainController(store, { clock, nodeId: "n1" });
  return {
    world,
    getNode: () => store.state.nodes.get("n2")!,
    listPlaces: () => [...store.state.vms.values()].map(({ state, claim }) => `${state} ${claim?.nodeId === "n2" ? "here" : "away"}`),
    drain: (...accepted: Consent[]) =>
      world.propose({ type: "node.drain", nodeId: "n2", limitMs: 0, parallel: 2, allowRestart: true, accepted }),
    async run(afterEachSecond = (): void => {}): Promise<void> {
      for (let second = 0; second < 20; second++) {
        await reconcileAll(drainer, store.term);
        afterEachSecond();
        await world.run(1);
      }
    },
  };
}

function createVms(world: ServiceWorld, changes: Record<string, Partial<VmDefinition>>): Promise<unknown> {
  const vms = Object.entries(changes).map(([id, own]) => ({ id, definition: definition(id, own), hold: false, nodeId: null }));
  return world.propose({ type: "vm.create", vms: vms.map((vm) => ({ ...vm, power: "on" })) });
}

t.test("the members of a role restart one at a time, each once the last is ready", async (t) => {
  const role = createRole("web", { min: 3, max: 3, ready: READY });
  const { world, drain, run, listPlaces, getNode } = await setUp((world) => world.apply([role]));
  world.passes = () => false;
  await drain();
  await run();
  t.same(listPlaces(), ["running away", "running here", "running here"], "running is not ready");
  t.match(getNode().drain?.blocked, [{ name: "shop-web-2", status: "waiting" }, { status: "waiting" }]);
  world.passes = () => true;
  let fewestReady = Infinity;
  await run(() => (fewestReady = Math.min(fewestReady, world.listMembers().filter((vm) => isReady(vm, role)).length)));
  t.same([fewestReady, getNode().state], [2, "maintenance"]);
});

t.test("the last ready member restarts only with consent, whatever the leader proposes", async (t) => {
  const { world, drain, run, listPlaces, getNode } = await setUp((world) => world.apply([createRole("web")]));
  await drain("unready-member");
  await run();
  t.match(getNode().drain?.blocked, [{ status: "refused", reasons: { 1: /no ready member without shop-web-1.*--accept last-member/ } }]);
  await t.rejects(world.propose({ type: "node.evict", nodeId: "n2", vmId: world.listMembers()[0]!.id }), /no ready member/);
  await drain("last-member");
  await run();
  t.same(listPlaces(), ["running away"]);
});

t.test("a VM that is tied to its node stops only with consent, and starts when the node is back", async (t) => {
  const { world, drain, run, listPlaces, getNode } = await setUp((world) => createVms(world, { tied: { requirements: "name == 'n2'" } }));
  await drain();
  await run();
  t.match(getNode().drain?.blocked[0]?.reasons.at(-1), /down until n2 is back in service.*--accept downtime/);
  await drain("downtime");
  await run();
  t.same([listPlaces(), getNode().state], [["pending away"], "maintenance"]);
  await world.propose({ type: "node.undrain", nodeId: "n2", why: "test" });
  await run();
  t.same(listPlaces(), ["running here"]);
});

t.test("two VMs are not shut down for capacity that only one of them can have", async (t) => {
  // A node has 4 GiB. n1 is disabled, and n3 has 1.5 GiB in use, so 2.5 GiB are free.
  const big = { memoryMib: 1_536 };
  const { world, drain, run, listPlaces } = await setUp((world) => createVms(world, { a: big, b: big }));
  await world.propose({ type: "node.enable", nodeId: "n1", enabled: false });
  await createVms(world, { c: { ...big, requirements: "name == 'n3'" } });
  await world.run(10);
  await drain();
  await run();
  t.same(listPlaces(), ["running away", "running here", "running away"]);
});

const TOGETHER = createResource("policy", {
  id: "p",
  name: "p",
  enabled: true,
  members: ["a", "b"],
  strength: "must",
  weight: 1,
  target: { kind: "vms", rule: "same-node" },
});

t.test("of two VMs that are shut down together, neither takes the node that the other needs", async (t) => {
  const { world, drain, run, listPlaces } = await setUp((world) =>
    createVms(world, { a: { memoryMib: 1_536, rank: "freeMemoryMib" }, b: { memoryMib: 2_560 } }),
  );
  await createVms(world, { c: { memoryMib: 2_048, requirements: "name == 'n1'" }, d: { memoryMib: 512, requirements: "name == 'n3'" } });
  await world.run(10);
  await drain();
  await world.propose({ type: "node.evict", nodeId: "n2", vmId: "a" });
  await world.propose({ type: "node.evict", nodeId: "n2", vmId: "b" });
  await run();
  t.same(listPlaces().slice(0, 2), ["running away", "running away"]);
});

t.test("a same-node group stays with a member that is tied to the node, and returns with it", async (t) => {
  const { world, drain, run, listPlaces } = await setUp((world) => createVms(world, { a: {}, b: { requirements: "name == 'n2'" } }));
  await world.propose(TOGETHER);
  await drain();
  await run();
  t.same(listPlaces(), ["running here", "running here"]);
  await drain("downtime");
  await run();
  t.same(listPlaces(), ["pending away", "pending away"]);
  await world.propose({ type: "node.undrain", nodeId: "n2", why: "test" });
  await run();
  t.same(listPlaces(), ["running here", "running here"]);
});

for (const target of ["n1", "n3"])
  t.test(`a same-node group goes to ${target} if only that suits all of it`, async (t) => {
    const b = { requirements: `name != '${target === "n1" ? "n3" : "n1"}'` };
    const log = CommandLog.withNodes(3, { actions: ["migrate"] });
    log.running("a", "n2");
    log.running("b", "n2", b);
    log.ok(TOGETHER);
    const steps = planDrain(log.state, log.state.nodes.get("n2")!, { allowRestart: false, accepted: [] });
    t.same(
      steps.map(({ move }) => move?.nodeId),
      [target, target],
      "in a dry run",
    );
    log.suspect("n2");
    log.expire("n2");
    const { placements } = planPlacements(log.state, { vms: ["a", "b"], mode: "batch", kind: "recover", scoring: null }, "seed");
    t.same(
      placements.map(({ nodeId }) => nodeId),
      [target, target],
      "in a failover",
    );

    const { world, drain, run, listPlaces } = await setUp((world) => createVms(world, { a: {}, b }));
    await world.propose(TOGETHER);
    await drain();
    await run();
    t.same(listPlaces(), ["running away", "running away"], "with restarts");
  });

t.test("a member that crashes during a drain does not wait for one that cannot leave", async (t) => {
  const log = CommandLog.withNodes(2);
  log.running("a", "n2");
  log.running("b", "n2", { requirements: "name == 'n2'" });
  log.ok(TOGETHER);
  log.state.write({ table: "nodes", key: "n2", row: { ...log.state.nodes.get("n2")!, state: "draining" } });
  const a = log.vm("a");
  log.state.write({ table: "vms", key: "a", row: { ...a, state: "pending", claim: null, homeNodeId: "n2" } });
  const { placements } = planPlacements(log.state, { vms: ["a"], mode: "batch", kind: "start", scoring: null }, "seed");
  t.match(placements, [{ nodeId: "n1" }]);
});

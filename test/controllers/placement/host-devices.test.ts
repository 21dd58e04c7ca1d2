/** Each host device goes to one claim at a time, and failover, the HA verdict, drains and migrations know about it. */
import t from "tap";
import { seededRandom } from "../../../src/base/random.ts";
import { loadPlanInputs } from "../../../src/controllers/placement/replay.ts";
import { toPlanRecord } from "../../../src/scheduler/explain/record.ts";
import { checkFreezable } from "../../../src/model/ha/quorum-loss.ts";
import { computeUsage } from "../../../src/model/placement/capacity.ts";
import { validateToleranceProof } from "../../../src/model/placement/tolerance-check.ts";
import type { Policy } from "../../../src/model/placement/policy.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { planDrain } from "../../../src/controllers/node/drain-plan.ts";
import { createHaEvaluator } from "../../../src/controllers/ha/verdict.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";
import { checkTolerance } from "../../../src/scheduler/tolerance/tolerance.ts";
import { lint } from "../../../src/scheduler/policy-lint.ts";
import type { Command } from "../../../src/state/commands.ts";
import { HistoryCursor } from "../../../src/state/history.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";
import { autoCluster } from "../../support/cluster/live-cluster.ts";
import { definition } from "../../state/log.ts";

/** @param gpus the number on each node */
async function startCluster(gpus: number[]) {
  const cluster = await autoCluster(gpus.length, 4_096);
  const { store, nodeIds } = cluster;
  const propose = (command: Command) => store.propose(command, { actor: "test" });
  for (const [i, id] of nodeIds.entries()) {
    const node = store.state.nodes.get(id)!;
    const members = Array.from({ length: gpus[i]! }, (_, k) => [{ address: `0000:0${k}:00.0`, id: "pci:10de:2204" }]);
    const info = { ...node.info!, deviceGroups: members.map((group) => ({ members: group, problem: "" })) };
    store.state.write({ table: "nodes", key: id, row: { ...node, info } });
  }
  const name = (device: string, match: string) =>
    propose({ type: "resource.create", kind: "host-device", spec: { name: device, match: [match], vdcs: ["*"] } as never });
  await name("gpu", "pci:10de:2204");
  const create = (devices: Record<string, string[]>, nodeId: string | null = null) => {
    const vms = Object.entries(devices).map(([id, hostDevices]) => ({
      id,
      definition: definition(id, { hostDevices, nics: [], disks: [] }),
    }));
    return propose({ type: "vm.create", vms: vms.map((vm) => ({ ...vm, hold: false, nodeId, power: "on" })) });
  };
  const vm = (id: string): Vm => store.state.vms.get(id)!;
  const held = (id: string): string[] =>
    vm(id).claim?.hostDevices?.map(({ members }) => `n${nodeIds.indexOf(vm(id).claim!.nodeId) + 1}/${members[0]!.address}`) ?? [];
  return { ...cluster, propose, name, create, vm, held };
}

t.test("a plan assigns each device once, and a stopped VM frees its device", async (t) => {
  const { create, settle, held, vm, propose } = await startCluster([2, 1, 0]);
  await create({ a: ["gpu"], b: ["gpu"], c: ["gpu"], d: ["gpu"] });
  await settle();
  t.same(["a", "b", "c", "d"].flatMap(held).toSorted(), ["n1/0000:00:00.0", "n1/0000:01:00.0", "n2/0000:00:00.0"]);
  t.match(vm("d").pendingReasons, [
    { code: "host-device-in-use", nodes: 2 },
    { code: "host-device", detail: "n3: host device gpu is missing" },
  ]);
  const freed = held("a");
  await propose({ type: "vm.desire", vmId: "a", action: "force-shutdown", nodeId: null });
  await settle();
  await settle(); // the scheduler runs before the nodes in each round
  t.same(held("d"), freed);
});

t.test("the applier refuses a plan that assigns a device twice", async (t) => {
  const { create, store, nodeIds, vm } = await startCluster([1]);
  await create({ a: ["gpu"], b: ["gpu"] });
  const placements = ["a", "b"].map((vmId) => ({ vmId, nodeId: nodeIds[0]!, generation: vm(vmId).generation }));
  await store.propose({ type: "vm.place", placements, rejections: [] } as never, { actor: "scheduler", term: store.term });
  t.same([store.state.vms.get("a")?.claim?.hostDevices?.length, store.state.vms.get("b")?.claim], [1, null]);
});

t.test("a node cannot report malformed devices, or any number of them", async (t) => {
  const { propose, store, nodeIds } = await startCluster([1]);
  const read = () => store.state.nodes.get(nodeIds[0]!)!.info!;
  const group = read().deviceGroups![0]!;
  const member = group.members[0]!;
  const malformed = [[], [{ ...member, address: "../x" }], Array(65).fill(member)].map((members) => ({ members, problem: "" }));
  await propose({ type: "node.info", nodeId: nodeIds[0]!, info: { ...read(), deviceGroups: [...malformed, ...Array(999).fill(group)] } });
  t.same(read().deviceGroups, Array(253).fill(group));
});

t.test("an address wins over an ID, and a renamed device stays with its VM", async (t) => {
  const { create, settle, held, name } = await startCluster([2]);
  await create({ a: ["gpu", "gpu"] });
  await settle();
  await name("best", "n1/0000:01:00.0");
  await create({ b: ["best"] });
  await settle();
  t.same([held("a").length, held("b")], [2, []]);
});

t.test("failover needs a free device", async (t) => {
  const { create, settle, held, vm, store, nodeIds, failNode, propose } = await startCluster([0, 1, 1]);
  await create({ a: ["gpu"] });
  await settle();
  const verdict = () => [createHaEvaluator(store.state)(vm("a")), checkTolerance(store.state, { nodes: 1, zones: false }).verdict];
  t.match(verdict(), [{ code: "protected" }, "protected"]);
  await create({ b: ["gpu"] });
  await settle();
  t.match(verdict(), [{ code: "placement", reason: /host device gpu is in use/ }, /overcommitted|unproven/]);

  const { nodeId } = vm("a").claim!;
  await t.rejects(propose({ type: "vm.suspend", vmId: "a" }), /uses host device gpu/);
  t.match(planDrain(store.state, store.state.nodes.get(nodeId)!, { allowRestart: false, accepted: [] }), [
    { action: "blocked", reasons: [/cannot be live-migrated because it uses host device gpu/] },
  ]);
  const planRestart = () =>
    planDrain(store.state, store.state.nodes.get(nodeId)!, { allowRestart: true, accepted: [] }).map(({ action }) => action);
  t.same(planRestart(), ["blocked"]);

  const spare = held("b");
  await propose({ type: "vm.desire", vmId: "b", action: "force-shutdown", nodeId: null });
  await settle();
  t.same(planRestart(), ["restart"]);
  await failNode(nodeId);
  t.same([vm("a").state, held("a")], ["running", spare]);
  t.not(vm("a").claim?.nodeId, nodeIds[0]);
});

t.test("a VM with a host device is not frozen", async (t) => {
  const ha = { enabled: true, priority: 0, onQuorumLoss: "freeze" } as const;
  const vm = testVm("a", { hostDevices: ["hba"], ha }, { claim: "n1" });
  t.match(checkFreezable(testView([testNode("n1", { actions: ["freeze"] })], [vm]), vm, "n1"), /host device hba/);
});

t.test("with fractional CPUs, plans never overcommit a node, and a proof of tolerance holds", async (t) => {
  const random = seededRandom(Number(process.env["ROOST_SEED"] ?? 37));
  const nodes = ["n1", "n2", "n3"].map((id) => testNode(id, { cpus: 1 + random.below(2), guardian: "test" }));
  const problems: string[] = [];
  for (let round = 0; round < 60; round++) {
    const waiting = Array.from({ length: 2 + random.below(10) }, (_, i) =>
      testVm(`v${i}`, { cpus: 1, cpuShare: (1 + random.below(9)) / 10 }),
    );
    const build = (vms: Vm[]) => testView(nodes, vms, [], { "scheduler.cpuRatio": 1 });
    const { placements } = planPlacements(
      build(waiting),
      { vms: waiting.map(({ id }) => id), mode: "batch", kind: "start", scoring: null },
      "s",
    );
    const running = placements.map(({ vmId, nodeId }) =>
      testVm(vmId, waiting.find(({ id }) => id === vmId)!.definition, { claim: nodeId }),
    );
    const view = build(running);
    for (const { id, info } of nodes)
      if ((computeUsage(view).nodes.get(id)?.cpus ?? 0) > info!.cpus) problems.push(`${round}: ${id} is overcommitted`);
    const tolerance = checkTolerance(view, { nodes: 1, zones: false });
    if (tolerance.verdict !== "protected") continue;
    problems.push(...validateToleranceProof(view, { ...tolerance, viewIndex: view.index }));
    for (const lost of nodes) {
      const displaced = running.filter(({ claim }) => claim?.nodeId === lost.id);
      const vms = running.map((vm) => (displaced.includes(vm) ? testVm(vm.id, vm.definition) : vm));
      const after = testView(
        nodes.filter((node) => node !== lost),
        vms,
        [],
        { "scheduler.cpuRatio": 1 },
      );
      const plan = planPlacements(after, { vms: displaced.map(({ id }) => id), mode: "batch", kind: "recover", scoring: null }, "s");
      if (plan.rejections.length > 0) problems.push(`${round}: the failure of ${lost.id} is not survived`);
    }
  }
  t.same(problems, []);
});

t.test("a plan that was made while a device was in flight replays the same", async (t) => {
  const { store, nodeIds, create } = await startCluster([1]);
  await create({ a: ["gpu"] });
  const inFlight = new Map([[nodeIds[0]!, { memoryMib: 0, cpus: 0, hostDevices: ["gpu"] }]]);
  const request = { vms: ["a"], mode: "one-by-one", kind: "start", scoring: null, inFlight } as const;
  const planRecord = toPlanRecord(planPlacements(store.state, request, "seed"), request);
  t.same(loadPlanInputs(new HistoryCursor(store.state), planRecord)?.request.inFlight, inFlight);
});

t.test("the policy lint sees a VM with a device", async (t) => {
  const { store, nodeIds, create, settle } = await startCluster([1, 1]);
  await create({ a: ["gpu"] });
  await settle();
  const target = { kind: "nodes" as const, nodeIds: [nodeIds[0]!] };
  const policy: Policy = { id: "x", name: "x", enabled: true, members: ["a"], strength: "must", weight: 1, target, revision: 1 };
  const { findings } = lint({ ...store.view(), policies: new Map([["x", policy]]) }, [policy]);
  t.ok(findings.some(({ code }) => code === "after-loss"));
});

t.test("a drain does not shut down two VMs for one free device", async (t) => {
  const { create, settle, store, nodeIds } = await startCluster([2, 1]);
  await create({ a: ["gpu"], b: ["gpu"] }, nodeIds[0]);
  await settle();
  t.match(planDrain(store.state, store.state.nodes.get(nodeIds[0]!)!, { allowRestart: true, accepted: [] }), [
    { action: "restart" },
    { action: "blocked", costs: [{ cause: "downtime" }] },
  ]);
});

/** Policies, zones' roles, edits of nodes, settings of a vdc, cold migration: rows that name rows. */
import t from "tap";
import { seededRandom } from "../../../src/base/random.ts";
import { listVmPolicies, type Policy } from "../../../src/model/placement/policy.ts";
import type { View } from "../../../src/model/view.ts";
import { mentions } from "../../support/messages.ts";
import { CommandLog } from "../log.ts";
import { createResource, deleteResource, updateResource } from "../../support/cluster/commands.ts";

type Draft = Omit<Policy, "revision">;

function policy(id: string, changes: Partial<Draft> = {}): Draft {
  return {
    id,
    name: id,
    enabled: true,
    members: ["a"],
    strength: "must",
    weight: 1,
    target: { kind: "nodes", nodeIds: ["n1"] },
    ...changes,
  };
}

const REFUSED: { name: string; policy: Partial<Draft>; field: string }[] = [
  { name: "an unknown VM", policy: { members: ["a", "nobody"] }, field: "members[1]" },
  { name: "an unknown node", policy: { target: { kind: "nodes", nodeIds: ["n9"] } }, field: "nodes[0]" },
  { name: "no node at all", policy: { target: { kind: "nodes", nodeIds: [] } }, field: "nodes" },
  { name: "an unknown zone", policy: { target: { kind: "zones", zones: ["nowhere"] } }, field: "zones[0]" },
  { name: "must-not with zones", policy: { strength: "must-not", target: { kind: "zones", zones: ["primary"] } }, field: "rule" },
  { name: "prefer-not with VMs", policy: { strength: "prefer-not", target: { kind: "vms", rule: "same-node" } }, field: "rule" },
  { name: "a weight out of range", policy: { weight: 1_001 }, field: "weight" },
  { name: "a bad name", policy: { name: "Not A Name" }, field: "name" },
];

t.test("a policy that names missing objects is refused, field by field", async (t) => {
  const log = CommandLog.withNodes(2);
  log.create("a");
  for (const { name, policy: changes, field } of REFUSED) {
    const fault = log.refused(createResource("policy", policy("p", changes)));
    t.match(fault, { kind: "invalid", violations: [{ field }] }, name);
  }
});

t.test("a policy is created, toggled, updated and deleted, and a replay gives the same state", async (t) => {
  const log = CommandLog.withNodes(2);
  log.create("a");
  log.ok(createResource("policy", policy("p")));
  t.match(log.refused(createResource("policy", policy("q", { name: "p" }))), { kind: "exists", what: "policy" });
  log.ok({ type: "policy.enable", policyId: "p", enabled: false });
  t.equal(log.state.policies.get("p")?.enabled, false);
  log.ok(updateResource("policy", policy("p", { strength: "prefer", enabled: false })));
  t.match(log.state.policies.get("p"), { enabled: false, strength: "prefer" });
  t.match(log.refused(deleteResource("policy", "nobody")), { kind: "not-found" });
  t.same([...log.replayed().policies], [...log.state.policies]);
  log.ok(deleteResource("policy", "p"));
  t.equal(log.state.policies.size, 0);
});

t.test("conflicting policies are refused when they are enabled, but not while they are disabled", async (t) => {
  const log = CommandLog.withNodes(2);
  for (const id of ["a", "b"]) log.create(id);
  log.ok(createResource("policy", policy("on-one")));
  const against = policy("not-one", { strength: "must-not" });
  t.match(log.refused(createResource("policy", against)), {
    kind: "precondition",
    reason: /on-one, not-one.*no eligible node remains for a/,
  });
  log.ok(createResource("policy", { ...against, enabled: false }));
  t.match(log.refused({ type: "policy.enable", policyId: "not-one", enabled: true }), { kind: "precondition" });
  const both = ["a", "b"];
  log.ok(createResource("policy", policy("same", { members: both, target: { kind: "vms", rule: "same-node" } })));
  t.match(log.refused(createResource("policy", policy("apart", { members: both, target: { kind: "vms", rule: "different-nodes" } }))), {
    kind: "precondition",
    reason: /same, apart.*both on the same node and on different nodes/,
  });
});

t.test("a single policy that no node satisfies yet is accepted", async (t) => {
  const log = CommandLog.withNodes(2);
  log.create("a");
  log.ok(createResource("policy", policy("ssd", { target: { kind: "nodes", nodeIds: [], labels: { disk: "ssd" } } })));
  t.match(
    log.apply({ type: "vm.place", placements: [{ vmId: "a", nodeId: "n2", generation: log.vm("a").generation }], rejections: [] }).outcome,
    {
      ok: true,
      result: { refused: [{ code: "policy", detail: "n2: policy ssd: must be on nodes with disk=ssd" }] },
    },
  );
  log.ok({ type: "node.set", nodeId: "n2", labels: { disk: "ssd" }, zone: null, partition: null });
  t.same(log.place("a", "n2").ids, ["a"], "the label changed what the policy means, live");
});

t.test("a label selects a policy's members, and a deleted VM leaves the policies that name it", async (t) => {
  const log = CommandLog.withNodes(3);
  log.ok(
    createResource(
      "policy",
      policy("apart", { members: [], memberLabels: { app: "web" }, target: { kind: "vms", rule: "different-nodes" } }),
    ),
  );
  log.running("a", "n1", { labels: { app: "web" } });
  log.create("b", { labels: { app: "web" } });
  log.create("c", { labels: { app: "db" } });
  t.match(log.place("b", "n1").refused, [{ code: "vm-policy" }]);
  t.same(log.place("c", "n1").ids, ["c"]);
  log.ok(createResource("policy", policy("named", { members: ["b", "c"], strength: "prefer" })));
  log.ok({ type: "vm.desire", vmId: "b", action: "delete", nodeId: null });
  t.same(log.state.policies.get("named")?.members, ["c"]);
});

t.test("zone roles can be set and removed", async (t) => {
  const log = CommandLog.withNodes(1);
  log.ok({ type: "zone.set", zone: "east", role: "primary" });
  t.equal(log.state.zoneRoles.get("east"), "primary");
  t.match(log.refused({ type: "zone.set", zone: "No Zone", role: "primary" }), { kind: "invalid" });
  log.ok({ type: "zone.set", zone: "east", role: null });
  t.equal(log.state.zoneRoles.size, 0);
});

t.test("a node's labels, zone and partition change live, unless it has VMs of another partition", async (t) => {
  const log = CommandLog.withNodes(2);
  log.ok({ type: "node.set", nodeId: "n1", labels: { rack: "r1", disk: "ssd" }, zone: "east", partition: null });
  log.ok({ type: "node.set", nodeId: "n1", labels: { rack: null }, zone: null, partition: "gold" });
  t.match(log.state.nodes.get("n1"), { labels: { disk: "ssd" }, zone: "east", partition: "gold" });
  t.notOk(Object.hasOwn(log.state.nodes.get("n1")?.labels ?? {}, "rack"));
  t.match(log.refused({ type: "node.set", nodeId: "n1", labels: { "Bad Key": "x" }, zone: "Bad Zone", partition: null }), {
    kind: "invalid",
    violations: [{ field: "labels.Bad Key" }, { field: "zone" }],
  });
  log.running("a", "n1", { partition: "gold" });
  t.match(log.refused({ type: "node.set", nodeId: "n1", labels: {}, zone: null, partition: "" }), {
    kind: "precondition",
    code: "other-partition",
    reason: mentions("a"),
  });
});

t.test("a vdc can override the scoring until it is reset, but not cluster-wide settings", async (t) => {
  const log = CommandLog.withNodes(1);
  log.ok({ type: "setting.set", key: "scheduler.scoring", value: "consolidate", vdc: "web" });
  t.same(log.state.cluster?.vdcSettings, { web: { "scheduler.scoring": "consolidate" } });
  t.equal(log.state.cluster?.settings["scheduler.scoring"], "balance");
  t.match(log.refused({ type: "setting.set", key: "ha.claimMs", value: 4_000, vdc: "web" }), {
    kind: "invalid",
    violations: [{ field: "key" }],
  });
  t.match(log.refused({ type: "setting.set", key: "scheduler.rank", value: "cpus >" }), { kind: "invalid" });
  log.ok({ type: "setting.reset", key: "scheduler.scoring", vdc: "web" });
  t.same(log.state.cluster?.vdcSettings, {});
});

t.test("a stopped VM's home node can change if the filters allow it, but a running VM's cannot", async (t) => {
  const log = CommandLog.withNodes(2);
  log.create("a", {}, "off");
  log.ok({ type: "vm.rehome", vmId: "a", nodeId: "n2" });
  t.equal(log.vm("a").homeNodeId, "n2");
  log.ok(createResource("policy", policy("stays", { target: { kind: "nodes", nodeIds: ["n2"] } })));
  t.match(log.refused({ type: "vm.rehome", vmId: "a", nodeId: "n1" }), { kind: "precondition", reason: /policy stays/ });
  log.running("b", "n1");
  t.match(log.refused({ type: "vm.rehome", vmId: "b", nodeId: "n2" }), { kind: "precondition", reason: /running/ });
});

t.test("a placement's pinned CPUs are stored in the claim", async (t) => {
  const log = CommandLog.withNodes(1, {
    cpuTopology: { sockets: 1, coresPerSocket: 4, threadsPerCore: 1, numa: [{ id: 0, cpus: [0, 1, 2, 3], memoryMib: 4_096 }] },
  });
  log.create("a", { cpus: 2, cpuPinning: { numa: "one" } });
  log.ok({ type: "vm.place", placements: [{ vmId: "a", nodeId: "n1", generation: log.vm("a").generation, cpus: [2, 3] }], rejections: [] });
  t.same(log.vm("a").claim?.cpus, [2, 3]);
});

t.test("a member on a disabled node still binds the others to that node", async (t) => {
  const log = CommandLog.withNodes(2, { actions: ["migrate"] });
  for (const id of ["a", "b"]) log.running(id, "n1");
  log.ok(createResource("policy", policy("p", { members: ["a", "b"], target: { kind: "vms", rule: "same-node" } })));
  log.ok({ type: "node.enable", nodeId: "n1", enabled: false });
  const { outcome } = log.apply({ type: "vm.migrate", vmId: "b", nodeId: "n2", generation: log.vm("b").generation, why: "" });
  t.match(outcome, { fault: { reason: /must be on the same node/ } });
});

t.test("a running VM cannot take a label whose policy leaves it no node", async (t) => {
  const log = CommandLog.withNodes(2);
  log.running("a", "n1");
  const labels = { tier: "db" };
  const target: Policy["target"] = { kind: "nodes", nodeIds: [], labels: { disk: "ssd" } };
  log.ok(createResource("policy", policy("p", { members: [], memberLabels: labels, target })));
  const { outcome } = log.apply({ type: "vm.set", vmId: "a", definition: { ...log.vm("a").definition, labels } });
  t.match(outcome, { fault: { code: "no-suitable-node" } });
});

for (const action of ["restart", "force-restart"] as const)
  t.test(`a ${action} for pending changes is refused while no node could start the VM again`, async (t) => {
    const log = CommandLog.withNodes(2);
    log.running("a", "n1");
    log.ok(createResource("policy", policy("p")));
    log.ok({ type: "vm.set", vmId: "a", definition: { ...log.vm("a").definition, cpus: 3 } });
    log.hello("n1", { memoryMib: 512 });
    const restart = { type: "vm.desire", vmId: "a", action, nodeId: null } as const;
    t.match(log.apply(restart).outcome, { fault: { code: "no-suitable-node" } });
    log.hello("n1");
    log.ok(restart);
  });

t.test("among many policies, a VM's own are found without reading the others", async (t) => {
  const random = seededRandom(Number(process.env["ROOST_SEED"] ?? 1));
  const drawLabels = () => Object.fromEntries(["x", "y"].flatMap((key) => (random.below(3) === 0 ? [] : [[key, `${random.below(2)}`]])));
  const log = CommandLog.withNodes(2);
  log.create("a");
  const { state } = log;
  const { definition } = state.vms.get("a")!;
  let reads = 0;
  const other = new Proxy(
    { ...policy("other", { members: [], memberLabels: { z: "1" } }), revision: 1 },
    { get: (row, field) => (reads++, Reflect.get(row, field)) },
  );
  state.write({ table: "policies", key: "other", row: other });
  const listIndexed = (labels: Record<string, string>) => listVmPolicies(state, "a", { ...definition, labels });
  for (let round = 0; round < 200; round++) {
    const key = `p${random.below(30)}`;
    const row = policy(key, {
      members: random.below(4) === 0 ? ["a"] : [],
      memberLabels: drawLabels(),
      weight: random.below(3),
      enabled: random.below(5) > 0,
    });
    state.write({ table: "policies", key, row: random.below(5) === 0 ? null : { ...row, revision: 1 } });
    const labels = drawLabels();
    const plain = listVmPolicies({ ...(state as View), policies: new Map(state.policies) }, "a", { ...definition, labels });
    if (JSON.stringify(listIndexed(labels)) !== JSON.stringify(plain)) return t.same(listIndexed(labels), plain, `round ${round}`);
  }
  reads = 0;
  t.same([listIndexed({ x: "0", y: "1" }).length > 0, reads], [true, 0]);
});

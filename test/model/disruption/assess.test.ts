/** What each kind of disruption costs. The procedures that ask have their own tests. */
import t from "tap";
import { assessDisruption, type Disruption } from "../../../src/model/disruption/assess.ts";
import { CONSENT_NAMES, explainCosts, parseConsents } from "../../../src/model/disruption/cost.ts";
import type { Node } from "../../../src/model/node/node.ts";
import type { View } from "../../../src/model/view.ts";
import { CommandLog } from "../../state/log.ts";
import { createBalancer, withEdgeNodes } from "../../support/cluster/edges.ts";
import { Evictions } from "../../../src/model/disruption/evictions.ts";

const listCauses = (view: View, disruption: Disruption): string[] =>
  assessDisruption(view, disruption).map(({ cause, status }) => `${cause} ${status}`);

/** Returns the causes of each kind of disruption of n1. The nodes are voters, unless the changes say otherwise. */
function assessNode(...changes: Partial<Node>[]): string[][] {
  const { state } = CommandLog.withNodes(changes.length);
  for (const [i, node] of [...state.nodes.values()].entries()) Object.assign(node, { role: "voter" }, changes[i]);
  const node = state.nodes.get("n1")!;
  return [
    listCauses(state, { kind: "restart-agent", node }),
    listCauses(state, { kind: "drain-node", node }),
    listCauses(state, { kind: "reboot-host", node, by: "self-test" }),
  ];
}

t.test("quorum", async (t) => {
  const down = { state: "unreachable" } as const;
  const free = [[], [], []];
  const waiting = [["quorum waiting"], ["quorum waiting"], ["quorum waiting"]];
  t.same(assessNode({}, {}, {}), free, "2 of 3 stay");
  t.same(assessNode({}, {}, down), waiting, "1 of 3 would stay");
  t.same(assessNode({}, {}, { parkedMs: 1 }), waiting, "an agent that is stopping is as good as down");
  t.same(assessNode({}, {}, {}, {}, down), free, "3 of 5 stay");
  t.same(assessNode({}, {}, { state: "disabled" }, down, down), waiting, "2 of 5 would stay");
  t.same(assessNode({ role: "non-voter" }, {}, {}, down), free, "a node without a vote is never needed");
  t.same(assessNode({}), [["quorum notice"], ["quorum notice"], ["quorum refused"]], "the only voter");
  t.same(assessNode({}, {}, { state: "maintenance" }), [[], ["procedure refused"], ["procedure refused"]], "n3 may be off at any time");
  t.same(assessNode({}, {}, {}, {}, { state: "maintenance" }), free, "3 of 5 stay even then");
});

t.test("consent covers every cause but quorum", async (t) => {
  const { state } = CommandLog.withNodes(1);
  const node = Object.assign(state.nodes.get("n1")!, { role: "voter" });
  node.info!.foreign = ["a", "b"].map((name) => ({ id: name, name, isRunning: true, memoryMib: 1, cpus: 1 }));
  t.same(explainCosts(assessDisruption(state, { kind: "reboot-host", node, by: "self-test" }, CONSENT_NAMES)), [
    "the cluster would lose quorum without n1: it is the only voter",
    "a, b would stop with n1, because roost cannot move VMs that it does not manage (accepted)",
  ]);
  t.throws(() => parseConsents("--accept", ["quorum"]), /cannot be accepted/);
  t.throws(() => parseConsents("--accept", ["toString"]), /expected any of downtime/);
});

t.test("a load balancer's own checks say which of its members are ready", async (t) => {
  const log = withEdgeNodes(2);
  for (const name of ["a", "b"]) log.running(name, "n1", { nics: [{ network: "net", bridge: "", mac: "", model: "virtio" }] });
  const create = createBalancer("web");
  log.ok({ ...create, spec: { ...create.spec, vms: ["a", "b"] } as typeof create.spec });
  const assess = (members?: Record<string, string>): string[] => {
    const { status: _, ...edge } = log.state.edges.get("web")!;
    log.state.write({ table: "edges", key: "web", row: { ...edge, nodeId: "n2", ...(members && { status: { problem: "", members } }) } });
    return listCauses(log.state, { kind: "evict-vm", vm: log.vm("a") });
  };
  const waiting = ["unready-member waiting", "last-member waiting"];
  t.same(assess({ a: "healthy", b: "healthy" }), []);
  t.same(assess({ a: "healthy", b: "unhealthy" }), waiting, "b is running, and may pass yet");
  t.same(assess({ a: "unhealthy", b: "unhealthy" }), [], "nobody would miss a");
  t.same(assess(), waiting, "no report is not a good report");
  log.ok({ type: "vm.desire", vmId: "b", action: "shutdown", nodeId: null });
  t.same(assess({ a: "healthy", b: "healthy" }), ["last-member refused"], "the report is older than the shutdown of b");
  t.same(listCauses(log.state, { kind: "migrate-vm", vm: log.vm("a"), target: log.state.nodes.get("n2")! }), ["connections notice"]);
  t.same(listCauses(log.state, { kind: "drain-node", node: log.state.nodes.get("n2")! }), ["connections notice"], "the edge moves");
  log.ok({ type: "node.enable", nodeId: "n1", enabled: false });
  t.same(listCauses(log.state, { kind: "drain-node", node: log.state.nodes.get("n2")! }), ["downtime refused"]);
});

t.test("a running job holds up its VM and its node, but not a restart of the agent", async (t) => {
  const log = CommandLog.withNodes(2);
  log.running("v", "n2");
  const { taskIds = [] } = log.ok({ type: "task.start", vmId: "v", job: "check-disks", params: {} });
  const node = log.state.nodes.get("n2")!;
  const migration = { kind: "migrate-vm", vm: log.vm("v"), target: log.state.nodes.get("n1")! } as const;
  t.same(listCauses(log.state, migration), [], "one that is queued follows its VM");
  const task = log.state.tasks.get(taskIds[0]!)!;
  log.state.write({ table: "tasks", key: task.id, row: { ...task, jobs: [{ ...task.jobs[0]!, state: "sent", nodeId: "n2" }] } });
  t.same(listCauses(log.state, migration), ["backup waiting"]);
  t.same(listCauses(log.state, { kind: "reboot-host", node, by: "rolling reboot" }), ["backup waiting"]);
  t.same(listCauses(log.state, { kind: "restart-agent", node }), ["backup notice"]);
});

t.test("evicted VMs do not count on the same dedicated CPUs", async (t) => {
  const log = CommandLog.withNodes(2, {
    cpus: 4,
    cpuTopology: { sockets: 1, coresPerSocket: 4, threadsPerCore: 1, numa: [{ id: 0, cpus: [0, 1, 2, 3], memoryMib: 4_096 }] },
  });
  const [a, b] = ["a", "b"].map((name) => {
    log.running(name, "n1", { cpus: 2 });
    const vm = log.vm(name);
    return { ...vm, definition: { ...vm.definition, cpuPinning: { numa: "any" as const } } };
  });
  const evictions = new Evictions(log.state);
  t.ok(evictions.canRestart(b!));
  evictions.add(a!);
  t.notOk(evictions.canRestart(b!), "n2 keeps one of its four CPUs for the host");
});

t.test("restarting the only voter costs the HA VMs of other nodes", async (t) => {
  const log = CommandLog.withNodes(2);
  log.running("v", "n2", { disks: [] });
  Object.assign(log.state.nodes.get("n2")!, { role: "non-voter" });
  const node = Object.assign(log.state.nodes.get("n1")!, { role: "voter" });
  t.same(listCauses(log.state, { kind: "restart-agent", node }), ["quorum notice", "downtime refused"]);
});

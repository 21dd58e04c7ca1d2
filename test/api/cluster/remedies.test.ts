/** What is found says what it is about, and which commands help now. */
import t from "tap";
import { listProblems } from "../../../src/controllers/health/runner.ts";
import { toFinding } from "../../../src/api/cluster/doctor.ts";
import { listRemedies } from "../../../src/model/health/remedy.ts";
import { statusService } from "../../../src/api/cluster/status.ts";
import { seedCluster } from "../../support/web/sample-resources.ts";
import { autoCluster } from "../../support/cluster/live-cluster.ts";

const cluster = await autoCluster(3, 8 * 1024);
await seedCluster(cluster);
const { store } = cluster;
const { state } = store;
const shop1 = () => state.vms.get(state.vmIdByName.get("shop1")!)!;
const node = state.nodes.get(shop1().claim!.nodeId)!;

/** `node n1: node fence n1` */
function found(code: string): string[] {
  return listProblems(state, Date.now(), null)
    .filter((problem) => problem.code === code)
    .map((problem) => {
      const lines = listRemedies(state, problem).map((one) => [one.command, ...one.arguments].join(" "));
      return `${problem.about?.kind} ${problem.about?.name}: ${lines.join(", ")}`;
    });
}

t.test("a VM that no node can restart is down, but one that waits for its first start is not", async (t) => {
  const vm = shop1();
  const pendingReasons = [{ code: "memory" as const, nodes: 3, detail: "not enough memory" }];
  for (const history of [vm.history, []]) {
    state.write({ table: "vms", key: vm.id, row: { ...vm, state: "pending", claim: null, pendingReasons, history } });
    t.equal(found("vm-stranded").length > 0, history.length > 0);
    const { problems } = await statusService.GetStatus({ consistency: "CONSISTENCY_STALE" }, cluster.as());
    t.equal(problems?.includes("1 VM down"), history.length > 0);
  }
  const turn = [{ code: "start-order" as const, nodes: 3, detail: "waiting for its turn" }];
  state.write({ table: "vms", key: vm.id, row: { ...vm, state: "pending", claim: null, pendingReasons: turn } });
  t.same(found("vm-stranded"), [], "nor is one that waits for its turn after an outage");
  state.write({ table: "vms", key: vm.id, row: vm });
});

t.test("the remedy for a full pool empties only the trash that is stored in it", async (t) => {
  const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 2 ** 40, freeBytes: 0 }];
  state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, pools } } });
  const old = [...state.trash.values()][0]!;
  const elsewhere = { ...old.vm, id: "elsewhere", definition: { ...old.vm.definition, disks: [] } };
  state.write({ table: "trash", key: elsewhere.id, row: { ...old, vm: elsewhere } });
  t.same(found("pool-room"), [`pool default: trash empty ${old.vm.id}`]);
});

t.test("fencing is suggested while VMs wait for an unreachable node, and removing it never is", async (t) => {
  await store.propose({ type: "node.suspect", nodeId: node.id, silentMs: 2_000 }, { actor: "test", term: store.term });
  t.same(found("node"), [`node ${node.name}: node fence ${node.name}`]);
  t.match(listProblems(state, Date.now(), null).find(({ code }) => code === "node")?.what, /^the cluster is waiting for a heartbeat/);
  await store.propose(
    { type: "node.fence", nodeId: node.id, proof: { kind: "operator", nodeId: node.id, user: "ann" } },
    { actor: "test" },
  );
  t.same(found("node"), [`node ${node.name}: `]);
  const failover = { ...shop1().failover!, toNodeId: state.nodeIdByName.get("n1")!, runningMs: 1 };
  state.write({ table: "vms", key: shop1().id, row: { ...shop1(), failover } });
  t.match(
    toFinding(
      state,
      listProblems(state, Date.now(), null).find(({ code }) => code === "node")!,
    ),
    {
      title: `Node ${node.name} was fenced`,
      message: /^it stopped responding, and its VMs? .*shop1.* restarted on n1/,
    },
  );
});

t.test("the remedy for a failed VM starts it", async (t) => {
  state.write({ table: "vms", key: shop1().id, row: { ...shop1(), state: "failed" } });
  t.same(found("vm-failed"), ["vm shop1: vm start shop1"]);
});

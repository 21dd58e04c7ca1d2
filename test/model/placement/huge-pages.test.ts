import t from "tap";
import { checkCapacity } from "../../../src/model/placement/constraints.ts";
import { createViewValidator } from "../../../src/model/vm/validate-in-cluster.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";
import { checkTolerance } from "../../../src/scheduler/tolerance/tolerance.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";

const HUGE = { hugePages: true, memoryMib: 512 } as const;
const nodes = [testNode("n1", { hugePagesMib: 1_024 }), testNode("n2", { hugePagesMib: 512 }), testNode("n3", {})];

t.test("a node's huge pages are not overcommitted", async (t) => {
  const view = testView(nodes, [testVm("old", HUGE, { claim: "n1" }), ...["a", "b", "c"].map((id) => testVm(id, HUGE))]);
  for (const mode of ["one-by-one", "batch"] as const) {
    const { placements, rejections } = planPlacements(view, { vms: ["a", "b", "c"], mode, kind: "start", scoring: null }, "s");
    t.same(placements.map(({ nodeId }) => nodeId).toSorted(), ["n1", "n2"]);
    t.match(rejections, [{ reasons: [{ code: "huge-pages", nodes: 3 }] }]);
  }
  const old = view.vms.get("old")!;
  const grown = { ...old, definition: { ...old.definition, memoryMib: 1_152 } };
  t.match(checkCapacity(view, grown, nodes[0]!), { code: "huge-pages" }, "nor by hot-add");
});

t.test("a VM on huge pages needs almost none of the other memory, which excludes them", async (t) => {
  const node = testNode("n1", { memoryMib: 1_100, reserveMib: 1_024, hugePagesMib: 1_024 });
  const check = (vm: ReturnType<typeof testVm>) => checkCapacity(testView([node], [vm]), vm, node);
  t.equal(check(testVm("huge", HUGE)), null);
  t.match(check(testVm("plain", { memoryMib: 512 })), { code: "memory" });
  const validate = createViewValidator(testView([node], []), null);
  t.same(validate(testVm("huge", HUGE).definition), [], "it can be created");
});

t.test("failover capacity counts them", async (t) => {
  const check = (ids: string[]) => {
    const vms = ids.map((id) => testVm(id, HUGE, { claim: "n1" }));
    return checkTolerance(testView(nodes, vms), { nodes: 1, zones: false }).verdict;
  };
  t.equal(check(["a"]), "protected");
  t.not(check(["a", "b"]), "protected");
});

/** Pending reasons are ordered so that the most relevant one comes first. */
import t from "tap";
import type { Policy } from "../../../src/model/placement/policy.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";

t.test("an unavailable node is a pending reason only if it could otherwise run the VM", (t) => {
  const nodes = ["n1", "n2", "n3"].map((id) => ({ ...testNode(id, {}), zone: id === "n3" ? "east" : "west" }));
  const inZone: Policy = {
    id: "p",
    name: "east-only",
    enabled: true,
    members: ["a"],
    strength: "must",
    weight: 1,
    target: { kind: "zones", zones: ["east"] },
    revision: 0,
  };
  const reasons = (away: string): unknown => {
    const there = nodes.map((node) => (node.id === away ? { ...node, state: "disabled" as const } : node));
    const room = there.map((node) => (node.id === "n3" ? { ...node, info: { ...node.info!, memoryMib: 0 } } : node));
    const view = { ...testView(room, [testVm("a", { memoryMib: 100 })]), policies: new Map([["p", inZone]]) };
    const { rejections } = planPlacements(view, { vms: ["a"], mode: "batch", kind: "start", scoring: null }, "s");
    return rejections[0]?.reasons.map(({ code, nodes: count }) => `${count} ${code}`);
  };
  t.same(reasons("n1"), ["1 memory", "2 policy"], "n1 is away, and not in the zone either");
  t.same(reasons("n3"), ["1 node-not-ready", "2 policy"], "the only one in the zone is away: that is why it waits");
  t.end();
});

t.test("a VM whose bridge exists on no node does not wait for an unavailable node", (t) => {
  const nodes = [testNode("n1", {}), { ...testNode("n2", {}), state: "disabled" as const }];
  const vm = testVm("a", { nics: [{ bridge: "br0", mac: "52:54:00:00:00:01", model: "virtio" }] });
  const { rejections } = planPlacements(testView(nodes, [vm]), { vms: ["a"], mode: "batch", kind: "start", scoring: null }, "s");
  t.same(
    rejections[0]?.reasons.map(({ code, nodes: count }) => `${count} ${code}`),
    ["2 bridge"],
  );
  t.end();
});

/** A member that a user has suspended. */
import tap from "tap";
import { open, shop } from "./shop.ts";

tap.test("starting a service resumes a suspended member", async (t) => {
  const { deploy, pass, roost, store, task, vm } = await open(t);
  await deploy(shop(), 15);
  const { id: vmId, claim } = vm("shop-db-1");
  const { nodeId, generation } = claim!;
  await store.propose(
    { type: "node.info", nodeId, info: { ...store.state.nodes.get(nodeId)!.info!, actions: ["suspend"] } },
    { actor: "test" },
  );
  await store.propose({ type: "vm.suspend", vmId }, { actor: "test" });
  await store.propose({ type: "vm.report", vmId, nodeId, generation, observed: { kind: "saved" } }, { actor: "test" });
  await pass(120);
  t.equal(vm("shop-db-1").state, "suspended", "the service leaves it alone until then");
  await roost("service start shop");
  await pass(15);
  t.same([vm("shop-db-1").state, task().state], ["running", "done"]);
});

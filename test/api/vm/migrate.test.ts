import t from "tap";
import { vmService } from "../../../src/api/vm/vm.ts";
import type { MigrateVmRequest__Output } from "../../../src/gen/roost/v1/vm.ts";
import type { MemoryImage } from "../../../src/model/vm/vm.ts";
import { diskIn } from "../../state/log.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { testVm } from "../../support/cluster/builders.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { errorOf } from "../../storage/support.ts";

t.test("a VM that is being suspended is not advised to move its disks, which would be refused too", async (t) => {
  const cluster = await testCluster(2);
  await cluster.store.propose(createPool({ name: "p", shared: false }), { actor: "test" });
  const running = testVm("web", { disks: [diskIn("p")] }, { claim: cluster.nodeIds[0]!, state: "running" });
  const memoryImage = { volumeId: "memory", generation: 1, isComplete: false } as MemoryImage;
  cluster.store.state.write({ table: "vms", key: running.id, row: { ...running, memoryImage } });
  const request = { vm: "web", node: "", mode: "live", force: false, requestId: "" } as MigrateVmRequest__Output;
  const { message, hint } = await errorOf(Promise.resolve(vmService.MigrateVm(request, cluster.as())));
  t.match(message, "is being suspended");
  t.notOk(hint);
});

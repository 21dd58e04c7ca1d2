/** A disk that outlives its VM must have all that the guest has written. */
import t from "tap";
import { withDefaults } from "../../../src/base/rpc/rpc.ts";
import { type Call, type Termination, terminateVm } from "../../../src/cli/client/opennebula.ts";
import type { Disk, Vm__Output } from "../../../src/gen/roost/v1/vm.ts";

function terminateSuspended(disk: Disk, mode: Termination["mode"]): Promise<string> {
  const vm = withDefaults<Vm__Output>("Vm", { name: "db", state: "suspended", definition: { disks: [{ source: "p/a.img", ...disk }] } });
  const call = (async () => ({ task: "" })) as unknown as Call;
  return terminateVm(call, vm, { mode, newId: () => "", waitForTask: async () => {} });
}

t.test("a suspended guest cannot shut down", async (t) => {
  await t.rejects(terminateSuspended({ save: "p/a.img" }, "graceful"), /is suspended/);
  await t.rejects(terminateSuspended({ clone: false }, "graceful"), /is suspended/);
  await t.resolves(terminateSuspended({ save: "p/a.img" }, "hard"));
  await t.resolves(terminateSuspended({}, "graceful"), "nothing outlives the VM");
});

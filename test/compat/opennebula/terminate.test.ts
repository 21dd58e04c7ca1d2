/** A disk that outlives its VM must have all that the guest has written. */
import { Command } from "commander";
import t from "tap";
import { withDefaults } from "../../../src/base/rpc/rpc.ts";
import { type Call, type Termination, terminateVm } from "../../../src/cli/client/opennebula.ts";
import { withSession } from "../../../src/cli/client/session.ts";
import type { Disk, Vm__Output } from "../../../src/gen/roost/v1/vm.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";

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

await t.test("a VM that has started since it was seen stopped does not lose its power", async (t) => {
  const { createVm, host, pass, roost, vm } = await cloudCluster(t);
  await createVm("db", "--memory 1GiB");
  await roost("vm stop db --force --yes");
  await withSession(host.io, new Command().setOptionValue("output", "table"), async ({ call }) => {
    const { vm: seen } = await call("VmService", "GetVm", { vm: "db" });
    await roost("vm start db");
    await pass(2);
    const termination = { mode: "graceful", newId: host.io.newId, waitForTask: async () => {} } as const;
    await t.rejects(terminateVm(call, { ...seen!, state: "stopped" }, termination), /has changed/);
  });
  t.notOk(vm("db").desired.deleted);
});

await t.test("the prompt says that a cloud has no trash", async (t) => {
  const { addCloud, createVm, pass, run } = await cloudCluster(t);
  await addCloud("aws");
  await createVm("far", "--memory 1GiB --target aws");
  await pass(10);
  t.match((await run("onevm delete far")).err, "its disk in cloud aws does not go to the trash");
});

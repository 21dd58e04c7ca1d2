// @lane background
import t from "tap";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { runCloudFaults, runHypervisorFaults } from "./faults.ts";

t.setTimeout(300_000);
await t.test("random faults", (t) => runCloudFaults(t, 1, 300));
await t.test("random faults in vSphere", (t) => runHypervisorFaults(t, 1, 120));

await t.test("a request that reaches the cloud after a later one was refused is stopped, and not terminated", async (t) => {
  const { addCloud, createVm, pass, vm } = await cloudCluster(t);
  const aws = await addCloud("aws");
  const faults = ["late", "no-capacity"] as const;
  let launches = 0;
  aws.fault = (method) => (method === "launch" ? (faults[launches++] ?? null) : null);
  await createVm("web");
  await pass(80);
  t.same(aws.alive.map(({ id, state }) => `${id === vm("web").instance?.id ? "own" : "stray"} ${state}`).toSorted(), [
    "own running",
    "stray stopped",
  ]);
});

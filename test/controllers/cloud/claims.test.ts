/** The claim of a cloud VM names its cloud, which must not be taken for a node. */
import { setImmediate } from "node:timers/promises";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import { waitForStorage } from "../../../src/daemon/host/shutdown.ts";
import type { View } from "../../../src/model/view.ts";
import { createImageController } from "../../../src/controllers/image/distribution.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

const KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA ann";

const { addCloud, createVm, host, pass, roost, run, store, vm } = await cloudCluster(t);
const nodeId = host.cluster.nodeIds[0]!;
const clock = new ManualClock();
await addCloud("aws");
await createVm("web");
await pass(6);

await t.test("the cluster's reports do not place it on a host", async (t) => {
  t.match((await run("status")).out, /HA: +No VMs are running on the hosts/);
  t.match(JSON.parse(await roost("scheduler export")), { vms: [{ name: "web", hold: true }] }, "a replay must not start it");
});

await t.test("an operation that needs a host says so", async (t) => {
  const refusal = "VM web is in cloud aws, where roost cannot";
  host.files.set("key", KEY);
  t.match((await run("vm keys web key --login root")).err, refusal);
  t.match((await run(`volume resize ${vm("web").definition.disks[0]!.volumeId} 30GiB`)).err, refusal);
});

await t.test("a host's shutdown does not keep the cluster storage running for it", async (t) => {
  const ceph = new Map([["self", { status: { quorum: [nodeId], problem: "it is not responding" } }]]);
  const view = { ...store.view(), ceph } as unknown as View;
  const waited = waitForStorage({ nodeId, store: { view: () => view, subscribe: () => () => {} } as never, clock, log: silentLogger });
  t.equal(await Promise.race([waited, setImmediate("waiting")]), undefined);
});

await t.test("a local image is not copied to its cloud", async (t) => {
  store.state.write({ table: "volumes", key: "debian", row: { ...store.state.volumes.get("debian")!, nodeId } });
  await t.resolves(reconcileAll(createImageController(store, { clock, newId: () => "copy" }), store.term));
});

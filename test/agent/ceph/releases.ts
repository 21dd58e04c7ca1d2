/** What is tested with the Ceph of each newer Debian release. */
import type { Test } from "tap";
import { checkCephVersion, findCeph } from "../../../src/model/ceph/ceph.ts";
import { describeKeyWork, getClientKey } from "../../../src/model/ceph/keys.ts";
import { RBD_DRIVER } from "../../../src/model/pool/drivers/rbd.ts";
import { CephClient } from "../../../src/storage/ceph/client.ts";
import { RBD_BYTES } from "../../storage/rbd/support.ts";
import { startLocalCluster } from "./local-cluster.ts";

/** Forms the storage with the installed programs, rotates its keys under a client, and rebuilds it. */
export async function testRelease(t: Test): Promise<void> {
  const { state, admin, ask, node, until, isClean, openClusterPool, rebuild, loseMonitors } = await startLocalCluster(t);
  const getCeph = () => findCeph(state)!;
  await until("the storage to form", isClean, 180_000);
  const { version } = node("n1").info!.ceph!;
  t.equal(checkCephVersion("n1", version), null, `Ceph ${version} has formed`);
  t.comment(`health checks: ${JSON.stringify(getCeph().status!.checks)}`);
  const before = ["mon.", "client.admin", getClientKey(getCeph(), node("n1").id)].map((entity) => ({
    entity,
    key: admin.readKey(entity),
  }));
  for (const { entity, key } of before)
    t.equal(RBD_DRIVER.settings["key"]!.validate!(key), null, `the rbd driver accepts the ${key.length} characters of ${entity}`);

  const a = await openClusterPool("n1");
  const b = await openClusterPool("n2");
  t.teardown(() => Promise.all([a.forget!(), b.forget!()]));
  const want = { format: "raw", exclusive: false } as const;
  await a.create("disk", { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
  await RBD_BYTES.write(await a.attach("disk", want), 0, "old");

  await ask({ type: "ceph.rotate-keys" });
  await until("the rotation", () => describeKeyWork(state, getCeph()).length === 0 && isClean(), 240_000);
  await RBD_BYTES.write(await a.attach("disk", want), 3, "new");
  t.equal(await RBD_BYTES.read(await b.attach("disk", want), 0, 6), "oldnew", "another node reads what QEMU wrote with both keys");
  const monitors = state.pools.get(getCeph().poolId)!.settings!["monitors"]!;
  for (const login of before)
    await t.rejects(new CephClient({ monitors, ...login }).query({ prefix: "df" }), /permission/, `${login.entity} has been replaced`);

  await loseMonitors(2);
  await rebuild();
  await loseMonitors();
  await rebuild();
  const c = await openClusterPool("n3");
  t.teardown(() => c.forget!());
  t.equal(await RBD_BYTES.read(await c.attach("disk", want), 0, 6), "oldnew", "the data survives a rebuild from a monitor and from a disk");
}

/** Rebuilding the monitors, with real Ceph. test/e2e/storage-recovery.long.test.ts does it with whole nodes and a guest. */
import { existsSync, rmSync } from "node:fs";
import t from "tap";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { CEPH_POOL } from "../../../src/model/pool/storage-policy.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { startLocalCluster } from "./local-cluster.ts";

t.setTimeout(600_000);
await t.test("rebuilding the monitors", { skip: cephMissing }, async (t) => {
  const { state, store, admin, ask, node, editNode, subnet, hosts, until } = await startLocalCluster(t);
  store.nowMs = Date.now();
  const getCeph = () => findCeph(state)!;
  const isClean = (): boolean => {
    const { problem, quorum, groups, disks, unsettled } = getCeph().status ?? {};
    const isUp = problem === undefined && quorum?.length === 3 && disks!.every((disk) => disk.isUp) && unsettled !== true;
    return isUp && getCeph().rebuild === undefined && groups!.total > 0 && groups!.clean === groups!.total;
  };
  const object = { pool: CEPH_POOL, name: "witness" };
  await until("the storage to form", isClean);
  await admin.client()!.call("swap_object", { ...object, text: "before", version: null });

  const rebuild = async () => {
    await ask({ type: "ceph.recover", found: [], rebuilds: true, network: null });
    await until("a source", async () => {
      // The nodes' reports are written directly here, so another command has to trigger the choice.
      await ask({ type: "node.edit", nodeId: node("n1").id, labels: { at: String(state.index) }, zone: null, partition: null });
      return getCeph().rebuild?.source !== null;
    });
    const { source } = getCeph().rebuild!;
    await until("the storage to be clean", isClean);
    t.match(await admin.client()!.call("read_object", object), { text: "before" });
    return source;
  };

  await hosts[0]!.kill("roost-ceph-mon");
  rmSync(hosts[0]!.path("mon"), { recursive: true });
  for (const [index, { name }] of hosts.entries()) editNode(name, { apiAddress: `${subnet}.${index + 11}:7710` });
  t.match(await rebuild(), { nodeId: new RegExp(`${node("n2").id}|${node("n3").id}`), diskId: null }, "a monitor's store is preferred");
  t.same(
    getCeph()
      .monitors.map(({ address }) => address)
      .toSorted(),
    [11, 12, 13].map((host) => `${subnet}.${host}`),
  );
  t.ok(existsSync(hosts[1]!.path("mon.old")), "the former stores are kept");

  for (const { kill, path } of hosts) {
    await kill();
    for (const name of ["mon", "mon.old"]) rmSync(path(name), { recursive: true, force: true });
  }
  t.not((await rebuild())?.diskId, null, "without one, the maps come from a disk");
  admin.close();
  t.ok((await admin.client()!.call<number>("client_id", {})) > 2 ** 30, "new clients do not get the ids of earlier ones");
});

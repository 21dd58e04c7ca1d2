/** Real OSDs that lose the messages with which a placement group peers. */
// @area ceph
import { globSync } from "node:fs";
import t from "tap";
import { askDaemon } from "../../../src/agent/ceph/admin-socket.ts";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { listPeeringGroups, readStats } from "../../../src/storage/ceph/maps.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { startLocalCluster } from "./local-cluster.ts";

async function setMessageLoss(hosts: readonly { path: (...file: string[]) => string }[], isOn: boolean): Promise<void> {
  for (const socket of hosts.flatMap(({ path }) => globSync(path("run", "osd.*.asok"))))
    await askDaemon(socket, { prefix: "config set", var: "ms_blackhole_osd", val: [String(isOn)] });
}

t.setTimeout(300_000);
await t.test("the coordinator makes a stuck placement group peer again", { skip: cephMissing }, async (t) => {
  const { admin, hosts, until, isClean } = await startLocalCluster(t);
  await until("the storage to form", isClean);
  const listPeering = async (): Promise<string[] | null> => {
    const stats = await readStats(admin.client()!);
    return stats === null ? null : await listPeeringGroups(admin.client()!, stats);
  };

  // The heartbeats are lost too, and an OSD that Ceph marked down would peer again by itself.
  await admin.client()!.command({ prefix: "osd set", key: "nodown" });
  await setMessageLoss(hosts, true);
  await admin.client()!.command({ prefix: "pg repeer", pgid: "1.0" });
  await until("the group to be peering", async () => !isClean() && (await listPeering())?.includes("1.0") === true);
  await setMessageLoss(hosts, false);

  await until("all groups to be clean", isClean);
  t.same(await listPeering(), []);
});

await t.test("the coordinator makes a placement group peer that its primary has never heard of", { skip: cephMissing }, async (t) => {
  const { admin, state, hosts, until, isClean } = await startLocalCluster(t);
  await until("the storage to form", isClean);
  const client = admin.client()!;
  const readState = async (pgid: string): Promise<string | undefined> => {
    const dump = client.query<{ pg_stats: { pgid: string; state: string }[] }>({ prefix: "pg ls" }, { daemon: "mgr", timeoutMs: 3_000 });
    return (await dump.catch(() => null))?.pg_stats.find((group) => group.pgid === pgid)?.state;
  };
  await client.command({ prefix: "osd pool create", pool: "pair", pg_num: 1, size: 2 });
  const { pgid, acting } = await client.query<{ pgid: string; acting: number[] }>({ prefix: "osd map", pool: "pair", object: "x" });
  await until("the new group to be active", async () => (await readState(pgid)) === "active+clean");

  // An OSD creates a group only when one that has it says so.
  await client.command({ prefix: "osd set", key: "nodown" });
  await setMessageLoss(hosts, true);
  const primary = [0, 1, 2].find((osd) => !acting.includes(osd));
  await client.command({ prefix: "osd pg-temp", pgid, id: [primary, acting[0]] });
  // The manager would go on showing the last state that it was told.
  await client.command({ prefix: "mgr fail" });
  await until("the change of managers to be noticed", () => findCeph(state)!.status!.unsettled === true);
  // Each new OSD map makes the others tell the primary again.
  await until(
    "the group to stay unknown",
    async () => findCeph(state)!.status!.unsettled !== true && (await readState(pgid)) === "unknown",
  );
  await setMessageLoss(hosts, false);

  await t.resolves(until("the group to be active", async () => (await readState(pgid))?.startsWith("active") === true));
});

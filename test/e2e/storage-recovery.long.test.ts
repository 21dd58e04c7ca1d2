/** Lost hosts that the cluster storage recovers from, as in docs/how-to/recovery.md#storage-recovery. A guest is writing when each one strikes. */
// @area ceph
import t from "tap";
import type { LabNode } from "../../scripts/lab/lab.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { storageClusterForTest } from "../support/real/cluster-storage.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { isUp, startDrill } from "../support/real/storage-drill.ts";

t.setTimeout(1_800_000);
t.test("recovery of the cluster storage", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await storageClusterForTest(t, "storage-recovery", { fileSize: "2GiB" });
  const { storage, roost, step, until, untilHint, recover, recoverWithLoss, halt, start, reinstall, joinAnew } = await startDrill(
    t,
    cluster,
  );
  const [n1, n2, n3] = cluster.lab.nodes as [LabNode, LabNode, LabNode];

  await step("a host is reinstalled, and keeps its disks", async (t) => {
    const readPlacement = async (): Promise<string> =>
      JSON.stringify((await storage.query<{ pg_stats: { up: number[] }[] }>("pg", "ls")).pg_stats.map(({ up }) => up));
    const placement = await readPlacement();
    await halt(n3);
    reinstall(n3, { keepsOsds: true });
    await cluster.untilNodes("down", ["n3"], ({ state }) => state === "unreachable" || state === "fenced");
    await roost("node delete n3 --dead --confirmed --keep-disks --wait");
    await untilHint("roost storage recover");
    await joinAnew(n3);
    t.equal((await roost("storage recover --dry-run")).trim(), "Adopt n3:file, with all data.");
    await roost(recover);
    await until("three disks", ({ disks }) => disks.filter(isUp).length === 3);
    await storage.waitForClean();
    t.equal(await readPlacement(), placement, "no data has moved");
  });

  await step("two of three nodes are lost", async (t) => {
    await Promise.all([n2, n3].map(halt));
    await n1.stopAgent();
    t.match(await roost("cluster recover --off n2,n3 --yes"), /roost storage recover/);
    await start(n1);
    await recoverWithLoss();
    await untilHint("only one node has disks");
    for (const node of [n2, n3]) {
      await roost(`node delete ${node.name} --dead --confirmed --wait`);
      reinstall(node, { keepsOsds: false });
    }
    await Promise.all([n2, n3].map(joinAnew));
    for (const { name } of [n2, n3]) await roost(`storage disk add ${name} --file-size 2GiB --yes`);
    // This ends the warning that the survivor may have been behind.
    await roost("retention release");
  });
});

/** Like storage-recovery.long.test.ts, but with block devices that every host sees, and with a separate storage network. */
// @area ceph
import t from "tap";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { createLoopDevice, loopMissing } from "../agent/ceph/loop-devices.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { readCephLogs } from "../support/real/cluster-storage.ts";
import { clusterForTest } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { hideOtherDisks, initOnDevices, startDrill, STEP_MS } from "../support/real/storage-drill.ts";

t.setTimeout(1_800_000);
t.test("recovery on block devices", { skip: cephMissing || loopMissing || (await labSkipReason()) }, async (t) => {
  const devices = [1, 2, 3].map(() => createLoopDevice(t, "4G"));
  const cluster = await clusterForTest(t, "storage-devices", 3);
  t.teardown(async () => void (t.passing() || t.comment(readCephLogs(cluster))));
  const { nodes } = cluster.lab;
  const [n1, n2, n3] = nodes as [LabNode, LabNode, LabNode];
  const network = await cluster.lab.addStorageNetwork();
  await initOnDevices(cluster, devices, ["--network", network]);
  const drill = await startDrill(t, cluster);
  const { writer, roost, step, until, untilHint, recover, halt, start, reinstall, joinAnew } = drill;
  /** A lab node keeps its addresses when it reboots. */
  const moveToSubnet = (node: LabNode): Promise<string> =>
    node.must(
      `set -- $(ip -o address show to ${network}); ip address delete $4 dev $2; ip address add 10.80.0.${node.place.index}/24 dev $2`,
    );

  await step("a host is reinstalled, and keeps its disk", async (t) => {
    await halt(n3);
    reinstall(n3, { keepsOsds: false });
    await cluster.untilNodes("fenced", ["n3"], ({ state }) => state === "fenced");
    await t.rejects(roost("storage recover --yes"), /n3 may still be using disk/, "another host sees the disk, but does not take it");
    // The nodes share a kernel, so a disk that one of them is inspecting would be busy for the others.
    await Promise.all([n1, n2].map((node) => hideOtherDisks(node, devices)));
    await roost("node delete n3 --dead --confirmed --keep-disks --wait");
    await joinAnew(n3);
    t.equal((await roost("storage recover --dry-run")).trim(), `Adopt n3:${devices[2]}, with all data.`);
    await roost(recover);
  });

  await step("the storage network gets a new subnet", async () => {
    await Promise.all(nodes.map(halt));
    await Promise.all(nodes.map(moveToSubnet));
    await start(...nodes);
    await drill.untilPlan("--network 10.80.0.0/24");
    await roost(`${recover} --network 10.80.0.0/24`);
  });

  await step("one node continues alone, and two that were given up return", async (t) => {
    await Promise.all([n2, n3].map(halt));
    await hideOtherDisks(n1, devices);
    await n1.stopAgent();
    await roost("cluster recover --off n2,n3 --yes");
    await start(n1);
    await drill.recoverWithLoss();
    await untilHint("storage.minReplicas 1");
    await roost("settings set storage.minReplicas 1");
    await writer.waitForWrites(STEP_MS);

    await n2.startAgent();
    await waitFor("the old monitor to run", () => n2.processes().some(({ argv }) => argv[0]!.endsWith("ceph-mon")), STEP_MS);
    await writer.waitForWrites();
    await writer.compare(t, "with the old monitor and disk running");
    await n2.stopAgent();
    for (const node of [n2, n3]) await roost(`cluster rejoin ${n1.ip}:7710 --yes`, node);
    await start(n2, n3);
    await until("the old disks to be gone", (storage) => storage.disks.length === 1);
    for (const { name, place } of [n2, n3]) {
      const add = ["storage", "disk", "add", name, devices[place.index - 1]!, "--wipe", "--yes"];
      await waitFor(`the old OSD of ${name} to release its disk`, async () => (await cluster.roostOn(n1, add)).code === 0, STEP_MS);
    }
    await roost("settings set storage.minReplicas 2");
  });
});

/** The cluster storage after its hosts got new addresses, or after only a host that was behind has survived (docs/how-to/recovery.md#storage-recovery). */
// @area ceph
import t from "tap";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { storageClusterForTest } from "../support/real/cluster-storage.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { isUp, startDrill, STEP_MS } from "../support/real/storage-drill.ts";

t.setTimeout(1_800_000);
t.test("new addresses and a stale survivor", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await storageClusterForTest(t, "storage-readdress", { fileSize: "2GiB" });
  const { writer, roost, step, until, untilHint, untilPlan, recover, recoverWithLoss, halt, start } = await startDrill(t, cluster);
  const { nodes, subnet } = cluster.lab;
  const [n1, n2, n3] = nodes as [LabNode, LabNode, LabNode];

  /** Adds the address first, so that the old one stays the source of connections until it is removed. */
  const renumber = async (node: LabNode, address: string, meanwhile = async (): Promise<void> => {}): Promise<void> => {
    const [, link, old] = /^\d+: (\S+) +inet (\S+)/.exec(await node.must(`ip -o address show to ${subnet}.0/24`))!;
    await node.must(`echo 1 > /proc/sys/net/ipv4/conf/${link}/promote_secondaries && ip address add ${address}/24 dev ${link}`);
    await meanwhile();
    await node.must(`ip address delete ${old} dev ${link}`);
  };

  await step("one node gets a new address", async () => {
    const address = `${subnet}.52`;
    await renumber(n2, address, async () => {
      await roost(`node set n2 --address ${address}`);
      await until("the monitor to move", ({ monitors }) => monitors.some((one) => one.address === address && isUp(one)));
    });
    await waitFor("the old address to be given up", async () => !/ceph-|python|qemu/.test(await n2.must(`ss -Htnp src ${n2.ip}`)), STEP_MS);
  });

  await step("the whole rack gets new addresses", async () => {
    await Promise.all(nodes.map(halt));
    const addresses = nodes.map((_, index) => `${subnet}.${61 + index}`);
    for (const [index, node] of nodes.entries()) {
      await renumber(node, addresses[index]!);
      await roost(`node readdress ${nodes.map(({ name }, at) => `${name}=${addresses[at]}`).join(" ")}`, node);
    }
    await start(...nodes);
    await untilHint("new addresses");
    await untilPlan();
    await roost(recover);
  });

  // It comes last, because it loses the guest's writes.
  await t.test("the only survivor was off while the others went on", { skip: !t.passing(), timeout: 4 * STEP_MS }, async (t) => {
    await halt(n1);
    await writer.waitForWrites(STEP_MS);
    await Promise.all([n2, n3].map(halt));
    await roost("cluster recover --off n2,n3 --yes");
    await start(n1);
    const [, time = "none"] = /last known to be current at (.*? UTC)/.exec(await untilPlan()) ?? [];
    t.ok(Date.now() - Date.parse(time) < 10 * 60_000, `the plan gives the age of the data: ${time}`);
    await recoverWithLoss();
    await untilHint(`after ${time} may be lost`);
    t.match((await cluster.roostOn(n1, ["doctor"])).stdout, /may have been rolled back/);
  });
});

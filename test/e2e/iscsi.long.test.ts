/** Real guests on iSCSI pools: an ISO, copies, live migration, the failure of tgtd, and the failure of a node. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { LabNode } from "../../scripts/lab/node.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { bootableIso, tgtMissing } from "../support/real/iscsi.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { bootSector, BOOT_SECTOR_DISK_BYTES } from "../../scripts/guest/boot-sector.ts";

t.setTimeout(900_000);
t.test("iSCSI pools", { skip: tgtMissing || (await labSkipReason()), timeout: 900_000 }, async (t) => {
  const cluster = await clusterForTest(t, "iscsi");
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { input, timeoutMs: 180_000 });
  const [n1, n2, n3] = [cluster.node(1), cluster.node(2), cluster.node(3)];
  const { sharedDir } = cluster.lab;
  const findTgtd = async (node: LabNode): Promise<string> => (await node.exec(["pgrep", "-x", "tgtd"])).stdout.trim();

  /** @param findServer the node whose tgtd serves a VM on this node */
  const exercise = async (t: Test, pool: string, findServer: (node: LabNode) => LabNode): Promise<void> => {
    const name = `on-${pool}`;
    writeFileSync(join(sharedDir, `${name}.img`), Buffer.concat([bootSector(name)], BOOT_SECTOR_DISK_BYTES));
    const disks = `[{pool: ${pool}, source: shared/${name}.img, bus: virtio}]`;
    await roost("vm create -f - --node n2 --wait", `name: ${name}\ncpus: 1\nmemory: 16MiB\ndisks: ${disks}`);
    await cluster.waitForMarks(n2, name);

    cluster.sampler.migrating.add((await cluster.vm(name)).id);
    await roost(`vm migrate ${name} --node n3 --wait`);
    await cluster.waitForOutput(n3, name);
    cluster.sampler.migrating.clear();
    t.pass("it keeps writing after a live migration");

    const server = findServer(n3);
    const killed = await findTgtd(server);
    await server.exec(["kill", "-9", killed]);
    await waitFor("a new tgtd", async () => ![killed, ""].includes(await findTgtd(server)), SOON_MS);
    await cluster.waitForOutput(n3, name);
    t.notMatch(await n3.serialLog(name), /disk-error/, "and after tgtd was killed");

    await roost(`vm set ${name} --disk-size vda=2MiB --wait`);
    await cluster.waitForOutput(n3, name);
    t.same((await cluster.vm(name)).warnings, [], "a disk grows while it is in use");
    await roost(`snapshot create ${name} s1 --wait`);

    await n3.kill("all");
    const recovered = await cluster.until("running elsewhere", [name], ({ state, node }) => state === "running" && node !== "n3", 120_000);
    await cluster.assertFailedOver(t, n3, recovered);
    await cluster.powerOn(n3);
    await cluster.untilNodes("ready", ["n3"], ({ state }) => state === "ready");

    await roost(`vm stop ${name} --force --wait`);
    await roost(`snapshot create ${name} s2 --wait`);
    await roost(`snapshot rollback ${name} s1 --yes --wait`);
    await roost(`vm delete ${name} --now --yes --wait`);
  };

  await t.test("on a storage node", { timeout: 400_000 }, async (t) => {
    await roost("pool create luns --driver iscsi --set backing=default --set node=n1");
    t.match(await roost("pool show luns"), /single point of failure/);

    writeFileSync(join(sharedDir, "boot.iso"), bootableIso());
    await roost(`volume import luns/boot.iso ${join(sharedDir, "boot.iso")} --wait`);
    const disks = "[{pool: luns, size: 1MiB, bus: ide}, {source: luns/boot.iso, device: cdrom}]";
    await roost("vm create -f - --node n2 --wait", `name: installer\ncpus: 1\nmemory: 16MiB\ndisks: ${disks}`);
    const { stdout } = await n1.exec(["sh", "-c", `ls ${n1.dataDir}/disks/lun+luns+vol-*`]);
    await waitFor("the installer's write", async () => readFileSync(stdout.trim()).toString("latin1", 512, 516) === "ISO!", SOON_MS);
    t.match((await cluster.vm("installer")).ha?.reason, /n1 is a single point of failure/);
    await roost("vm delete installer --now --yes --wait");

    await exercise(t, "luns", () => n1);
    t.notMatch((await cluster.roost(["doctor"])).stdout, /volume/);
  });

  await t.test("on Ceph", { skip: cephMissing, timeout: 480_000 }, async (t) => {
    await roost("storage init --file-size 2GiB --yes --wait");
    await roost("pool create ha --driver iscsi --set backing=cluster");
    await exercise(t, "ha", (node) => node);
  });
  t.same(cluster.sampler.violations, [], "no VM ran twice");
});

/** Pools on the hosts' block storage, from discovery to their findings. */
import t from "tap";
import { listResourceFindings } from "../../../src/controllers/health/resources.ts";
import { cliHost } from "../../support/api/cli.ts";
import { nodeInfo } from "../../support/api/cluster.ts";
import { addPoolSources, SAMPLE_NGUID, SAMPLE_WWID as WWID } from "../../support/web/sample-sources.ts";
import { addHostDisks } from "../../support/web/sample-storage.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";

const host = await cliHost(2);
t.teardown(() => host.close());
const { store, nodeIds } = host.cluster;
addHostDisks(host.cluster);
await addPoolSources(host.cluster);
const run = (line: string) => host.run(line.split(" "));

await t.test("a LUN is listed once, with the nodes that see it", async (t) => {
  const { out } = await run("node discover n1");
  t.match(out, new RegExp(`${WWID} .*seen by n1.* n2.*\\n +roost pool create san-7a41 --lvm ${WWID} --shared`));
  t.match(out, /array .*it is on LUN 35000c500a1b2c3d4, which several nodes see/);
  t.match(out, `roost pool create san-1c0d --lvm ${SAMPLE_NGUID} --shared`);
  t.notMatch(out, /mpatha|sde|nvme1n1|--lvm eui.0000/);
});

await t.test("a driver's setting cannot stand in for the path", async (t) => {
  t.match(await run("pool create twin --path /srv/a/../b --set path=/srv/b"), { code: 2, err: /settings.path|--set/ });
  t.match(await run("pool create twin --set path=/srv/b"), { code: 2 });
});

await t.test("a shared pool", async (t) => {
  t.match(await run(`pool create san --lvm ${WWID}`), { err: /WWID of a LUN[^]*--shared/ });
  t.match(await run("pool create san --lvm /dev/sdb --shared"), { err: /--lvm: expected a WWID/ });
  t.match(await run(`pool create san --lvm ${WWID} --shared --dry-run`), { code: 0, out: `formats the shared LUN ${WWID} if it is empty` });
  t.match(await run("pool create san --lvm 35000c500a1b2c3d4 --shared --dry-run"), { err: /not free: it contains LVM2_member/ });
  t.match(await run("pool create san --lvm 35000c500a1b2ffff --shared --dry-run"), { err: /was not found on n1/ });
  t.match(await run(`pool create san --lvm /dev/mapper/${WWID} --shared`), { code: 0 });
  t.match(await run(`pool create twin --lvm /dev/disk/by-id/wwn-0x${WWID.slice(1)} --shared`), { err: /already used by pool san/ });

  const warnings = ["a path is down", "it is slow"].map((what) => ({ what, do: "check the cables" }));
  const pools = [{ poolId: store.view().poolIdByName.get("san")!, available: true, problem: "", totalBytes: 9, freeBytes: 9, warnings }];
  await store.propose({ type: "node.info", nodeId: nodeIds[0]!, info: nodeInfo({ pools }) }, { actor: "test" });
  t.match((await run("pool show san")).out, "needs attention on n1: a path is down; it is slow");
  t.match(finishSteps(listResourceFindings(store.view(), 0)), [
    { code: "pool-degraded", where: "n1", subject: "pool san", do: /^check the cables$/ },
  ]);
});

await t.test("a LUN is either a pool of volumes or one VM's disk", async (t) => {
  t.match((await run("node discover n1")).out, /example:vms .*pool san uses it/);
  await run("pool create erp --driver iscsi-san --set portal=san --set target=iqn.2001-05.com.example:vms --set lun=1");
  t.match(await run(`pool set erp --lun-id naa.${WWID.slice(1)}`), { err: /already used by pool san/ });
  await run("pool set erp --lun-id naa.5000c500a1b2ffff,t10.erp");
  t.match(await run("pool create twin --lvm 35000c500a1b2ffff --shared"), { err: /already used by pool erp/ });
});

await t.test("an NVMe namespace", async (t) => {
  t.match(await run("pool create flash --lvm /dev/nvme1n1"), { err: /cannot hold a local pool/ });
  t.match(await run(`pool create flash --lvm /dev/disk/by-id/nvme-${SAMPLE_NGUID} --shared`), { code: 0, err: /^$/ });
  t.match(await run(`pool create twin --lvm ${SAMPLE_NGUID} --shared`), { err: /already used by pool flash/ });
});

await t.test("a local pool", async (t) => {
  for (const source of ["--lvm /dev/mapper/mpatha", "--zfs /dev/sde", "--lvm array"])
    t.match(await run(`pool create fast ${source}`), { err: /cannot hold a local pool/ }, source);
  t.match(await run("pool create fast --lvm array --nodes n1 --dry-run"), { code: 0 }, "unless only one node may use it");
  t.match(await run("pool create fast --zfs tank --shared"), { err: /--shared: a zfs pool is always local/ });
  t.match(await run("pool create fast --lvm /dev/sdb --dry-run"), { out: /lvm-thin pool that formats \/dev\/sdb on every/ });
  t.match((await run("pool create fast --lvm pve/data --dry-run")).out, "pool at pve/data");
  t.match(await run("pool create fast --lvm /dev/sdb"), { code: 0 });
  for (const path of ["/dev/sdb", "/dev/disk/by-id/ata-sdb"])
    t.match(await run(`pool create twin --zfs ${path}`), { err: /already used by pool fast/ });
  const info = nodeInfo({ blockDevices: [{ path: "/dev/sdc", device: "/dev/sdc" }] });
  await store.propose({ type: "node.info", nodeId: nodeIds[0]!, info }, { actor: "test" });
  t.match(await run("pool create raw --lvm /dev/sdc"), { err: /reserved for VMs/ });
  t.match(await run("pool create zvols --zfs tank/vms"), { code: 0, err: /^$/ });
  t.match((await run("node discover n1")).out, /pool create data --lvm pve\/data\n[^]*pool create tank --zfs tank\n/);
});

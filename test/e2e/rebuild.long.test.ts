/** A new cluster takes the VMs of a lost one over from its pools alone, as in docs/how-to/recovery.md#rebuild. */
// @area rbd core
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { BOOT_SECTOR_DISK_BYTES, bootSector } from "../../scripts/guest/boot-sector.ts";
import { nodeDirsEnv } from "../../scripts/lab/agent.ts";
import { formCluster } from "../../scripts/lab/cluster.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import type { Pool__Output } from "../../src/gen/roost/v1/pool.ts";
import type { Volume__Output } from "../../src/gen/roost/v1/volume.ts";
import { cephMissing, startCeph } from "../support/real/ceph.ts";
import { clusterForTest, readSerial, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

const LOCAL_DIR = "/var/lib/libvirt/local";
/** By pool. Each has a guest with its name. */
const HOMES = { shared: "n1", local: "n2", ceph: "n2" };

t.setTimeout(1_200_000);
t.test("a rebuild from a shared directory, a local one and Ceph", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await clusterForTest(t, "rebuild", 2);
  await cluster.sampler.stop();
  const { sharedDir, nodes } = cluster.lab;
  const [n1, n2] = nodes as [LabNode, LabNode];
  const ceph = await startCeph({ address: n1.ip.replace(/\d+$/, "254") });
  t.teardown(() => ceph.stop());
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { input });
  const rbd = (line: string): Buffer =>
    execFileSync("rbd", ["-c", ceph.configPath, "-p", "roost", "--no-progress", ...line.split(" ")], { maxBuffer: 2 ** 26 });
  const untilPool = (name: string, holds: (pool: Pool__Output) => boolean): Promise<boolean> =>
    waitFor(
      `pool ${name}`,
      async (saw) => {
        const pool = await cluster.poll<Pool__Output>(["pool", "show", name]);
        saw(pool);
        return holds(pool);
      },
      SOON_MS,
    );
  const isAvailable = (pool: Pool__Output): boolean => pool.nodes.filter(({ available }) => available).length === 2;
  const createPools = async (): Promise<void> => {
    await roost(`pool create local --path ${LOCAL_DIR}`);
    const settings = `--set monitors=${ceph.user.monitors} pool=roost user=roost`;
    t.comment(await roost(`pool create ceph --driver rbd ${settings} --secrets-file -`, `key=${ceph.user.key}\n`));
    await untilPool("ceph", isAvailable);
  };

  await createPools();
  await untilPool("local", isAvailable);
  for (const [name, node] of Object.entries(HOMES)) {
    writeFileSync(join(sharedDir, `${name}.img`), Buffer.concat([bootSector(name)], BOOT_SECTOR_DISK_BYTES));
    const disk = `{pool: ${name}, source: shared/${name}.img, format: raw, bus: ide}`;
    await roost(`vm create -f - --node ${node} --wait`, `name: ${name}\ncpus: 1\nmemory: 16MiB\ndisks: [${disk}]`);
    await cluster.waitForMarks(cluster.node(node), name);
  }
  await roost("snapshot create ceph before --wait");
  const oldId = (await cluster.json<Pool__Output>(["pool", "show", "ceph"])).id;
  const volumes = await cluster.json<Volume__Output[]>(["volume", "list"]);
  const getFile = (name: string): string => volumes.find(({ vm, target }) => vm === name && target !== "")!.file;
  const readDisks = async (): Promise<unknown[]> => [
    readFileSync(join(sharedDir, getFile("shared"))).toString("base64"),
    await n2.must(["sha256sum", join(LOCAL_DIR, getFile("local"))]),
    rbd(`export roost.${oldId}.${getFile("ceph")} -`).toString("base64"),
  ];

  const counters = new Map<string, number>();
  for (const node of nodes) await node.kill("all");
  for (const [name, node] of Object.entries(HOMES)) counters.set(name, (await readSerial(cluster.node(node), name))!.lastN);
  for (const node of nodes) {
    await node.setAgent(null);
    await node.powerOn();
    for (const path of [...readdirSync(node.dataDir).map((name) => join(node.dataDir, name)), nodeDirsEnv(node).ROOST_ETC])
      rmSync(path, { recursive: true, force: true });
  }
  const disks = await readDisks();
  rbd(`create --size 1M roost.${randomUUID()}.of-a-third-cluster`);

  await formCluster(cluster.lab);
  await roost(`pool create shared --path ${sharedDir} --shared`);
  await createPools();
  await untilPool("ceph", ({ findings }) => findings.length > 0);
  t.match(await roost("pool show ceph"), new RegExp(`${oldId} \\(2 volumes; VMs such as ceph\\)`));
  t.match((await cluster.roost(["pool", "take-over", "ceph"])).stderr, /--from.*several pools/);
  for (const words of ["shared", "local --node n1", "local --node n2", `ceph --from-pool ${oldId}`])
    t.comment(await cluster.mustAcceptingLoss(`pool take-over ${words}`.split(" ")));
  t.match(String(await ceph.admin.command({ prefix: "osd blocklist ls" })), n2.ip, "the old guest's client is blocklisted");

  t.comment(await roost("recovery show"));
  t.comment(await roost("recovery finish --yes"));
  await cluster.until("stopped", Object.keys(HOMES), ({ state }) => state === "stopped");
  t.ok(
    (await readDisks()).every((disk, index) => disk === disks[index]),
    "no byte has changed",
  );
  for (const [name, lastN] of counters) {
    const sinceMs = Date.now();
    await roost(`vm start ${name} --wait`);
    const { foundN } = await cluster.waitForMarks(cluster.node((await cluster.vm(name)).node), name, sinceMs);
    t.ok(lastN > 0 && foundN >= lastN, `${name} finds all ${lastN} writes`);
  }

  await roost("vm migrate ceph --wait");
  await roost("snapshot rollback ceph before --force --yes --wait");
  t.match(await roost("recovery show"), "the pools agree with the state");
  t.notMatch((await cluster.roost(["doctor"])).stdout, /does not belong|previous owner|newer than the state/);
});

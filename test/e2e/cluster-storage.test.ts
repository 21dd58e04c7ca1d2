/** Three hosts with only their own disks: the leader loses power under a writing guest, and no acknowledged write is lost. */
// @lane exclusive: measures failover times
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { BOOT_SECTOR_DISK_BYTES, bootSector } from "../../scripts/guest/boot-sector.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { blockWriterDisk, countBlocks } from "../support/real/block-writer.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { storageClusterForTest } from "../support/real/cluster-storage.ts";
import { SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { LabStorage, measureStall } from "../support/real/lab-storage.ts";

const DISK_MIB = 64;
/** Far above the targets, which the drill checks on a quiet machine, but below what any of Ceph's default timeouts would take. */
const LOOSE_BUDGET_MS = 20_000;

t.setTimeout(600_000);
t.test("a node of the cluster storage fails", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await storageClusterForTest(t, "cluster-storage");
  const { sharedDir, nodes } = cluster.lab;
  const storage = new LabStorage(cluster.lab);
  const victim = await cluster.leader();
  const healthy = nodes.find((node) => node !== victim)!;

  // The guest writes each block to its second disk once Ceph has acknowledged it. That disk is a plain file, and so an independent record.
  const recordPath = join(sharedDir, "acknowledged.img");
  const countAcknowledged = (): number => countBlocks(readFileSync(recordPath));
  const waitForWrites = async (): Promise<void> => {
    const before = countAcknowledged();
    await waitFor("more blocks", () => countAcknowledged() > before + 5, SOON_MS, { everyMs: 250 });
    await cluster.waitForOutput(healthy, "spared");
  };
  writeFileSync(recordPath, Buffer.alloc(DISK_MIB * 2 ** 20));
  writeFileSync(join(sharedDir, "hit.img"), blockWriterDisk());
  writeFileSync(join(sharedDir, "spared.img"), Buffer.concat([bootSector("spared")], BOOT_SECTOR_DISK_BYTES));
  const create = (name: string, node: string, ...more: string[]): Promise<string> => {
    const disks = [`{pool: cluster, source: shared/${name}.img, size: ${DISK_MIB}MiB}`, ...more];
    const input = `name: ${name}\ncpus: 1\nmemory: 16MiB\ndisks: [${disks.join(", ")}]`;
    return cluster.must(["vm", "create", "-f", "-", "--node", node, "--wait"], { input });
  };
  const record = "{pool: shared, source: shared/acknowledged.img, clone: false, format: raw}";
  await Promise.all([create("hit", victim.name, record), create("spared", healthy.name)]);
  await waitForWrites();
  await cluster.until("HA-protected", ["hit", "spared"], ({ ha }) => ha?.code === "protected");
  const spared = cluster.pids([await cluster.vm("spared")]);

  const readAgentLogs = (): string => nodes.map(({ agentLogPath }) => readFileSync(agentLogPath, "utf8")).join("");
  const stopMeasuring = measureStall([healthy.serialLogPath("spared")!]);
  const failedMs = Date.now();
  // The cable goes first, so that no peer gets a TCP reset.
  await victim.cut();
  await victim.kill("all");
  await cluster.until("running elsewhere", ["hit"], ({ state, node }) => state === "running" && node !== victim.name);
  await waitForWrites();
  const stallMs = stopMeasuring();
  const [failover] = await cluster.failovers();
  const tookMs = (failover?.runningMs ?? NaN) - failedMs;
  t.ok(tookMs < LOOSE_BUDGET_MS, `the VM was running ${tookMs} ms after the failure`);
  t.ok(stallMs < LOOSE_BUDGET_MS, `I/O on a healthy node stalled for ${stallMs} ms`);
  t.match(readAgentLogs(), /marked the OSDs of an unresponsive node down/);
  t.match(await storage.run("ceph", ["osd", "blocklist", "ls"]), `${victim.ip}:0/`, "the old QEMU is blocklisted");

  await victim.heal();
  await cluster.powerOn(victim);
  await storage.waitForClean();
  t.same(cluster.pids([await cluster.vm("spared")]), spared, "the other VM was not restarted");
  await cluster.must(["vm", "stop", "hit", "--force", "--wait"]);
  const stored = countBlocks(await storage.readDisk("hit", "vda"));
  const acknowledged = countAcknowledged();
  t.ok(stored >= acknowledged, `Ceph has ${stored} blocks without a gap, and had acknowledged ${acknowledged}`);
  t.same(cluster.sampler.violations, [], cluster.sampler.summary());
});

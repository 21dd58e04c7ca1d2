/**
 * A rolling reboot of two hosts that have their own kernel, systemd and a disk of the cluster storage. The voters and the monitors are lab
 * nodes, which spares the emulated hosts that work. A guest on a lab node writes to that storage throughout, and another
 * leaves the first host and returns to it.
 */
import { chmod, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { writeBootSectorDisk } from "../../scripts/guest/boot-sector.ts";
import { formCluster } from "../../scripts/lab/cluster.ts";
import { getMachineRelease } from "../../scripts/lab/debian-root.ts";
import { Lab } from "../../scripts/lab/lab.ts";
import { AbortWaitError } from "../../scripts/lab/wait.ts";
import { NO_APPARMOR, say, SLOW_RAFT, STEP_MS, until } from "../support/real/block-lab.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { readCephLogs, runCeph } from "../support/real/cluster-storage.ts";
import { Cluster } from "../support/real/e2e.ts";
import { buildKvmDisk, KvmHost, SLOW_HOST_SETTINGS } from "../support/real/kvm-hosts.ts";
import { startWriter } from "../support/real/storage-writer.ts";
import { ignore } from "../../src/base/failures.ts";

/** This machine's release, so that all nodes have the same Ceph and the same QEMU. */
const ROOT = {
  release: getMachineRelease(),
  kernel: "linux-image-amd64",
  packages: ["ceph-mon", "ceph-mgr", "ceph-osd", "qemu-block-extra"],
};

async function addUpdateHook(root: string): Promise<void> {
  await mkdir(join(root, "etc/roost/hooks"), { recursive: true });
  await writeFile(join(root, "etc/roost/hooks/update"), "#!/bin/sh\necho $ROOST_NODE >>/root/updates\n", { mode: 0o755 });
}

/**
 * A guest on a lab node spins while it waits for its disk, and would leave the emulated hosts too little CPU time for their heartbeats. Linux
 * shares the CPUs between sessions first, and the hosts are in this one.
 */
async function setSessionNice(nice: number): Promise<void> {
  await writeFile("/proc/self/autogroup", String(nice)).catch(ignore("ENOENT"));
}

t.setTimeout(3_600_000);
t.test("hosts reboot through systemd, and the cluster storage keeps serving", { skip: cephMissing }, async (t) => {
  const work = await mkdtemp(join(tmpdir(), "roost-reboot-"));
  await chmod(work, 0o755);
  const disk = await buildKvmDisk(work, say, NO_APPARMOR, ROOT, addUpdateHook);
  const lab = await Lab.up({ nodes: 3, base: join(work, "lab"), ground: "namespaces", agentArgs: [SLOW_RAFT] });
  const cluster = new Cluster(lab);
  t.teardown(async () => {
    if (!t.passing())
      say(`${(await cluster.roost(["activity", "--limit", "40"])).stdout}\n${await cluster.logs()}\n${readCephLogs(cluster)}`);
    await setSessionNice(0);
    await cluster.close();
    await lab.down();
    await rm(work, { recursive: true });
  });
  const roost = async (line: string): Promise<string> => {
    const output = await cluster.must([...line.split(" "), "--timeout", "10m"], { timeoutMs: STEP_MS });
    say(`$ roost ${line}\n${output}`);
    return output;
  };
  const isRebootAt = async (pattern: RegExp): Promise<boolean> => {
    const { stdout } = await cluster.roost(["cluster", "reboot", "--status"]);
    if (stdout.includes("has stopped")) throw new AbortWaitError(stdout);
    return pattern.test(stdout);
  };

  const hosts = [await KvmHost.create(lab, disk, 1), await KvmHost.create(lab, disk, 2)];
  await Promise.all([formCluster(lab, say), ...hosts.map((host) => host.powerOn())]);
  for (const [name, value] of Object.entries(SLOW_HOST_SETTINGS)) await roost(`settings set ${name} ${value}`);
  await roost(`pool create shared --path ${lab.sharedDir} --shared --nodes n1 n2 n3`);
  await Promise.all(
    hosts.map(async ({ machine }) => {
      const token = (await cluster.must(["token", "create"])).trim().split("\n").at(-1);
      // Its first run takes an emulated host longer than the agent waits.
      await machine.must("ceph-osd --version");
      await machine.must(`echo ${token} | roost join ${SLOW_RAFT} --acceleration emulation`);
    }),
  );
  await until("five nodes", async () => (await cluster.nodes()).filter(({ state }) => state === "ready").length === 5);
  await setSessionNice(-10);
  // For a minute or two after it has joined, a host is too busy to pass the checks.
  await until("the hosts to settle", () => roost("storage init --file-size 2GiB --dry-run"));
  await roost("storage init --file-size 2GiB");
  // An emulated OSD would be taken for dead whenever its host is busy.
  await runCeph(cluster.node(1), "config", "set", "global", "osd_heartbeat_grace", "60");
  await runCeph(cluster.node(1), "config", "set", "global", "osd_heartbeat_interval", "10");
  await writeBootSectorDisk(join(lab.sharedDir, "tiny.raw"), "tiny");
  await roost(`image import tiny ${lab.sharedDir}/tiny.raw --pool cluster --wait`);
  await roost("vm create web --image tiny --cpus 1 --memory 16MiB --disk 16MiB --node h1 --wait");
  const writer = await startWriter(cluster, "writer", cluster.node(1), { isSlow: true, timeoutMs: STEP_MS });

  const plan = await until(
    "the storage to be complete",
    async () => (await cluster.roost(["cluster", "reboot", "h1", "h2", "--dry-run"])).stdout,
  );
  t.match(plan, "1. h1: web leaves and returns; runs its update hook");
  await roost("cluster reboot h1 h2 --yes --no-wait");
  for (const host of hosts) {
    await until(`${host.name} to reboot`, async () => (await isRebootAt(/./)) && !host.machine.isOn);
    t.notMatch(host.machine.output, /softdog/, `${host.name} has shut down by itself`);
    await writer.waitForWrites();
    t.match(await runCeph(cluster.node(1), "health", "detail"), /OSD_FLAGS|noout/i, "its data is not copied elsewhere meanwhile");
    await host.powerOn();
    t.equal(await host.machine.must("cat /root/updates"), host.name);
    await until(`the turn of ${host.name} to end`, async () => !(await isRebootAt(new RegExp(`^${host.name} `))));
  }
  t.match(await roost("cluster reboot --status"), "2 hosts have rebooted.");
  t.match(await runCeph(cluster.node(1), "pg", "stat"), /^(\d+) pgs: \1 active\+clean;/);
  t.match(await roost("vm list"), /web +running +h1/);
  t.notMatch(await roost("vm history web"), /recovering|stopped/, "it has never stopped");
  await writer.compare(t);
});

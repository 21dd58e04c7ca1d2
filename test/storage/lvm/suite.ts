/** Shared LVM on two emulated hosts, each with two paths to a SAN. */
import { stat, writeFile } from "node:fs/promises";
import type { Test } from "tap";
import { waitFor } from "../../../scripts/lab/lab.ts";
import { createSwitch, createTap, freeSubnet, networkNames, removeNetwork } from "../../../scripts/lab/network.ts";
import { asRoostError } from "../../../src/base/errors.ts";
import { MIB } from "../../../src/base/units.ts";
import type { PoolStatus } from "../../../src/model/node/node.ts";
import type { Pool } from "../../../src/model/pool/pool.ts";
import { formatDiskAddress } from "../../../src/model/volume/disk.ts";
import { AS_OWNER } from "../../../src/storage/lvm/inspect.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { storageFenceContract } from "../../contract/storage-fence.ts";
import type { SanTarget, San } from "../../support/real/san.ts";
import { StorageHost } from "../../support/real/storage-host.ts";
import { run } from "../../../scripts/lab/run.ts";

export const SLOW = { timeout: 1_800_000 };
const LUN_MIB = 320;
const RAW = { format: "raw", sizeBytes: MIB } as const;
const NOW = { confirm: null };

interface Transport {
  target: { boot(...args: Parameters<typeof San.boot>): Promise<SanTarget> };
  wwid: string;
  /** The device that the pool uses, and one that exists before the pool does. */
  lun: string;
  disk: string;
  /** A command that prints how many hosts are registered. */
  countHosts: string;
  /** Commands that lift and restore the time limit of I/O without a path. */
  queueForEver: string;
  endQueueing: string;
  /** The target forgets its reservations when it restarts. */
  isVolatile: boolean;
}

/** The LUN is full of old data: the letter S. */
export async function bootSanLab(t: Test, transport: Transport) {
  t.setTimeout(3_600_000);
  const stack = new AsyncDisposableStack();
  t.teardown(() => stack.disposeAsync());
  const names = networkNames(`san-${process.pid}`);
  const subnet = freeSubnet(`san-${process.pid}`);
  stack.defer(() => removeNetwork(names));
  await createSwitch(names, subnet);
  const plugIn = async (tap: string, own: number) => (await createTap(names, tap), { tap, own, netns: names.switchNs });
  const san = await transport.target.boot(await plugIn("san", 90), subnet, LUN_MIB);
  stack.use(san.host);
  await writeFile(`${san.host.work}/disk0`, Buffer.alloc(LUN_MIB * MIB, "S"), { flag: "r+" });

  const row: Pool = {
    id: "san",
    name: "san",
    kind: "lvm",
    settings: { device: transport.wwid },
    shared: true,
    createdAtMs: 0,
    revision: 1,
  };
  if (transport.isVolatile) row.allowVolatileReservations = true;
  const bootHost = async (name: string, ownNumber: number) => {
    const host = stack.use(await StorageHost.boot({ name, network: await plugIn(`host-${name}`, ownNumber) }));
    await host.machine.must(`ip addr add ${subnet}.${ownNumber}/24 dev eth0 && ip link set eth0 up`);
    await san.install?.(host);
    await san.connect(host.machine, name, "iscsid && multipathd");
    const members = { ownNumber, failed: [] as string[], removed: [] as string[], work: ["the test"] };
    return { host, machine: host.machine, members, pool: await host.openPool(row, { nodeId: name, mayInitialise: name === "a", members }) };
  };
  const [a, b] = await Promise.all([bootHost("a", 1), bootHost("b", 2)]);
  const openEmpty = async (): Promise<{ a: StoragePool; b: StoragePool }> => {
    for (const { name } of await a.pool.list()) await a.pool.delete(name).catch(() => b.pool.delete(name));
    return { a: a.pool, b: b.pool };
  };
  return { transport, san, row, a, b, openEmpty };
}

export async function until(pool: StoragePool, isSo = (status: PoolStatus): unknown => status.available): Promise<void> {
  const check = async (saw: (what: unknown) => void): Promise<unknown> => {
    const status = await pool.status();
    saw(status);
    return await isSo(status);
  };
  await waitFor(String(isSo), check, 300_000, { everyMs: 500 });
}

const attach = async (pool: StoragePool, name: string): Promise<string> =>
  formatDiskAddress(await pool.attach(name, { format: null, exclusive: false }));

export async function sanSuite(t: Test, { transport, san, row, a, b, openEmpty }: Awaited<ReturnType<typeof bootSanLab>>): Promise<void> {
  const step = (name: string, body: (t: Test) => Promise<void>) => t.test(name, SLOW, body);
  const isHealthy = ({ warnings }: PoolStatus): boolean => warnings?.length === 0;
  /** The status alone does not show it, because a pool may still return one from before the eviction. */
  const untilRejoined = ({ pool, machine }: typeof a): Promise<void> =>
    until(pool, async (status) => isHealthy(status) && (await machine.run(transport.countHosts)) === "2");

  await step("a LUN with a file system is left alone", async (t) => {
    await a.machine.must(`mkswap -f ${transport.disk} && udevadm settle`);
    await until(a.pool, ({ problem }) => problem.includes("contains swap"));
    t.equal(await a.machine.must(transport.countHosts), "0");
    t.equal(await a.machine.run("ls /etc/multipath/conf.d 2>/dev/null"), "", "and the host has no settings for it");
    await a.machine.must(`wipefs --all ${transport.disk} && udevadm settle`);
    for (const { pool } of [a, b]) await until(pool);
  });

  await step("the probe of the array has evicted nobody, and volatile reservations need consent", async (t) => {
    t.equal(await a.machine.must(transport.countHosts), "2");
    if (!transport.isVolatile) return;
    const { allowVolatileReservations: _, ...withoutConsent } = row;
    await b.host.openPool(withoutConsent, { nodeId: "b", mayInitialise: false, members: b.members });
    await until(b.pool, ({ problem }) => problem.includes("--allow-volatile-reservations"));
    await b.host.openPool(row, { nodeId: "b", mayInitialise: false, members: b.members });
    await until(b.pool);
  });

  await step("a host that is paused while it changes the metadata cannot finish", async (t) => {
    // Its `lvcreate` has read the metadata, and waits at the next step: saving the old version, to a file system that is frozen.
    await run(["mkfs.ext4", "-qF", `${a.host.work}/fs`, "8M"]);
    await a.machine.must("mkdir -p /archive && cp /mnt/fs / && modprobe loop && mount /fs /archive && fsfreeze -f /archive");
    const lvm = String.raw`#!/bin/bash\nexec /usr/sbin/lvm "$` + String.raw`{@/archive=0/archive_dir=\\"/archive\\"}"\n`;
    await a.machine.must(`printf '${lvm}' >/usr/local/bin/lvm && chmod +x /usr/local/bin/lvm`);
    const late = a.pool.create("late.raw", RAW, NOW).catch(asRoostError);
    await a.machine.must("timeout 60 sh -c 'until grep -qs percpu_rwsem /proc/$(pgrep -nx lvm)/wchan; do sleep 1; done'");
    a.machine.stop();
    b.members.failed = ["a"];
    await b.pool.create("first.raw", RAW, NOW);
    await b.host.bytes.write(await b.pool.attach("first.raw", { format: "raw", exclusive: false }), 0, "kept");
    a.machine.resume();
    await a.machine.must("rm /usr/local/bin/lvm && fsfreeze -u /archive");
    t.match(await late, { message: /lvcreate exited/ });
    t.match(await a.machine.must("dmesg | grep -i 'reservation conflict'"), "WRITE");
    b.members.failed = [];
    await untilRejoined(a);
    t.equal(await a.machine.must(`head -c 4 ${await attach(a.pool, "first.raw")}`), "kept");
    t.notMatch(await b.machine.must(`vgck --config '${AS_OWNER}' && lvs --foreign`), "late");
  });

  await step("new and grown volumes show no old data", async (t) => {
    for (const format of ["raw", "qcow2"] as const) {
      await a.pool.create(format, { format, sizeBytes: MIB + 512 }, NOW);
      await attach(b.pool, format);
      await a.pool.resize(format, 12 * MIB);
      t.notMatch(await b.machine.must(`qemu-io -r -f ${format} -c 'read -P 0 0 12M' ${await attach(b.pool, format)}`), "failed");
    }
    t.equal(await b.machine.must(`tail -c 4 ${await attach(b.pool, "qcow2")}`), "SSSS", "although the LUN has some");
  });

  await step("a deleted volume's blocks go back to the array", async (t) => {
    const countBlocks = async (): Promise<number> => (await stat(`${san.host.work}/disk0`)).blocks;
    await a.pool.create("doomed", { format: "qcow2", sizeBytes: 16 * MIB }, NOW);
    await a.machine.must(`qemu-io -t none -f qcow2 -c 'write -P 9 0 16M' ${await attach(a.pool, "doomed")}`);
    const before = await countBlocks();
    await a.pool.delete("doomed");
    const freedBytes = 512 * (before - (await countBlocks()));
    t.ok(freedBytes >= 15 * MIB, `${freedBytes} bytes were freed`);
  });

  await step("the host does not see a guest's volume group, and deactivates what it does not use", async (t) => {
    await b.machine.must(
      `modprobe loop && losetup /dev/loop0 ${await attach(b.pool, "raw")} && vgcreate guest /dev/loop0 && losetup -d /dev/loop0`,
    );
    await attach(a.pool, "raw");
    t.notMatch(await a.machine.must("udevadm settle && vgs --nohints"), "guest");
    t.equal(await a.machine.must("ls /dev/disk/by-id | grep -c lvm-pv"), "1");
    for (const { pool, machine, members } of [a, b]) {
      members.work = ["the next test"];
      await until(pool, async () => !/raw|qcow2/.test(await machine.must("dmsetup ls")));
    }
  });

  await step("writes that are queued without a path never arrive after a failover", async (t) => {
    const start = async (pool: StoragePool, generation: number): Promise<string> => {
      const holder = { owner: "vm-db", generation };
      await pool.marks.add(holder.owner, generation);
      await pool.fence!(holder, new AbortController().signal);
      return formatDiskAddress(await pool.attach("raw", { format: "raw", exclusive: true, holder }));
    };
    const path = await start(a.pool, 1);
    const write = (pattern: number): string => `qemu-io -t none -f raw -c 'write -P ${pattern} 0 4k' ${path}`;
    await san.cutPaths(a.machine, 1);
    await until(a.pool, ({ warnings }) => warnings?.[0]?.what.includes("1 of 2 paths"));
    await a.machine.must(write(1));
    await t.rejects(start(b.pool, 2), /in use on node a/, "a healthy node is not evicted");
    await a.machine.must(`exec 7<${path}`);
    // The resize is a second user of the mapping, and must not keep it alive.
    await a.pool.growInUse!("raw", 13 * MIB);
    await a.machine.must(transport.queueForEver);
    await san.cutPaths(a.machine, 2);
    await a.machine.run(`${write(2)} >/late 2>&1 & late=$!`);
    b.members.failed = ["a"];
    await start(b.pool, 2);
    await b.machine.must(write(3));
    await san.cutPaths(a.machine, 0);
    t.match(await a.machine.run(`${transport.endQueueing}; wait $late; cat /late`), /failed|Could not/);
    await untilRejoined(a);
    t.notMatch(await a.machine.run(`${write(2)}; exec 7<&-`), "wrote", "nor after the host has rejoined");
    t.notMatch(await b.machine.must(`qemu-io -t none -f raw -c 'read -P 3 0 4k' ${path}`), "failed");
    await b.pool.detach({ owner: "vm-db", generation: 2 });
  });

  await step("without a path, I/O fails, and the host keeps reconnecting", async (t) => {
    await san.cutPaths(a.machine, 2);
    t.match(await a.machine.run(`dd if=${transport.lun} of=/dev/null count=1 iflag=direct`), "Input/output error");
    t.match(await a.pool.status(), { available: false });
    await san.cutPaths(a.machine, 0);
    await until(a.pool, isHealthy);
  });

  await step("a LUN that has grown is used", async (t) => {
    const large = { format: "qcow2", sizeBytes: 400 * MIB } as const;
    await t.rejects(a.pool.create("large", large, NOW), /still to write/);
    await san.grow(1024);
    await until(a.pool, ({ totalBytes }) => totalBytes > 850 * MIB);
    await a.pool.create("large", large, NOW);
    t.match(await b.machine.must(`qemu-img info ${await attach(b.pool, "large")}`), "400 MiB");
  });

  await step("the fence contract", async (t) => {
    b.members.failed = ["a"];
    const opened: (() => Promise<unknown>)[] = [];
    await storageFenceContract(t, {
      open: openEmpty,
      async connect(at, { generation }) {
        const node = generation === 5 ? b : a;
        const { machine } = node;
        const descriptor = await machine.must(`exec {fd}<>${formatDiskAddress(at)} && echo $fd`);
        opened.push(() => machine.must(`exec ${descriptor}>&-`));
        return async () => {
          // An eviction also interrupts the node's other guests, until it has rejoined.
          await untilRejoined(node);
          return (await machine.run(`dd if=/dev/zero bs=4k count=1 oflag=direct >&${descriptor}`)).includes("1+0 records out");
        };
      },
    });
    for (const close of opened) await close();
    for (const owner of ["vm-1", "vm-2"]) await a.pool.detach({ owner, generation: 3 });
    await b.pool.detach({ owner: "vm-1", generation: 5 });
    for (const owner of ["vm-1", "vm-2"]) await a.pool.marks.remove(owner, Number.MAX_SAFE_INTEGER);
  });
}

/** Host b must have let go of the pool. It then acts as another cluster, and takes the LUN from host a. */
export async function testTakeOver(t: Test, { transport, row, a, b, openEmpty }: Awaited<ReturnType<typeof bootSanLab>>): Promise<void> {
  await t.test("another cluster gets the LUN only after the writes have ended, and with consent", SLOW, async (t) => {
    await openEmpty();
    await a.pool.create("kept.raw", RAW, NOW);
    const holder = { owner: "vm-old", generation: 1 };
    const path = formatDiskAddress(await a.pool.attach("kept.raw", { format: "raw", exclusive: true, holder }));
    const write = `qemu-io -t none -f raw -c 'write -P 65 0 4k' ${path}`;
    const options = { nodeId: "z", mayInitialise: true, takeOver: true, quietMs: 5_000 };
    const rival = await b.host.openPool({ ...row, id: "other" }, options);
    t.match(await rival.status(), { available: false, problem: /another cluster may be using/ });
    await a.machine.must(write);
    await until(rival, ({ problem }) => problem.includes("another cluster is writing"));
    await a.host.killServer();
    await until(rival, ({ problem }) => problem.includes("no writes were seen"));
    const acceptedEvidence = (await b.host.openPool({ ...row, id: "other" }, options)).ownerProblem?.evidence;
    await until(await b.host.openPool({ ...row, id: "other" }, { ...options, acceptedEvidence }));
    t.equal(await b.machine.must(transport.countHosts), "1");
    t.equal(await b.machine.must(`head -c 4 ${await attach(rival, "kept.raw")}`), "AAAA");
    t.notMatch(await a.machine.run(write), "wrote");
  });
}

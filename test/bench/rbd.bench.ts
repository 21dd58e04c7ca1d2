/**
 * Guest I/O on RBD through roost's volume and domain, against a hand-configured QEMU on the same Ceph (goal: at least 0.95). ROUNDS, MIB.
 *
 * `npm run bench -- rbd [ROUNDS] [MIB]`, as root. The two alternate, and their medians are compared. Without KVM, emulation hides small differences.
 */
// @smoke 1 16
import { randomUUID } from "node:crypto";
import { copyFile, readFile, rm, writeFile } from "node:fs/promises";
import { loadavg } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { probeAcceleration } from "../../src/hypervisor/libvirt/kvm-probe.ts";
import { ensureGuest, guestCmdline } from "../../scripts/guest.ts";
import { cpioArchive } from "../../scripts/guest/cpio.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { silentLogger } from "../../src/base/log.ts";
import { LibvirtDriver } from "../../src/hypervisor/libvirt/driver.ts";
import { tcgCacheMib } from "../../src/hypervisor/libvirt/xml/domain.ts";
import { openPool } from "../../src/storage/drivers.ts";
import { rbdRow, run } from "../storage/rbd/support.ts";
import { startCeph } from "../support/real/ceph.ts";
import { createGuestDir, startLibvirtd } from "../support/real/libvirtd.ts";

const rounds = Number(process.argv[2] ?? 5);
const sizeMib = Number(process.argv[3] ?? 256);
/** The data is kept in the root file system, which may take half of it. */
const MEMORY_MIB = 2 * sizeMib + 256;
const RUN_TIMEOUT_MS = 600_000;
// Inside a VM, /dev/kvm may exist and still not work.
const { kvm } = await probeAcceleration({ emulatorPath: "qemu-system-x86_64", arch: "x86_64", timeoutMs: 30_000, log: silentLogger });
const acceleration = kvm ? "kvm" : "tcg";

/** Arguments of dd. */
const WORKLOADS = {
  "1 MiB writes": `if=/data of=/dev/vda bs=1M count=${sizeMib} oflag=direct conv=fsync`,
  "1 MiB reads": `if=/dev/vda of=/dev/null bs=1M count=${sizeMib} iflag=direct`,
  "4 KiB writes": `if=/data of=/dev/vda bs=4k count=${sizeMib * 8} oflag=direct conv=fsync`,
  "4 KiB reads": `if=/dev/vda of=/dev/null bs=4k count=${sizeMib * 32} iflag=direct`,
};

// The data is not zeros, which roost's domain would turn into discards.
const INIT = `#!/bin/busybox sh
bb=/bin/busybox
$bb mount -t proc proc /proc; $bb mount -t devtmpfs dev /dev
for pass in 1 2; do for module in $($bb cat /lib/modules/order); do $bb insmod /lib/modules/$module 2>/dev/null; done; done
$bb dd if=/dev/urandom of=/part bs=1M count=1 2>/dev/null; for i in $($bb seq ${sizeMib}); do $bb cat /part; done > /data
measure() { read from rest < /proc/uptime; $bb dd "$@" 2>/dev/null && read to rest < /proc/uptime && echo "took $from $to"; }
${Object.values(WORKLOADS)
  .map((args) => `measure ${args}`)
  .join("\n")}
echo finished; $bb poweroff -f
`;

// Building the guest may need the real network.
const guest = await ensureGuest(console.log);
await import("../support/real/private-network.ts");

await using stack = new AsyncDisposableStack();
const dir = stack.adopt(await createGuestDir("rbd-bench"), (path) => rm(path, { recursive: true, force: true }));
const libvirtd = await startLibvirtd(1, { sharesNetwork: true });
if ("skip" in libvirtd) throw new Error(libvirtd.skip);
stack.defer(() => libvirtd.stop());
const ceph = stack.adopt(await startCeph(), (one) => one.stop());
const clusterId = randomUUID();
const client = { socketPaths: [libvirtd.socketPath] };
const driver = stack.adopt(new LibvirtDriver({ clusterId, acceleration, client, migrationDir: dir }, { log: silentLogger }), (one) =>
  one.close(),
);
const session = stack.adopt(await driver.login(), (one) => one.logout());
const pool = await openPool(rbdRow(ceph), {
  nodeId: "n1",
  runDir: dir,
  mayInitialise: false,
  secrets: async () => ({ key: ceph.user.key }),
});

const boot = { kernelPath: join(dir, "vmlinuz"), initrdPath: join(dir, "initrd"), cmdline: `${guestCmdline("bench")} rdinit=/bench` };
await copyFile(guest.kernelPath, boot.kernelPath);
await writeFile(boot.initrdPath, [
  await readFile(guest.initrdPath),
  gzipSync(cpioArchive([{ path: "bench", kind: "file", content: INIT }])),
]);

const times = { roost: [] as number[][], bare: [] as number[][] };
for (let round = 0; round < rounds; round++) {
  const order = round % 2 === 0 ? (["roost", "bare"] as const) : (["bare", "roost"] as const);
  for (const kind of order) times[kind].push(await { roost: runWithRoost, bare: runByHand }[kind](`${kind}-${round}`));
}
console.log(`${rounds} rounds of ${sizeMib} MiB, ${acceleration}, load ${loadavg()[0]!.toFixed(1)}`);
for (const [i, name] of Object.keys(WORKLOADS).entries()) {
  const median = (runs: number[][]): number => runs.map((one) => one[i]!).toSorted((a, b) => a - b)[Math.floor(rounds / 2)]!;
  const roost = median(times.roost);
  const bare = median(times.bare);
  console.log(
    `${name.padEnd(13)} roost ${roost.toFixed(2)} s, by hand ${bare.toFixed(2)} s, ratio ${(bare / roost).toFixed(2)} (goal: at least 0.95)`,
  );
}

async function runWithRoost(name: string): Promise<number[]> {
  await pool.create(name, { format: "raw", sizeBytes: sizeMib * 2 ** 20 }, { confirm: null });
  const source = await pool.attach(name, { format: "raw", exclusive: true });
  const disks = [{ source, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "none" } as const];
  const spec = {
    vmId: randomUUID(),
    generation: 1,
    clusterId,
    name,
    cpus: 1,
    memoryMib: MEMORY_MIB,
    boot,
    disks,
    nics: [],
    serialLogPath: join(dir, name),
  };
  await session.define(spec);
  await session.start(spec, { paused: false });
  const seconds = await readTimes(name);
  await session.destroy(spec);
  return seconds;
}

async function runByHand(name: string): Promise<number[]> {
  await run("rbd", ["-c", ceph.configPath, "create", "--size", `${sizeMib}M`, `roost/${name}`]);
  // The size of the translation cache sets the speed of an emulated CPU, which is not what this compares.
  const accelerator = acceleration === "tcg" ? `tcg,tb-size=${tcgCacheMib(MEMORY_MIB)}` : acceleration;
  const machine = `-M q35 -accel ${accelerator} -m ${MEMORY_MIB} -nodefaults -display none -no-reboot -serial file:${join(dir, name)}`;
  const drive = `file=rbd:roost/${name}:conf=${ceph.configPath},format=raw,if=virtio,cache=none`;
  const args = [...machine.split(" "), "-drive", drive, "-kernel", boot.kernelPath, "-initrd", boot.initrdPath, "-append", boot.cmdline];
  await run("qemu-system-x86_64", args, { timeout: RUN_TIMEOUT_MS });
  return await readTimes(name);
}

/** Seconds for each workload. */
async function readTimes(name: string): Promise<number[]> {
  const readLog = (): Promise<string> => readFile(join(dir, name), "utf8");
  await waitFor(`guest ${name}`, async () => (await readLog()).includes("finished"), RUN_TIMEOUT_MS, { everyMs: 1_000 });
  const seconds = [...(await readLog()).matchAll(/took (\S+) (\S+)/g)].map(([, from, to]) => Number(to) - Number(from));
  if (seconds.length !== Object.keys(WORKLOADS).length) throw new Error(`a workload failed:\n${await readLog()}`);
  return seconds;
}

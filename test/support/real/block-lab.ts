/** A cluster with Debian 13 hosts that have KVM, systemd and the installed package, for guests that write numbered blocks to two disks. */
import { chmod, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import { formCluster } from "../../../scripts/lab/cluster.ts";
import { Lab, waitFor } from "../../../scripts/lab/lab.ts";
import { installZfs } from "../../../scripts/lab/zfs.ts";
import { BLOCK_BYTES, blockWriterDisk } from "./block-writer.ts";
import { Cluster, type VmRow } from "./e2e.ts";
import { buildKvmDisk, KvmHost, SLOW_HOST_SETTINGS, SLOW_RAFT } from "./kvm-hosts.ts";
import { STORAGE_ROOT } from "./storage-host.ts";

export const STEP_MS = 900_000;
/** libvirt would compile a profile for each disk, and not respond for longer than the agent waits. */
export const NO_APPARMOR = { "etc/libvirt/qemu.conf": 'security_driver = "none"\n' };
/** Several of ZFS's threads would have the lowest priority, and starve on a host whose only CPU is busy with a guest. */
const NO_IDLE_THREADS = { "etc/modprobe.d/spl.conf": "options spl spl_taskq_thread_priority=0\n" };
/** Prints the number of blocks on a disk, or fails at a gap. */
const COUNT_BLOCKS = `perl -e 'open F, shift; for ($n = 1; seek F, $n * ${BLOCK_BYTES}, 0 and read F, $_, 4; $n++) { $_ = unpack "V" or next; $_ == ++$c && $c == $n or die "gap" } print $c + 0, "\\n"'`;
/** Its argument is a ZFS pool. It runs until /run/profile.stop exists. */
const PROFILER = String.raw`readCpu() { cat /proc/[0-9]*/stat 2>/dev/null | tr -d '()' | awk '{ print $1, $2, $(NF - 38) + $(NF - 37), $(NF - 33) }'; }
head -n1 /proc/stat
readCpu >/run/profile.cpu
echo "Every 10 s: the processes that run or wait for I/O, and ZFS's tools (age, state, nice, kernel function, command)"
while [ ! -e /run/profile.stop ]; do
  date +%T
  ps -eo etimes=,stat=,ni=,wchan:22=,args= | awk '$5 != "ps" && ($2 ~ /^[RD]/ || $5 ~ /(zfs|zpool|zvol_id|dmsetup|udevadm)$/)' | cut -c1-120
  sleep 10
done
head -n1 /proc/stat
echo "CPU time in 1/100 s, nice and name of the busiest processes"
readCpu | awk 'NR == FNR { before[$1] = $3; next } { print $3 - before[$1], $4, $2 }' /run/profile.cpu - | sort -rn | head -n12
echo "The slowest transaction groups (stime is the time to sync, in ns)"
grep -h ^txg /proc/spl/kstat/zfs/$1/txgs
sort -rnk12 /proc/spl/kstat/zfs/$1/txgs | head -n8
zpool history -i $1 | tail -n40 | cut -c1-140
grep . /sys/module/spl/parameters/spl_taskq_thread_priority /proc/pressure/*
journalctl --no-pager -o short -n40 -u 'roost*' | cut -c1-200
`;

/** Not `t.comment`, which waits for the end of a step. */
export const say = (text: string): void => console.log(`${Math.round(process.uptime())}s ${text.trim()}`.replaceAll(/^/gm, "# "));

export const until = (what: string, isSo: () => unknown): Promise<unknown> => waitFor(what, isSo, STEP_MS, { everyMs: 3_000 });

export class BlockLab {
  readonly lab: Lab;
  /** It is /mnt on all nodes, and has the guest's boot disk `writer.raw` and the directory `backups`. */
  readonly share: string;
  readonly #t: Test;
  readonly #cluster: Cluster;
  readonly #disk: HostDisk;

  private constructor(t: Test, lab: Lab, share: string, disk: HostDisk) {
    this.lab = lab;
    this.share = share;
    this.#t = t;
    this.#cluster = new Cluster(lab);
    this.#disk = disk;
  }

  /** The voters run outside the emulated hosts. */
  static async up(t: Test, voters: 1 | 3): Promise<BlockLab> {
    const work = await mkdtemp(join(tmpdir(), "roost-block-"));
    await chmod(work, 0o755);
    const disk = await buildKvmDisk(work, say, { ...NO_APPARMOR, ...NO_IDLE_THREADS }, STORAGE_ROOT, (root) => installZfs(root, say));
    const share = join(work, "share");
    await mkdir(join(share, "backups"), { recursive: true });
    await writeFile(join(share, "writer.raw"), blockWriterDisk({ isSlow: true }));
    const agentArgs = ["--pool-dirs", `${work},/mnt`, SLOW_RAFT];
    const lab = await Lab.up({ nodes: voters, base: join(work, "lab"), ground: "namespaces", agentArgs });
    const blockLab = new BlockLab(t, lab, share, disk);
    t.teardown(async () => {
      await blockLab.#cluster.close();
      await lab.down();
      await rm(work, { recursive: true });
    });
    for (const node of lab.nodes) await node.must(`mount --bind ${share} /mnt`);
    await formCluster(lab, say, ["n2", "n3"]);
    for (const [name, value] of Object.entries(SLOW_HOST_SETTINGS)) await blockLab.roost(`settings set ${name} ${value}`);
    await blockLab.roost("backup store create nas --path /mnt/backups");
    return blockLab;
  }

  step(name: string, body: (t: Test) => Promise<void>): Promise<unknown> {
    return this.#t.test(name, { skip: this.#t.passing() ? false : "an earlier step has failed", timeout: 2 * STEP_MS }, body);
  }

  async roost(line: string, input = ""): Promise<void> {
    say(`$ roost ${line}\n${await this.#cluster.must([...line.split(" "), "--timeout", "15m"], { timeoutMs: STEP_MS, input })}`);
  }

  /** Runs a command, and prints where a host with ZFS has spent the time, also if the command fails. */
  async profile(line: string, { machine }: KvmHost, zfsPool: string): Promise<void> {
    await writeFile(join(this.share, "profile.sh"), PROFILER);
    await machine.must(`cp /mnt/profile.sh /run && { bash /run/profile.sh ${zfsPool} >/run/profile 2>&1 & }`);
    const startMs = performance.now();
    try {
      await this.roost(line);
    } finally {
      say(`That took ${Math.round((performance.now() - startMs) / 1000)} s.`);
      // A kernel that has locked up says so only there.
      if (machine.output.includes("soft lockup")) say(machine.output.slice(machine.output.indexOf("soft lockup")).slice(0, 6_000));
      say(await machine.run("touch /run/profile.stop; wait $!; cat /run/profile"));
    }
  }

  /** @param cpus each busy one takes a core of this machine */
  createHost(number: number, cpus = 1): Promise<KvmHost> {
    return KvmHost.create(this.lab, this.#disk, number, "EPYC", [
      "-smp",
      String(cpus),
      "-virtfs",
      `local,path=${this.share},mount_tag=share,security_model=none`,
    ]);
  }

  async powerOn(host: KvmHost): Promise<void> {
    await host.powerOn();
    await host.machine.must("mount -t 9p -o trans=virtio,msize=512000 share /mnt");
  }

  async join({ machine }: KvmHost): Promise<void> {
    const token = (await this.#cluster.must(["token", "create"])).trim().split("\n").at(-1);
    await machine.must(`echo ${token} | roost join ${SLOW_RAFT} --acceleration kvm`);
  }

  waitForPool(pool: string, hosts: number): Promise<unknown> {
    return until(`${hosts} hosts to open ${pool}`, async () => {
      const { nodes } = await this.#cluster.poll<{ nodes: { available: boolean }[] }>(["pool", "show", pool]);
      return nodes.filter(({ available }) => available).length === hosts;
    });
  }

  waitForVm(vm: string, wanted: string, { name }: KvmHost): Promise<unknown> {
    return this.#cluster.until(`${wanted} on ${name}`, [vm], ({ state, node }) => state === wanted && node === name, STEP_MS);
  }

  async virsh(vm: string, { machine }: KvmHost, command: string, rest = ""): Promise<string> {
    const { id } = (await this.#cluster.poll<VmRow[]>(["vm", "list"])).find(({ name }) => name === vm)!;
    return await machine.must(`virsh ${command} ${id} ${rest}`);
  }

  /**
   * Returns the number of writes by this QEMU process to the second disk. The guest skips the blocks that it finds there, so none is counted
   * twice unless it was lost.
   */
  async waitForWrites(vm: string, host: KvmHost): Promise<number> {
    const countWrites = async (): Promise<number> => Number(/wr_req (\d+)/.exec(await this.virsh(vm, host, "domblkstat", "vdb"))?.[1]);
    await this.waitForVm(vm, "running", host);
    const before = await countWrites();
    let count = before;
    await until(`${vm} to write`, async () => (count = await countWrites()) > before);
    return count;
  }

  /** Leaves the VM paused. */
  async expectBlocks(t: Test, vm: string, host: KvmHost, acknowledged: number): Promise<void> {
    await this.roost(`vm pause ${vm} --wait`);
    const counts = [];
    for (const [path] of (await this.virsh(vm, host, "domblklist")).matchAll(/\/dev\/\S+/g))
      counts.push(Number(await host.machine.must(`qemu-img convert -U -T none ${path} /copy && ${COUNT_BLOCKS} /copy`)));
    const [first = 0, second = 0] = counts;
    t.ok(second >= acknowledged && [0, 1].includes(first - second), `${first} and ${second} blocks, of at least ${acknowledged}`);
  }
}

type HostDisk = Awaited<ReturnType<typeof buildKvmDisk>>;

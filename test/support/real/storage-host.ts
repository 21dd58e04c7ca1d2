/**
 * An emulated Debian 13 host for tests of block storage, which need a kernel with the device mapper. It runs only udev and a server
 * (fixtures/storage-server.ts), through which a test uses the host's pools as if they were its own.
 */
import { hash } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { copyFile, mkdir, mkdtemp, rename, rm, writeFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { build, type Plugin } from "esbuild";
import { cpioArchive } from "../../../scripts/guest/cpio.ts";
import { ensureDebianRoot, type RootOptions } from "../../../scripts/lab/debian-root.ts";
import type { Progress } from "../../../scripts/lab/paths.ts";
import { run } from "../../../scripts/lab/run.ts";
import { ASSETS, readAsset } from "../../../src/base/assets.ts";
import { installZfs } from "../../../scripts/lab/zfs.ts";
import { baseSystem, findKernel } from "../../../scripts/machine/files.ts";
import { Machine, type MachineOptions } from "../../../scripts/machine/machine.ts";
import type { Pool } from "../../../src/model/pool/pool.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import type { VolumeBytes } from "../../contract/pool.ts";
import type { DataOptions, Members, StorageServer } from "./fixtures/storage-server.ts";
import { RemoteObjects } from "./remote-objects.ts";

/** The server is a plain script, which has no assets of its own as the binary has. */
const EMBED_ASSETS: Plugin = {
  name: "embed-assets",
  setup(bundler) {
    const texts = Object.fromEntries(ASSETS.map((path) => [path, readAsset(path)]));
    bundler.onLoad({ filter: /src\/base\/assets\.ts$/ }, () => ({
      contents: `export const readAsset = (path) => (${JSON.stringify(texts)})[path];`,
    }));
  },
};

export const STORAGE_ROOT = {
  release: "13",
  kernel: "linux-image-amd64",
  packages: ["lvm2", "thin-provisioning-tools", "open-iscsi", "multipath-tools", "sg3-utils"],
} as const satisfies RootOptions;

const SLOW = { timeoutMs: 600_000 };
const DRIVERS = "virtio_pci virtio_blk virtio_net virtio_console crc32c_generic ext4 9pnet_virtio 9p dm-mod".split(" ");
const RC = "mkdir /debian && mount -t ext4 /dev/vda /debian && exec switch_root /debian /bin/bash /init\n";
const INIT = `export PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t tmpfs tmpfs /run
mount -t 9p -o trans=virtio,msize=512000 share /mnt
mkdir /run/lock
ln -s /proc/self/fd /dev/fd
ip link set lo up
/lib/systemd/systemd-udevd --daemon
udevadm trigger --action=add --subsystem-match=block --subsystem-match=virtio-ports --settle
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo -icanon
echo machine is up
while read -r line; do eval "$line" </dev/null; done
`;
const START_SERVER = `rm -f /run/server.ready; node /mnt/server.mjs >/mnt/server.log 2>&1 & server=$!; \
while [ ! -e /run/server.ready ] && kill -0 $server; do sleep 0.2; done; cat /mnt/server.log; [ -e /run/server.ready ]`;
/** Emulation is slow. */
const LIMITS = { fileMs: 120_000, statusMs: 300_000, toolMs: 300_000 };

export interface StorageHostOptions extends Partial<Pick<MachineOptions, "name" | "network" | "memoryMib" | "hardware">> {
  /** The sizes of empty disks, which are /dev/vdb, /dev/vdc and so on. */
  disks?: readonly number[];
  /** Default: 1. Races with udev show only with more, but each busy one takes a core of this machine. */
  cpus?: number;
  hasZfs?: boolean;
  /** Another kernel: its directory of modules, which has its `vmlinuz` too, and the drivers to load. */
  kernel?: { modules: string; drivers: readonly string[] };
  progress?: Progress;
}

export class StorageHost implements AsyncDisposable {
  /** This directory is /mnt on the host. */
  readonly work: string;
  /** Of the latest boot. Its NIC is eth0, and is down. */
  machine!: Machine;
  readonly bytes: VolumeBytes = {
    write: async (...args) => await (await this.#getServer()).write(...args),
    read: async (...args) => await (await this.#getServer()).read(...args),
  };
  readonly #options: MachineOptions;
  readonly #members: Members[] = [];
  #server: Promise<StorageServer> | undefined;
  #socket: Socket | undefined;

  private constructor(work: string, options: MachineOptions) {
    this.work = work;
    this.#options = options;
  }

  static async boot({
    disks = [],
    cpus = 1,
    hasZfs = false,
    kernel,
    progress = () => {},
    ...options
  }: StorageHostOptions = {}): Promise<StorageHost> {
    const image = await ensureImage(hasZfs, progress);
    const work = await mkdtemp(join(tmpdir(), "roost-storage-"));
    const diskPath = join(work, "root.qcow2");
    await run(["qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", join(image, "disk"), diskPath]);
    const hardware = [
      `-smp ${cpus} -vga none -virtfs local,path=${work},mount_tag=share,security_model=none`,
      `-chardev socket,id=server,path=${work}/server.sock,server=on,wait=off`,
      "-device virtio-serial-pci,max_ports=2 -device virtserialport,chardev=server,name=server",
    ];
    for (const [i, sizeBytes] of disks.entries()) {
      await run(["truncate", `--size=${sizeBytes}`, join(work, `disk${i}`)]);
      hardware.push(
        `-drive file=${work}/disk${i},format=raw,if=none,id=disk${i},cache=unsafe,discard=unmap`,
        `-device virtio-blk-pci,drive=disk${i},serial=disk${i},addr=${(16 + i).toString(16)}`,
      );
    }
    if (kernel) await writeInitrd(work, kernel.modules, [...DRIVERS, ...kernel.drivers]);
    const { name = "h1" } = options;
    const host = new StorageHost(work, {
      memoryMib: 1_536,
      ...options,
      name,
      kernelPath: join(kernel?.modules ?? image, "vmlinuz"),
      initrdPath: join(kernel ? work : image, "initrd"),
      diskPath,
      // Without ASLR, QEMU translates each library only once.
      cmdline: `loglevel=1 mitigations=off norandmaps net.ifnames=0 init_on_alloc=0 cryptomgr.notests hostname=${name}`,
      hardware: [...hardware.flatMap((line) => line.split(" ")), ...(options.hardware ?? [])],
    });
    host.machine = await Machine.boot(host.#options);
    return host;
  }

  /** The host sees changes to `members` from the next call on. */
  async openPool(pool: Pool, { members, ...options }: DataOptions & { members?: Members }): Promise<StoragePool> {
    const index = this.#members.push(members ?? { ownNumber: 1, failed: [] }) - 1;
    return await (await this.#getServer()).openPool(pool, { ...options, limits: { ...LIMITS, ...options.limits } }, index);
  }

  async readReserveMib(): Promise<number> {
    return (await (await this.#getServer()).probeNode({ memoryMib: null, reserveMib: null })).reserveMib;
  }

  async discover(): ReturnType<StorageServer["discover"]> {
    return await (await this.#getServer()).discover();
  }

  /** Like a crash of the agent. Pools must be opened again, which starts a server with the current source code. */
  async killServer(): Promise<void> {
    this.#socket?.destroy();
    if (this.#server !== undefined && this.machine.isOn) await this.machine.run("kill -KILL $server; wait $server");
    this.#server = undefined;
  }

  /** Cuts the power, and boots again. */
  async powerCycle(): Promise<void> {
    await this.machine.reset();
    await this.killServer();
    this.machine = await Machine.boot(this.#options);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.machine.reset();
    await rm(this.work, { recursive: true, force: true });
  }

  #getServer(): Promise<StorageServer> {
    return (this.#server ??= this.#startServer());
  }

  async #startServer(): Promise<StorageServer> {
    await build({
      entryPoints: [join(import.meta.dirname, "fixtures/storage-server.ts")],
      bundle: true,
      platform: "node",
      format: "esm",
      define: { __ROOST_VERSION__: JSON.stringify("0.0.0") },
      plugins: [EMBED_ASSETS],
      banner: { js: 'const require = process.getBuiltinModule("module").createRequire(import.meta.url);' },
      outfile: join(this.work, "server.mjs"),
    });
    const socket = (this.#socket = connect(join(this.work, "server.sock")));
    await once(socket, "connect");
    await this.machine.must(START_SERVER);
    const remote = new RemoteObjects(socket, (line) => socket.write(line));
    const server = (await remote.getRoot()) as StorageServer;
    let sent = "";
    remote.beforeCall = () => {
      if (sent === JSON.stringify(this.#members)) return;
      sent = JSON.stringify(this.#members);
      // If this fails, so does the call that follows.
      server.setMembers(this.#members).catch(() => {});
    };
    return server;
  }
}

async function writeInitrd(dir: string, modules: string, drivers: readonly string[]): Promise<void> {
  await writeFile(
    join(dir, "initrd"),
    cpioArchive([...(await baseSystem(modules, drivers)), { path: "etc/rc", kind: "file", content: RC }]),
  );
}

/** Returns a directory with a kernel, an initrd and a disk. */
async function ensureImage(hasZfs: boolean, progress: Progress): Promise<string> {
  const source = await ensureDebianRoot(STORAGE_ROOT, progress);
  const image = `${source}-host-${hash("sha256", [RC, INIT, DRIVERS, process.version, hasZfs].join()).slice(0, 8)}`;
  if (existsSync(image)) return image;
  const partial = `${image}.${process.pid}`;
  const root = join(partial, "root");
  await mkdir(partial);
  try {
    await run(["cp", "-a", `${source}/.`, root], SLOW);
    if (hasZfs) await installZfs(root, progress);
    await copyFile(process.execPath, join(root, "usr/local/bin/node"));
    await writeFile(join(root, "init"), INIT);
    await run(["mkfs.ext4", "-q", "-d", root, join(partial, "disk"), "4G"], SLOW);
    await copyFile(await findKernel(root), join(partial, "vmlinuz"));
    await writeInitrd(partial, join(root, "lib", "modules"), DRIVERS);
    await rm(root, { recursive: true });
    if (!existsSync(image)) await rename(partial, image);
  } finally {
    await rm(partial, { recursive: true, force: true });
  }
  return image;
}

/**
 * Builds a Debian image with the packages that examples/grid-engine needs. An emulated guest takes minutes to run systemd and cloud-init, so
 * this one has light-init.sh in their place. Building requires root, and the result is cached in `.lab/grid-guest/`.
 */
import { createHash } from "node:crypto";
import { copyFile, mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { unpackKernel, unpackPackages } from "../guest.ts";
import { CHECKOUT, type Progress } from "../lab/paths.ts";
import { run } from "../lab/run.ts";
import { baseSystem, findKernel } from "../machine/files.ts";
import { ensurePackage } from "../packages.ts";
import { cpioArchive } from "./cpio.ts";
import { GRUB_PACKAGES, writeGuestDisk } from "./disk.ts";

const FOLDER = join(CHECKOUT, ".lab", "grid-guest");
const ROOT = join(FOLDER, "root");
const SLOW = { timeoutMs: 60 * 60_000 };
const RC = "mkdir /debian && mount -o noatime /dev/vda1 /debian && exec switch_root /debian /sbin/light-init\n";
const DISK = {
  partitionMib: 767,
  fileSystem: ["-t", "ext4", "-O", "^has_journal"],
  // See debian.ts. The crypto self-tests alone take seconds when emulated.
  cmdline: "console=ttyS0 quiet norandmaps mitigations=off no_timer_check cryptomgr.notests",
};

/** Returns the path of the qcow2 image. */
export async function ensureGridGuest(progress: Progress): Promise<string> {
  const imagePath = join(FOLDER, "grid.qcow2");
  const packages = (await readFile(join(CHECKOUT, "examples", "grid-engine", "packages.txt"), "utf8")).trim().split("\n");
  const init = await readFile(join(import.meta.dirname, "light-init.sh"), "utf8");
  await buildOnce("root", packages, async () => {
    progress("Grid Engine guest: installing packages (first run only; takes a few minutes)");
    await ensurePackage("mmdebstrap", progress);
    await installPackages([...packages, "jq", "kmod", "mount", "netbase", "procps"]);
  });
  await buildOnce("disk", [packages, init, RC, DISK], async () => {
    progress("Grid Engine guest: writing the disk image");
    await writeFile(join(ROOT, "sbin", "light-init"), init, { mode: 0o755 });
    const raw = join(FOLDER, "disk.raw");
    await writeGuestDisk(raw, { ...DISK, files: ROOT, grubTree: join(FOLDER, "grub", "tree"), work: FOLDER });
    await run(["qemu-img", "convert", "-O", "qcow2", raw, imagePath], SLOW);
    await rm(raw);
  });
  return imagePath;
}

async function buildOnce(name: string, recipe: unknown, build: () => Promise<void>): Promise<void> {
  const path = join(FOLDER, `${name}.recipe`);
  const hash = createHash("sha256").update(JSON.stringify(recipe)).digest("hex");
  if ((await readFile(path, "utf8").catch(() => "")) === hash) return;
  await build();
  await writeFile(path, hash);
}

async function installPackages(packages: readonly string[]): Promise<void> {
  await rm(FOLDER, { recursive: true, force: true });
  for (const name of ["kernel", "grub"]) await mkdir(join(FOLDER, name), { recursive: true });
  const tree = await unpackKernel(join(FOLDER, "kernel"));
  await unpackPackages(join(FOLDER, "grub"), GRUB_PACKAGES);
  const options = [
    ..."--variant=essential --mode=root --format=dir".split(" "),
    `--include=${packages.join(",")}`,
    // gridengine-master cannot be installed unless the host name resolves.
    "--setup-hook=hostname localhost",
    ...["doc", "man", "locale"].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`),
  ];
  // Use a private mount namespace, so that an interrupted run leaves no /dev mounted in a directory that the next run deletes.
  await run(["unshare", "--mount", "--uts", "mmdebstrap", ...options, "bookworm", ROOT], SLOW);
  await run(["cp", "-a", join(tree, "lib", "modules"), join(ROOT, "usr", "lib")], SLOW);
  await run(["chroot", ROOT, "depmod", ...(await readdir(join(tree, "lib", "modules")))], SLOW);
  await copyFile(await findKernel(tree), join(ROOT, "vmlinuz"));
  const system = await baseSystem(tree, ["virtio_pci", "virtio_blk"]);
  await writeFile(join(ROOT, "initrd.img"), cpioArchive([...system, { path: "etc/rc", kind: "file", content: RC }]));
  await rm(join(FOLDER, "kernel"), { recursive: true });
}

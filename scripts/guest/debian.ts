/**
 * Builds a Debian image that resembles the official cloud images, with cloud-init and the guest agent. It needs only apt's mirror.
 * Building requires root, and the result is cached in `.lab/debian-guest/`.
 */
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdir, open, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { unpackPackages } from "../guest.ts";
import { CHECKOUT, type Progress } from "../lab/paths.ts";
import { run } from "../lab/run.ts";
import { ensurePackage } from "../packages.ts";
import { GRUB_PACKAGES, writeGuestDisk } from "./disk.ts";

const PACKAGES = [
  ..."systemd-sysv dbus udev kmod linux-image-cloud-amd64 zstd e2fsprogs fdisk".split(" "),
  ..."cloud-init cloud-guest-utils qemu-guest-agent openssh-server sudo rsync".split(" "),
  ..."systemd-resolved netbase iproute2 iputils-ping procps less ca-certificates".split(" "),
];
const BOOTSTRAP = [
  ..."mmdebstrap --variant=minbase --mode=root --format=dir".split(" "),
  ...["doc", "man", "locale"].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`),
  '--customize-hook=rm -f "$1"/etc/ssh/ssh_host_*; chroot "$1" systemctl enable systemd-networkd',
  '--customize-hook=chroot "$1" systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service',
];
const FILES = {
  "etc/hostname": "debian\n",
  "etc/machine-id": "",
  "etc/fstab": "LABEL=root / ext4 defaults,discard 0 1\n",
  // An emulated guest takes minutes to generate a locale or an RSA key, and systemd would time out waiting for devices.
  "etc/cloud/cloud.cfg.d/90-slow.cfg": "locale: false\nssh_genkeytypes: [ed25519]\n",
  "etc/systemd/system.conf.d/slow.conf": "[Manager]\nDefaultDeviceTimeoutSec=900s\nDefaultTimeoutStartSec=900s\n",
};
const DISK = {
  partitionMib: 1023,
  fileSystem: ["-t", "ext4", "-L", "root"],
  // With ASLR, the emulator retranslates the same libraries for each process. Disabling it makes this image suitable only for labs.
  cmdline: "root=LABEL=root ro console=ttyS0 norandmaps mitigations=off no_timer_check",
};

export interface DebianGuest {
  /** qcow2, for `roost image import`. */
  imagePath: string;
  /** The same files as a directory, for chroot. */
  rootPath: string;
}

/** @param packages are installed in addition, in an image of its own */
export async function ensureDebianGuest(progress: Progress, packages: readonly string[] = []): Promise<DebianGuest> {
  const dir = join(CHECKOUT, ".lab", ["debian-guest", ...packages].join("-"));
  const bootstrap = [...BOOTSTRAP, `--include=${[...PACKAGES, ...packages].join(",")}`, "bookworm"];
  const guest = { imagePath: join(dir, "debian.qcow2"), rootPath: join(dir, "root") };
  const recipe = createHash("sha256")
    .update(JSON.stringify([bootstrap, FILES, DISK]))
    .digest("hex");
  // Tests that run at the same time would delete each other's build.
  await mkdir(dirname(dir), { recursive: true });
  await using lock = await open(`${dir}.lock`, "w");
  await once(spawn("flock", ["0"], { stdio: [lock.fd, "ignore", "inherit"] }), "exit");
  if ((await readFile(join(dir, "recipe"), "utf8").catch(() => "")) === recipe) {
    progress(`Debian: cached in ${dir}`);
    return guest;
  }
  await ensurePackage("mmdebstrap", progress);
  progress("Debian: building an image from packages (first run only; takes a few minutes)");
  await rm(dir, { recursive: true, force: true });
  const work = join(dir, "work");
  await mkdir(work, { recursive: true });
  // Use a private mount namespace, so that an interrupted run leaves no /dev mounted in a directory that the next run deletes.
  await run(["unshare", "--mount", ...bootstrap, guest.rootPath], { timeoutMs: 30 * 60_000 });
  for (const [name, text] of Object.entries(FILES)) {
    await mkdir(dirname(join(guest.rootPath, name)), { recursive: true });
    await writeFile(join(guest.rootPath, name), text);
  }
  progress("Debian: writing the disk image");
  const raw = join(work, "disk.raw");
  await writeGuestDisk(raw, { ...DISK, files: guest.rootPath, grubTree: await unpackPackages(work, GRUB_PACKAGES), work });
  await run(["qemu-img", "convert", "-O", "qcow2", raw, guest.imagePath], { timeoutMs: 300_000 });
  await rm(work, { recursive: true });
  await writeFile(join(dir, "recipe"), recipe);
  return guest;
}

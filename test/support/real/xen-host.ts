/** An emulated machine that runs Debian's Xen, with the installed package in dom0, and a guest for it. A busy host takes one core. */
import { copyFile, mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gunzipSync, gzipSync } from "node:zlib";
import { cpioArchive } from "../../../scripts/guest/cpio.ts";
import type { Progress } from "../../../scripts/lab/paths.ts";
import { run } from "../../../scripts/lab/run.ts";
import { baseSystem, findKernel } from "../../../scripts/machine/files.ts";
import type { MachineOptions } from "../../../scripts/machine/machine.ts";
import type { DebianDisk } from "./debian-machine.ts";
import { buildKvmDisk } from "./kvm-hosts.ts";

const ROOT = {
  release: "12",
  kernel: "linux-image-amd64",
  packages: ["xen-hypervisor-4.17-amd64", "xen-utils-4.17", "grub-xen-host", "qemu-system-xen"],
} as const;
/** Without a console of its own, Xen leaves the serial port to dom0. Its mitigations are slow under emulation. */
const XEN_CMDLINE = "console=none dom0_mem=1G,max:1G no_timer_check smap=0 spec-ctrl=no xpti=0 pv-l1tf=0";
const GUEST_CMDLINE = "console=hvc0 quiet mitigations=off cryptomgr.notests";

/** Counts its boots in a file on its disk and runs a shell on its console. */
const GUEST_RC = `for name in poweroff reboot; do printf '#!/bin/sh\\n/bin/%s -f\\n' $name >/sbin/$name; chmod +x /sbin/$name; done
echo "guest has NIC $(cat /sys/class/net/eth0/address)"
mkdir /disk && mount -t ext4 /dev/xvda /disk && echo >>/disk/boots && boots=$(wc -l </disk/boots) && umount /disk
echo "guest up on $(cat /sys/hypervisor/type) $(cat /sys/hypervisor/guest_type), boot $boots, $(cat /proc/cmdline)"
exec sh
`;

export interface XenFiles {
  /** For `bootDebianDisk`. */
  host: DebianDisk & Partial<MachineOptions>;
  /** A raw disk with a kernel and GRUB's configuration. */
  guestPath: string;
}

export async function buildXenFiles(work: string, progress: Progress): Promise<XenFiles> {
  const path = join(work, "xen");
  const guestPath = join(work, "guest.raw");
  const disk = await buildKvmDisk(work, progress, {}, ROOT, async (root) => {
    await writeFile(path, gunzipSync(await readFile(join(root, "boot", "xen-4.17-amd64.gz"))));
    await writeGuest(guestPath, root, join(work, "guest"));
    await run([
      "chroot",
      root,
      "systemctl",
      "mask",
      "--quiet",
      "libvirtd",
      "libvirtd.socket",
      "libvirt-guests",
      "apparmor",
      "serial-getty@hvc0",
      "xendomains",
    ]);
  });
  const cpu = "qemu64,+svm,+npt,+ssse3,+sse4.1,+sse4.2,+popcnt";
  const cmdline = "loglevel=3 mitigations=off cryptomgr.notests norandmaps net.ifnames=0 systemd.default_timeout_start_sec=900";
  return { host: { ...disk, cpu, cmdline, memoryMib: 3_072, xen: { path, cmdline: XEN_CMDLINE } }, guestPath };
}

async function writeGuest(path: string, root: string, files: string): Promise<void> {
  await mkdir(join(files, "boot", "grub"), { recursive: true });
  await copyFile(await findKernel(root), join(files, "vmlinuz"));
  const system = await baseSystem(join(root, "lib", "modules"), ["xen-blkfront", "xen-netfront", "crc32c_generic", "ext4"]);
  await writeFile(join(files, "initrd"), gzipSync(cpioArchive([...system, { path: "etc/rc", kind: "file", content: GUEST_RC }])));
  await writeFile(join(files, "boot", "grub", "grub.cfg"), `linux /vmlinuz ${GUEST_CMDLINE}\ninitrd /initrd\nboot\n`);
  await run(["mkfs.ext4", "-q", "-O", "^metadata_csum_seed,^orphan_file", "-d", files, path, "24M"]);
}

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
const XEN_CMDLINE = "console=none dom0_mem=2G,max:2G no_timer_check smap=0 spec-ctrl=no xpti=0 pv-l1tf=0";
const GUEST_CMDLINE = "console=hvc0 quiet mitigations=off cryptomgr.notests";

/** Counts its boots in a file on its disk, asks for an address, and runs a shell on its console. */
const GUEST_RC = `for name in poweroff reboot; do printf '#!/bin/sh\\n/bin/%s -f\\n' $name >/sbin/$name; chmod +x /sbin/$name; done
printf '#!/bin/sh\\n[ $1 = bound ] && ifconfig eth0 $ip netmask $subnet && echo "guest address $ip"\\n' >/bound; chmod +x /bound
if [ -e /sys/class/net/eth0 ]; then ifconfig eth0 up; udhcpc -i eth0 -s /bound -A 3 & fi
mkdir /disk && mount -t ext4 /dev/xvda /disk && echo >>/disk/boots && boots=$(wc -l </disk/boots) && umount /disk
echo "guest up on $(cat /sys/hypervisor/type) $(cat /sys/hypervisor/guest_type), boot $boots, $(cat /proc/cmdline)"
exec sh
`;

export interface XenFiles {
  /** For `bootDebianDisk`. */
  host: DebianDisk & Partial<MachineOptions>;
  /** A raw disk with a kernel and GRUB's configuration. It is also /guest.raw on the host. */
  guestPath: string;
}

export async function buildXenFiles(work: string, progress: Progress): Promise<XenFiles> {
  const [path, guestPath] = [join(work, "xen"), join(work, "guest.raw")];
  const disk = await buildKvmDisk(work, progress, {}, ROOT, async (root) => {
    await writeFile(path, gunzipSync(await readFile(join(root, "boot", "xen-4.17-amd64.gz"))));
    await writeGuest(guestPath, root, join(work, "guest"));
    await copyFile(guestPath, join(root, "guest.raw"));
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
    ]);
  });
  const cpu = "qemu64,+svm,+npt,+ssse3,+sse4.1,+sse4.2,+popcnt";
  const cmdline = "loglevel=3 mitigations=off cryptomgr.notests norandmaps net.ifnames=0 systemd.default_timeout_start_sec=900";
  return { host: { ...disk, cpu, cmdline, memoryMib: 4_096, xen: { path, cmdline: XEN_CMDLINE } }, guestPath };
}

async function writeGuest(path: string, root: string, files: string): Promise<void> {
  await mkdir(join(files, "boot", "grub"), { recursive: true });
  await copyFile(await findKernel(root), join(files, "vmlinuz"));
  const system = await baseSystem(join(root, "lib", "modules"), ["xen-blkfront", "xen-netfront", "crc32c_generic", "ext4"]);
  await writeFile(join(files, "initrd"), gzipSync(cpioArchive([...system, { path: "etc/rc", kind: "file", content: GUEST_RC }])));
  await writeFile(join(files, "boot", "grub", "grub.cfg"), `linux /vmlinuz ${GUEST_CMDLINE}\ninitrd /initrd\nboot\n`);
  await run(["mkfs.ext4", "-q", "-O", "^metadata_csum_seed,^orphan_file", "-d", files, path, "24M"]);
}

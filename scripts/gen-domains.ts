/**
 * Regenerates test/fixtures/domains/debian-13: domain XML as Debian 13's own virt-install and libvirt write it. It needs root.
 *
 *     node scripts/gen-domains.ts [ROOT]
 *
 * ROOT is a Debian 13 file system with virt-install, which is built by default. Nothing in it is changed.
 */
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ensureDebianRoot } from "./lab/debian-root.ts";
import { qemuConf } from "./lab/libvirt-config.ts";
import { CHECKOUT } from "./lab/paths.ts";
import { run } from "./lab/run.ts";

const OUTPUT = join(CHECKOUT, "test/fixtures/domains/debian-13");
const SECURE_BOOT = "firmware.feature0.name=secure-boot,firmware.feature0.enabled";
const KEYS = "firmware.feature1.name=enrolled-keys,firmware.feature1.enabled";

interface Variant {
  osinfo: string;
  /** Options of `--disk`, for each disk. */
  disks: string[];
  /** Options of `--network`, for each NIC. */
  nics: string[];
  flags: string;
  /** libvirt writes some settings, such as aliases and security labels, only while the domain is running. */
  isRunning?: true;
}

const VARIANTS: Record<string, Variant> = {
  "bios-q35": { osinfo: "debian12", disks: ["bus=virtio"], nics: ["bridge=br0"], flags: "--graphics vnc" },
  "bios-i440fx": {
    osinfo: "generic",
    disks: ["bus=ide", "bus=virtio", "bus=sata"],
    nics: ["bridge=br0,model=e1000", "bridge=br0,model=rtl8139", "bridge=br0,model=virtio"],
    flags: "--machine pc --graphics vnc",
  },
  "nic-models": {
    osinfo: "debian12",
    disks: ["bus=virtio"],
    nics: ["virtio-non-transitional", "virtio-transitional", "e1000e", "vmxnet3", "igb"].map((model) => `bridge=br0,model=${model}`),
    flags: "--graphics none --memballoon virtio-non-transitional --xml ./devices/disk/@model=virtio-non-transitional",
  },
  "nic-user": { osinfo: "debian12", disks: ["bus=virtio"], nics: ["user", "passt"], flags: "--graphics none" },
  "scsi-virtio": { osinfo: "debian12", disks: ["bus=scsi"], nics: [], flags: "--graphics none --controller scsi,model=virtio-scsi" },
  "scsi-lsi": { osinfo: "generic", disks: ["bus=scsi"], nics: [], flags: "--graphics none --controller scsi,model=lsilogic" },
  "scsi-pvscsi": { osinfo: "generic", disks: ["bus=scsi"], nics: [], flags: "--graphics none --controller scsi,model=vmpvscsi" },
  "usb-disk": { osinfo: "generic", disks: ["bus=usb"], nics: [], flags: "--graphics none" },
  "uefi-default": { osinfo: "debian12", disks: ["bus=virtio"], nics: ["bridge=br0"], flags: "--graphics none --boot uefi" },
  "uefi-insecure": {
    osinfo: "debian12",
    disks: ["bus=sata"],
    nics: [],
    flags: `--graphics none --tpm none --boot uefi,${SECURE_BOOT}=no`,
  },
  "uefi-no-keys": {
    osinfo: "debian12",
    disks: ["bus=virtio"],
    nics: [],
    flags: `--graphics none --tpm emulator,model=tpm-tis,version=2.0 --boot uefi,${SECURE_BOOT}=yes,${KEYS}=no`,
  },
  "tpm-1.2": { osinfo: "generic", disks: ["bus=sata"], nics: [], flags: "--graphics none --tpm emulator,model=tpm-tis,version=1.2" },
  "windows-11-running": { osinfo: "win11", disks: ["bus=sata"], nics: ["bridge=br0"], flags: "--graphics vnc", isRunning: true },
};

/** The shell commands that write one fixture. Addresses and UUIDs are fixed, so that a new run changes only what libvirt has changed. */
function formatVariant(name: string, { osinfo, disks, nics, flags, isRunning }: Variant, index: number): string {
  const id = String(index).padStart(2, "0");
  const getPath = (i: number): string => `/var/lib/libvirt/images/${name}-${i}.qcow2`;
  const options = [
    `--name ${name} --uuid 5f0c1e2a-7d3b-4c6e-9a10-0000000000${id} --osinfo ${osinfo} --memory 256 --vcpus 1 --virt-type qemu`,
    ...disks.map((disk, i) => `--disk ${getPath(i)},format=qcow2,${disk}`),
    ...nics.map((nic, i) => `--network ${nic},mac=52:54:00:00:${id}:0${i}`),
    nics.length === 0 ? "--network none" : "",
    flags,
  ];
  return [
    ...disks.map((_, i) => `qemu-img create -q -f qcow2 ${getPath(i)} 8M`),
    `virt-install --import --print-xml ${options.join(" ")} > /tmp/domain.xml`,
    "virsh -q define /tmp/domain.xml",
    isRunning ? `virsh -q start --paused ${name}` : "",
    `virsh -q dumpxml ${name} > /mnt/${name}.xml`,
  ].join("\n");
}

const GENERATE = `
export LIBVIRT_DEFAULT_URI=qemu:///system
printf %s '${qemuConf()}' > /etc/libvirt/qemu.conf
ip link add br0 type bridge
libvirtd --daemon
${Object.entries(VARIANTS)
  .map(([name, variant], i) => formatVariant(name, variant, i))
  .join("\n")}`;

/** Changes go to an overlay, and every process ends with the PID namespace. */
const ENTER = `
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$1,upperdir=upper,workdir=work" root
mount --rbind /dev root/dev
mount -t proc proc root/proc
mount -t sysfs -o ro sysfs root/sys
mount --bind "$2" root/mnt
cp generate.sh root/tmp/
chroot root sh -e /tmp/generate.sh`;

const root = process.argv[2] ?? (await ensureDebianRoot({ release: "13", packages: ["virt-install"] }, console.error));
const scratch = await mkdtemp(join(tmpdir(), "roost-domains-"));
try {
  await mkdir(OUTPUT, { recursive: true });
  await writeFile(join(scratch, "generate.sh"), GENERATE);
  const unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child"];
  await run([...unshare, "sh", "-ec", ENTER, "sh", root, OUTPUT], { cwd: scratch, timeoutMs: 900_000 });
} finally {
  await rm(scratch, { recursive: true, force: true });
}

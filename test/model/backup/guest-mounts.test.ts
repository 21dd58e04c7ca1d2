/** An fstab entry is resolved by what it names, never by a disk's position in the backup. */
import t from "tap";
import { type DiskContents, formatFilesystem, planGuestTree } from "../../../src/model/backup/guest-mounts.ts";
import type { VmConfig } from "../../../src/model/snapshot/snapshot.ts";

const disk = (target: string, more = {}) => ({ target, bus: "virtio", device: "disk", ...more });
const filesystem = (device: string, more = {}) => ({
  device,
  type: "ext4",
  label: "",
  sizeBytes: 1,
  uuid: "",
  partitionUuid: "",
  partitionLabel: "",
  lvUuid: "",
  ...more,
});

/** The backup lacks the swap disk vdb. */
const DISKS = [disk("vda"), disk("vdb", { type: "swap" }), disk("vdc"), disk("vdd", { serial: "logs" })];
const CONTENTS: DiskContents = {
  disks: ["/dev/sda", "/dev/sdb", "/dev/sdc"],
  filesystems: [
    filesystem("/dev/sda1", { uuid: "root" }),
    filesystem("/dev/sdb", { uuid: "twin", label: "my data" }),
    filesystem("/dev/sdc2", { uuid: "twin", partitionUuid: "p2" }),
    filesystem("/dev/my-vg/lv", { lvUuid: `${"b".repeat(6)}-${"b".repeat(26)}` }),
  ],
  systems: [],
};

function plan(systems: DiskContents["systems"], config: object = {}) {
  const guest = { config: { definition: { disks: DISKS }, ...config } as VmConfig, targets: ["vda", "vdc", "vdd"] };
  const { mounts, warnings } = planGuestTree(guest, { ...CONTENTS, systems });
  return { warnings, mounts: mounts.map((mount) => ("device" in mount ? formatFilesystem(guest, CONTENTS, mount.device) : mount.problem)) };
}

const resolve = (source: string, options = "defaults", config = {}) =>
  plan([{ device: "/dev/sda1", fstab: `# comment\n/dev/vdb none swap sw\ntmpfs /tmp tmpfs\n${source} /data/ auto ${options}` }], config)
    .mounts[1];

t.test("each way to name a file system", async (t) => {
  const expected = {
    "/dev/vdc": "vdc",
    "/dev/vdd2": "vdd2",
    "/dev/xvdc": "vdc",
    "/dev/disk/by-id/virtio-roost-vdc": "vdc",
    "/dev/disk/by-id/virtio-logs-part2": "vdd2",
    "LABEL=my\\040data": "vdc",
    "/dev/disk/by-partuuid/p2": "vdd2",
    "/dev/mapper/my--vg-lv": "/dev/my-vg/lv",
    [`/dev/disk/by-id/dm-uuid-LVM-${"a".repeat(32)}${"b".repeat(32)}`]: "/dev/my-vg/lv",
    "/dev/vdb": "/dev/vdb is on disk vdb, which is not included",
    "/dev/sdb": "/dev/sdb was not found on the disks",
    "UUID=twin": "UUID=twin could be vdc or vdd2",
    "nas:/data": "nas:/data was not found on the disks",
  };
  for (const [source, wanted] of Object.entries(expected)) t.equal(resolve(source), wanted, source);
  t.equal(resolve("UUID=root", "subvol=/@home"), "btrfsvol:vda1/@home");
  t.match(resolve("/srv", "bind"), /look in that directory/);
});

t.test("the guest names virtio disks by their PCI addresses, and also counts the cloud-init disk", async (t) => {
  const addresses = ["vda", "vdb", "vdz", "vdc", "vdd"].map((target, i) => ({ device: `disk ${target} virtio`, address: `00:0${i}.0` }));
  t.equal(resolve("/dev/vdd", "", { layout: { addresses } }), "vdc");
  t.match(resolve("/dev/vdc", "", { layout: { addresses } }), /on disk vdz/);
});

t.test("a name that a hot plug may have shifted is not resolved", async (t) => {
  const withoutSwap = { definition: { disks: DISKS.filter(({ target }) => target !== "vdb") } };
  t.match(resolve("/dev/vdc", "", withoutSwap), /^\/dev\/vdc may be disk vdd or another one/);
  t.match(resolve("/dev/vdb", "", withoutSwap), /may be disk vdc/);
  t.equal(resolve("/dev/disk/by-id/virtio-roost-vdc", "", withoutSwap), "vdc");
  const addresses = ["vda", "vdc", "vdb", "vdd"].map((target, i) => ({ device: `disk ${target} virtio`, address: `00:0${i}.0` }));
  t.match(resolve("/dev/vdb", "", { layout: { addresses } }), /may be disk vdc/, "it was added in a slot that had become free");
  const scsi = withoutSwap.definition.disks.map((one) => ({ ...one, bus: "scsi" }));
  t.match(resolve("/dev/sdb", "", { definition: { disks: scsi } }), /may be disk vdc/);
});

t.test("the root is that of the boot disk, or else the user must choose", async (t) => {
  const systems = (...devices: string[]) => devices.map((device) => ({ device, fstab: "" }));
  t.same(plan(systems("/dev/sda1", "/dev/sdb"), { definition: { disks: DISKS, bootOrder: ["vdc"] } }).mounts, ["vdc"]);
  t.match(plan(systems("/dev/sdb", "/dev/my-vg/lv")), { mounts: { length: 0 }, warnings: [/operating systems on vdc, /] });
  t.match(plan([]), { mounts: { length: 0 }, warnings: [/no operating system/] });
});

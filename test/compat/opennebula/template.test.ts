/** OpenNebula's template text. ROOST_REQUESTS=200000 fuzzes for longer, and ROOST_SEED repeats a run. */
import t from "tap";
import { RoostError } from "../../../src/base/errors.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { checkRank, checkRequirements } from "../../../src/model/expression/check.ts";
import { resolvePath, toNumericId } from "../../../src/model/opennebula/names.ts";
import { readTemplate } from "../../../src/model/opennebula/read.ts";
import { readDefinition } from "../../../src/model/vm/definition-format.ts";
import { getKernelCmdline } from "../../../src/model/vm/root-device.ts";
import { diskIn } from "../../state/log.ts";
import { mutateText } from "../../support/fuzz/text.ts";
import { EXAMPLES } from "./examples.ts";

const pools = [
  { name: "default", path: "/var/pool" },
  { name: "nas", path: "/var/pool/nas/" },
  { name: "ceph", path: "" },
];
const catalog = { pools, networks: [{ id: "n", name: "lan" }], images: [], hosts: [] };
const read = (text: string): Record<string, unknown> => JSON.parse(JSON.stringify(readTemplate("f", text, { catalog }).fields)) as never;

const FULL = `name = "Web 1" vcpu = 4 cpu = 1.5 memory = 512 description = "a \\"b\\" # c"
OS = [ BOOT = "cdrom,disk1", ARCH = x86_64, FIRMWARE = UEFI, ] GRAPHICS = [ TYPE = VNC ]
DISK = [ TYPE = cdrom, SOURCE = /nas/a.iso, READONLY = YES ]
DISK = [ IMAGE = "Debian 13", SIZE = 10, TARGET = hdb, SAVE = /ceph/out, CACHE = none, TOTAL_IOPS_SEC = 50, READ_BYTES_SEC = 4096 ]
DISK = [ TYPE = block, SOURCE = /dev/sdz, BUS = SCSI ]
NIC = [ NETWORK_ID = ${toNumericId({ id: "n", name: "" })}, IP = 10.0.0.7, MODEL = e1000, BANDWIDTH = 10, INBOUND_AVG_BW = 1000 ]
NIC = [ BRIDGE = br0, MAC = 52:54:00:00:00:01, TARGET = tap0, SCRIPT = shape ]
CONTEXT = [ HOSTNAME = "$NAME.example.org", SSH_PUBLIC_KEY = "ssh-rsa A\nssh-rsa B", START_SCRIPT = "echo hi", NETWORK = YES ]
REQUIREMENTS = "HYPERVISOR = \\"kvm\\" & FREE_MEM > 1024 & CPUSPEED > 1000 & label.rack != \\"NAME\\""
RANK = "FREECPU - usedCpus"`;

t.test("every kind of VM attribute", async (t) => {
  const fields = read(FULL);
  t.strictSame(fields, {
    name: "web-1",
    cpus: 4,
    "cpu-share": 1.5,
    memory: 512,
    description: 'a "b" # c',
    "boot-order": ["cdrom", "hdb"],
    arch: "x86_64",
    firmware: "uefi",
    disks: [
      { type: "cdrom", source: "nas/a.iso", readonly: true },
      {
        image: "debian-13",
        size: "10GiB",
        target: "hdb",
        bus: "ide",
        save: "ceph/out",
        cache: "none",
        limits: { iops: 50, readBandwidthBytes: 4096 },
      },
      { type: "disk", source: "/dev/sdz", bus: "scsi" },
    ],
    nics: [
      { network: "lan", ip: "10.0.0.7", model: "e1000", limits: { inboundMbps: 9, outboundMbps: 10 } },
      { bridge: "br0", mac: "52:54:00:00:00:01", target: "tap0", script: "shape" },
    ],
    context: { hostname: "web-1.example.org", "ssh-keys": ["ssh-rsa A", "ssh-rsa B"], "user-data": "#!/bin/sh\necho hi\n" },
    requirements: 'driver = "libvirt" & (measuredFreeMemoryMib * 1024) > 1024 & probe.CPUSPEED > 1000 & label.rack != "NAME"',
    rank: "(cpus * (100 - cpuUsedPercent)) - usedCpus",
  });
  t.same(readDefinition(fields).violations, []);
  t.ok(checkRequirements(fields["requirements"] as string).ok && checkRank(fields["rank"] as string).ok);
});

t.test("what a web UI adds to a template is mapped, or causes a warning", async (t) => {
  const text = `MEMORY = 512 MEMROY = 1 CPU = 1 HYPERVISOR = "kvm" LOGO = "a.png" SCHED_DS_REQUIREMENTS = "ID=1" API_TOKEN = secret
    CONTEXT = [ NETWORK = YES, TOKEN = YES, SSH_PUBLIC_KEY = "$USER[SSH_PUBLIC_KEY]", START_SCRIPT_BASE64 = "ZWNobyDDpA==" ]
    DISK = [ IMAGE = debian, IMAGE_UNAME = admin, SIZE = 20480 ] DISK = [ SOURCE = /nas/a.img, CLONE = no ]
    GRAPHICS = [ LISTEN = 0.0.0.0, TYPE = VNC, PASSWD = secret ] NIC = [ NETWORK = lan, SECURITY_GROUPS = 0 ] NIC_DEFAULT = [ MODEL = e1000 ]
    OS = [ BOOT = "", MACHINE = q35 ] TOPOLOGY = [ SOCKETS = 2, CORES = 2 ] CPU_MODEL = [ MODEL = host-passthrough ]`;
  const { fields, warnings } = readTemplate("f", text, { catalog, userKeys: ["ssh-rsa A", "ssh-rsa B"] });
  t.hasStrict(fields, {
    cpus: 4,
    sockets: 2,
    cpu: { model: "host" },
    "machine-type": "q35",
    disks: [{ size: "20480MiB" }, { clone: false, format: "raw" }],
    nics: [{ model: "e1000" }],
    context: { "ssh-keys": ["ssh-rsa A", "ssh-rsa B"], "user-data": "#!/bin/sh\necho ä\n" },
  });
  t.same(readDefinition(JSON.parse(JSON.stringify(fields))).violations, []);
  for (const part of [/MEMROY.*MEMORY/, "LOGO", "API_TOKEN", "GRAPHICS/LISTEN", "CONTEXT/TOKEN", "DISK/IMAGE_UNAME", "DISK/SIZE"])
    t.match(warnings.join("\n"), part);
  t.notMatch(warnings.join(), /secret|HYPERVISOR|SECURITY_GROUPS/);
  t.match(readTemplate("f", text, { catalog }).warnings[0], /SIZE|adds no key/);
});

t.test("disks", async (t) => {
  const readDisk = (attributes: string): unknown => (read(`DISK = [ ${attributes} ]`)["disks"] as unknown[])[0];
  for (const type of ["TYPE = disk,", "DISK_TYPE = block,", ""])
    t.hasStrict(readDisk(`${type} SOURCE = /dev/sdb`), { source: "/dev/sdb" }, "the API checks who may use a device by its path");
  t.strictSame(readDisk("SOURCE = /a, CLONE = no, SAVE = yes"), { source: "default/a", format: "raw", clone: false });
  t.strictSame(readDisk("DRIVER = qcow2, FORMAT = qcow2"), { format: "qcow2" });
  t.strictSame(readDisk("SIZE = 512"), { size: "512GiB" });
});

t.test("whatever is mapped to something else causes a warning", async (t) => {
  for (const [text, warning] of [
    ["DISK = [ SIZE = 512 ]", "DISK/SIZE: taken as 512GiB; write 512MiB"],
    ["TPM = [ MODEL = tpm-tis ]", "TPM/MODEL"],
    ["TOPOLOGY = [ HUGEPAGE_SIZE = 1024 ]", "TOPOLOGY/HUGEPAGE_SIZE"],
    ["HYPERVISOR = xen DISK = [ TARGET = sdb ]", "/dev/xvdb"],
    ['SCHED_RANK = "-RUNNING_VMS"', "RUNNING_VMS"],
    ['SCHED_REQUIREMENTS = "RUNNING_VMS < 10"', "only if a probe"],
  ] as const)
    t.match(readTemplate("f", text, { catalog }).warnings.join(), warning, text);
});

t.test("on Xen, the kernel gets the root device under Xen's name", async (t) => {
  const fields = read("OS = [ KERNEL = /k, ROOT = xvdb1 ] DISK = [ SOURCE = /a, TARGET = xvdb ]");
  t.hasStrict(fields, { hypervisor: "xen", boot: { root: "vdb1" }, disks: [{ target: "vdb" }] });
  const boot = { kernel: "default/k", initrd: null, cmdline: "", root: "vdb1" };
  t.equal(getKernelCmdline({ hypervisor: "xen", boot, disks: [{ ...diskIn("default"), target: "vdb" }] }), "root=/dev/xvdb1");
});

t.test("network drivers", async (t) => {
  t.hasStrict(read('VN_MAD = fw BRIDGE = br0 DESCRIPTION = "a"'), { "host-bridge": "br0" });
  t.strictSame(read("VLAN = YES BRIDGE = br0"), { name: "" }, "it stays apart from the untagged LAN");
  t.hasStrict(read("VN_MAD = 802.1Q BRIDGE = br0 PHYDEV = eth0 VLAN_ID = 5"), { "host-bridge": "br0", vlan: 5 });
  for (const driver of ["802.1Q", "vxlan VLAN_ID = 5"])
    t.strictSame(read(`VN_MAD = ${driver} BRIDGE = onebr5 PHYDEV = eth0`), { name: "" });
  t.hasStrict(read("BRIDGE = b AR = [ IP = 10.0.0.9, SIZE = 2 ] AR = [ IP = 10.0.0.20, SIZE = 1, MAC = 02:00:00:00:00:01 ]"), {
    fixed: ["10.0.0.9", "10.0.0.10", "10.0.0.20=02:00:00:00:00:01"],
  });
});

t.test("absolute paths stay inside the pools", async (t) => {
  const paths = ["/var/pool/a", "/var/pool/nas/a", "/ceph/a", "/etc/shadow", "/var/poolside/a", "nas/a"];
  t.same(
    paths.map((path) => resolvePath(path, pools)),
    ["default/a", "nas/a", "ceph/a", "default/etc/shadow", "default/var/poolside/a", "nas/a"],
  );
});

t.test("address ranges", async (t) => {
  for (const [text, subnet, first, size] of [
    ["BRIDGE=b NETWORK_ADDRESS=10.0.0.0 NETWORK_SIZE=C GATEWAY=10.0.0.1", "10.0.0.0/24", "10.0.0.2", 253],
    ["BRIDGE=b NETWORK_ADDRESS=10.0.0.0 NETWORK_SIZE=1000", "10.0.0.0/22", "10.0.0.1", 1000],
    ["BRIDGE=b NETWORK_ADDRESS=10.0.0.16 NETWORK_MASK=255.255.255.240", "10.0.0.16/28", "10.0.0.17", 14],
    ["TYPE=ranged NETWORK_ADDRESS=10.0.0.0", "10.0.0.0/24", "10.0.0.1", 252],
    ["BRIDGE=b AR=[TYPE=IP4,IP=10.0.0.200,SIZE=100]", "10.0.0.0/23", "10.0.0.200", 100],
  ] as const)
    t.hasStrict(read(text), { subnet, first, size }, text);
});

t.test("errors have a line and a column, and name the attribute", async (t) => {
  for (const [text, message] of [
    ["NAME = Lab LAN\n", 'f:1:15: expected "=" after LAN'],
    ['CPU = 1\r\nNAME = "web\n', "f:2:8: this string has no closing quote"],
    ['DESCRIPTION = "a\nb"\nDISK = [ size = 1\n  target = sda ]', 'f:4:3: expected "," or "]" in DISK'],
    ["DISK = [ size = 1,", "f:1:19: expected the name of an attribute"],
    ["DISK = [ a = [", "f:1:14: brackets cannot be nested"],
    ["NIC = [ MODLE = x ]", /^f:1:9: NIC\/MODLE: roost does not support.*MODEL/],
    ["RAW = [ TYPE = kvm, DATA = x ]", "f:1:1: RAW: roost passes no raw data"],
    ['NIC = [ SECURITY_GROUPS = "0,100" ]', "would lose its packet filter"],
    ["CONTEXT = [ FILES = /a ]", "CONTEXT/FILES: the guest would not get"],
    ['CONTEXT = [ START_SCRIPT_BASE64 = "%" ]', "expected base64"],
    ["HYPERVISOR = lxc", "another hypervisor"],
    ["VN_MAD = 802.1Q PHYDEV = eth0 VLAN_ID = 5", "BRIDGE: required"],
    ["VN_MAD = ovswitch BRIDGE = b", "VN_MAD: expected"],
    ["CPU = 1\ncpu = 2", "f:2:1: CPU: CPU is already set on line 1"],
    ["CPU = half", 'f:1:1: CPU: expected a number such as 2 or 0.5, not "half"'],
    ["DISK = x", "f:1:1: DISK: expected attributes in brackets"],
    ["DISK = [ TYPE = block, SOURCE = /images/a ]", "DISK/SOURCE: expected a path in /dev"],
    ["DISK = [ DRIVER = raw, FORMAT = qcow2 ]", "DISK/DRIVER: conflicts with FORMAT"],
    ["HYPERVISOR = kvm DISK = [ TARGET = xvda ]", "HYPERVISOR: expected xen"],
    ['REQUIREMENTS = "ID = 7"', "host 7 not found"],
    ['REQUIREMENTS = "ID > 7"', "ID can only be compared with = or !="],
    ['REQUIREMENTS = "!(CLUSTER_ID = 7)"', "remove CLUSTER_ID"],
    ["NIC = [ NETWORK_ID = 7 ]", "network 7 not found"],
    ['REQUIREMENTS = "NAME = \\"n*\\""', "wildcards are not supported"],
    ["\n<TEMPLATE/>", "f:2:1: templates in XML are not supported"],
    [`RANK = "${"'*'".repeat(2_000)}"`, /^f:1:1: RANK: expected at most 4096 characters$/],
    ["BRIDGE=b NETWORK_ADDRESS=10.0.0.0 NETWORK_MASK=255.255.255.0 NETWORK_SIZE=1000", "NETWORK_SIZE: does not fit in 10.0.0.0/24"],
    ["TYPE = FIXED", "LEASES: required"],
    ["TYPE = FIXED\nLEASES = [ MAC = x ]", "f:2:1: LEASES/IP: an IPv4 address is required"],
    ["TYPE = RANGED", "NETWORK_ADDRESS: required"],
    ["NETWORK_ADDRESS = 10.0.0.0 NETWORK_MASK = 255.0.255.0", "NETWORK_MASK: expected a netmask"],
  ] as const)
    t.throws(() => read(text), { message }, text);
});

t.test("a damaged template is read, or refused with a position", async (t) => {
  const random = seededRandom(Number(process.env["ROOST_SEED"] ?? 1));
  const samples = [...EXAMPLES, FULL];
  const huge = ['"', "\\", "[", "#\n", "a=", "1", " "].flatMap((part) =>
    ["A=", 'A="', 'CPU="', 'RANK="'].map((start) => start + part.repeat(10_000)),
  );
  const damaged = Array.from({ length: Number(process.env["ROOST_REQUESTS"] ?? 1_000) }, () => mutateText(samples, random));
  const bugs = [...huge, ...damaged].filter((text) => {
    try {
      readDefinition(read(text));
      return false;
    } catch (error) {
      return !(error instanceof RoostError && /^f:\d+:\d+: /.test(error.message));
    }
  });
  t.same(bugs, []);
});

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import type { DomainSpec } from "../../../../src/hypervisor/driver.ts";
import { buildDomainXml, formatCpuList, readMark } from "../../../../src/hypervisor/libvirt/xml/domain.ts";
import type { DiskAddress } from "../../../../src/model/volume/disk.ts";
import { domainName, nameHasMark, processMark, uuidBytes, formatUuid } from "../../../../src/hypervisor/libvirt/domain-mark.ts";

const GOLDEN = join(import.meta.dirname, "../../../golden/domain-xml");
const TCG = { kvm: false, emulatorPath: "/usr/bin/qemu-system-x86_64", arch: "x86_64" };

const SMALL: DomainSpec = {
  vmId: "11111111-2222-4333-8444-555555555555",
  generation: 3,
  clusterId: "aaaaaaaa-0000-4000-8000-00000000beef",
  name: "web-1",
  cpus: 1,
  memoryMib: 80,
  boot: { kernelPath: "/pool/vmlinuz", initrdPath: "/pool/initrd.img", cmdline: "console=ttyS0 panic=-1" },
  disks: [],
  nics: [],
  serialLogPath: "/var/log/roost/web-1.serial",
};

const LARGE: DomainSpec = {
  ...SMALL,
  generation: 12,
  name: `a <b> & "c" 'd' é`,
  cpus: 4,
  memoryMib: 2048,
  boot: null,
  disks: [
    {
      source: { kind: "file", path: "/pool/a&b.raw", format: "raw" },
      target: "vda",
      bus: "virtio",
      device: "disk",
      readonly: false,
      cache: "none",
    },
    {
      source: { kind: "file", path: "/pool/data.qcow2", format: "qcow2" },
      target: "sda",
      bus: "scsi",
      device: "disk",
      readonly: true,
      cache: "writeback",
    },
    {
      source: { kind: "file", path: "/pool/cd.iso", format: "raw" },
      target: "sdb",
      bus: "sata",
      device: "cdrom",
      readonly: false,
      cache: "default",
    },
  ],
  nics: [
    { mac: "52:54:00:00:00:01", bridge: "br0", model: "virtio" },
    { mac: "52:54:00:00:00:02", bridge: "br1", model: "e1000" },
  ],
  screen: true,
  serialLogPath: null,
};

const SHARED: DomainSpec["disks"][number] = {
  source: { kind: "file", path: "/pool/marks.raw", format: "raw" },
  target: "hdb",
  bus: "ide",
  device: "disk",
  readonly: false,
  shareable: true,
  cache: "default",
};

const SECRET = { user: "roost", secretId: "2ec115d7-3a88-3ceb-bc12-0ac909a6fd87", secretPath: "/run/roost/key" };
const MONITORS = ["10.0.0.1", "10.0.0.2"].map((name) => ({ name, port: 6789 }));
const SAN = [{ name: "san", port: 3260 }];
const NO_FILES: DiskAddress[] = [
  { kind: "block", path: "/dev/vg0/web" },
  { kind: "network", protocol: "rbd", name: "vms/web", hosts: MONITORS, auth: SECRET },
  {
    kind: "network",
    protocol: "iscsi",
    name: "iqn.2026-01.org.example:web/1",
    hosts: SAN,
    auth: SECRET,
    initiator: "iqn.2026-01.org.example:vm1.gen7",
  },
];
const ELSEWHERE = NO_FILES.map((address, i): DomainSpec["disks"][number] => ({
  source: { ...address, format: "raw" },
  target: `vd${"abc"[i]}`,
  bus: "virtio",
  device: "disk",
  readonly: false,
  cache: "none",
}));

const PINNED: DomainSpec = { ...SMALL, cpus: 2, cpuPlacement: { kind: "pinned", cpus: [4, 5], numaNode: 1 } };

const CASES: [string, DomainSpec, boolean][] = [
  ["direct-boot-tcg", SMALL, false],
  ["direct-boot-kvm", { ...SMALL, boot: { kernelPath: "/pool/vmlinuz", initrdPath: null, cmdline: `q="<&>'"` } }, true],
  ["disks-and-nics-tcg", LARGE, false],
  ["disks-and-nics-kvm", LARGE, true],
  ["pinned-one-numa-node-kvm", { ...PINNED, cpu: { model: "host", features: ["avx2", "x2apic"] } }, true],
  ["block-and-network-disks-tcg", { ...SMALL, disks: ELSEWHERE }, false],
  ["uefi-tcg", { ...SMALL, boot: null, firmware: { kind: "uefi", nvram: { kind: "file", path: "/pool/nvram.raw" } } }, false],
  ["uefi-secure-kvm", { ...LARGE, firmware: { kind: "uefi-secure", nvram: { kind: "file", path: "/pool/nvram.raw" } } }, true],
  ["windows-kvm", { ...LARGE, os: "windows", clock: "local" }, true],
  [
    "tuned-kvm",
    {
      ...LARGE,
      hugePages: true,
      cpu: { model: "EPYC", features: ["ibpb"], isBaseline: true },
      disks: [
        ...LARGE.disks.map((disk, i) => ({ ...disk, isLocal: true as const, ...(i === 0 && { serial: "data-1" }) })),
        { ...ELSEWHERE[0]!, target: "vdx" },
      ],
    },
    true,
  ],
  ["windows-tcg", { ...SMALL, os: "windows" }, false],
  ["tpm-tcg", { ...SMALL, tpm: { state: { kind: "file", path: "/pool/tpm.raw" } } }, false],
  ["local-clock-tcg", { ...SMALL, clock: "local" }, false],
  ["shareable-tcg", { ...SMALL, disks: [SHARED] }, false],
  [
    "pinned-anywhere-tcg",
    { ...PINNED, cpuPlacement: { kind: "pinned", cpus: [7, 2], numaNode: null }, cpu: { model: "Westmere", features: [] } },
    false,
  ],
  ["beside-pinned-tcg", { ...SMALL, cpuPlacement: { kind: "shared", cpus: [0, 1, 2, 5] }, cpu: { model: null, features: ["aes"] } }, false],
];

for (const [name, spec, kvm] of CASES) {
  void t.test(`definition: ${name}`, (t) => {
    const xml = buildDomainXml(spec, {
      ...TCG,
      kvm,
      hasIoUring: true,
      hasIoThread: name === "tuned-kvm",
      ...(spec.tpm === undefined ? {} : { tpmSocket: "/run/tpm.sock" }),
    });
    const path = join(GOLDEN, `${name}.xml`);
    if (process.env["ROOST_GOLDEN"] === "write") writeFileSync(path, xml);
    t.equal(xml, readFileSync(path, "utf8"));
    t.strictSame(readMark(xml), { clusterId: spec.clusterId, vmId: spec.vmId, generation: spec.generation, name: spec.name });
    t.end();
  });
}

void t.test("the mark is read by namespace, not by prefix, and only from metadata", (t) => {
  const mark = (attributes: string, prefix = "r"): string =>
    `<domain><name>x</name><metadata><other:y xmlns:other="urn:other"/><${prefix}:domain xmlns:${prefix}="urn:roost:domain:1" ${attributes}/></metadata></domain>`;
  const good = `cluster="c" vm="v" generation="4" name="n"`;
  t.strictSame(readMark(mark(good)), { clusterId: "c", vmId: "v", generation: 4, name: "n" });
  t.strictSame(readMark(mark(good, "roost")), { clusterId: "c", vmId: "v", generation: 4, name: "n" });
  t.equal(readMark(mark(good).replace("urn:roost:domain:1", "urn:somebody:else")), null);
  t.equal(readMark("<domain><name>x</name></domain>"), null);
  t.equal(readMark("<domain><metadata/></domain>"), null);
  t.equal(readMark(`<domain><devices><roost:domain xmlns:roost="urn:roost:domain:1" ${good}/></devices></domain>`), null);
  for (const bad of [
    `cluster="c" vm="v" name="n"`.replace("vm", "wm"),
    `cluster="c" vm="v" generation="x"`,
    `cluster="" vm="v" generation="1"`,
  ]) {
    t.throws(() => readMark(mark(bad)), /damaged/);
  }
  t.end();
});

void t.test("names carry the generation, and a process mark fits one domain only", (t) => {
  const ref = { vmId: "11111111-2222-4333-8444-555555555555", generation: 3 };
  t.equal(domainName(ref, "web-1"), "roost-web-1-555555555555-g3");
  t.equal(domainName(ref, "a b/c,d=é"), "roost-a_b_c_d__-555555555555-g3");
  t.equal(domainName(ref, "x".repeat(100)).length, "roost-".length + 28 + "-555555555555-g3".length);
  const mark = processMark(ref);
  t.ok(`guest=${domainName(ref, "web-1")},debug-threads=on`.includes(mark));
  t.ok(nameHasMark(domainName(ref, "web-1"), mark));
  for (const generation of [2, 13, 30, 33]) {
    t.notOk(nameHasMark(domainName({ ...ref, generation }, "web-1"), mark), `generation ${generation}`);
    t.notOk(`guest=${domainName({ ...ref, generation }, "web-1")},debug-threads=on`.includes(mark), `generation ${generation}`);
  }
  t.equal(formatUuid(uuidBytes(ref.vmId)), ref.vmId);
  t.end();
});

void t.test("CPU lists use libvirt's format", (t) => {
  t.equal(formatCpuList([3, 1, 2, 8]), "1-3,8");
  t.equal(formatCpuList([5]), "5");
  t.equal(formatCpuList([0, 2, 4]), "0,2,4");
  t.end();
});

t.test("the VM's chosen boot device comes first", async (t) => {
  const places = (bootOrder: string[]): string[] | null =>
    buildDomainXml({ ...LARGE, disks: LARGE.disks.slice(0, 3), bootOrder }, TCG).match(/(?<=<boot order=")\d/g);
  // Of vda, sda and a CD.
  t.strictSame(places([]), ["1", "2", "3"]);
  t.strictSame(places(["cdrom"]), ["2", "3", "1"]);
  t.strictSame(places(["sda", "cdrom"]), ["3", "1", "2"]);
});

t.test("the guest can see its threads on an AMD host", async (t) => {
  const smt = { ...SMALL, cpus: 2, sockets: 1, threads: 2 };
  const amd = { ...TCG, kvm: true, hasTopoext: true };
  t.match(buildDomainXml(smt, amd), '<feature policy="require" name="topoext"/>');
  t.equal(buildDomainXml({ ...smt, cpu: { model: "host", features: ["topoext"] } }, amd).match(/topoext/g)?.length, 1);
  t.notMatch(buildDomainXml(smt, { ...TCG, kvm: true }), "topoext", "an Intel host would refuse it");
  t.notMatch(buildDomainXml(SMALL, amd), "topoext");
  t.match(buildDomainXml(smt, TCG), 'vendor_id="GenuineIntel"');
});

t.test("a VM gets huge pages from other NUMA nodes if its own has too few", async (t) => {
  t.match(buildDomainXml({ ...PINNED, hugePages: true }, TCG), '<memory mode="preferred" nodeset="1"/>');
});

void t.test("only the memory of the cluster's own VMs may be merged", async (t) => {
  t.match(buildDomainXml({ ...SMALL, isTenantOwned: true }, TCG), /<memoryBacking>\s*<nosharepages\/>\s*<\/memoryBacking>/);
  t.notMatch(buildDomainXml(SMALL, TCG), "nosharepages");
});

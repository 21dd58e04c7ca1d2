/** What becomes of a domain's definition when roost takes it over, and later when the VM is changed. */
import t from "tap";
import type { DomainSpec } from "../../../../src/hypervisor/driver.ts";
import { buildAdoptedXml, parseUnmanagedXml } from "../../../../src/hypervisor/libvirt/xml/adopted.ts";

const OPTIONS = { kvm: true, emulatorPath: "/usr/bin/qemu-system-x86_64", arch: "x86_64" };
const XML = `<domain type='kvm' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>win</name><uuid>6f1c1d8e-9b1a-4a35-8a53-2f8c5f1f7a01</uuid><memory unit='GiB'>4</memory><vcpu current='2'>4</vcpu>
  <os firmware='efi'><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><nvram>/var/lib/libvirt/qemu/nvram/win_VARS.fd</nvram></os>
  <cpu mode='host-passthrough'><topology sockets='1' cores='4' threads='1'/></cpu>
  <clock offset='localtime'/>
  <devices>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' discard='ignore'/><source file='/pool/win.qcow2'/><target dev='sda' bus='sata'/><serial>S1</serial><address type='drive' unit='0'/></disk>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2'/><source file='/pool/data.qcow2'/><target dev='sdb' bus='sata'/></disk>
    <interface type='network'><mac address='52:54:00:00:00:07'/><source network='default'/><model type='virtio'/><address type='pci' slot='0x03'/></interface>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
    <graphics type='vnc'/>
  </devices>
</domain>`;

const disk = (target: string, path: string): DomainSpec["disks"][number] => ({
  source: { kind: "file", path, format: "qcow2" },
  target,
  bus: "sata",
  device: "disk",
  readonly: false,
  cache: "none",
});

t.test("unmanaged XML is converted to a definition, with a list of what binds it to its host", async (t) => {
  const found = await parseUnmanagedXml(XML, (network) => Promise.resolve(network === "default" ? "virbr0" : null));
  t.match(found, {
    name: "win",
    cpus: 4,
    memoryMib: 4096,
    isLocalTime: true,
    disks: [{ path: "/pool/win.qcow2", target: "sda" }, { path: "/pool/data.qcow2" }],
    nics: [{ mac: "52:54:00:00:00:07", bridge: "virbr0", model: "virtio" }],
    bound: ["its UEFI NVRAM", "its TPM"],
    faults: [],
  });
  const odd = XML.replace("<nvram>/var/lib/libvirt/qemu/nvram/win_VARS.fd</nvram>", "")
    .replace("type='qcow2' discard", "type='vmdk' discard")
    .replace("type='virtio'", "type='rtl8139'");
  t.match((await parseUnmanagedXml(odd, () => Promise.resolve("virbr0"))).faults, [
    /firmware has no NVRAM file yet/,
    /disk sda has format vmdk/,
    /NIC 52:54:00:00:00:07 has model rtl8139/,
  ]);
  // All nodes keep the definition.
  const screen = (type: string): string => XML.replace("<graphics type='vnc'/>", `<graphics type='${type}' passwd='s3cret'/>`);
  t.notMatch((await parseUnmanagedXml(screen("vnc"), () => Promise.resolve("virbr0"))).hardware, /s3cret/);
  t.match((await parseUnmanagedXml(screen("spice"), () => Promise.resolve("virbr0"))).faults, [/its spice display has a password/]);
  t.match((await parseUnmanagedXml(XML, () => Promise.resolve(null))).faults, [/libvirt network default is inactive/]);
});

t.test("an adopted VM keeps its machine, with the CPUs, memory and devices of its row", (t) => {
  const spec: DomainSpec = {
    vmId: "6f1c1d8e-9b1a-4a35-8a53-2f8c5f1f7a01",
    generation: 3,
    clusterId: "c",
    name: "win",
    cpus: 8,
    memoryMib: 8192,
    boot: null,
    disks: [disk("sda", "/elsewhere/win.qcow2"), disk("sdc", "/pool/new.qcow2")],
    nics: [{ mac: "52:54:00:00:00:07", bridge: "br1", model: "virtio" }],
    serialLogPath: null,
    isOriginalHost: true,
  };
  const { isOriginalHost: _, ...elsewhere } = spec;
  t.throws(() => buildAdoptedXml(XML, elsewhere, OPTIONS), { message: /of its original host: os firmware, os nvram, tpm$/ });
  const open = XML.replace(/<os[^]*<\/os>|<tpm[^]*<\/tpm>/g, "").replace("type='vnc'", "type='spice' listen='0.0.0.0'");
  t.match(
    buildAdoptedXml(open, elsewhere, OPTIONS),
    /<graphics type="spice">\s*<listen type="socket"/,
    "another host opens no port for it",
  );
  const withKernel = { ...spec, boot: { kernelPath: "/pool/vmlinuz", initrdPath: null, cmdline: "" } };
  const exposed = XML.replace("type='vnc'", "type='vnc' listen='0.0.0.0'");
  t.notMatch(buildAdoptedXml(exposed, withKernel, OPTIONS), "0.0.0.0", "no host does for VNC, which has lost its password");
  const xml = buildAdoptedXml(XML, spec, OPTIONS).replaceAll(/\s+/g, " ");
  for (const kept of [
    "pc-q35-7.2",
    "win_VARS.fd",
    "host-passthrough",
    "<serial>S1</serial>",
    'slot="0x03"',
    '<graphics type="vnc"',
    'unit="0"',
  ])
    t.ok(xml.includes(kept), `keeps ${kept}`);
  t.match(
    xml,
    /<tpm model="tpm-crb"> <backend type="emulator" version="2.0" persistent_state="yes"/,
    "or libvirt deletes what the TPM knows",
  );
  t.match(xml, /<memory unit="MiB">8192<[^]*<vcpu>8</);
  t.notMatch(xml, /topology/, "4 cores are not 8 CPUs");
  t.match(
    buildAdoptedXml(XML, { ...spec, cpus: 4, cpu: { model: "EPYC", features: [] } }, OPTIONS),
    /<cpu mode="custom"[^]*>EPYC<[^]*<topology sockets="1" cores="4"/,
    "another CPU model keeps the topology",
  );
  t.match(xml, /file="\/elsewhere\/win.qcow2"/);
  t.notMatch(xml, /data.qcow2/, "a disk that the VM has no more");
  t.match(xml, /new.qcow2/, "one that it got since");
  t.match(xml, /<interface type="bridge"> <mac address="52:54:00:00:00:07"\/?>[^]*<source bridge="br1"/);
  t.match(xml, /<name>roost-win-2f8c5f1f7a01-g3</);

  const channels = `<channel type='spicevmc'><target type='virtio' name='com.redhat.spice.0'/></channel>
    <channel type='unix'><source mode='bind' path='/old/agent'/><target type='virtio' name='org.qemu.guest_agent.0'/><address type='virtio-serial' port='2'/></channel>`;
  const agents = (definition: string): string[] =>
    buildAdoptedXml(definition, spec, OPTIONS).match(/<channel type="unix">[^]*?<\/channel>/g) ?? [];
  t.equal(agents(XML).length, 1, "the guest's agent can be asked from now on");
  const [kept = "", ...others] = agents(XML.replace("<graphics", `${channels}<graphics`));
  t.same(others, []);
  t.match(kept, /port="2"/);
  t.notMatch(kept, /old/, "the socket is where this node has such sockets");
  t.end();
});

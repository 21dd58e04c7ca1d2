/** A domain that somebody made with libvirt alone becomes roost's as it is, or stays as it was. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { DomainSpec } from "../../../src/hypervisor/driver.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { guestDisk } from "../../support/real/guest.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";

const ID = "6f1c1d8e-9b1a-4a35-8a53-2f8c5f1f7a01";
const MAC = "52:54:00:aa:bb:01";

const domain = (path: string): string => `<domain type='qemu'>
  <name>Old_Server</name><uuid>${ID}</uuid><memory unit='KiB'>32768</memory><vcpu>1</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='raw'/><source file='${path}'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><target dev='sda' bus='sata'/></disk>
    <interface type='bridge'><mac address='${MAC}'/><source bridge='br0'/><model type='e1000e'/></interface>
    <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>
  </devices>
</domain>`;

t.test("an adopted domain keeps its machine", async (t) => {
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const folder = await createGuestDir("adopted");
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const path = join(folder, "old.raw");
  writeFileSync(path, guestDisk());
  writeFileSync(join(folder, "old.xml"), domain(path));
  libvirtd.virsh("define", join(folder, "old.xml"));
  const addressBefore =
    /<mac address='52:54:00:aa:bb:01'\/>[^]*?(<address type='pci'[^>]*>)/.exec(libvirtd.virsh("dumpxml", ID))?.[1] ?? "none";

  const clusterId = "aaaaaaaa-0000-4000-8000-00000000ad09";
  const client = { socketPaths: [libvirtd.socketPath] };
  const driver = new LibvirtDriver({ clusterId, acceleration: "tcg", client }, { log: silentLogger });
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());

  t.same(await session.listUnmanaged(), [{ id: ID, name: "Old_Server", isRunning: false, memoryMib: 32, cpus: 1 }]);
  t.same(await session.list(), [], "it is none of roost's");
  libvirtd.virsh("start", "Old_Server");
  await t.rejects(session.describeUnmanaged("Old_Server"), { message: /is running and must be shut down/ });
  libvirtd.virsh("destroy", "Old_Server");
  const found = await session.describeUnmanaged("Old_Server");
  t.match(found, {
    id: ID,
    cpus: 1,
    memoryMib: 32,
    nics: [{ mac: MAC, bridge: "br0", model: "e1000" }],
    leftOut: ["the empty drive sda"],
    faults: [],
  });

  const disks: DomainSpec["disks"] = found.disks.map(({ path: file, format, ...disk }) => ({
    ...disk,
    source: { kind: "file", path: file, format },
    cache: "none",
  }));
  const spec: DomainSpec = {
    vmId: ID,
    generation: 1,
    clusterId,
    name: "old",
    cpus: 2,
    memoryMib: 48,
    boot: null,
    disks,
    nics: [{ mac: MAC, bridge: "missing", model: "e1000" }],
    hardware: found.hardware,
    serialLogPath: null,
  };
  await session.define(spec);
  await t.rejects(session.start(spec, { paused: false }), "a start that fails");
  t.match(libvirtd.virsh("list", "--all", "--name"), /Old_Server/, "gives libvirt its domain back");

  const next = { ...spec, generation: 2, nics: [{ mac: MAC, bridge: "br0", model: "e1000" as const }] };
  await session.define(next);
  await session.start(next, { paused: false });
  const xml = libvirtd.virsh("dumpxml", ID);
  t.match(xml, /machine='pc-q35/);
  t.match(xml, /<model type='e1000e'\/>/);
  t.ok(xml.includes(addressBefore), "its network card is where the guest knows it");
  t.match(xml, /<rng model='virtio'>/);
  t.match(xml, /<vcpu[^>]*>2<\/vcpu>/, "what the VM's definition says counts");
  t.same((await session.listUnmanaged()).length, 0);
  await session.destroy(next);
  t.equal(libvirtd.virsh("list", "--all", "--name").trim(), "", "only roost starts it from now on");
});

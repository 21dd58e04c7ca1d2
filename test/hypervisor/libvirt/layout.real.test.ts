/** A real libvirtd starts a domain with the machine type and PCI addresses of its last run. */
import { copyFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { DeviceWatcher } from "../../../src/agent/vm/device-watcher.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import type { DiskAttachment, DomainSpec, NicAttachment } from "../../../src/hypervisor/driver.ts";
import { FIRMWARE_FILES } from "../../../src/hypervisor/firmware.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { isValidLayout } from "../../../src/model/vm/machine-layout.ts";
import type { MachineLayout, PciAssignment } from "../../../src/model/vm/records.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";
import { getGuest } from "../../../src/model/vm/guest.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-00000000c9a6";
const nic = (n: number): NicAttachment => ({ mac: `02:00:00:00:00:0${n}`, bridge: null, model: "virtio" });
const byDevice = (a: PciAssignment, b: PciAssignment): number => a.device.localeCompare(b.device);

t.setTimeout(180_000);
t.test("devices keep their PCI addresses", async (t) => {
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const folder = await createGuestDir("layout");
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const options = { clusterId: CLUSTER, acceleration: "tcg" } as const;
  const driver = new LibvirtDriver({ ...options, client: { socketPaths: [libvirtd.socketPath] } }, { log: silentLogger });
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());
  const disk = (target: string, bus: DiskAttachment["bus"] = "virtio"): DiskAttachment => {
    const path = join(folder, `${target}.raw`);
    writeFileSync(path, new Uint8Array(4_096));
    return { source: { kind: "file", path, format: "raw" }, target, bus, device: "disk", readonly: false, cache: "default" };
  };
  const ids = { vmId: "11111111-2222-4333-8444-00000000c9a6", generation: 1, clusterId: CLUSTER, name: "layout" };

  await t.test("an unanswered unplug request is completed later, and the agent reports it", async (t) => {
    const log = CommandLog.withNodes(1);
    log.ok(pool("shared", true));
    log.running(ids.vmId, "n1", { name: "layout", disks: [diskIn("shared")] });
    const { generation } = log.vm(ids.vmId);
    const spec = { ...ids, generation, cpus: 1, memoryMib: 16, boot: null, disks: [disk("vda")], nics: [], serialLogPath: null };
    let reported = Promise.withResolvers<void>();
    const watcher = new DeviceWatcher({
      nodeId: "n1",
      hypervisor: { withSession: (run) => run((_what, call) => call(session)) },
      view: () => log.state,
      propose: async (command) => {
        log.ok(command, { origin: "n1" });
        reported.resolve();
      },
      clock: systemClock,
      log: silentLogger,
    });
    await session.define(spec);
    await session.start(spec, { paused: false });
    const loop = createControllers(t, systemClock).start({ name: "devices", duringReview: "runs", reconcile: () => watcher.check() });
    const stop = driver.watch((event) => {
      watcher.onEvent(event);
      loop.wake();
    });
    await reported.promise;
    t.match(log.vm(ids.vmId).layout?.machineType, /^pc-i440fx-\d/);
    reported = Promise.withResolvers<void>();
    libvirtd.virsh("detach-device-alias", ids.vmId, "virtio-disk0", "--live");
    t.same((await session.devices(spec)).disks, ["vda"], "the firmware does not answer");
    await session.reset(spec);
    await reported.promise;
    stop();
    t.same(getGuest(log.vm(ids.vmId)).detachedDevices, ["vda"]);
    await session.plug(spec, { disk: spec.disks[0]! });
    t.same((await session.devices(spec)).disks, ["vda"]);
    await session.destroy(spec);
  });

  await t.test("QEMU accepts NIC slots, NVMe, pvscsi, limits and hot-add, also with a stored layout", async (t) => {
    const sizes = { cpus: 1, sockets: 1, threads: 2, maxCpus: 4, memoryMib: 128, maxMemoryMib: 512 };
    const disks = [disk("vda", "nvme"), { ...disk("sdb", "pvscsi"), limits: { iops: 10 } }];
    const nics: NicAttachment[] = [nic(1), { ...nic(2), model: "vmxnet3", slot: 192 }];
    const spec: DomainSpec = { ...ids, ...sizes, boot: null, disks, nics, watchdog: true, serialLogPath: null };
    const start = async (changes: Partial<DomainSpec>): Promise<MachineLayout> => {
      await session.define({ ...spec, ...changes });
      await session.start(spec, { paused: true });
      t.match(libvirtd.virsh("qemu-monitor-command", ids.vmId, "--hmp", "info qtree"), /slot = 192 (?:(?!dev:).)*dev: vmxnet3/s);
      return await session.layout!(spec);
    };
    const layout = await start({});
    await session.destroy(spec);
    t.same((await start({ layout })).addresses.toSorted(byDevice), layout.addresses.toSorted(byDevice));
    await session.hotAdd(spec, { cpus: 3, memoryMib: 256 });
    await session.setLimits!(spec, { disks: [{ target: "sdb", limits: { readBandwidthBytes: 2 ** 20 } }], nics });
    const xml = libvirtd.virsh("dumpxml", ids.vmId);
    t.match(xml, /<memory unit='KiB'>262144<.*current='3'>4<.*<iotune>\s*<read_bytes_sec>1048576<\/read_bytes_sec>\s*(?!<total)/s);
    await session.destroy(spec);
  });

  const nvramPath = join(folder, "nvram");
  copyFileSync(FIRMWARE_FILES.uefi.settings, nvramPath);
  const chipsets: Partial<DomainSpec>[] = [
    { machineType: "pc-i440fx-6.2" },
    { machineType: "pc-q35-6.2", firmware: { kind: "uefi", nvram: { kind: "file", path: nvramPath } } },
  ];
  for (const chipset of chipsets) {
    const run = async (changes: Partial<DomainSpec>, hotPlugged?: NicAttachment): Promise<MachineLayout> => {
      const machine = { cpus: 1, memoryMib: 64, boot: null, screen: true, watchdog: true, serialLogPath: null } as const;
      const spec: DomainSpec = { ...ids, ...machine, disks: [], nics: [], ...chipset, ...changes };
      await session.define(spec);
      await session.start(spec, { paused: true });
      if (hotPlugged !== undefined) await session.plug(spec, { nic: hotPlugged });
      const layout = await session.layout!(spec);
      await session.destroy(spec);
      return layout;
    };
    t.ok((await driver.capabilities()).machineTypes?.includes(chipset.machineType ?? ""));
    const first = await run({ disks: [disk("vda"), disk("vdb"), disk("sda", "sata")], nics: [nic(1)] }, nic(2));
    t.equal(first.machineType, chipset.machineType);
    t.ok(isValidLayout(first));
    const disks = [disk("vdb"), disk("sda", "sata"), disk("vdc"), disk("vdd"), disk("vde")];
    const second = await run({ disks, nics: [nic(2)], layout: first });
    const after = new Map(second.addresses.map(({ device, address }) => [device, address]));
    t.same(
      first.addresses.filter(({ device, address }) => after.get(device) !== address).map(({ device }) => device),
      ["disk vda virtio", `nic ${nic(1).mac}`],
      `${first.machineType}: only the removed devices differ`,
    );
  }
});

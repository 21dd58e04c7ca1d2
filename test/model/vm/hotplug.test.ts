/** What a hot plug is predicted to leave for a restart. */
import t from "tap";
import { listChangedDeviceKeys, predictHotplug } from "../../../src/model/vm/hotplug.ts";
import type { DiskDefinition, NicDefinition, VmDefinition } from "../../../src/model/vm/vm.ts";
import { definition, diskIn } from "../../state/log.ts";

const vda: DiskDefinition = { ...diskIn("default"), sizeBytes: 2 ** 30 };
const vdb: DiskDefinition = { ...vda, target: "vdb" };
const nic: NicDefinition = { bridge: "br0", mac: "02:00:00:00:00:01", model: "virtio" };
const running = definition("web", { disks: [vda], nics: [nic] });

function listLeft(changes: Partial<VmDefinition>, before = running): string[] {
  const wanted = { ...before, ...changes };
  return listChangedDeviceKeys(predictHotplug(before, wanted), wanted);
}

t.test("disks", async (t) => {
  t.same(listLeft({ disks: [{ ...vda, sizeBytes: 2 ** 31 }, vdb] }), []);
  t.same(listLeft({ disks: [] }), []);
  for (const change of [{ bus: "scsi" }, { serial: "x" }, { cache: "writethrough" }] as const)
    t.same(listLeft({ disks: [{ ...vda, ...change }, vdb] }), ["vda"]);
  t.same(listLeft({ disks: [vda, { ...vdb, bus: "sata" }] }), ["vdb"]);
  t.same(listLeft({ disks: [vda] }, { ...running, disks: [vda, { ...vdb, bus: "sata" }] }), ["vdb"]);
  const sda = { ...vda, target: "sda", bus: "scsi" } as const;
  t.same(listLeft({ disks: [vda, sda] }), ["sda"]);
  t.same(listLeft({ disks: [sda, { ...sda, target: "sdb" }] }, { ...running, disks: [sda] }), []);
  const nvme = { ...vda, bus: "nvme" } as const;
  for (const disks of [[], [{ ...nvme, sizeBytes: 2 ** 31 }]]) t.same(listLeft({ disks }, { ...running, disks: [nvme] }), ["vda"]);
});

t.test("memory is added only in whole blocks, and vCPUs regardless", async (t) => {
  const before = { ...running, cpus: 1, maxCpus: 2, memoryMib: 200, maxMemoryMib: 1024 };
  t.has(predictHotplug(before, { ...before, cpus: 2, memoryMib: 456 }), { cpus: 2, memoryMib: 456 });
  t.has(predictHotplug(before, { ...before, cpus: 2, memoryMib: 512 }), { cpus: 2, memoryMib: 200 });
});

t.test("NICs", async (t) => {
  t.same(listLeft({ nics: [{ ...nic, model: "e1000" }] }), [nic.mac]);
  t.same(listLeft({ nics: [{ ...nic, slot: 192 }] }), [nic.mac]);
  t.same(listLeft({ nics: [{ ...nic, model: "e1000", bridge: "br1" }] }), [], "one that moves to another bridge is replaced");
});

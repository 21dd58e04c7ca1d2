/** What a running VM must get and lose: from its row, and from what its domain has. */
import t from "tap";
import { diffDevices, planUnplugs } from "../../../src/agent/vm/hotplug.ts";
import type { DomainDevices } from "../../../src/hypervisor/driver.ts";
import type { Devices, NicDefinition } from "../../../src/model/vm/vm.ts";
import { definition, diskIn } from "../../state/log.ts";

const vda = { ...diskIn("shared"), sizeBytes: 100 };
const vdb = { ...vda, target: "vdb" };
const cd = {
  ...vda,
  source: "shared/a.iso",
  sourceId: "shared/a.iso",
  sizeBytes: null,
  clone: false,
  target: "sda",
  bus: "sata",
  device: "cdrom",
  readonly: true,
} as const;
const nic = (mac: string, bridge = "br0"): NicDefinition => ({ mac, bridge, model: "virtio" });
const NOTHING = { removedDisks: [], removedNics: [], grownDisks: [], addedDisks: [], addedNics: [], left: [] };

/** @param has targets, and `MAC BRIDGE` */
function changes(before: Partial<Devices>, asked: Partial<Devices>, has: { disks?: string[]; nics?: string[] }) {
  const devices: DomainDevices = {
    disks: has.disks ?? [],
    nics: (has.nics ?? []).map((text) => ({ mac: text.split(" ")[0]!, bridge: text.split(" ")[1]! })),
  };
  const vm = { definition: definition("v", before), plugging: { disks: [], nics: [], ...asked } };
  return diffDevices(vm, devices, (one) => one);
}

t.test("added, removed and grown disks are found by comparing with the domain", async (t) => {
  t.same(changes({ disks: [vda] }, { disks: [vda, vdb] }, { disks: ["vda"] }), { ...NOTHING, addedDisks: [vdb] });
  t.same(changes({ disks: [vda] }, { disks: [vda, vdb] }, { disks: ["vda", "vdb"] }), NOTHING, "an earlier run has added it");
  t.same(changes({ disks: [vda, vdb] }, { disks: [vda] }, { disks: ["vda", "vdb"] }), { ...NOTHING, removedDisks: ["vdb"] });
  t.same(changes({ disks: [vda, vdb] }, { disks: [vda] }, { disks: ["vda"] }), NOTHING, "an earlier run has taken it away");
  t.same(changes({ disks: [vda] }, { disks: [vda] }, { disks: ["vda", "vdz"] }), NOTHING, "what the row does not know stays");
  const larger = { ...vda, sizeBytes: 200 };
  t.same(changes({ disks: [vda] }, { disks: [larger] }, { disks: ["vda"] }), {
    ...NOTHING,
    grownDisks: [{ target: "vda", sizeBytes: 200 }],
  });
  t.same(changes({ disks: [vda] }, { disks: [{ ...vda, cache: "writeback" }] }, { disks: ["vda"] }), { ...NOTHING, left: ["vda"] });
});

t.test("inserted, replaced and ejected CDs are found", async (t) => {
  const other = { ...cd, source: "shared/b.iso", sourceId: "shared/b.iso" };
  t.same(changes({ disks: [cd] }, { disks: [other] }, { disks: ["sda"] }), { ...NOTHING, addedDisks: [other] }, "in place of the first");
  t.same(changes({ disks: [cd] }, {}, { disks: ["sda"] }), { ...NOTHING, removedDisks: ["sda"] });
  t.same(changes({}, { disks: [cd] }, {}), { ...NOTHING, addedDisks: [cd] });
});

t.test("added and removed NICs are found, and one on another bridge is replaced", async (t) => {
  const a = nic("02:00:00:00:00:01");
  const b = nic("02:00:00:00:00:02");
  t.same(changes({ nics: [a] }, { nics: [a, b] }, { nics: [`${a.mac} br0`] }), { ...NOTHING, addedNics: [b] });
  t.same(changes({ nics: [a, b] }, { nics: [b] }, { nics: [`${a.mac} br0`, `${b.mac} br0`] }), { ...NOTHING, removedNics: [a.mac] });
  const moved = nic(a.mac, "br1");
  t.same(
    changes({ nics: [a] }, { nics: [moved] }, { nics: [`${a.mac} br0`] }),
    { ...NOTHING, removedNics: [a.mac], addedNics: [moved] },
    "one with the same address on another bridge is another one",
  );
  t.same(changes({ nics: [a] }, { nics: [moved] }, { nics: [`${a.mac} br1`] }), NOTHING, "an earlier run has done it");
});

t.test("no PCI hot plug happens while a cancelled removal is pending", async (t) => {
  const vm = {
    definition: definition("v", { disks: [vda, vdb] }),
    claim: { nodeId: "n1", generation: 1, deadline: false, sinceMs: 0, guest: { pendingUnplugs: ["vdb"] } },
  };
  const plan = (disks: Devices["disks"], has: string[]) =>
    planUnplugs(vm, { disks: has, nics: [] }, changes({ disks: [vda, vdb] }, { disks, nics: [nic("m1")] }, { disks: has }));
  const vdc = { ...vda, target: "vdc" };
  t.same(plan([vdb, vdc, cd], ["vda", "vdb"]), { endangered: ["vdb"], blocked: ["vda", "vdc", "m1"], pending: ["vdb"] });
  t.same(plan([vda, vdc], ["vda", "vdb"]), { endangered: [], blocked: [], pending: ["vdb"] }, "the removal is still wanted");
  t.same(plan([vda, vdb, vdc], ["vda"]), { endangered: [], blocked: [], pending: [] }, "the guest has released it");
});

t.test("limits need no hot plug, and a NIC's slot or model needs a restart", async (t) => {
  t.same(changes({ disks: [vda] }, { disks: [{ ...vda, limits: { iops: 1 } }] }, { disks: ["vda"] }), NOTHING);
  for (const change of [{ slot: 192 }, { model: "vmxnet3" } as const])
    t.same(changes({ nics: [nic("a")] }, { nics: [{ ...nic("a"), ...change }] }, { nics: ["a br0"] }), { ...NOTHING, left: ["a"] });
});

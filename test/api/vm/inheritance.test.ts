/** What a VM gets from an earlier definition, on each way that it can get one (src/model/vm/inheritance.ts). */
import t, { type Test } from "tap";
import { toDefinition } from "../../../src/model/vm/definition-message.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { openTwoTenants, OUR_BACKUP, OURS } from "../../support/api/two-tenants.ts";

async function setUp(t: Test) {
  const { run, cluster } = await openTwoTenants(t);
  const { state } = cluster.store;
  const read = (name: string): VmDefinition => state.vms.get(state.vmIdByName.get(name) ?? "")!.definition;
  const set = (name: string, change: (definition: VmDefinition) => Partial<VmDefinition>): Promise<void> =>
    run("SetVm", { vm: name, definition: toDefinition({ ...read(name), ...change(read(name)) }, true) });
  return { run, read, set };
}

const WAYS_BACK: [method: string, request: object][] = [
  ["RollbackSnapshot", { snapshot: `${OURS}/${OURS}` }],
  ["RestoreBackup", { backup: OUR_BACKUP, replace: true }],
];

for (const [method, request] of WAYS_BACK)
  t.test(`${method} brings back the hardware, and keeps how the VM is protected, placed and limited`, async (t) => {
    const { run, read, set } = await setUp(t);
    await set(OURS, ({ disks, nics }) => ({
      memoryMib: 128,
      ha: { enabled: true, priority: 10, onQuorumLoss: "kill", maxLoss: "5m" },
      restart: "always",
      startOrder: 3,
      startDelay: "30s",
      rebalance: "off",
      requirements: "cpus > 0",
      disks: disks.map((disk) => ({ ...disk, limits: { iops: 500 } })),
      nics: nics.map((nic) => ({ ...nic, limits: { inboundMbps: 10 } })),
    }));
    const before = read(OURS);
    await run(method, request);
    t.strictSame(read(OURS), { ...before, memoryMib: 64 });
  });

t.test("a rollback does not bring back a protection that was turned off", async (t) => {
  const { run, read, set } = await setUp(t);
  const { ha } = read(OURS);
  await set(OURS, () => ({ ha: { ...ha, maxLoss: "5m" }, startOrder: 3 }));
  await run("CreateSnapshot", { vm: OURS, name: "replicated" });
  await set(OURS, () => ({ ha, startOrder: 0 }));
  await run("RollbackSnapshot", { snapshot: `${OURS}/replicated` });
  t.same([read(OURS).ha, read(OURS).startOrder], [ha, undefined]);
});

t.test("a VM keeps its address if another has taken that of its snapshot", async (t) => {
  const { run, read, set } = await setUp(t);
  const [old] = read(OURS).nics;
  const ip = old!.ip!.replace(/\d+$/, "40");
  await set(OURS, () => ({ nics: [{ ...old!, ip, mac: "" }] }));
  await run("CreateVm", {
    definitions: [
      { name: "next", vdc: OURS, cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 512 }], nics: [{ network: old!.network, ip: old!.ip }] },
    ],
  });
  await run("RollbackSnapshot", { snapshot: `${OURS}/${OURS}` });
  t.equal(read(OURS).nics[0]?.ip, ip);
});

t.test("a clone gets neither the addresses nor the traffic of its original", async (t) => {
  const { run, read, set } = await setUp(t);
  await set(OURS, ({ nics, context }) => ({
    nics: nics.map((nic) => ({ ...nic, allowedAddresses: ["192.0.2.7"] })),
    context: { ...context, hostname: "shop" },
  }));
  await run("CreateVm", { definitions: [{ name: "copy" }], fromVm: OURS });
  const [nic] = read("copy").nics;
  t.not(nic!.ip, read(OURS).nics[0]!.ip);
  t.same([nic!.allowedAddresses, read("copy").context?.hostname], [undefined, undefined]);
  t.equal(read("copy").labels["load-balancer"], "none", "also if the request leaves the vdc to be inherited");
});

t.test("a VM cannot be imported twice with one identity", async (t) => {
  const { cluster } = await openTwoTenants(t);
  const { store, nodeIds, server } = cluster;
  const original = store.state.vms.get(store.state.vmIdByName.get(OURS)!)!;
  const { mac } = original.definition.nics[0]!;
  const importVm = (identity: Partial<VmDefinition>): Promise<unknown> => {
    const disks = original.definition.disks.map(({ volumeId: _, ...disk }) => disk);
    const definition = { ...original.definition, name: "again", vdc: "default", nics: [], disks, ...identity };
    const source = { kind: "files" as const, files: [], index: 0, configuration: "" };
    const vms = [{ id: server.newId(), definition, source, label: "again.ova", addresses: ["scsi0:0"] }];
    return store.propose({ type: "vm.import", vms, nodeId: nodeIds[0]!, start: false }, { actor: "test" });
  };
  await t.rejects(importVm({ smbiosUuid: original.id }), /SMBIOS UUID .* already used by a VM of another vdc/);
  await t.rejects(importVm({ nics: [{ bridge: "br0", mac, model: "virtio" }] }), /MAC address .* already used/);
  await t.resolves(importVm({}));
});

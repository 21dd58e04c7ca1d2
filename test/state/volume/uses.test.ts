/** In every kind of pool, the state keeps other VMs away from a volume that one VM writes to. */
import t from "tap";
import { sharedFileFindings } from "../../../src/model/health/shared-files.ts";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { CommandLog, definition, diskIn, pool } from "../log.ts";
import { createVdc } from "../../support/cluster/commands.ts";

/** VM owner has one disk in pool san. */
function setUp(kind: string): CommandLog {
  const log = CommandLog.withNodes(1);
  log.ok(pool("san", true));
  log.state.write({ table: "pools", key: "p-san", row: { ...log.state.pools.get("p-san")!, kind } });
  log.create("owner", { disks: [diskIn("san")] }, "off");
  return log;
}

const useInPlace = (file: string): DiskDefinition => ({ ...diskIn("san"), source: `san/${file}`, clone: false, sizeBytes: null });

for (const kind of ["dir", "lvm", "iscsi", "rbd"]) {
  t.test(`${kind}: a volume has one writer in place`, async (t) => {
    const log = setUp(kind);
    log.create("first", { disks: [useInPlace("data")] }, "off");
    t.throws(() => log.create("second", { disks: [useInPlace("data")] }, "off"), /already used by VM first/);
  });

  t.test(`${kind}: a VM's own disk is no source`, async (t) => {
    for (const use of [{}, { shareable: true }, { readonly: true }, { clone: true }] as const) {
      const log = setUp(kind);
      const disk = { ...useInPlace(log.volume("owner", "vda").file), ...use };
      t.throws(() => log.create("other", { disks: [disk] }, "off"), /already used by VM owner/);
    }
  });
}

t.test("the refusal does not name another vdc's VM", async (t) => {
  const log = setUp("rbd");
  log.ok(createVdc("shop"));
  log.create("secret", { disks: [useInPlace("data")] }, "off");
  t.throws(() => log.create("second", { vdc: "shop", disks: [useInPlace("data")] }, "off"), /already used by a VM of another vdc/);
});

t.test("no VM reads or copies a file that another writes to, whichever comes first", async (t) => {
  const writer = useInPlace("data");
  for (const reader of [
    { ...writer, readonly: true },
    { ...writer, clone: true },
  ])
    for (const [first, second] of [
      [reader, writer],
      [writer, reader],
    ] as const) {
      const log = setUp("dir");
      log.create("first", { disks: [first] }, "off");
      t.throws(() => log.create("second", { disks: [second] }, "off"), /already used by VM first/);
    }
});

t.test("nor does a VM of the same request", async (t) => {
  const vms = Object.entries({ writer: useInPlace("data"), reader: { ...useInPlace("data"), readonly: true } }).map(([id, disk]) => {
    return { id, definition: definition(id, { disks: [disk] }), hold: false, nodeId: null, power: "off" as const };
  });
  t.throws(() => setUp("dir").ok({ type: "vm.create", vms }), /already used by VM/);
});

t.test("VMs share a file that is read-only in both, or shareable in both", async (t) => {
  const shareable = { shareable: true } as const;
  for (const pair of [
    [{ readonly: true }, { readonly: true }],
    [shareable, shareable],
    [shareable, { ...shareable, readonly: true }],
  ]) {
    const log = setUp("dir");
    for (const [i, use] of pair.entries()) t.doesNotThrow(() => log.create(`v${i}`, { disks: [{ ...useInPlace("data"), ...use }] }, "off"));
  }
});

t.test("a guest cannot write the header of its qcow2 disk through a second disk", async (t) => {
  const disks = [useInPlace("data"), { ...useInPlace("data"), target: "vdb", format: "qcow2" as const }];
  t.throws(() => setUp("dir").create("v", { disks }, "off"), /is also its disk vdb/);
});

t.test("VMs that shared a disk in release 0.1.0 can still be changed, and can stop sharing it", async (t) => {
  const log = setUp("dir");
  log.create("borrower", { disks: [] }, "off");
  log.lend("owner", "borrower");
  const set = (vmId: string, changes: object): unknown =>
    log.ok({ type: "vm.set", vmId, definition: { ...log.vm(vmId).definition, ...changes } });
  for (const vmId of ["owner", "borrower"]) t.doesNotThrow(() => set(vmId, { cpus: 2 }));
  t.match(sharedFileFindings(log.state), [{ about: { name: "borrower" }, what: /VM owner writes to/, do: /--remove-disk vdb/ }]);
  const { disks } = log.vm("borrower").definition;
  set("borrower", { disks: [] });
  t.same(sharedFileFindings(log.state), []);
  t.throws(() => set("borrower", { disks }), /already used by VM owner/);
});

/** In a pool without locks, the state keeps other VMs away from a volume that one VM writes to. */
import t from "tap";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { CommandLog, diskIn, pool } from "../log.ts";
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

for (const kind of ["lvm", "iscsi", "rbd"]) {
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

t.test("a VM can be changed after the source of its disk has been attached to another", async (t) => {
  const log = setUp("lvm");
  const disks = [{ ...useInPlace("data"), clone: true }];
  log.create("copy", { disks }, "off");
  const volume = log.volume("owner", "vda");
  log.state.write({ table: "volumes", key: volume.id, row: { ...volume, file: "data" } });
  t.doesNotThrow(() => log.ok({ type: "vm.set", vmId: "copy", definition: { ...log.vm("copy").definition, disks, cpus: 2 } }));
});

t.test("the refusal does not name another vdc's VM", async (t) => {
  const log = setUp("rbd");
  log.ok(createVdc("shop"));
  log.create("secret", { disks: [useInPlace("data")] }, "off");
  t.throws(() => log.create("second", { vdc: "shop", disks: [useInPlace("data")] }, "off"), /already used by a VM of another vdc/);
});

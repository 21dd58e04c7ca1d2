/** QEMU locks the files of a directory pool, but Xen turns that off. The state must then keep a second writer away. */
import t from "tap";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { volumeReference } from "../../../src/model/volume/volume.ts";
import { CommandLog, definition, diskIn, INFO, pool } from "../log.ts";

const RAW: DiskDefinition = { ...diskIn("nas"), source: "nas/data", clone: false, sizeBytes: null };
const QCOW2: DiskDefinition = { ...RAW, target: "vdb", format: "qcow2" };
const XEN = { hypervisor: "xen" };
const QEMU = {};

function setUp(): CommandLog {
  const log = CommandLog.withNodes(1, { pools: [{ ...INFO.pools[0]!, poolId: "p-nas" }] });
  log.ok(pool("nas", true));
  return log;
}

t.test("no VM writes to a file that another uses, if either runs on Xen", async (t) => {
  for (const [first, second] of [
    [XEN, XEN],
    [XEN, QEMU],
    [QEMU, XEN],
  ]) {
    const log = setUp();
    log.create("first", { ...first, disks: [{ ...QCOW2, readonly: true }] }, "off");
    t.throws(() => log.create("second", { ...second, disks: [RAW] }, "off"), /already used by VM first/);
  }
});

t.test("Xen guests can still share a file that is read-only or shareable in both", async (t) => {
  for (const disk of [
    { ...RAW, readonly: true },
    { ...RAW, shareable: true as const },
  ]) {
    const log = setUp();
    for (const name of ["first", "second"]) t.doesNotThrow(() => log.create(name, { ...XEN, disks: [disk] }, "off"));
  }
});

t.test("a Xen guest cannot write the header of its qcow2 disk through a second disk", async (t) => {
  t.throws(() => setUp().create("v", { ...XEN, disks: [RAW, QCOW2] }, "off"), /is also its disk vdb/);
});

t.test("a VM's own disk is not lent, whenever either VM moves to Xen", async (t) => {
  const log = setUp();
  const moveToXen = (vmId: string): unknown => log.ok({ type: "vm.set", vmId, definition: { ...log.vm(vmId).definition, ...XEN } });
  const borrow = (name: string, owner: string): unknown =>
    log.create(name, { disks: [{ ...RAW, source: volumeReference(log.volume(owner, "vda")) }] }, "off");
  for (const vmId of ["lender", "owner"]) {
    log.running(vmId, "n1", { disks: [diskIn("nas")] });
    log.ok({ type: "vm.desire", vmId, action: "force-shutdown", nodeId: null });
    log.done(vmId, "power-off");
  }
  borrow("borrower", "lender");
  t.throws(() => moveToXen("borrower"), /already used by VM lender/);
  t.throws(() => moveToXen("lender"), /already used by VM borrower/);
  moveToXen("owner");
  t.throws(() => borrow("latecomer", "owner"), /already used by VM owner/);
});

t.test("no VM reads a file that a Xen guest writes to", async (t) => {
  const log = setUp();
  log.create("writer", { ...XEN, disks: [RAW] }, "off");
  t.throws(() => log.create("reader", { disks: [{ ...QCOW2, readonly: true }] }, "off"), /already used by VM writer/);
});

t.test("nor does a VM of the same request", async (t) => {
  const vms = Object.entries({ writer: { ...XEN, disks: [RAW] }, reader: { disks: [{ ...QCOW2, readonly: true }] } }).map(
    ([id, changes]) => ({ id, definition: definition(id, changes), hold: false, nodeId: null, power: "off" as const }),
  );
  t.throws(() => setUp().ok({ type: "vm.create", vms }), /already used by VM writer/);
});

t.test("a disk counts as lent before its file is created", async (t) => {
  const log = setUp();
  log.create("lender", { disks: [diskIn("nas")] }, "off");
  log.create("borrower", { disks: [{ ...RAW, source: volumeReference(log.volume("lender", "vda")) }] }, "off");
  t.throws(() => log.ok({ type: "vm.set", vmId: "lender", definition: { ...log.vm("lender").definition, ...XEN } }), /by VM borrower/);
});

/** What an OVF descriptor says about a disk counts for more than what its file looks like. */
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { openHostFile, readBundle } from "../../../src/storage/import/vm/bundle.ts";
import { formatOvf, writeVmdk } from "../../support/real/foreign-vms.ts";

const bytes = 2 ** 20;
const dir = await mkdtemp(join(tmpdir(), "roost-ovf-"));
t.teardown(() => rm(dir, { recursive: true }));

async function read(ovf: string) {
  await writeFile(join(dir, "a.ovf"), ovf);
  return (await readBundle([await openHostFile(join(dir, "a.ovf"))], "")).vms[0]!;
}

t.test("a delta disk is not imported without its parent's data", async (t) => {
  await writeVmdk(dir, "delta.vmdk", Buffer.alloc(bytes));
  const ovf = formatOvf([{ name: "a", disks: [{ file: "delta.vmdk", bytes }, { bytes }] }]);
  const { blockers } = await read(ovf.replaceAll("<Disk ", '<Disk ovf:parentRef="base" '));
  t.match(blockers, [{ detail: "parent disk" }, { detail: "parent disk" }]);
});

t.test("a raw disk stays raw, whatever its guest has written", async (t) => {
  await writeFile(join(dir, "a.raw"), Buffer.concat([Buffer.from("QFI")], bytes));
  const { disks } = await read(formatOvf([{ name: "a", disks: [{ file: "a.raw", bytes }] }]));
  t.equal(disks.get("sata0:0")?.chunks[0]?.format, "raw");
});

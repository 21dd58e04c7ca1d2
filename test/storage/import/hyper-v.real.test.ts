/** The disks of a Hyper-V export: what imports, and that nothing imports without the changes in its checkpoints. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import { readImport } from "../../../src/offline/read-import.ts";
import { packVmdk } from "../../../src/storage/import/pack-vmdk.ts";
import { errorOf } from "../support.ts";
import { writeVhd } from "./foreign-writers.ts";
import { DISK, MIB, setUp } from "./support.ts";

const GUID = "0A1B2C3D-0000-4000-8000-000000000001";
/** The first bytes of the metadata items' GUIDs ([MS-VHDX] 2.6.2). */
const ITEMS = { parameters: "3767a1ca", logicalSector: "1dbf4181", physicalSector: "c748a3cd" };

function setItem(original: Buffer, item: string, value: number, offset = 0): Buffer {
  const image = Buffer.from(original);
  const table = image.indexOf("metadata");
  image.writeUInt32LE(value, table + image.readUInt32LE(image.indexOf(item, table, "hex") + 16) + offset);
  return image;
}

/** Turns a copy into a differencing disk, with a parent locator as Hyper-V writes it. */
function toVhdxChild(parent: Buffer): Buffer {
  const header = [65_536, 131_072].reduce((a, b) => (parent.readBigUInt64LE(a + 8) > parent.readBigUInt64LE(b + 8) ? a : b));
  const hex = (...bytes: number[]): string => Buffer.from(bytes.map((i) => parent[header + 32 + i]!)).toString("hex");
  const guid = [hex(3, 2, 1, 0), hex(5, 4), hex(7, 6), hex(8, 9), hex(10, 11, 12, 13, 14, 15)].join("-");
  const image = setItem(parent, ITEMS.parameters, 2, 4);
  const table = image.indexOf("metadata");
  const entry = table + 32 * (1 + image.readUInt16LE(table + 10));
  image.writeUInt16LE(image.readUInt16LE(table + 10) + 1, table + 10);
  image.write("2d5fd3a80bb34d45abf7d3d84834ab0c", entry, "hex");
  image.writeUInt32LE(131_072, entry + 16);
  image.write(`parent_linkage{${guid}}`, table + 131_072 + 32, "utf16le");
  return image;
}

async function open(t: Test) {
  const tools = await setUp(t);
  const write = (name: string, bytes: Buffer | string): string => (writeFileSync(join(tools.dir, name), bytes), name);
  const createVhdx = (name: string, subformat = "dynamic"): Buffer => {
    tools.sh(`qemu-img convert -O vhdx -o subformat=${subformat},block_size=1M,log_size=1M,block_state_zero=off disk.raw ${name}`);
    return readFileSync(join(tools.dir, name));
  };
  /** Both on a node, and on the client before an upload. */
  const refuses = async (name: string, message: RegExp): Promise<void> => {
    await tools.refuses(name, message);
    t.match((await errorOf(packVmdk(join(tools.dir, name)))).message, message);
  };
  return { ...tools, write, createVhdx, refuses };
}

await t.test("fixed and dynamic disks, and sector sizes", async (t) => {
  const { accepts, createVhdx, refuses, write } = await open(t);
  await accepts(write("512e.vhdx", setItem(createVhdx("fixed.vhdx", "fixed"), ITEMS.physicalSector, 4_096)));
  await refuses(write("4kn.vhdx", setItem(createVhdx("dynamic.vhdx"), ITEMS.logicalSector, 4_096)), /has 4 KiB logical sectors/);
  await accepts("dynamic.vhdx");
});

await t.test("neither a checkpoint nor its parent imports", async (t) => {
  const { accepts, createVhdx, dir, refuses, sh, write } = await open(t);
  const child = toVhdxChild(createVhdx("web.vhdx"));
  await refuses(write("renamed.vhdx", child), /is a differencing disk/);
  await refuses("web.vhdx", /lacks the changes in its checkpoint renamed.vhdx/);
  t.match((await errorOf(packVmdk(join(dir, "web.vhdx")))).hint, /delete the VM's checkpoints.*Convert-VHD/);
  createVhdx("data.vhdx");
  await accepts("data.vhdx");
  rmSync(join(dir, "renamed.vhdx"));
  await accepts("web.vhdx");
  write(`WEB_${GUID}.AVHDX.gz`, "still being copied");
  sh("gzip -1 -k web.vhdx");
  for (const name of ["web.vhdx", "web.vhdx.gz"]) await refuses(name, /lacks the changes in its checkpoint WEB_/);
  await accepts("data.vhdx");
});

await t.test("the same for VHD", async (t) => {
  const { accepts, refuses, write } = await open(t);
  const parent = writeVhd(DISK, "win ");
  const child = writeVhd(DISK, "win ", 2 * MIB);
  parent.fill(7, parent.length - 512 + 68, parent.length - 512 + 84);
  child.fill(7, 512 + 40, 512 + 56).writeUInt32BE(4, child.length - 512 + 60);
  await refuses(write("checkpoint.avhd", child), /is a differencing disk/);
  await refuses(write("old.vhd", parent), /lacks the changes in its checkpoint checkpoint.avhd/);
  await accepts(write("other.vhd", writeVhd(DISK, "win ")));
});

await t.test("`vm import` names the disks of an export, and never takes a checkpoint for raw data", async (t) => {
  const { createVhdx, dir, sh, write } = await open(t);
  sh(`mkdir -p "web/Virtual Hard Disks" "web/Virtual Machines"; touch "web/Virtual Hard Disks/web.vhdx" "web/Virtual Machines/a.vmcx"`);
  const read = (name: string, disks = {}): Promise<unknown> => readImport(join(dir, name), { disks, configuration: "" });
  for (const refusal of [read("web"), packVmdk(join(dir, "web"))].map(errorOf))
    t.match(await refusal, { message: /is a Hyper-V VM/, hint: /\(web.vhdx\) with `roost image import`/ });
  t.match((await errorOf(read("web/Virtual Machines/a.vmcx"))).message, /is a Hyper-V VM/);
  write("100.conf", "name: web\nmemory: 512\nscsi0: local:100/vm-100-disk-0.raw,size=4M\n");
  const checkpoint = join(dir, write(`web_${GUID}.avhdx`, toVhdxChild(createVhdx("a.vhdx"))));
  t.match(JSON.stringify(await read("100.conf", { scsi0: checkpoint }).catch(String)), /is a differencing disk/);
});

/** Every format in and out, whole and truncated, with the real qemu-img. */
// @area import
// @lane shared
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";
import t from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import { EXPORT_FORMATS } from "../../../src/model/image/catalog.ts";
import { packVmdk } from "../../../src/storage/import/pack-vmdk.ts";
import { importDisk } from "../../../src/storage/import/convert.ts";
import { readConverted } from "../../../src/storage/import/export.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { describeExtent, DISK, MIB, setUp } from "./support.ts";
import { expectNewFile } from "../../../src/model/volume/expected-file.ts";

t.setTimeout(900_000);

const CORRUPT = /is truncated or corrupt/;

for (const [name, options, data = name] of [
  ["a.vmdk", "vmdk -o subformat=streamOptimized"],
  ["a.vmdk", "vmdk -o subformat=monolithicSparse"],
  ["a.vmdk", "vmdk -o subformat=monolithicFlat", "a-flat.vmdk"],
  ["a.vmdk", "vmdk -o subformat=twoGbMaxExtentSparse", "a-s001.vmdk"],
  ["a.vmdk", "vmdk -o subformat=twoGbMaxExtentFlat", "a-f001.vmdk"],
  ["a.vhdx", "vhdx -o subformat=dynamic,block_size=1M"],
  ["a.vhdx", "vhdx -o subformat=fixed,block_size=1M"],
  ["a.vhd", "vpc -o subformat=dynamic,force_size"],
  ["a.vhd", "vpc -o subformat=fixed,force_size"],
  ["a.vdi", "vdi"],
  ["a.qcow2", "qcow2"],
  ["a.qcow2", "qcow2 -c"],
] as [string, string, string?][])
  await t.test(options, async (t) => {
    const { dir, sh, accepts, refuses, convert } = await setUp(t);
    sh(`qemu-img convert -O ${options} disk.raw ${name}`);
    await accepts(name);
    const whole = readFileSync(join(dir, data));
    for (const length of [whole.length - 512, whole.length - 65_536, whole.length - MIB, 65_536, 1_024]) {
      writeFileSync(join(dir, data), whole.subarray(0, length));
      // A file may end in padding.
      if (
        await convert(name).then(
          (bytes) => bytes.equals(DISK),
          () => false,
        )
      )
        continue;
      await refuses(name, CORRUPT);
    }
  });

await t.test("compressed files", async (t) => {
  const { sh, accepts, refuses } = await setUp(t);
  sh("qemu-img convert -O vdi disk.raw a.vdi; xz -0 -k a.vdi; gzip -k disk.raw; zstd -q disk.raw");
  for (const name of ["a.vdi.xz", "disk.raw.gz", "disk.raw.zst"]) {
    await accepts(name);
    sh(`truncate -s -4 ${name}`);
    await refuses(name, CORRUPT);
  }
  sh("tar -czf a.tgz disk.raw");
  await refuses("a.tgz", /it is an archive/);
});

await t.test("streams and declared sizes", async (t) => {
  const { dir, sh, accepts, refuses } = await setUp(t);
  sh("qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw a.vmdk");
  const vmdk = readFileSync(join(dir, "a.vmdk"));
  const from = (bytes: Buffer, format: "raw" | "vmdk") => ({
    name: format,
    format,
    stream: Readable.from([bytes.subarray(0, 1), bytes.subarray(1)]),
  });
  const sizeBytes = DISK.length;
  await accepts(from(gzipSync(vmdk), "vmdk"), DISK, { sizeBytes });
  await accepts(from(vmdk, "vmdk"), Buffer.concat([DISK, Buffer.alloc(MIB)]), { sizeBytes: sizeBytes + MIB });
  await refuses(from(vmdk, "vmdk"), /was declared/, { sizeBytes: MIB });
  await refuses(from(DISK, "vmdk"), /does not start like a vmdk/);
  const disguised = Buffer.concat([gzipSync("x"), Buffer.alloc(MIB)]).subarray(0, MIB);
  await accepts(from(disguised, "raw"), disguised, { sizeBytes: MIB });
  await refuses(from(DISK, "raw"), /more than its limit/, { sizeBytes: MIB });
  await refuses(from(disguised, "raw"), /was declared/, { sizeBytes });

  const cancel = new AbortController();
  const interrupt = async function* (act: () => Promise<void>): AsyncGenerator<Buffer> {
    yield DISK;
    await act();
  };
  await refuses({ name: "broken", format: "raw", stream: interrupt(() => Promise.reject(unavailable("injected", "reset"))) }, /reset/, {
    sizeBytes,
  });
  const stall = (): Promise<void> => new Promise(() => cancel.abort());
  await refuses({ name: "stalled", stream: interrupt(stall) }, /aborted/, { signal: cancel.signal });
});

await t.test("a chain of snapshots is imported whole or not at all", async (t) => {
  const { dir, sh, accepts, refuses, open } = await setUp(t);
  sh(`qemu-img convert -O vmdk -o subformat=monolithicFlat disk.raw a.vmdk
      qemu-img create -q -f vmdk -b a.vmdk -F vmdk a-000001.vmdk; qemu-io -c 'write -P 1 0 128k' a-000001.vmdk
      qemu-img create -q -f vmdk -o subformat=twoGbMaxExtentSparse -b a-000001.vmdk -F vmdk a-000002.vmdk; qemu-io -c 'write -P 2 0 64k' a-000002.vmdk`);
  const expected = Buffer.from(DISK)
    .fill(1, 0, 2 ** 17)
    .fill(2, 0, 2 ** 16);
  await accepts("a-000002.vmdk", expected);
  writeFileSync(join(dir, "bundle"), await buffer((await packVmdk(join(dir, "a-000002.vmdk")))!));
  await accepts({ name: "an upload", file: (await open("bundle")).file }, expected);
  for (const name of ["a.vmdk", "a-flat.vmdk", "a-000001.vmdk"]) await refuses(name, /lacks the changes in its snapshot/);
  await t.rejects(packVmdk(join(dir, "a.vmdk")), { message: /lacks the changes/ });
  await refuses("a-000002-s001.vmdk", /only one part/);
  await refuses({ ...(await open("a-000001.vmdk")), siblings: undefined }, /its parent "a.vmdk" is missing/);
  sh("qemu-io -c 'write 0 512' a.vmdk");
  await refuses("a-000002.vmdk", /a.vmdk has changed since/);
});

await t.test("the delta of an ESXi snapshot", async (t) => {
  const { dir, sh, accepts, refuses } = await setUp(t);
  // A header, a directory at sector 4, one table at sector 5, and one grain for the disk's second sector.
  const delta = Buffer.alloc(38 * 512).fill(7, 37 * 512);
  delta.write("COWD");
  for (const [i, value] of [1, 3, 8_192, 1, 4, 2, 38].entries()) delta.writeUInt32LE(value, 4 + 4 * i);
  delta.writeUInt32LE(5, 4 * 512);
  delta.writeUInt32LE(37, 5 * 512 + 4);
  writeFileSync(join(dir, "a-000001-delta.vmdk"), delta);
  writeFileSync(join(dir, "a-flat.vmdk"), DISK);
  writeFileSync(join(dir, "a.vmdk"), describeExtent('RW 8192 VMFS "a-flat.vmdk"'));
  const extent = 'parentFileNameHint="/vmfs/volumes/1/a/a.vmdk"\nRW 8192 VMFSSPARSE "a-000001-delta.vmdk"';
  writeFileSync(join(dir, "a-000001.vmdk"), describeExtent(extent).replace("ffffffff", "00000001"));
  await accepts("a-000001.vmdk", Buffer.from(DISK).fill(7, 512, 1_024));
  await refuses("a-000001-delta.vmdk", /only the changes/);
  sh("truncate -s -512 a-000001-delta.vmdk");
  await refuses("a-000001.vmdk", CORRUPT);
});

await t.test("a pool without files gets the disk over NBD", async (t) => {
  const { root, sh, pool, open, listPool } = await setUp(t);
  sh("qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw a.vmdk");
  const network = { pool: { ...pool.pool, kind: "rbd" }, staging: pool, clone: pool.clone.bind(pool) } as StoragePool;
  t.match(await importDisk(network, "out", await open("a.vmdk"), { confirm: null }), { format: "raw", sizeBytes: DISK.length });
  t.ok(readFileSync(join(root, "pool/out")).equals(DISK));
  sh("truncate -s 1M a.vmdk");
  await t.rejects(importDisk(network, "cut", await open("a.vmdk"), { confirm: null }), { message: CORRUPT });
  t.same(listPool(), ["out"]);
});

await t.test("every export can be imported again", async (t) => {
  const { dir, pool, open, accepts, listPool } = await setUp(t);
  await importDisk(pool, "image", await open("disk.raw"), { format: "qcow2", confirm: null });
  for (const format of EXPORT_FORMATS) {
    const parts: Uint8Array[] = [];
    for await (const { data } of readConverted(pool, expectNewFile("image", null), format, new AbortController().signal)) parts.push(data);
    writeFileSync(join(dir, `out.${format}`), Buffer.concat(parts));
  }
  t.same(listPool(), ["image"]);
  await pool.delete("image");
  for (const format of EXPORT_FORMATS) await accepts(`out.${format}`);
});

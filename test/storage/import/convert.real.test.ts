/** Hostile images, with the real qemu-img. convert.long.test.ts has all formats. */
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import t from "tap";
import { runProgram } from "../../../src/base/process/run.ts";
import { sandbox } from "../../../src/storage/import/sandbox.ts";
import { describeExtent, DISK, MIB, setUp } from "./support.ts";

await t.test("a vmdk is read from inside an archive, and never beyond its end", async (t) => {
  const { sh, open, accepts, refuses } = await setUp(t);
  sh("qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw a.vmdk; tar -cf a.ova a.vmdk");
  const file = { ...(await open("a.ova")).file, offset: 512, length: (await open("a.vmdk")).file.length };
  await accepts({ name: "a.vmdk", file });
  await refuses({ name: "half.vmdk", file: { ...file, length: MIB } }, /half.vmdk is truncated or corrupt/);
});

await t.test("an image cannot name a file of the host", async (t) => {
  const { root, dir, sh, refuses } = await setUp(t);
  const secret = join(root, "secret.vmdk");
  symlinkSync(secret, join(dir, "link.vmdk"));
  for (const name of [secret, "../secret.vmdk", "link.vmdk", "disk.raw", "http://localhost/a.vmdk"]) {
    writeFileSync(join(dir, "text.vmdk"), describeExtent(`RW 2048 FLAT "${name}" 0`));
    await refuses("text.vmdk", /not a .vmdk file next to it|is missing/);
  }
  sh(`qemu-img create -q -f vmdk -o subformat=streamOptimized sparse.vmdk 1M
      qemu-img create -q -f vmdk ../parent.vmdk 1M; qemu-img create -q -f vmdk -b ${root}/parent.vmdk -F vmdk child.vmdk
      qemu-img create -q -f qcow2 -b ${secret} -F raw backed.qcow2; gzip backed.qcow2`);
  await refuses("child.vmdk", /is a snapshot, and its parent "parent.vmdk" is missing/);
  await refuses("backed.qcow2.gz", /it has a backing file/);
  // QEMU follows the descriptor of a sparse file whose capacity is 0.
  const hidden = readFileSync(join(dir, "sparse.vmdk")).fill(0, 12, 20);
  hidden.fill(0, 512, 2_048).write(describeExtent(`RW 2048 FLAT "${secret}" 0`), 512);
  writeFileSync(join(dir, "hidden.vmdk"), hidden);
  writeFileSync(join(dir, "outer.vmdk"), describeExtent('RW 0 SPARSE "hidden.vmdk"'));
  for (const name of ["hidden.vmdk", "outer.vmdk"]) await refuses(name, /its header does not match its descriptor/);
});

await t.test("a bomb stops at the declared size", async (t) => {
  const { dir, sh, refuses } = await setUp(t);
  sh("head -c 16M /dev/zero | zstd -q > zeros.zst");
  const frame = readFileSync(join(dir, "zeros.zst"));
  const endless = function* (): Generator<Buffer> {
    for (;;) yield frame;
  };
  await refuses({ name: "bomb", stream: Readable.from(endless()) }, /bomb unpacks to more than its limit/, { sizeBytes: DISK.length });
});

await t.test("the sandbox has only the given files, and no network", { skip: process.getuid?.() !== 0 }, async (t) => {
  const { root, dir } = await setUp(t);
  const script = `for step in 'cat ${root}/secret.vmdk' 'touch ${dir}/disk.raw' 'touch /usr/roost-test' 'mount -o remount,rw /usr' 'chroot / true' \
    'head -c1 ${dir}/disk.raw'; do $step >/dev/null 2>&1 && echo "$step"; done; ip -o link show up`;
  const options = { ...sandbox({ read: [join(dir, "disk.raw")] }), timeoutMs: 60_000 };
  const [allowed, ...rest] = (await runProgram("sh", ["-c", script], options)).stdout.trim().split("\n");
  t.match(allowed, /^head/);
  t.same(rest, []);
});

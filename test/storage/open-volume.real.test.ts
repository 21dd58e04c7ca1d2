/** What is refused when a volume is opened, on images that the real qemu-img and swtpm have written. */
import { execFileSync } from "node:child_process";
import { copyFile, open, readFile, stat, truncate, utimes, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { hasSwtpm, withNewTpm } from "../../src/hypervisor/process/tpm.ts";
import { expectNewFile, expectVolume } from "../../src/model/volume/expected-file.ts";
import { openPool } from "../../src/storage/drivers.ts";
import { openFile, openVolume } from "../../src/storage/open-volume.ts";
import { errorOf, faultOf, measuredVolume, poolRow } from "./support.ts";

const MIB = 2 ** 20;
const DAMAGED = { code: "volume-damaged" };
const READ = { exclusive: false };

async function setUp(t: Test) {
  const dir = t.testdir();
  const run = (...args: string[]): unknown => execFileSync(args[0]!, args.slice(1), { cwd: dir });
  return { dir, run, pool: await openPool(poolRow(dir), { nodeId: "a", mayInitialise: true }) };
}

const LAYOUTS = [
  "compat=1.1",
  "compat=0.10",
  "cluster_size=512",
  "extended_l2=on",
  "lazy_refcounts=on",
  "refcount_bits=1",
  "refcount_bits=64",
];

for (const layout of [...LAYOUTS, "compressed"])
  t.test(`a qcow2 image with ${layout} is refused exactly if it has lost data`, async (t) => {
    const { dir, run, pool } = await setUp(t);
    await writeFile(join(dir, "data"), Buffer.from(Array.from({ length: MIB + 512 }, (_, i) => 1 + ((i * i) % 251))));
    run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", ...(layout === "compressed" ? ["-c"] : ["-o", layout]), "data", "v.qcow2");
    const expected = expectNewFile("v.qcow2", "qcow2");
    await t.resolves(openVolume(pool, expected, READ));
    const { size } = await stat(join(dir, "v.qcow2"));
    // The last cluster has data only in its first sector.
    const lost = layout === "compressed" ? 1_024 : 65_536;
    for (const length of [size - lost, Math.floor(size / 2), 70_000, 200, 50]) {
      await truncate(join(dir, "v.qcow2"), length);
      t.match(await faultOf(openVolume(pool, expected, READ)), DAMAGED, `${length} of ${size} bytes`);
    }
  });

t.test("a qcow2 image that is new, or whose QEMU crashed after it had counted a cluster, is complete", async (t) => {
  const { dir, run, pool } = await setUp(t);
  run("qemu-img", "create", "-q", "-f", "qcow2", "v.qcow2", "1G");
  const expected = expectNewFile("v.qcow2", "qcow2");
  await t.resolves(openVolume(pool, expected, READ));
  run("qemu-io", "-f", "qcow2", "-c", "write -q 0 1M", "-c", "write -q -z 2M 1M", "v.qcow2");
  const path = join(dir, "v.qcow2");
  const image = await readFile(path);
  const block = Number(image.readBigUInt64BE(Number(image.readBigUInt64BE(48))));
  await using file = await open(path, "r+");
  await file.write(Buffer.of(0, 1), 0, 2, block + 2 * (image.length / 65_536 + 3));
  await t.resolves(openVolume(pool, expected, READ));
  await truncate(path, image.length - 1);
  t.match(await faultOf(openVolume(pool, expected, READ)), DAMAGED, "a single byte of data counts");
});

t.test("a file of another format, or a smaller image, has taken the volume's place", async (t) => {
  const { dir, run, pool } = await setUp(t);
  const expected = expectVolume(measuredVolume("p", "v.qcow2", "qcow2", 2 * MIB));
  await writeFile(join(dir, "v.qcow2"), Buffer.alloc(4 * MIB));
  t.match((await errorOf(openVolume(pool, expected, READ))).message, /is no longer in qcow2 format/);
  run("qemu-img", "create", "-q", "-f", "qcow2", "v.qcow2", "1M");
  const { message, hint } = await errorOf(openVolume(pool, expected, READ));
  t.match(message, `${join(dir, "v.qcow2")} was cut short`);
  t.match(hint, "roost volume accept-file v.qcow2");
});

t.test("a raw disk that was converted is refused, but not one whose guest has written a qcow2 header", async (t) => {
  const { dir, run, pool } = await setUp(t);
  const expected = expectVolume(measuredVolume("p", "v.raw", "raw", 4 * MIB));
  await writeFile(join(dir, "full"), Buffer.alloc(4 * MIB, 1));
  run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", "full", "v.raw");
  t.match((await errorOf(openVolume(pool, expected, READ))).message, /is in qcow2 format, not raw/);
  await truncate(join(dir, "v.raw"), 4 * MIB);
  await t.resolves(openVolume(pool, expected, READ));
});

t.test("a kernel is checked only if roost has imported it", async (t) => {
  const { dir, pool } = await setUp(t);
  await writeFile(join(dir, "vmlinuz"), "kern");
  t.match(await faultOf(openFile(pool, expectVolume(measuredVolume("p", "vmlinuz", "raw", 6)))), DAMAGED);
  t.equal(await openFile(pool, expectNewFile("vmlinuz", null)), join(dir, "vmlinuz"));
});

t.test("TPM state that was cut short", { skip: hasSwtpm() ? false : "needs swtpm" }, async (t) => {
  const { dir, pool } = await setUp(t);
  const path = join(dir, "tpm.raw");
  await withNewTpm(undefined, (made) => copyFile(made, path));
  t.same(await pool.files!.listTruncated(["tpm.raw"]), []);
  for (const length of [4_200, 100, 4]) {
    await truncate(path, length);
    t.same(await pool.files!.listTruncated(["tpm.raw"]), ["tpm.raw"], `${length} bytes`);
  }
});

t.test("an overlay in the pool is refused whatever its date, unless a node has seen that it is left over", async (t) => {
  const { dir, run, pool } = await setUp(t);
  await pool.create("v.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
  run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", "v.raw", "v.tool");
  await utimes(join(dir, "v.tool"), 1, 1);
  const volume = measuredVolume("p", "v.raw", "raw", MIB);
  const { message, hint } = await errorOf(openVolume(pool, expectVolume(volume), READ));
  t.match(message, `the latest data is not in ${join(dir, "v.raw")} but in ${join(dir, "v.tool")}`);
  t.notMatch(hint, /commit|\brm\b/, "the header may be forged, so the advice destroys nothing");
  await t.resolves(openVolume(pool, expectVolume(volume), { ...READ, mayBeBase: true }));

  const staleOverlays = (await pool.files!.listOverlays(["v.raw"])).map(({ stamp }) => stamp);
  const seen = expectVolume({ ...volume, measured: { ...volume.measured!, staleOverlays } });
  await t.resolves(openVolume(pool, seen, { exclusive: true }));
  run("qemu-io", "-f", "qcow2", "-c", "write -q 0 4k", "v.tool");
  t.match(await faultOf(openVolume(pool, seen, { exclusive: true })), { code: "external-snapshot" }, "until it is used again");
});

/** A pool that is full to its last block still takes what a start must write. */
import { execFileSync } from "node:child_process";
import { mkdtemp, readdir, rm, rmdir, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { RESERVE_NAME } from "../../../src/storage/dir/reserve.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { poolRow } from "../support.ts";

await t.test("marks and UEFI state are written from the reserve", { skip: process.getuid?.() !== 0 && "needs root" }, async (t) => {
  const variables = join(t.testdir({ "vars.raw": Buffer.alloc(540_672, 0xff) }), "vars.raw");
  const path = await mkdtemp(join(tmpdir(), "roost-full-"));
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=128m", "tmpfs", path]);
  t.teardown(async () => {
    execFileSync("umount", ["--lazy", path]);
    await rmdir(path);
  });
  const pool = await openPool(poolRow(path), { nodeId: "a", mayInitialise: true });
  const fill = (): Promise<unknown> =>
    t.rejects(writeFile(join(path, "filler"), Buffer.alloc(128 * 2 ** 20), { flag: "a" }), { code: "ENOSPC" });
  const measureReserve = async (): Promise<number> => (await stat(join(path, RESERVE_NAME))).size;
  await pool.marks.add("vm-a", 1);
  const whole = await measureReserve();

  await fill();
  t.match(await pool.marks.add("vm-a", 2), { generation: 2 });
  await fill();
  await pool.marks.record("vm-a", 2, { volumes: ["disk.raw"], making: {} });
  await fill();
  const copy = (name: string, mayUseReserve: boolean) =>
    pool.clone(
      { kind: "file", path: variables, format: "raw" },
      name,
      { format: "raw", sizeBytes: null },
      { confirm: null, mayUseReserve },
    );
  await t.rejects(copy("disk.raw", false), { name: "RoostError", fault: { code: "pool-full" } }, "other files get none of it");
  t.match(await copy("nvram.raw", true), { sizeBytes: 540_672 });

  t.match(await pool.status(), { available: true });
  await rm(join(path, "filler"));
  await pool.status();
  t.equal(await measureReserve(), whole, "it is refilled when there is space again");
  await pool.marks.remove("vm-a", 2);
  t.notOk((await readdir(path)).includes(RESERVE_NAME), "it goes with the last mark");
});

/** How a thick block pool gives space back to its array, and to an image that needs more. */
import { execFileSync, spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, linkSync, statSync } from "node:fs";
import { open, readFile, writeFile } from "node:fs/promises";
import t, { type Test } from "tap";
import { waitFor } from "../../../scripts/lab/lab.ts";
import { MIB } from "../../../src/base/units.ts";
import { formatDiskAddress } from "../../../src/model/volume/disk.ts";
import { LOOP_BIN, loopSkipReason, LoopStorage, SHARED } from "../../support/loop/storage.ts";
import { openLoopPool } from "../../support/loop/store.ts";

const limits = { fileMs: 30_000, statusMs: 30_000, toolMs: 30_000, copyMs: 60_000 };
const NOW = { confirm: null };
const RAW = { format: "raw", sizeBytes: MIB } as const;
process.env["PATH"] = `${LOOP_BIN}:${process.env["PATH"]}`;
t.setTimeout(120_000);

/** Runs these shell commands in place of `blkdiscard`, until the test ends. Returns their directory. */
async function replaceBlkdiscard(t: Test, script: string): Promise<string> {
  const dir = t.testdir();
  await writeFile(`${dir}/blkdiscard`, `#!/bin/sh\ncd ${dir}\n${script}\n`, { mode: 0o755 });
  const path = process.env["PATH"];
  process.env["PATH"] = `${dir}:${path}`;
  t.teardown(() => void (process.env["PATH"] = path));
  return dir;
}

await t.test("a thick pool", { skip: loopSkipReason(), timeout: 120_000 }, async (t) => {
  const storage = LoopStorage.create();
  t.teardown(() => storage.remove());
  const row = { id: randomUUID(), name: "san", kind: "lvm", shared: true, createdAtMs: 0, revision: 1 };
  const openWith = (statusMs: number) =>
    openLoopPool(storage, "a", row, { nodeId: "a", mayInitialise: true, limits: { ...limits, statusMs } });
  const pool = await openWith(limits.statusMs);
  const locate = (name: string): string => storage.listFiles(SHARED).get(name)!;

  await t.test("discards a deleted volume, but not while it is being read", async (t) => {
    await pool.create("read.raw", RAW, NOW);
    const extents = storage.locate("extents");
    linkSync(locate("read.raw"), extents);
    const path = formatDiskAddress(await pool.attach("read.raw", { format: "raw", exclusive: false }));
    {
      await using _ = await open(path);
      await t.rejects(pool.delete("read.raw"), /in use/);
      t.ok(statSync(extents).blocks > 0);
    }
    await pool.delete("read.raw");
    t.equal(statSync(extents).blocks, 0);
    t.equal(storage.listFiles(SHARED).size, 0);
  });

  await t.test("gets its space back from an array that cannot discard", async (t) => {
    await pool.create("kept.raw", RAW, NOW);
    await replaceBlkdiscard(t, "exit 1");
    await pool.delete("kept.raw");
    t.equal(storage.listFiles(SHARED).size, 0);
  });

  await t.test("keeps working during a slow discard, and does not reuse the extents meanwhile", async (t) => {
    await pool.create("slow.raw", RAW, NOW);
    const file = locate("slow.raw");
    const dir = await replaceBlkdiscard(t, "echo >started; cat proceed");
    execFileSync("mkfifo", [`${dir}/started`, `${dir}/proceed`]);
    await openWith(1);
    t.ok(await pool.delete("slow.raw"));
    await readFile(`${dir}/started`);
    await openWith(limits.statusMs);
    await t.resolves(pool.marks.add("vm-1", 1), "the lock is free");
    t.match(await pool.status(), { available: true, warnings: { length: 0 } });
    t.ok(existsSync(file));
    await writeFile(`${dir}/proceed`, "");
    await waitFor("the removal", () => !existsSync(file), 30_000);
  });

  await t.test("extends an image that has outgrown its device", async (t) => {
    await pool.create("disk.qcow2", { format: "qcow2", sizeBytes: 8 * MIB }, NOW);
    const holder = { owner: "vm-1", generation: 1 };
    const path = formatDiskAddress(await pool.attach("disk.qcow2", { format: "qcow2", exclusive: true, holder }));
    const run = (command: string): string => spawnSync("qemu-io", ["-tnone", "-fqcow2", "-c", command, path], { encoding: "utf8" }).stdout;
    run("write -P 1 0 8M");
    // Like leaked clusters, this takes space that the guest does not see.
    execFileSync("qemu-img", ["snapshot", "-c", "ballast", path]);
    t.match(run("write -P 2 0 8M"), "No space left on device");

    await pool.extendImage!("disk.qcow2");
    t.match(run("write -P 2 0 8M"), "wrote 8388608");
    const { sizeBytes, allocatedBytes } = (await pool.stat("disk.qcow2"))!;
    t.equal(sizeBytes, 8 * MIB);
    await pool.extendImage!("disk.qcow2");
    t.match(await pool.stat("disk.qcow2"), { allocatedBytes }, "only up to a limit");
    await pool.growInUse!("disk.qcow2", 9 * MIB);
    t.match(run("read -P 2 0 8M"), /^read 8388608/, "a resize keeps the extension");
  });
});

/** The overlay of a live restore has its backup's holes from the start, and nothing else. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { open } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { exportVolume } from "../../../src/storage/copy/export.ts";
import { openPool } from "../../../src/storage/drivers.ts";

const KIB = 2 ** 10;
const GIB = 2 ** 30;

t.test("only the data of a sparse disk is left to pull", async (t) => {
  const root = t.testdir();
  const path = join(root, "original.raw");
  const sizeBytes = 5 * GIB + 512;
  await using file = await open(path, "w");
  await file.truncate(sizeBytes);
  // The second one starts and ends inside a cluster.
  for (const at of [0, 3 * GIB + 8 * KIB]) await file.write(randomBytes(64 * KIB), 0, 64 * KIB, at);
  const served = await exportVolume({ kind: "file", path, format: "raw" }, { socketPath: join("/tmp", `roost-holes-${process.pid}`) });
  t.teardown(() => served.close());
  const pool = await openPool(
    {
      id: "aaaaaaaa-0000-4000-8000-000000000001",
      name: "p",
      kind: "dir",
      path: join(root, "p"),
      shared: false,
      createdAtMs: 0,
      revision: 1,
    },
    { nodeId: "n1", mayInitialise: true },
  );

  await pool.overlays!.create("disk.qcow2", { sizeBytes, source: served.address, label: "b1/vda" }, { confirm: null });
  const filename = join(root, "p", "disk.qcow2");
  const image = `json:${JSON.stringify({ driver: "qcow2", backing: null, file: { driver: "file", filename } })}`;
  const extents = JSON.parse(execFileSync("qemu-img", ["map", "--output=json", image], { encoding: "utf8" })) as {
    start: number;
    length: number;
    present: boolean;
  }[];
  t.same(
    extents.filter(({ present }) => !present).map(({ start, length }) => [start, length]),
    [
      [0, 64 * KIB],
      [3 * GIB, 128 * KIB],
      [5 * GIB, 512],
    ],
  );
  await t.rejects(pool.attach("disk.qcow2", { format: "qcow2", exclusive: true }), "it is still marked as incomplete");

  await pool.overlays!.fill("disk.qcow2", served.address, {});
  t.match(execFileSync("qemu-img", ["compare", "-f", "qcow2", "-F", "raw", filename, path], { encoding: "utf8" }), /identical/);
});

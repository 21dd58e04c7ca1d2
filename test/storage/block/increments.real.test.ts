/** A replica in a thin pool follows a disk that has holes. */
import { randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import t, { type Test } from "tap";
import { MIB } from "../../../src/base/units.ts";
import { formatDiskAddress } from "../../../src/model/volume/disk.ts";
import { serveNbd } from "../../../src/storage/copy/nbd-server.ts";
import { LOOP_BIN, loopSkipReason, LoopStorage } from "../../support/loop/storage.ts";
import { openLoopPool, openScanningPool } from "../../support/loop/store.ts";
import { createTempDir } from "../backup/support.ts";

const limits = { fileMs: 30_000, statusMs: 30_000, toolMs: 30_000, copyMs: 60_000 };
const SIZE_BYTES = 32 * MIB;
process.env["PATH"] = `${LOOP_BIN}:${process.env["PATH"]}`;

async function checkSyncs(t: Test, openPool: typeof openLoopPool): Promise<void> {
  const storage = LoopStorage.create();
  t.teardown(() => storage.remove());
  const row = { id: randomUUID(), name: "thin", kind: "lvm-thin", shared: false, createdAtMs: 0, revision: 1 };
  const pool = await openPool(storage, "a", row, { nodeId: "a", mayInitialise: true, limits });
  await pool.create("replica.raw", { format: "raw", sizeBytes: SIZE_BYTES }, { confirm: null });

  let filled: number[] = [];
  const read: number[] = [];
  const socketPath = `${await createTempDir(t)}/nbd`;
  const withBlock = (block: number, use: (data: Buffer | null) => Promise<void>): Promise<void> => {
    read.push(block);
    return use(filled.includes(block) ? Buffer.alloc(MIB, block) : null);
  };
  t.teardown(
    await serveNbd({ sizeBytes: SIZE_BYTES, blockBytes: MIB, isZero: async (one) => !filled.includes(one), withBlock }, socketPath),
  );

  /** Returns the MiBs that it has read. */
  const sync = async (number: number, now: number[]): Promise<number[]> => {
    filled = now;
    await pool.increments!.stage(
      "replica.raw",
      number,
      { address: { kind: "nbd", socketPath, exportName: "d" }, changedContext: null },
      {},
    );
    await pool.increments!.merge("replica.raw", number);
    const expected = Buffer.alloc(SIZE_BYTES);
    for (const block of now) expected.fill(block, block * MIB, (block + 1) * MIB);
    const path = formatDiskAddress(await pool.attach("replica.raw", { format: "raw", exclusive: false }));
    t.ok((await readFile(path)).equals(expected));
    return read.splice(0).toSorted((a, b) => a - b);
  };
  t.same(await sync(1, [3, 20]), [3, 20]);
  t.same(await sync(2, [3, 31]), [3, 20, 31]);
}

const options = { skip: loopSkipReason(), timeout: 120_000 };
await t.test("a sync reads only where either side has data", options, (t) => checkSyncs(t, openLoopPool));
await t.test("also in a store that must scan for the holes", options, (t) => checkSyncs(t, openScanningPool));

/** What every pool with a fence must do. It is judged by which writes reach the disk. */
import type { Test } from "tap";
import type { StoragePool, VolumeHolder, VolumeLocation } from "../../src/storage/pool.ts";

export interface FencedPoolUnderTest {
  /** A new, empty pool as two nodes see it. */
  open(t: Test): Promise<{ a: StoragePool; b: StoragePool }>;
  /** Opens the volume as a guest would. The returned function writes on that connection, and says whether the write reached the disk. */
  connect(at: VolumeLocation, holder: VolumeHolder): Promise<() => Promise<boolean>>;
}

export async function storageFenceContract(t: Test, under: FencedPoolUnderTest): Promise<void> {
  await t.test("a fence cuts off the owner's earlier generations, and nobody else", async (t) => {
    const { a, b } = await under.open(t);
    const start = async (pool: StoragePool, owner: string, generation: number): Promise<() => Promise<boolean>> => {
      const holder = { owner, generation };
      return await under.connect(await pool.attach(`${owner}.raw`, { format: "raw", exclusive: false, holder }), holder);
    };
    const fence = (pool: StoragePool, generation: number): Promise<void> =>
      pool.fence!({ owner: "vm-1", generation }, new AbortController().signal);
    for (const name of ["vm-1.raw", "vm-2.raw"]) await a.create(name, { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
    const old = await start(a, "vm-1", 3);
    const neighbor = await start(a, "vm-2", 3);
    t.ok(await old());

    await fence(b, 5);
    t.notOk(await old(), "also on an open connection, and across a skipped generation");
    t.ok(await neighbor(), "another VM on the same node keeps writing");
    const current = await start(b, "vm-1", 5);
    await fence(b, 5);
    t.ok(await current(), "it is idempotent");

    await fence(a, 4);
    t.same([await old(), await current()], [false, true], "a late fence of a lower generation changes nothing");
    const again = await start(a, "vm-1", 3).catch(() => null);
    t.notOk(await again?.(), "attaching again does not restore access");
  });
}

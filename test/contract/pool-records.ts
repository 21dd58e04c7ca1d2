/** What every driver's records must do (src/storage/records.ts). Part of `poolContract`. */
import type { Test } from "tap";
import type { PoolUnderTest } from "./pool.ts";

export async function poolRecordsContract(t: Test, under: PoolUnderTest): Promise<void> {
  await t.test(`${under.name}: records`, async (t) => {
    const { a, b } = await under.open(t);
    t.same(await a.records!.list(), [], "a new pool has none");
    t.same(await a.records!.read(["vm-a"]), new Map());
    await a.records!.write(new Map([["vm-a", null]]));

    const long = JSON.stringify({ description: 'Büro "2"\n'.repeat(2_000) });
    await a.records!.write(new Map(Object.entries({ "vm-a": "{}", "volume-b": long, pool: "1" })));
    t.same((await b.records!.list()).toSorted(), ["pool", "vm-a", "volume-b"]);
    t.same(await b.records!.read(["volume-b", "vm-z"]), new Map([["volume-b", long]]), "another node reads the same text");
    t.same(await b.list(), [], "they are no volumes");

    await Promise.all([b.records!.write(new Map([["pool", "2"]])), a.records!.write(new Map([["vm-a", null]]))]);
    t.same(Object.fromEntries(await a.records!.read(["pool", "vm-a"])), { pool: "2" }, "two writers keep each other's changes");
  });
}

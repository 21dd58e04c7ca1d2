/** Letting go of a block pool whose store fails to close. */
import { writeFile } from "node:fs/promises";
import t from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import { openBlockPool } from "../../../src/storage/block/pool.ts";
import type { BlockStore } from "../../../src/storage/block/store.ts";
import type { ResolvedOpenOptions } from "../../../src/storage/pool.ts";
import { testPool } from "../../support/cluster/builders.ts";

const dir = t.testdir();
process.env["PATH"] = `${dir}:${process.env["PATH"]}`;
await writeFile(`${dir}/dmsetup`, "#!/bin/sh\n", { mode: 0o755 });

await t.test("a pool keeps its store, and so its lock, until it has been closed", async (t) => {
  const pool = { ...testPool("thin", false), kind: "lvm-thin" };
  let isBusy = true;
  const store = {
    readOwner: async () => ({ poolId: pool.id, nodeId: "a" }),
    close: () => (isBusy ? Promise.reject(unavailable("pool-unavailable", "a device is open")) : Promise.resolve()),
  };
  const open = () => openBlockPool(pool, { nodeId: "a" } as ResolvedOpenOptions, () => store as unknown as BlockStore);
  const first = open();
  await t.rejects(first.forget(), /a device is open/);
  t.ok(open() === first);
  isBusy = false;
  await first.forget();
  t.ok(open() !== first);
});

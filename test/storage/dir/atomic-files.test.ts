import { setImmediate as nextTurn } from "node:timers/promises";
import t from "tap";
import { FileGuard } from "../../../src/storage/dir/io-timeout.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { faultOf, poolRow } from "../support.ts";

t.test("a temporary file that a stalled pool could not delete is no longer in use", async (t) => {
  const path = t.testdir();
  const pool = await openPool(poolRow(path), { nodeId: "a", mayInitialise: true });
  const files = pool.files!;
  const scratch = await files.reserveScratch();
  await scratch.createBlank(1);
  const hang = Promise.withResolvers<void>();
  const stall = async (): Promise<void> => {
    const uses = (await files.listScratch()).map(({ isInUse }) => isInUse);
    t.same(uses, [true, true]);
    await faultOf(new FileGuard({ limitMs: 1, where: "the pool", path }).run("reading", () => hang.promise));
  };
  const creating = pool.createFile!("disk.raw", "raw", { confirm: null }, stall);
  t.match(await faultOf(creating), { code: "pool-stalled" });
  await scratch.remove();
  hang.resolve();
  await nextTurn();

  t.match(await files.listScratch(), [{ isInUse: false }, { isInUse: false }]);
  await files.sweepScratch("a");
  t.same(await files.listScratch(), []);
});

import { setImmediate as nextTurn } from "node:timers/promises";
import t from "tap";
import type { PoolStatus } from "../../src/model/node/node.ts";
import { whileSpaceLasts } from "../../src/storage/pool.ts";
import { poolRow } from "./support.ts";

t.test("a pool that is slow to report its free space is not asked again until it has", async (t) => {
  const intervals = t.capture(globalThis, "setInterval", setInterval);
  const report = Promise.withResolvers<PoolStatus>();
  const status = t.captureFn(() => report.promise);
  await whileSpaceLasts({ pool: poolRow("/pool"), status }, {}, async () => {
    const poll = intervals.calls[0]!.args[0] as () => void;
    poll();
    poll();
    t.equal(status.calls.length, 1);
    report.resolve({ available: false } as PoolStatus);
    await nextTurn();
    poll();
    t.equal(status.calls.length, 2);
  });
});

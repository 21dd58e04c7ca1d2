import t from "tap";
import { KeeperSupervisor, type KeeperSupervisorDeps } from "../../../src/agent/keeper/supervisor.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

t.test("concurrent checks of an unresponsive keeper start only one replacement", async (t) => {
  let starts = 0;
  const supervisor = new KeeperSupervisor({
    keeper: { list: () => Promise.reject(new Error("timed out")) },
    ensureKeeper: async () => void starts++,
    requestReconcile: () => {},
    clock: new ManualClock(),
    log: silentLogger,
  } as unknown as KeeperSupervisorDeps);
  t.same(await Promise.all([supervisor.check(), supervisor.check()]), [null, null]);
  t.equal(starts, 1);
});

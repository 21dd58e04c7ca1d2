/** A VM whose pool cannot confirm its fence, or has stalled, waits for as long as that lasts. */
import t from "tap";
import { prepareDisks } from "../../../../src/agent/vm/disks/disks.ts";
import { DiskLockedError } from "../../../../src/agent/vm/disks/pool-access.ts";
import { recoveryProblems } from "../../../../src/controllers/health/cluster-findings.ts";
import { POOL_STALLED } from "../../../../src/model/task/task.ts";
import { openPool } from "../../../../src/storage/drivers.ts";
import type { VolumeHolder } from "../../../../src/storage/pool.ts";
import { CommandLog, diskIn, pool } from "../../../state/log.ts";
import { errorOf, poolRow } from "../../../storage/support.ts";
import { ManualClock } from "../../../support/fakes/manual-clock.ts";

function createVm(): CommandLog {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  log.create("web", { disks: [{ ...diskIn("shared"), sizeBytes: 4_096 }] });
  return log;
}

t.test("disks are not prepared while the pool's fence fails or hangs", async (t) => {
  const log = createVm();
  log.place("web", "n1");
  const shared = await openPool(poolRow(t.testdir()), { nodeId: "n1", mayInitialise: true });
  const clock = new ManualClock();
  const prepare = (fence: (holder: VolumeHolder) => Promise<void>) =>
    prepareDisks(log.state, log.vm("web"), new Map([["shared", Object.assign(shared, { fence })]]), { clock });

  const failed = await errorOf(prepare(() => Promise.reject(new Error("no monitor is reachable"))));
  t.type(failed, DiskLockedError);
  t.match(failed.message, /could not fence .*no monitor is reachable/);
  const hang = (): Promise<void> => new Promise(() => setImmediate(() => clock.advance(10_000)));
  t.match((await errorOf(prepare(hang))).message, /could not fence .*timed out/);

  const fences: VolumeHolder[] = [];
  await prepare(async (holder) => void fences.push(holder));
  t.same(fences, [{ owner: "vm-web", generation: log.vm("web").generation }]);
});

for (const errorCode of ["disk-held", POOL_STALLED])
  t.test(`a start that ends with ${errorCode} uses up no attempt, and an alert says why it repeats`, async (t) => {
    const log = createVm();
    for (let attempt = 0; attempt < 25; attempt++) {
      t.same(recoveryProblems(log.state, log.nowMs), []);
      log.place("web", "n1");
      log.sent("web");
      log.fails("web", errorCode, "no monitor is reachable");
      log.done("web", "configure");
      log.nowMs = log.vm("web").retryAtMs;
    }
    t.match(log.vm("web"), { state: "pending", failures: 0 });
    t.match(recoveryProblems(log.state, log.nowMs), [{ what: /no monitor is reachable/ }]);
    log.place("web", "n1");
    log.done("web", "power-on");
    t.same(recoveryProblems(log.state, log.nowMs), []);
  });

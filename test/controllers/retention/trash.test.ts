/** When the trash expires, whatever the clocks say. */
import t from "tap";
import type { Clock } from "../../../src/base/clock.ts";
import { DAY_MS, HOUR_MS, MINUTE_MS } from "../../../src/base/units.ts";
import type { Store } from "../../../src/cluster/store.ts";
import { createTrashController } from "../../../src/controllers/retention/trash.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

/** A stopped VM whose disks `vdb` and `vdc` are in the trash. */
function setUp() {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  const disks = ["vda", "vdb", "vdc"].map((target) => ({ ...diskIn("shared"), target }));
  log.running("v", "n1", { disks });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const vdb = log.volume("v", "vdb");
  const vdc = log.volume("v", "vdc");
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, disks: disks.slice(0, 1) } });

  let monotonicMs = 0;
  const clock = { wallMs: () => log.nowMs, monotonicMs: () => monotonicMs } as Clock;
  const store = { view: () => log.state, propose: (command: Command) => Promise.resolve(log.ok(command)) } as unknown as Store;
  let leader = createTrashController(store, { clock });
  return {
    log,
    vdb,
    vdc,
    elect: (): void => void (leader = createTrashController(store, { clock })),
    /** Lets real time pass, between two runs of the controller. */
    async pass(durationMs: number): Promise<void> {
      await reconcileAll(leader);
      monotonicMs += durationMs;
      log.nowMs += durationMs;
      await reconcileAll(leader);
    },
    isKept: (): boolean => log.state.volumes.get(vdb.id)?.state === "ready",
    findHold: () => finishSteps(diagnose(log.state, [])).find(({ code }) => code === "deletion-held"),
  };
}

t.test("a disk that was removed from its VM is deleted after its time, unless a VM uses it again", async (t) => {
  const { log, vdc, pass, isKept } = setUp();
  const { definition } = log.vm("v");
  const again = { ...diskIn("shared"), target: "vdd", clone: false, source: `shared/${vdc.file}`, sizeBytes: null };
  log.ok({ type: "vm.set", vmId: "v", definition: { ...definition, disks: [...definition.disks, again] } });
  await pass(DAY_MS - 1);
  t.ok(isKept());
  await pass(1);
  t.same([isKept(), log.state.volumes.get(vdc.id)?.state], [false, "ready"]);
});

t.test("disks in a pool that no node can reach do not hold up the others", async (t) => {
  const { log, vdb, pass, isKept } = setUp();
  const trashed = log.state.volumes.get(vdb.id)!;
  log.state.write({ table: "volumes", key: vdb.id, row: null });
  log.ok(pool("down", true));
  for (let i = 0; i < 50; i++) log.state.write({ table: "volumes", key: `v${i}`, row: { ...trashed, id: `v${i}`, pool: "down" } });
  log.state.write({ table: "volumes", key: vdb.id, row: trashed });
  await pass(DAY_MS);
  t.notOk(isKept());
});

t.test("a clock that jumps expires nothing, and holds deletion until it has been steady for an hour", async (t) => {
  const { log, pass, isKept, findHold } = setUp();
  await pass(DAY_MS - 2 * HOUR_MS);
  log.nowMs += 10 * DAY_MS;
  await pass(15_000);
  t.match(findHold(), { what: /jumped forward by 10d/ });
  log.nowMs -= 10 * DAY_MS;
  await pass(HOUR_MS - 1);
  t.match(findHold(), { what: /jumped back by 10d/ });
  await pass(5 * MINUTE_MS);
  t.same([findHold(), isKept()], [undefined, true]);
  await pass(HOUR_MS);
  t.notOk(isKept());
});

t.test("leaders with different clocks add no time, and a new one continues the count", async (t) => {
  const { log, pass, elect, isKept } = setUp();
  await pass(DAY_MS / 2);
  for (let election = 0; election < 100; election++) {
    log.nowMs += election % 2 === 0 ? HOUR_MS / 2 : -HOUR_MS / 2;
    elect();
    await pass(0);
  }
  await pass(DAY_MS / 2 - 1);
  t.ok(isKept());
  await pass(1);
  t.notOk(isKept());
});

t.test("what enters the trash through a node whose clock is behind gets its full time", async (t) => {
  const { log, vdb, pass, isKept } = setUp();
  await pass(DAY_MS / 2);
  log.ok({ type: "volume.undelete", volumeId: vdb.id });
  log.nowMs -= 1_000;
  log.ok({ type: "volume.trash", volumeId: vdb.id });
  log.nowMs += 1_000;
  await pass(DAY_MS - 1);
  t.ok(isKept());
});

t.test("a shorter trash.keepMs names what is in the trash, and needs consent", async (t) => {
  const { log } = setUp();
  log.ok({ type: "setting.set", key: "trash.keepMs", value: 2 * DAY_MS });
  const refusal = { code: "data-loss", reason: /permanently delete volume .*, volume .* after only 1d in the trash/ };
  t.match(log.refused({ type: "setting.set", key: "trash.keepMs", value: DAY_MS }), refusal);
});

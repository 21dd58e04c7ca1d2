/** A start or stop that has been accepted is carried out, however busy the VM is. */
import t from "tap";
import { listDueVms, type Schedule } from "../../../src/model/schedule/schedule.ts";
import type { CommandLog } from "../log.ts";
import { answer, clone, cluster, desire, dispatch, request, rollback, run, snapshot, stop } from "../volume/copy-steps.ts";

/** Runs a schedule for the VM `v`, as the leader does. */
function runSchedule(log: CommandLog, action: "start" | "stop"): void {
  const times = { cron: "@daily", at: "", timeZone: "UTC", armedAtMs: 0, holdMs: 0, maxDelayMs: 0 };
  const targets = { vdc: "shop", vmIds: ["v"], labels: {}, service: "", role: "" };
  const row: Schedule = { id: action, name: action, action, ...times, ...targets, count: 0, keep: 0, paused: false, revision: 1 };
  log.state.write({ table: "schedules", key: action, row });
  log.ok({ type: "schedule.run", scheduleId: action, revision: 1, lastRunMs: null, dueMs: log.nowMs, isMissed: false });
  for (const { id } of listDueVms(log.state, row))
    log.ok({ type: "schedule.step", scheduleId: action, runAtMs: log.nowMs, cursor: "", targetId: id });
}

function stopping(): CommandLog {
  const log = cluster("shared");
  log.ok(desire("shutdown"));
  log.done("v", "shutdown");
  log.sent("v");
  return log;
}

const powerOff = (log: CommandLog): void => log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
const STARTING = { state: "pending", desired: { power: "on" }, deferredPower: undefined };
const STOPPED = { state: "stopped", desired: { power: "off" }, deferredPower: undefined };

t.test("a scheduled start waits for a guest that is shutting down", async (t) => {
  const log = stopping();
  runSchedule(log, "start");
  log.answer("v");
  t.match(log.vm("v"), STARTING);
});

t.test("a later stop replaces it", async (t) => {
  for (const stopAgain of [(log: CommandLog) => log.ok(desire("shutdown")), (log: CommandLog) => runSchedule(log, "stop")]) {
    const log = stopping();
    runSchedule(log, "start");
    stopAgain(log);
    log.answer("v");
    t.match(log.vm("v"), STOPPED);
  }
});

t.test("a start outlasts a stop that has timed out, for as long as the guest may obey that", async (t) => {
  for (const start of [(log: CommandLog) => log.ok(desire("start")), (log: CommandLog) => runSchedule(log, "start")])
    for (const [minutes, expected] of [
      [59, STARTING],
      [61, STOPPED],
    ] as const) {
      const log = stopping();
      log.fails("v", "timeout");
      start(log);
      log.nowMs += minutes * 60_000;
      powerOff(log);
      t.match(log.vm("v"), expected, `after ${minutes} minutes`);
    }
});

t.test("a scheduled stop waits for a migration", async (t) => {
  const log = cluster("shared");
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n3", generation: log.vm("v").generation, why: "" });
  runSchedule(log, "stop");
  t.match(log.vm("v"), { state: "migrating", desired: { power: "on" } });
  log.report("v", { kind: "handed-over", generation: log.vm("v").generation });
  log.report("v", { kind: "running" });
  log.done("v", "wait-for-power-off");
  t.match(log.vm("v"), STOPPED);
});

t.test("a scheduled start waits for a rollback", async (t) => {
  const log = cluster("shared");
  run(log, snapshot("s"));
  stop(log);
  const id = request(log, rollback("s"));
  runSchedule(log, "start");
  dispatch(log, id);
  answer(log, id);
  t.match(log.vm("v"), STARTING);
});

t.test("a stop keeps a rollback or a clone from starting the VM", async (t) => {
  const log = cluster("shared");
  run(log, snapshot("s"));
  stop(log);
  for (const [vmId, command] of [
    ["v", rollback("s", true)],
    ["copy", clone(log, "copy")],
  ] as const) {
    const id = request(log, command);
    log.ok({ type: "vm.desire", vmId, action: "shutdown", nodeId: null });
    dispatch(log, id);
    answer(log, id);
    t.match(log.vm(vmId), STOPPED, vmId);
  }
});

t.test("a suspension replaces a start that is still waiting", async (t) => {
  const log = stopping();
  log.hello(log.vm("v").claim!.nodeId, { actions: ["suspend"] });
  log.fails("v", "timeout");
  log.ok(desire("start"));
  t.equal(log.vm("v").deferredPower, "on");
  log.ok({ type: "vm.suspend", vmId: "v" });
  t.equal(log.vm("v").deferredPower, undefined);
});

/** Scheduled actions on the leader, from the command line. */
import t, { type Test } from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import { DATA_LOSS } from "../../../src/model/volume/data-loss.ts";
import { findScheduledFloor, scheduleFindings } from "../../../src/model/schedule/schedule.ts";
import { createScheduleController } from "../../../src/controllers/schedule/controller.ts";
import { catchError, create, createVm, LIMITS, openTestApi } from "../../support/api/users.ts";
import { at, startTimedHost } from "../../support/cluster/timed-host.ts";
import { getRange } from "../../../src/model/service/scaling.ts";
import type { DeletionHold } from "../../../src/model/retention/hold.ts";

async function setUp(t: Test) {
  const timed = await startTimedHost(t, (store, clock, newId) => createScheduleController(store, { clock, newId }));
  const { store, run } = timed;
  const { state } = store;
  for (const name of ["a", "b", "c --vdc shop"]) await run(`vm create ${name} --cpus 1 --memory 64MiB --disk 1GiB --label env=dev`);
  return {
    ...timed,
    states: () => [...state.vms.values()].map((vm) => vm.state).join(" "),
    snapshots: () =>
      [...state.snapshots.values()].flatMap(({ name, source, inTrash }) => (inTrash ? [] : `${source.name}/${name}`)).toSorted(),
    trashed: () => [...state.snapshots.values()].flatMap(({ name, inTrash }) => (inTrash ? name : [])).toSorted(),
    show: async (name: string) => JSON.parse(await run(`schedule show ${name} -o json`)),
    problems: () => scheduleFindings(state, store.nowMs).map(({ what }) => what),
    events: (kind: string) => store.eventsSince(0).filter((event) => event.kind === kind),
  };
}

t.test("it stops and starts the VMs of its own vdc, in its time zone, and skips a late shutdown", async (t) => {
  const { run, until, states, show, problems, events } = await setUp(t);
  await run(
    'schedule create night --action stop -l env=dev --cron "0 19 * * *" --time-zone Europe/Berlin',
    'schedule create day --action start -l env=dev --cron "0 8 * * *" --time-zone Europe/Berlin',
  );
  await until("01-04T17:59");
  t.equal(states(), "running running running");
  await until("01-04T18:00");
  t.equal(states(), "stopped stopped running");
  t.match(await show("night"), { lastResult: "ok", nextRunAtMs: at("01-05T18:00") });
  t.match(events("schedule.ran"), [
    { message: { code: "run-ended", values: { action: "stop", isService: false, targets: 2 } }, vdc: "default", actor: "schedule:night" },
  ]);
  await until("01-05T07:40");
  t.equal(states(), "running running running", "a start may be late");
  await until("01-06T03:00");
  await until("01-06T03:01");
  t.same(
    [states(), problems(), events("schedule.missed").length],
    ["running running running", ["a run was skipped, because it was 9h late"], 1],
  );
  await until("01-09T18:10");
  t.same([states(), (await show("night")).lastResult], ["stopped stopped running", "ok"], "the newest of several ticks counts");
});

t.test("a tick that passed before the schedule was changed or resumed does not run", async (t) => {
  const { run, until, states, show } = await setUp(t);
  await run('schedule create night --action stop --vms a --cron "0 19 * * *"');
  await until("01-04T17:05");
  await run('schedule set night --cron "0 17 * * *"');
  await until("01-04T17:06");
  await run("schedule disable night");
  await until("01-05T17:01");
  await run("schedule enable night");
  await until("01-05T17:02");
  t.same([states(), (await show("night")).lastResult], ["running running running", ""]);
});

t.test("it stops when its author loses the role, until someone takes it over", async (t) => {
  const { store, run, until, states, problems } = await setUp(t);
  await run("user create boss --role admin", "user create ann --vdc shop=operator");
  await run('schedule create night --action stop --vms c --vdc shop --cron "0 19 * * *"');
  for (const row of store.state.schedules.values()) store.state.write({ table: "schedules", key: row.id, row: { ...row, author: "ann" } });
  t.same(problems(), []);
  await run("user set ann --vdc shop=viewer");
  t.same(problems(), ["it was last changed by ann, who is no longer an operator in vdc shop"]);
  await until("01-04T19:00");
  t.equal(states(), "running running running");
  await run("schedule disable night", "schedule enable night");
  await until("01-05T19:00");
  t.same([states(), problems()], ["running running stopped", []]);
});

t.test("a new leader continues a run, and no VM is handled twice", async (t) => {
  const { store, run, until, lead, changeLeader, snapshots, show } = await setUp(t);
  await run('schedule create once --action snapshot --vms a,b --at "2021-01-04 13:00"');
  const propose = store.propose.bind(store);
  store.propose = async (command, options) => {
    const result = await propose(command, options);
    if (command.type === "schedule.step") throw unavailable("injected", "the response was lost");
    return result;
  };
  await t.rejects(until("01-04T13:00"));
  store.propose = propose;
  const { id, revision } = [...store.state.schedules.values()][0]!;
  for (const stale of [
    { type: "schedule.run", scheduleId: id, revision, lastRunMs: null, dueMs: store.nowMs, isMissed: false },
    { type: "schedule.step", scheduleId: id, runAtMs: store.nowMs, cursor: "", targetId: store.state.vmIdByName.get("a")! },
  ] as const)
    t.match(await catchError(propose(stale, { actor: "old leader", term: 1 })), { kind: "conflict" });
  changeLeader();
  await lead();
  for (const time of ["01-04T12:59", "01-04T13:00", "01-01T00:00", "01-05T13:00"]) await until(time);
  t.same(snapshots(), ["a/once-20210104-1300", "b/once-20210104-1300"]);
  t.match(await show("once"), { lastResult: "ok", nextRunAtMs: 0 });
});

t.test("retention deletes only its own snapshots, and only after a success", async (t) => {
  const { run, until, faults, snapshots, problems, events } = await setUp(t);
  await run("snapshot create c mine", "schedule create daily --action snapshot --vms c --vdc shop --cron @daily --keep 2");
  for (const day of [5, 6, 7]) await until(`01-0${day}T00:00`);
  const kept = ["c/daily-20210106-0000", "c/daily-20210107-0000", "c/mine"];
  t.same(snapshots(), kept);
  faults.answer = (_task, job) =>
    job.state === "sent" ? { ok: false, error: { code: "internal", message: "disk full", hint: "" } } : { ok: true };
  await until("01-08T00:00");
  t.same(snapshots(), kept);
  t.match(problems(), [/^c: disk full \(task t\d+\)$/]);
  faults.answer = () => ({ ok: true });
  await run("trash empty --yes", "vdc set shop --max-disk 4GiB");
  await until("01-09T00:00");
  t.match([snapshots(), problems(), events("schedule.failed").length], [kept, [/^c: quota exceeded/], 2]);
});

t.test("expired snapshots go to the trash, from where they come back, or give way to a quota", async (t) => {
  const { run, until, snapshots, trashed, problems } = await setUp(t);
  // The VM's disk, the snapshot that is kept, the new one, and two more.
  await run("vdc set shop --max-disk 5GiB", "schedule create daily --action snapshot --vms c --vdc shop --cron @daily --keep 1");
  for (const day of [5, 6, 7, 8]) await until(`01-0${day}T00:00`);
  t.same([snapshots(), trashed()], [["c/daily-20210108-0000"], [5, 6, 7].map((day) => `daily-2021010${day}-0000`)]);
  await run("snapshot undelete c daily-20210105-0000");
  await until("01-09T00:00");
  t.same(snapshots(), ["c/daily-20210105-0000", "c/daily-20210109-0000"]);
  t.same([trashed(), problems()], [["daily-20210107-0000", "daily-20210108-0000"], []]);
});

t.test("a long hold does not stop a schedule at the limit of snapshots", async (t) => {
  const { store, run, until, snapshots, problems } = await setUp(t);
  await run("schedule create daily --action snapshot --vms a --cron @daily --keep 63");
  const deletionHold = { cause: { kind: "recovery" }, atMs: store.nowMs, sinceMs: 0, renewedMs: 0 } as DeletionHold;
  store.state.write({ table: "cluster", key: "self", row: { ...store.state.cluster!, deletionHold } });
  for (const [month, first, last] of [
    [1, 5, 31],
    [2, 1, 28],
    [3, 1, 11],
  ] as const)
    for (let day = first; day <= last; day++) await until(`0${month}-${String(day).padStart(2, "0")}T00:00`);
  t.same([snapshots().length, problems(), store.state.cluster?.deletionHold !== undefined], [66, [], true]);
});

t.test("a snapshot with a date in the future displaces no newer one", async (t) => {
  const { run, until, snapshots } = await setUp(t);
  await run("schedule create daily --action snapshot --vms a --cron @daily --keep 2");
  await until("03-01T00:00");
  await until("01-05T00:00");
  await until("01-06T00:00");
  t.same(snapshots(), ["a/daily-20210105-0000", "a/daily-20210106-0000"]);
});

t.test("a rule that keeps fewer snapshots names them, and needs consent", async (t) => {
  const { run, attempt, until } = await setUp(t);
  const create = "schedule create daily --action snapshot --vms a --cron @daily";
  await run(`${create} --keep 5`);
  for (const day of [5, 6, 7]) await until(`01-0${day}T00:00`);
  const refusal = { err: /let 1 snapshot of VM a expire \(daily-20210105-0000\)[^]*--accept-loss/ };
  t.match(await attempt("schedule set daily --keep 2"), refusal);
  await run("schedule set daily --keep 3", "schedule delete daily --yes");
  t.match(await attempt(`${create} --keep 2`), refusal);
});

t.test("a VM that must not be stopped does not hold up the others", async (t) => {
  const { run, until, faults, states, problems } = await setUp(t);
  const error = { code: DATA_LOSS, message: "QEMU holds the only copy", hint: "" };
  faults.answer = ({ object }) => (object.name === "a" ? { ok: false, error } : { ok: true });
  await run("schedule create night --action stop -l env=dev --cron @daily");
  await until("01-05T00:00");
  t.match([states(), problems()], ["running stopped running", [/^a: QEMU holds the only copy/]]);
});

t.test("each day has one run when the clocks change, and after a leader whose clock was far ahead", async (t) => {
  const { store, run, until, lead, events } = await setUp(t);
  await run('schedule create early --action start --vms a --cron "30 2 * * *" --time-zone Europe/Berlin');
  for (const day of ["10-31", "03-28"]) {
    const before = events("schedule.ran").length;
    await until(`${day}T00:00`);
    for (let i = 0; i < 360; i++) {
      store.nowMs += 30_000;
      await lead();
    }
    t.equal(events("schedule.ran").length - before, 1, day);
  }
});

t.test("services are scaled, held up and stopped", async (t) => {
  const { store, run, attempt, until, applyService, problems } = await setUp(t);
  const service = () => [...store.state.services.values()][0]!;
  const floor = () => getRange(service().roles[0]!, findScheduledFloor(store.state, service().id, "web", store.nowMs)).min;
  await applyService();
  const office = 'schedule create office --action scale --service farm --role web --cron "0 8 * * *"';
  t.match((await attempt(office)).err, /--count: is required/);
  t.match((await attempt(`${office} --count 9`)).err, /--count: expected 2 to 8.*--hold: expected at least 1m/s);
  await run(`${office} --count 6 --hold 10h`, 'schedule create night --action stop --service farm --cron "0 20 * * *"');
  await until("01-05T11:00");
  t.match([service().scalings, floor()], [[{ from: 2, to: 6, actor: "schedule:office" }], 6], "it may be late for as long as it holds");
  await until("01-05T18:00");
  t.equal(floor(), 2);
  await run("service scale farm web=7");
  await until("01-06T08:00");
  t.same([service().counts, floor()], [{ web: 7 }, 6]);
  await until("01-06T20:00");
  t.equal(service().power, "off");
  await run("service delete farm --yes");
  await until("01-07T08:00");
  t.same(problems(), ["service farm does not exist"]);
});

t.test("bad input", async (t) => {
  const { attempt } = await setUp(t);
  for (const [flags, error] of [
    ["--vms a", /either a cron expression or/],
    ["--vms a --cron often", /--cron: expected a cron expression/],
    ["--vms a --cron @daily --time-zone Mars/Base", /--time-zone: expected a time zone/],
    ['--vms a --at "2021-02-30 10:00"', /--at: expected a date and time/],
    ['--vms a --at "2021-01-04 12:30" --time-zone Europe/Berlin', /is in the past/],
    ["--cron @daily", /expected VM names, labels or a service/],
    ["--vms c --cron @daily", /expected VMs in vdc default/],
    ["--vms a --cron @daily --keep 3", /--keep: applies only to the action snapshot/],
    ["--service farm --cron @daily", /has no service named "farm"/],
  ] as const)
    t.match((await attempt(`schedule create x --action stop ${flags}`)).err, error);
});

t.test("tenants schedule only in their own vdc", async (t) => {
  const { root, certified } = await openTestApi(t);
  await createVm(root, "theirs", "hidden");
  await create(root, "ann", "admin");
  await create(root, "olga", "", { web: "operator", db: "viewer" });
  const olga = await certified("olga");
  const schedule = (fields: object) =>
    olga.call("ResourceService", "CreateSchedule", { name: "x", action: "stop", cron: "@daily", ...fields }, LIMITS);
  t.match(await catchError(schedule({ vdc: "db", labels: { a: "b" } })), { kind: "denied" });
  t.match(await catchError(schedule({ vms: ["theirs"] })), { kind: "not-found" });
  t.match(await schedule({ labels: { a: "b" } }), { schedule: { vdc: "web" } });
});

t.test("a run on request acts at once, is listed, and leaves the next tick alone", async (t) => {
  const { run, until, snapshots, store } = await setUp(t);
  await run('schedule create hourly --action snapshot --vms a --cron "0 * * * *"');
  await until("01-04T13:00");
  store.nowMs += 20_000;
  await run("schedule run hourly");
  await until("01-04T13:01");
  await until("01-04T14:00");
  t.same(snapshots(), ["a/hourly-20210104-1300", "a/hourly-20210104-130020", "a/hourly-20210104-1400"]);
  const ok = { action: "snapshot", result: "ok", succeeded: 1 };
  t.match(JSON.parse(await run("schedule runs hourly -o json")), [ok, { ...ok, startedBy: /root/ }, ok]);
  t.equal(JSON.parse(await run("schedule runs hourly --since 2021-01-04T13:30Z -o json")).length, 1);
  await run("schedule delete hourly --yes");
  t.equal(store.state.scheduleRuns.size, 0);
});

t.test("a run on request asks before it stops VMs or displaces a snapshot", async (t) => {
  const { run, attempt, until, states } = await setUp(t);
  await run(
    "schedule create night --action stop -l env=dev --cron @daily",
    "schedule create hourly --action snapshot --vms a --cron @hourly --keep 1",
  );
  t.match((await attempt("schedule run night")).err, /and stop a, b\.\n.*--yes/);
  await until("01-04T13:00");
  t.equal(states(), "running running running");
  t.match((await attempt("schedule run hourly")).err, /move .*hourly-20210104-1300.* to the trash.*\n.*--yes/);
  await run("schedule run night --yes");
  await until("01-04T13:01");
  t.equal(states(), "stopped stopped running");
});

t.test("a late run does not undo a schedule that was due after it", async (t) => {
  const { run, until, states, problems } = await setUp(t);
  await run(
    'schedule create on --action start --vms a --cron "5 2 * * *"',
    'schedule create off --action stop --vms a,b --cron "0 2 * * *"',
  );
  await until("01-05T02:10");
  t.same([states(), problems()], ["running stopped running", ["a: skipped, because the run was late and schedule on was due after it"]]);
  await run('schedule set off --cron "0,8 2 * * *"');
  await until("01-06T02:10");
  t.equal(states(), "stopped stopped running", "the latest tick decides");
});

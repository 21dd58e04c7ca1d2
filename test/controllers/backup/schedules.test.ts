/** Backup schedules on the leader: when they run, and what they delete. */
import t, { type Test } from "tap";
import { MAX_BATCH } from "../../../src/model/backup/backup.ts";
import type { BackupScheduleSpec } from "../../../src/model/backup/schedule.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { backupFindings } from "../../../src/model/health/backups.ts";
import { findNextTick, listPastTicks, validateCrons } from "../../../src/controllers/schedule/cron.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { catchError } from "../../support/api/users.ts";
import { startBackups } from "../../support/cluster/backups.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { DAY_MS } from "../../../src/base/units.ts";
import { precondition } from "../../../src/base/errors.ts";
import { describeRunError, getRunResult, RUN_LIMITS } from "../../../src/model/schedule/run.ts";
import { countActivity, readActivity } from "../../../src/controllers/alert/activity.ts";

const at = (time: string): number => Date.parse(`2027-${time}Z`);

async function setUp(t: Test, changes: Partial<BackupScheduleSpec> = {}) {
  const cluster = await testCluster();
  const { store } = cluster;
  const { state } = store;
  store.nowMs = at("01-01T12:00");
  const backups = await startBackups(t, cluster);
  const vmId = await backups.createVm("web", { labels: { tier: "gold" } });
  await backups.createVm("other");
  const storeId = await backups.createStore();
  const spec: BackupScheduleSpec = {
    id: "s",
    name: "nightly",
    storeId,
    crons: { backup: "0 2 * * *" },
    timeZone: "UTC",
    vmIds: [],
    match: { labels: { tier: "gold" } },
    keep: { last: 0, daily: 0, weekly: 0, monthly: 0 },
    ...changes,
  };
  await backups.ask({ type: "resource.create", kind: "backup-schedule", spec });
  return {
    ...backups,
    store,
    state,
    spec,
    vmId,
    storeId,
    until: async (time: string): Promise<void> => {
      store.nowMs = at(time);
      await backups.lead();
    },
    count: (action = "backup") => [...state.tasks.values()].filter((task) => task.action === action).length,
    days: () => [...state.vmBackups.values()].map(({ atMs }) => new Date(atMs).getUTCDate()).toSorted((a, b) => a - b),
  };
}

t.test("each tick runs once, even with two leaders, and one run catches up after an outage", async (t) => {
  const { store, until, lead, newLeader, count } = await setUp(t);
  await until("01-02T01:59");
  t.equal(count(), 0);
  await until("01-02T02:00");
  await lead(newLeader());
  const stale = { type: "backup-schedule.run", scheduleId: "s", kind: "backup", lastRunMs: null } as const;
  t.match(await catchError(store.propose(stale, { actor: "old leader", term: 1 })), { kind: "conflict" });
  await until("01-02T01:58");
  await until("01-02T02:01");
  t.equal(count(), 1, "nor is it repeated by a leader whose clock is behind");
  await until("01-09T15:00");
  t.equal(count(), 2);
});

t.test("runs do not pile up behind a slow backup, which becomes overdue", async (t) => {
  const { store, state, until, faults, count } = await setUp(t);
  faults.gate = (operation, change) => (operation === "write" ? new Promise(() => {}) : Promise.resolve(change()));
  const overdue = () => backupFindings(state, store.nowMs, listPastTicks).filter(({ code }) => code === "backup-overdue");
  await until("01-02T02:00");
  await until("01-03T02:00");
  t.same([count(), overdue()], [1, []]);
  await until("01-03T03:01");
  t.match(overdue(), [{ subject: "backup schedule nightly", what: "VM web missed a scheduled backup" }]);
});

t.test("a new leader continues a run that has queued only some of its VMs", async (t) => {
  const { store, state, vmId, newLeader, faults } = await setUp(t);
  faults.gate = () => new Promise(() => {});
  const vm = state.vms.get(vmId)!;
  for (let i = 0; i < MAX_BATCH; i++)
    state.write({ table: "vms", key: `vm${i}`, row: { ...vm, id: `vm${i}`, definition: { ...vm.definition, name: `vm${i}` } } });
  store.nowMs = at("01-02T02:00");
  const queued = () => [...state.tasks.values()].flatMap(({ action, object }) => (action === "backup" ? [object.id] : []));
  for (const expected of [MAX_BATCH, MAX_BATCH + 1, MAX_BATCH + 1]) {
    await reconcileAll(newLeader()[0]!, 1);
    t.same([queued().length, new Set(queued()).size], [expected, expected]);
  }
});

t.test("retention deletes only the schedule's own backups", async (t) => {
  const { state, until, ask, settle, contents, days, vmId, storeId, spec } = await setUp(t, {
    keep: { last: 2, daily: 0, weekly: 0, monthly: 0 },
  });
  await ask({ type: "backup.create", vmId, storeId, backupId: "manual", description: "" });
  await settle();
  const manual = contents.manifests.get("manual")!;
  contents.manifests.set("foreign", { ...manual, id: "foreign", clusterId: "other", schedule: "nightly" });
  for (const day of [2, 3, 4, 5]) await until(`01-0${day}T02:00`);
  t.same([days(), state.backupTrash.size, contents.manifests.size], [[1, 1, 4, 5], 2, 6]);

  const [older, newer] = [...state.vmBackups.values()].filter(({ atMs }) => atMs > manual.atMs);
  const { revision } = state.backupSchedules.get("s")!;
  state.write({ table: "vmBackups", key: newer!.id, row: { ...newer!, damaged: [] } });
  await ask({ type: "backup-schedule.expire", scheduleId: "s", revision, backupIds: ["manual", "foreign", older!.id] });
  t.equal(state.backupTrash.size, 2, "the applier checks the leader's decision again");

  state.write({ table: "vmBackups", key: newer!.id, row: newer! });
  const keep = { ...spec.keep, last: 1 };
  await ask({ type: "resource.set", kind: "backup-schedule", spec: { ...spec, keep, paused: true } as BackupScheduleSpec });
  await until("01-05T03:00");
  t.same(days(), [1, 1, 4, 5], "a paused schedule deletes nothing");
  await ask({ type: "resource.set", kind: "backup-schedule", spec: { ...spec, keep } as BackupScheduleSpec });
  await until("01-05T04:00");
  t.same(days(), [1, 1, 5], "a new retention applies at once");
});

t.test("verification and restore tests have ticks of their own", async (t) => {
  const { state, until, count } = await setUp(t, { crons: { backup: "0 2 * * *", verify: "0 6 * * sun", test: "0 8 * * sun" } });
  await until("01-02T02:00");
  await until("01-03T06:00");
  t.same([count("verify-backups"), state.backupSchedules.get("s")?.lastRuns?.test], [1, undefined]);
  await until("01-03T08:00");
  t.same([count("verify-backups"), state.backupSchedules.get("s")?.lastRuns?.test], [1, at("01-03T08:00")]);
});

t.test("a daily tick happens once on the days when the clocks change", async (t) => {
  for (const [from, expected] of [
    // 02:30 does not exist on March 28, and happens twice on October 31.
    ["03-27T12:00", ["03-28", "03-29"]],
    ["10-30T12:00", ["10-31", "11-01"]],
  ] as const) {
    const first = findNextTick("30 2 * * *", "Europe/Berlin", at(from))!;
    const second = findNextTick("30 2 * * *", "Europe/Berlin", first + 1_000)!;
    t.same(
      [first, second].map((ms) => new Date(ms).toISOString().slice(5, 10)),
      expected,
    );
  }
});

t.test("invalid cron expressions and time zones name their field", async (t) => {
  const validate = (backup: string, timeZone = "UTC") =>
    validateCrons({ crons: { backup }, timeZone } as BackupScheduleSpec).map(({ field }) => field);
  for (const cron of ["", "often", "* * * * * *", "0 0 30 2 *", "2030-01-01T00:00:00"]) t.same(validate(cron), ["cron"], cron);
  t.same([validate("@daily"), validate("@daily", "Mars/Olympus")], [[], ["timeZone"]]);
});

t.test("a VM that drops out of its schedule, or has a disk that backups leave out, is a finding", async (t) => {
  const { store, state, until, vmId } = await setUp(t);
  await until("01-02T02:00");
  const vm = state.vms.get(vmId)!;
  const findAfter = (changes: Partial<VmDefinition>) => {
    state.write({ table: "vms", key: vmId, row: { ...vm, definition: { ...vm.definition, ...changes } } });
    return backupFindings(state, store.nowMs, listPastTicks).flatMap(({ code, what }) => (what.includes("VM web") ? [code] : []));
  };
  const inPlace = { ...vm.definition.disks[0]!, target: "vdb", source: "default/old.img", clone: false };
  t.same(findAfter({ disks: [inPlace] }), []);
  t.same(findAfter({ disks: [{ ...inPlace, shareable: true }] }), ["backup-incomplete"]);
  t.same(findAfter({ disks: [{ ...inPlace, shareable: true, backup: false }] }), []);
  t.same(findAfter({ disks: [...vm.definition.disks, { ...inPlace, readonly: true }] }), []);
  store.nowMs = at("01-03T02:30");
  t.same(findAfter({ labels: {} }), ["backup-unscheduled"]);
  t.same(findAfter({ labels: { backup: "none" }, disks: [...vm.definition.disks, inPlace] }), []);
});

t.test("a store that will be full within two weeks is a finding", async (t) => {
  const { store, state, until, storeId } = await setUp(t);
  const findings: string[] = [];
  // 5 GiB a day after the first backup, and 100 GiB are added on the last day.
  for (const [day, freeGib] of [80, 75, 70, 65, 160].entries()) {
    await until(`01-0${day + 2}T02:00`);
    const backupStores = [{ storeId, problem: "", freeBytes: freeGib * 2 ** 30 }];
    for (const node of state.nodes.values())
      state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, backupStores } } });
    await until(`01-0${day + 2}T12:00`);
    findings.push(backupFindings(state, store.nowMs, listPastTicks).find(({ code }) => code === "backup-store-filling")?.what ?? "none");
  }
  t.match(findings, ["none", "none", "full in 14 days", "full in 13 days", "none"]);
});

t.test("a scan takes over a backup's lock, but not for longer than its store can have set", async (t) => {
  const { store, state, until, contents, storeId } = await setUp(t);
  await until("01-02T02:00");
  const [manifest] = contents.manifests.values();
  const address = { kind: "s3", endpoint: "", region: "", bucket: "", prefix: "", accessKeyId: "", lockMs: DAY_MS } as const;
  state.write({ table: "backupStores", key: storeId, row: { ...state.backupStores.get(storeId)!, address } });
  // A lock may only seem to have ended, because the clock is ahead.
  const claims = { real: at("01-03T12:00"), forged: at("12-31T00:00"), ended: at("01-02T06:00") };
  for (const [id, lockedUntilMs] of Object.entries(claims)) contents.manifests.set(id, { ...manifest!, id, lockedUntilMs });
  await until("01-02T12:00");
  t.same(
    Object.keys(claims).map((id) => state.vmBackups.get(id)?.lockedUntilMs),
    [claims.real, store.nowMs + 2 * DAY_MS, claims.ended],
  );
});

t.test("a run succeeds only once its backups have, and says why it skipped a VM", async (t) => {
  const { state, until, faults, settle } = await setUp(t);
  const { promise: written, resolve } = Promise.withResolvers<void>();
  faults.gate = (operation, change) => (operation === "write" ? written.then(change) : Promise.resolve(change()));
  const listResults = () => [...state.scheduleRuns.values()].map(getRunResult);
  await until("01-02T02:00");
  await until("01-03T02:00");
  t.same(listResults(), ["running", "failed"]);
  t.match([...state.scheduleRuns.values()][1]?.failures, [{ target: "web", message: { code: "run-overlaps" } }]);
  resolve();
  await settle();
  t.same(listResults(), ["ok", "failed"]);
  t.match(countActivity(readActivity(state, { sinceMs: 0, untilMs: 0 }, null))[0], { text: "1 of 2 backups succeeded" });
});

t.test("a failed run outlives the good ones that follow it", async (t) => {
  const { store, state, ask, lead, faults } = await setUp(t);
  for (let run = 0; run < RUN_LIMITS.newest + 3; run++) {
    faults.capture = run === 0 ? precondition("injected", "the disk is unreadable") : undefined;
    store.nowMs += 1_000;
    await ask({ type: "backup-schedule.trigger", scheduleId: "s" });
    await lead();
  }
  const runs = [...state.scheduleRuns.values()];
  t.equal(runs.length, RUN_LIMITS.newest + 1);
  t.match(describeRunError(runs[0]), /^web: the disk is unreadable \(task t\d+\)$/);
});

t.test("the summary counts every skipped VM, and a tenant's only for them", async (t) => {
  const { state, until, faults, createVm } = await setUp(t);
  for (let i = 0; i < RUN_LIMITS.failures; i++) await createVm(`web${i}`, { labels: { tier: "gold" } });
  faults.gate = (operation, change) => (operation === "write" ? new Promise(() => {}) : Promise.resolve(change()));
  await until("01-02T02:00");
  await until("01-03T02:00");
  const summarize = (vdcs: Set<string> | null) =>
    countActivity(readActivity(state, { sinceMs: 0, untilMs: 0 }, vdcs)).find(({ code }) => code === "backups")?.text;
  t.equal(summarize(null), "0 of 21 backups succeeded");
  t.equal(summarize(new Set(["default"])), "0 of 21 backups succeeded");
  t.equal(summarize(new Set(["shop"])), undefined);
});

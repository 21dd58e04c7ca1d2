/** Metering, usage reports and cost estimates, from the command line. */
import t, { type Test } from "tap";
import type { UsageReportRow__Output } from "../../../src/gen/roost/v1/pricing.ts";
import { formatUsageCsv } from "../../../src/model/pricing/format.ts";
import { NO_USAGE, usageRecordKey } from "../../../src/model/pricing/metering.ts";
import { formatCost, formatRate } from "../../../src/model/pricing/money.ts";
import { MAX_USAGE_RECORDS } from "../../../src/state/pricing/metering.ts";
import { createMeteringController } from "../../../src/controllers/pricing/metering.ts";
import { catchError, create, createVm, LIMITS, openTestApi } from "../../support/api/users.ts";
import { at, startTimedHost } from "../../support/cluster/timed-host.ts";
import { stampVdc } from "../../../src/model/access/vdc-identity.ts";

const DAY_MS = 86_400_000;

async function setUp(t: Test) {
  const timed = await startTimedHost(t, (store, clock) => createMeteringController(store, { clock }));
  await timed.run("settings set price.cpuHour 0.5", "settings set price.memoryGibHour 2", "settings set price.storageGibMonth 73");
  return {
    ...timed,
    rows: async (flags = ""): Promise<UsageReportRow__Output[]> =>
      JSON.parse(await timed.run(`usage report --by vm -o json ${flags}`)).rows,
  };
}

const WEB = "vm create web --cpus 2 --memory 512MiB --disk 1GiB";

t.test("a VM that is resized, stopped and deleted, under changing rates", async (t) => {
  const { run, lead, until, rows } = await setUp(t);
  await run(WEB.replace("1GiB", "10GiB"));
  await lead();
  await until("01-04T14:00");
  t.match(await rows(), [{ vm: "web", vmHours: 2, cpuHours: 4, memoryGibHours: 1, storageGibHours: 20, cost: 6 }]);
  await run("settings set price.cpuHour 1", "vm set web --cpus 4");
  await until("01-04T15:00");
  t.match(await rows(), [{ cpuHours: 6, cost: 10 }], "the new rate applies from now on, and the new size after a restart");
  await run("vm stop web --force");
  await until("01-04T16:00");
  t.match(await rows(), [{ vmHours: 3, cost: 11 }], "a stopped VM pays for its disk");
  await run("vm start web", "settings set price.poolGibMonth default=0");
  await until("01-04T17:00");
  await run("vm delete web --now --yes");
  await until("01-04T20:00");
  t.match(await rows(), [{ vm: "web", vmHours: 4, cpuHours: 10, storageGibHours: 50, cost: 16 }]);
  t.match(await run("usage report"), /^VDC +VM HOURS.*COST\ndefault +4\.00 .* 16\.00\n\nTotal in 2021-01: 16\.00 USD\n$/);
  t.equal((await run("usage report --by vm --csv")).split("\r\n")[1], "2021-01,2021-01,default,,web,4,10,2,50,0,16,USD");
});

t.test("a VM that lives for a minute between two ticks, and a floating IP", async (t) => {
  const { store, run, lead, until, rows } = await setUp(t);
  await lead();
  await run(
    "settings set price.addressHour 6",
    "network create lan --bridge br0 --subnet 192.168.1.0/24 --first-ip 192.168.1.200 --size 9 --gateway 192.168.1.1",
    "ip create www --network lan",
  );
  store.nowMs = at("01-04T12:01");
  await run(WEB);
  store.nowMs = at("01-04T12:02");
  await run("vm delete web --now --yes");
  await until("01-04T12:30");
  t.match(await rows(), [
    { vm: "", addressHours: 0.5, cost: 3 },
    { vm: "web", vmHours: 0.0167, cost: 0.035 },
  ]);
});

t.test("months, leader changes and clocks", async (t) => {
  const { store, run, lead, until, changeLeader, faults, rows } = await setUp(t);
  const hours = async (flags = "--since 2000-01 --until 2999-01") => (await rows(flags))[0]?.vmHours;
  await run(WEB);
  await until("01-31T22:00");
  const { wallMs } = store.state.meteringClock.get("self")!;
  changeLeader();
  await until("02-01T03:00");
  t.same([await hours("--month 2021-01"), await hours("")], [2, 3], "an outage is charged to the months that it was in");
  const stale = { type: "metering.tick", lastWallMs: wallMs, jumpMs: 0, month: "2021-02", monthStartMs: 0 } as const;
  t.match(await catchError(store.propose(stale, { actor: "old leader", term: 1 })), { kind: "conflict" });

  const { index } = store.state;
  await until("02-01T03:04");
  t.equal(store.state.index, index, "there is no command between ticks");
  await until("02-01T04:00");
  for (const jumpMs of [DAY_MS / 2, 1_500 * DAY_MS, -1_501 * DAY_MS, DAY_MS / 2]) {
    faults.jumpMs += jumpMs;
    store.nowMs += jumpMs;
    await lead();
    t.equal(await hours(), 6, `a jump of ${jumpMs} ms adds and deletes nothing`);
  }
  changeLeader();
  await until("02-01T03:00");
  await until("02-01T04:00");
  t.equal(await hours(), 7, "a leader whose clock is behind goes on counting");

  store.nowMs += DAY_MS;
  await run("vm stop web --force");
  await until("02-01T05:00");
  t.equal(await hours(), 7.1667, "a node whose clock is ahead adds at most ten minutes");
});

t.test("the oldest records are merged when there are too many, and deleted after three years", async (t) => {
  const { store, lead, until, run } = await setUp(t);
  const { state } = store;
  await lead();
  for (let i = 0; i < MAX_USAGE_RECORDS + 10; i++) {
    const row = { ...NO_USAGE, month: "2021-01", ...stampVdc("shop", state.vdcs.get("shop")), service: "farm", vm: `vm${i}`, vmHours: 1 };
    state.write({ table: "usageRecords", key: usageRecordKey(row), row });
  }
  await until("01-04T13:00");
  t.equal(state.usageRecords.size, MAX_USAGE_RECORDS + 1);
  t.match(await run("usage report --by service --csv"), `shop,farm,${MAX_USAGE_RECORDS + 10},`);
  for (const key of [...state.usageRecords.keys()].slice(10)) state.write({ table: "usageRecords", key, row: null });
  for (let day = 0; day < 1_140; day++) {
    store.nowMs += DAY_MS;
    await lead();
  }
  t.same([state.usageRecords.size, state.meteringClock.get("self")!.periods.length < 39], [0, true]);
});

t.test("dry runs show the monthly cost", async (t) => {
  const { run, applyService, attempt } = await setUp(t);
  t.match(await run(`${WEB} --dry-run`), "Estimated cost: 1,533.00 USD per month\n");
  await run(WEB, "settings set price.currency EUR");
  t.match(await run("vm set web --cpus 4 --dry-run"), "Estimated cost: 2,263.00 EUR per month (currently 1,533.00)");
  t.notMatch(await run("vm stop web --dry-run"), "cost");
  t.match((await attempt("settings set price.poolGibMonth ssd")).err, "expected pools with their prices");
  t.match(await applyService("--dry-run"), "Estimated cost: 1,058.50 EUR per month (1,058.50 to 4,234.00 as it scales)");
  await applyService();
  t.match(await run("service scale farm web=4 --dry-run"), "2,117.00 EUR per month (currently 1,058.50; 1,058.50 to");
});

t.test("tenants see only their own usage", async (t) => {
  const { root, cluster, certified } = await openTestApi(t);
  const { state } = cluster.store;
  await createVm(root, "one", "web");
  await cluster.store.propose({ type: "metering.tick", lastWallMs: null, jumpMs: 0, month: "2021-01", monthStartMs: 0 }, { actor: "test" });
  for (const vdc of ["web", "hidden"])
    state.write({
      table: "usageRecords",
      key: vdc,
      row: { ...NO_USAGE, month: "2021-01", ...stampVdc(vdc, state.vdcs.get(vdc)), service: "", vm: "", cost: 1e6 },
    });
  await create(root, "ann", "admin");
  await create(root, "olga", "", { web: "viewer" });
  const olga = await certified("olga");
  const report = (vdc: string) => olga.call("PricingService", "GetUsageReport", { to: "2021-01", vdc }, LIMITS);
  t.match(await report(""), { rows: { length: 1, 0: { vdc: "web" } }, total: { cost: 1 } });
  t.match(await catchError(report("hidden")), { kind: "not-found" });
});

t.test("CSV export escapes formulas and quotes, and costs are formatted", async (t) => {
  const rows = [{ ...NO_USAGE, vdc: "=1+1", vdcId: "", service: '@a,"b"', vm: "-x" }];
  t.match(formatUsageCsv({ from: "a", to: "b", by: "vm", currency: "USD", rows }), `\r\na,b,'=1+1,"'@a,""b""",'-x,0,`);
  const wide = [{ ...NO_USAGE, vdc: "＝1", vdcId: "", service: "＋1", vm: "－1" }];
  t.match(formatUsageCsv({ from: "a", to: "b", by: "vm", currency: "＠", rows: wide }), /'＝1,'＋1,'－1,.*,'＠/);
  t.same(
    [formatCost(1_234_567.891), formatCost(0.000_416), formatRate(2), formatRate(0.0416)],
    ["1,234,567.89", "0.00042", "2.00", "0.0416"],
  );
});

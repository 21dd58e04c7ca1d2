/** The timeline and its summary: ranges, filters, paging, tenants and retention. */
import t, { type Test } from "tap";
import { activityService } from "../../../src/api/cluster/activity.ts";
import type { ListActivityRequest__Output } from "../../../src/gen/roost/v1/activity.ts";
import { listAuditEntries } from "../../../src/api/access/audit-log.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";

async function setUp(t: Test) {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const agents = startFakeAgents(host.cluster);
  t.teardown(agents);
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "));
    if (code !== 0) throw new Error(`${line}: ${err}`);
    await agents.quiet();
    return out + err;
  };
  host.files.set("vms.yaml", "vms: [{name: web, cpus: 1, memory: 64}, {name: cart, cpus: 1, memory: 64, vdc: shop}]");
  await run("vdc create shop");
  await run("vm create -f vms.yaml --wait");
  const empty = { pageSize: 0, pageToken: "", sinceMs: 0, untilMs: 0, type: "", search: "", object: "", problems: false } as const;
  const list = (request: Partial<ListActivityRequest__Output>, context = host.cluster.as()) =>
    activityService.ListActivity({ ...empty, consistency: "CONSISTENCY_STALE", ...request }, context);
  return { cluster: host.cluster, run, list };
}

t.test("time ranges and filters", async (t) => {
  const { cluster, run } = await setUp(t);
  const time = new Date((cluster.store.nowMs += 3_600_000)).toISOString();
  await run("vm stop web --wait");
  for (const line of ["activity", "task list", "vm tasks web", "vm history web", "events", "audit log"]) {
    const count = async (flags: string): Promise<number> => (JSON.parse(await run(`${line} -o json${flags}`)) as object[]).length;
    const all = await count("");
    const before = await count(` --until ${time}`);
    const after = await count(` --since ${time}`);
    t.ok(before > 0 && after > 0 && before + after === all, `${line}: ${before} + ${after} = ${all}`);
  }
  t.match(await run("activity CART --type task"), /^TIME.*\n.* task +root\S* +Started cart +-\n$/);
  t.match(await run("activity vdc --type change"), /^TIME.*\n.* change +root\S* +.*shop was created +-\n$/);
  t.equal(await run(`activity --summary --since ${time}`), "1 change\n");
  await t.rejects(run("activity --type nope"), /--type: expected/);
  await t.rejects(run("activity --since 1m --until 2m"), /--until: must be later/);
});

t.test("pages have each entry once, even if all have the same time and more arrive", async (t) => {
  const { run, list } = await setUp(t);
  for (const type of ["", "audit"] as const) {
    const { entries } = await list({ type });
    const paged = [];
    let pageToken = "";
    do {
      const page = await list({ type, pageSize: 2, pageToken });
      paged.push(...page.entries!);
      pageToken = page.nextPageToken ?? "";
      await run(`vdc create v${type}${paged.length}`);
    } while (pageToken !== "");
    t.ok(paged.length > 4);
    t.same(paged, entries);
  }
});

t.test("a tenant sees only their vdc, and not the audit log", async (t) => {
  const { cluster, list } = await setUp(t);
  const admin = cluster.as();
  const tenant = { ...admin, identity: { ...admin.identity, grants: { vdcs: { shop: "admin" as const } } } };
  const titles = (await list({}, tenant)).entries!.map(({ title }) => title!);
  t.ok(titles.includes("Started cart"));
  t.same(
    titles.filter((title) => !/cart|shop/.test(title)),
    [],
  );
  await t.rejects(list({ type: "audit" }, tenant), /admin/);
});

t.test("the steps of tasks push out no changes, and lost history is reported", async (t) => {
  const { cluster, run } = await setUp(t);
  await run("settings set state.eventsKept 100");
  for (let i = 0; i < 8; i++) for (const verb of ["stop", "start"]) await run(`vm ${verb} web --wait`);
  t.notMatch(await run("events"), /shop was created/);
  t.match(await run("activity"), /shop was created/);
  t.notMatch(await run("activity --summary"), /no longer stored/);
  await run("settings set tasks.kept 10");
  for (let i = 0; i < 100; i++) await run(`node label n1 a=${i}`);
  for (const line of ["activity", "activity --summary"]) t.match(await run(line), /changes from before.*\n.*Tasks from before/);
  t.notMatch(await run(`activity --since ${new Date(cluster.store.nowMs + 1).toISOString()}`), /no longer stored/);
});

t.test("the summary names the VM whose backup failed", async (t) => {
  const { cluster, run } = await setUp(t);
  const { state } = cluster.store;
  for (const task of state.tasks.values())
    state.write({ table: "tasks", key: task.id, row: { ...task, action: "backup", state: task.vdc === "shop" ? "failed" : "done" } });
  t.match(await run("activity --summary"), /^1 of 2 backups succeeded \(affected: cart\)\n\d+ changes\n$/);
  t.match(await run("activity --problems --type task"), /^TIME.*\n.*Failed to back up cart +-\n$/);
});

t.test("a hostile non-voter can neither hide audit entries nor sign them as another node", async (t) => {
  const { cluster, list } = await setUp(t);
  const { state } = cluster.store;
  const real = (await list({ type: "audit" })).entries!.map(({ title }) => title);
  const nowMs = (cluster.store.nowMs += 60_000);
  const [voter] = state.nodes.values();
  state.write({ table: "nodes", key: "evil", row: { ...voter!, id: "evil", name: "evil", role: "non-voter" } });
  const forged = { actor: "user:ann", from: "socket", action: "Forged", subject: "", result: "done", error: "", node: "n1", revision: 7 };
  const flood = (chooseTime: (untilMs: number) => number) => {
    const call = async (_service: string, _method: string, { untilMs }: { untilMs: number }) => ({
      entries: Array.from({ length: 1_000 }, () => ({ ...forged, atMs: chooseTime(untilMs || nowMs) })),
    });
    const admin = cluster.as();
    return {
      ...admin,
      nowMs: () => nowMs,
      dialer: { ...admin.dialer, connect: () => ({ call, [Symbol.dispose]() {} }) as never },
    };
  };
  const future = flood(() => nowMs + 60_000);
  const newest = flood((untilMs) => untilMs - 1);
  const filter = { user: "", search: "", sinceMs: 0, untilMs: 0, limit: 0 };
  for (const [reason, context] of Object.entries({ future, "so many": newest })) {
    const { entries, unreachableNodes } = await listAuditEntries(filter, context);
    t.equal(entries.filter(({ action }) => action !== "Forged").length, real.length);
    t.match(unreachableNodes, [{ node: "evil", reason }]);
    const page = await list({ type: "audit" }, context);
    t.same(
      page.entries!.flatMap(({ kind, title }) => (kind === "Forged" ? [] : title)),
      real,
    );
    t.match(page.gaps, [reason]);
  }
  t.match((await listAuditEntries(filter, newest)).entries.at(-1), { action: "Forged", node: "evil", revision: 0 });
  t.match((await list({ type: "audit" }, newest)).entries![0], { detail: "reported by evil" });
  t.same((await list({ type: "audit", sinceMs: nowMs - 10 }, newest)).gaps, [], "nothing is left out if it hides nothing");
  const outOfRange = flood(() => nowMs);
  t.same((await listAuditEntries({ ...filter, untilMs: 1 }, outOfRange)).entries, []);
});

/** What roost deletes by itself, and when it stops. ROOST_GOLDEN=write rewrites test/golden/cli/retention.txt; read the difference first. */
import t, { type Test } from "tap";
import { DAY_MS } from "../../../src/base/units.ts";
import { listPastTicks } from "../../../src/controllers/schedule/cron.ts";
import { isDateInDoubt, listVmBackups } from "../../../src/model/backup/backup.ts";
import { backupFindings } from "../../../src/model/health/backups.ts";
import { holdFindings } from "../../../src/model/health/retention.ts";
import { holdDeletion } from "../../../src/state/retention/hold.ts";
import { Transaction } from "../../../src/state/transaction.ts";
import { cliHost } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { startBackups } from "../../support/cluster/backups.ts";

const PLAN = ["backup", "schedule", "create", "plan", "--cron", "0 2 1 7 *", "--vms", "web", "--store", "nas"];

async function setUp(t: Test) {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { store } = host.cluster;
  const { state } = store;
  const backups = await startBackups(t, host.cluster);
  const vmId = await backups.createVm("web");
  await backups.createStore("nas");
  const tick = (passedMs = 0) => {
    store.nowMs += passedMs;
    return backups.ask({ type: "trash.tick", lastRevision: state.trashClock.get("self")?.revision ?? null, passedMs });
  };
  await tick();
  const log = { text: "" };
  /** Returns the transcript of the last line. */
  const run = async (...lines: (string | string[])[]): Promise<string> => {
    let last = "";
    for (const line of lines) {
      log.text += last = await transcript(host, [line]);
      await backups.lead();
      store.nowMs += 1_000;
    }
    return last;
  };
  return {
    ...backups,
    store,
    state,
    vmId,
    log,
    run,
    tick,
    /** Runs it, and again with the code that its refusal offers. */
    runWithConsent: async (line: string) => await run(`${line} ${/--accept-loss \w+/.exec(await run(line))![0]}`),
    async backUp(count: number): Promise<void> {
      for (let i = 0; i < count; i++) {
        await host.run(["backup", "schedule", "run", "plan", "--yes"]);
        await backups.lead();
        store.nowMs += 1_000;
      }
    },
    ids: (): string[] => listVmBackups(state, vmId).map(({ id }) => id),
    codes: (): string[] => [...backupFindings(state, store.nowMs, listPastTicks), ...holdFindings(state)].map(({ code }) => code),
  };
}

t.test("backups go to the trash, and a rule that would send more there asks first", async (t) => {
  const { run, runWithConsent, backUp, ids, log, contents, createStore } = await setUp(t);
  await run([...PLAN, "--keep-last", "3"]);
  await backUp(3);
  const [newest, middle, oldest] = ids();
  await run("backup schedule set plan --keep-last 1 --dry-run", "backup schedule delete plan --yes", [...PLAN, "--keep-daily", "7"]);
  await run([...PLAN, "--keep-last", "3"]);
  await runWithConsent("backup schedule set plan --keep-last 1");
  await run("backup store scan nas --wait", "trash list", `backup show ${oldest}`, `restore web --backup ${oldest} --name old`);
  t.same([ids(), contents.manifests.size], [[newest], 3], "a scan does not revive them");
  await run(`backup undelete ${oldest}`, `backup delete ${newest} --yes`, `backup delete ${middle} --now --yes --wait`);
  await run("backup list --trash", "trash empty --yes --wait", "backup list");
  t.same([...contents.manifests.keys()], [oldest]);
  await backUp(1);
  await createStore("off");
  await run("backup schedule set plan --store off");
  golden(t, "retention", log.text);
});

t.test("the second store takes the place of the first", async (t) => {
  const { run, state, createStore } = await setUp(t);
  const storeId = await createStore("off");
  await run([...PLAN, "--copy-to", "off"], "backup schedule set plan --store off");
  t.match([...state.backupSchedules.values()], [{ storeId, copy: undefined }]);
});

t.test("after a recovery nothing expires until an admin has seen what would", async (t) => {
  const { run, runWithConsent, backUp, ids, codes, state, store, tick } = await setUp(t);
  await run([...PLAN, "--keep-last", "1"]);
  await backUp(2);
  await tick();
  const tx = new Transaction(state, { requestId: "", origin: "", atMs: store.nowMs, actor: "test", term: 1 }, state);
  holdDeletion(tx, { kind: "recovery" });
  for (const change of tx.changes()) state.write(change);
  await backUp(6);
  store.nowMs += 10 * DAY_MS;
  await tick(4 * DAY_MS);
  await tick(DAY_MS);
  t.equal(ids().length, 7, "neither time nor a clock jump ends the hold");
  t.match(holdFindings(state), [{ code: "deletion-held", severity: "error" }, { code: "hold-filling-store" }]);
  const [trashedId = ""] = state.backupTrash.keys();
  await store.propose({ type: "trash.expire", items: [{ kind: "backup", id: trashedId }] }, { actor: "trash" });
  t.match(await run("retention show"), new RegExp(`let 6 backups of VM web in store nas expire[^]*delete backup ${trashedId}`));
  await runWithConsent("retention release");
  t.same([ids().length, codes()], [1, []]);
});

t.test("a run that would delete far more than usual puts deletion on hold", async (t) => {
  const { run, backUp, ids, codes, contents } = await setUp(t);
  await run([...PLAN, "--keep-last", "1"]);
  await backUp(1);
  const [manifest] = contents.manifests.values();
  for (let i = 1; i <= 5; i++) contents.manifests.set(`old${i}`, { ...manifest!, id: `old${i}`, atMs: manifest!.atMs - i });
  await run("backup store scan nas --wait");
  t.same([ids().length, codes()], [6, ["deletion-held"]]);
});

t.test("a date in the future is a finding, and displaces no other backup", async (t) => {
  const { run, backUp, ids, codes, contents, state, store } = await setUp(t);
  await run([...PLAN, "--keep-last", "1"]);
  await backUp(1);
  const [manifest] = contents.manifests.values();
  contents.manifests.set("future", { ...manifest!, id: "future", atMs: store.nowMs + 365 * DAY_MS });
  await run("backup store scan nas --wait");
  t.same([ids(), codes(), isDateInDoubt(state.vmBackups.get("future")!)], [["future", manifest!.id], ["backup-future"], true]);

  store.nowMs += 10 * DAY_MS;
  await run("backup create web --wait");
  store.nowMs -= 10 * DAY_MS;
  await backUp(1);
  t.equal(ids()[0], [...contents.manifests.keys()].at(-1), "the newest is the one that was created last");
});

t.test("the trash counts toward the quota, but does not stop a schedule", async (t) => {
  const { run, backUp, state, codes } = await setUp(t);
  await run("vdc set default --max-backup 2GiB", [...PLAN, "--keep-last", "1"]);
  await backUp(5);
  t.same([state.backupTrash.size, codes()], [4, []]);
  t.match(await run("backup create web"), /quota exceeded/);
});

t.test("an expired backup comes back when the one that replaced it is found damaged", async (t) => {
  const { run, backUp, ids, contents } = await setUp(t);
  await run([...PLAN, "--keep-last", "1"]);
  await backUp(3);
  const [, middle, newest] = contents.manifests.keys();
  contents.damage.set(newest!, ["vda"]);
  await run("backup verify --all --wait", `backup delete ${newest} --now --yes`);
  t.same(ids(), [middle]);
});

t.test("while backups are missing, a rule still asks, and giving them up spares those that are back", async (t) => {
  const { run, backUp, ids, contents, codes } = await setUp(t);
  await run([...PLAN, "--keep-last", "3"]);
  await backUp(3);
  const [lost, ...others] = contents.manifests;
  contents.manifests.clear();
  await run("backup store scan nas --wait");
  t.match(await run("backup schedule set plan --keep-last 1"), /let 2 backups of VM web in store nas expire/);
  for (const [id, manifest] of others) contents.manifests.set(id, manifest);
  await run("backup delete --missing --yes --wait");
  t.same([ids().toReversed(), [...contents.tombstones], codes()], [others.map(([id]) => id), [lost![0]], []]);
});

t.test("backups that were in use when they were due are no surge", async (t) => {
  const { run, backUp, ids, state, vmId, codes } = await setUp(t);
  await run([...PLAN, "--keep-last", "1"]);
  const vm = state.vms.get(vmId)!;
  for (let i = 0; i < 6; i++) {
    const backupDisks = ids().map((backupId) => ({ backupId, target: "vdz" }) as never);
    state.write({ table: "vms", key: vmId, row: { ...vm, backupDisks } });
    await backUp(1);
  }
  t.equal(ids().length, 6);
  state.write({ table: "vms", key: vmId, row: vm });
  await backUp(1);
  t.same([ids().length, codes()], [1, []]);
});

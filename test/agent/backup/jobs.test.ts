/** The jobs of backups and their stores, from the command to the index. */
import t, { type Test } from "tap";
import { InterruptedError } from "../../../src/agent/jobs/handler.ts";
import { RoostError, unavailable } from "../../../src/base/errors.ts";
import { listPastTicks } from "../../../src/controllers/schedule/cron.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { PoolStalledError } from "../../../src/storage/errors.ts";
import { MAX_INDEXED_BACKUPS } from "../../../src/model/backup/backup.ts";
import { recordBackupTest } from "../../../src/state/backup/backups.ts";
import { Transaction } from "../../../src/state/transaction.ts";
import { backupFindings, backupHints } from "../../../src/model/health/backups.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { catchError } from "../../support/api/users.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { startBackups } from "../../support/cluster/backups.ts";
import { findStaleCheckpoints } from "../../../src/agent/capture/stale-checkpoints.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import { mentions } from "../../support/messages.ts";
import { getBackupTimes } from "../../../src/model/backup/evidence.ts";

const DAY_MS = 86_400_000;
const NEVER = new Promise<never>(() => {});

async function setUp(t: Test, nodes = 1) {
  const cluster = await testCluster(nodes);
  const { store } = cluster;
  const { state } = store;
  const backups = await startBackups(t, cluster);
  const vmId = await backups.createVm("web");
  const storeId = await backups.createStore();
  const run = async (command: Parameters<typeof backups.ask>[0]) => {
    store.nowMs += 1_000;
    const { taskIds = [] } = await backups.ask(command);
    await backups.settle();
    return () => state.tasks.get(taskIds[0]!)!;
  };
  return {
    ...backups,
    cluster,
    store,
    state,
    vmId,
    storeId,
    run,
    backUp: (backupId: string) => run({ type: "backup.create", vmId, storeId, backupId, description: "" }),
    scan: () => run({ type: "backup-store.maintain", storeId, action: "scan-backups" }),
    rows: () => [...state.vmBackups.keys()].toSorted(),
    findings: () => backupFindings(state, store.nowMs, listPastTicks).map(({ code }) => code),
  };
}

t.test("a backup builds on the previous one only if that is intact and of the same volume", async (t) => {
  const { backUp, captures, contents, state } = await setUp(t);
  await backUp("one");
  await backUp("two");
  t.equal(captures[1]?.checkpoint?.since, captures[0]?.checkpoint?.name);
  contents.manifests.get("two")!.disks[0]!.volumeId = "replaced";
  await backUp("three");
  state.write({ table: "vmBackups", key: "three", row: { ...state.vmBackups.get("three")!, damaged: ["vda"] } });
  await backUp("four");
  t.same(
    contents.writes.map(([disk]) => disk?.base?.backupId ?? null),
    [null, "one", null, null],
  );
});

t.test("the checkpoints of deleted backups and stores are freed, and no others", async (t) => {
  const { backUp, run, ask, captures, faults, cluster, store, state, storeId, vmId } = await setUp(t);
  const removed: string[] = [];
  const [pool] = state.pools.values();
  const checkpoints: StoragePool["checkpoints"] = {
    list: async (file) =>
      file === diskFileName(state, vmId, state.vms.get(vmId)!.definition.disks[0]!)
        ? captures.map(({ checkpoint }) => checkpoint!.name)
        : [],
    remove: async (_file, name) => void removed.push(name.split("-")[0]!),
  };
  const sweep = async (): Promise<string[]> => {
    const [node] = state.nodes.values();
    const pools = [{ poolId: pool!.id, available: true, problem: "", totalBytes: 1, freeBytes: 1 }];
    state.write({ table: "nodes", key: node!.id, row: { ...node!, info: { ...node!.info!, pools } } });
    const storage = { pool, checkpoints } as StoragePool;
    for (const remove of await findStaleCheckpoints({ nodeId: cluster.nodeIds[0]!, store }, storage)) await remove();
    return removed.splice(0);
  };
  await backUp("one");
  await backUp("two");
  t.same(await sweep(), []);
  await run({ type: "backup.delete", backupIds: ["two"] });
  faults.gate = async (operation, change) => (operation === "write" ? await NEVER : change());
  const running = await backUp("three");
  t.same(await sweep(), ["two"], "not that of a backup in progress");
  await ask({ type: "task.cancel", taskId: running().id });
  for (const id of state.vmBackupsByStore.get(storeId) ?? []) state.write({ table: "vmBackups", key: id, row: null });
  t.match(await sweep(), ["one", "two"]);
});

t.test("each node sweeps its own local pool, and keeps a replica's checkpoints", async (t) => {
  const { cluster, store, state, vmId } = await setUp(t, 2);
  const checkpoints: StoragePool["checkpoints"] = { list: async () => ["replica-1"], remove: async () => {} };
  const storage = { pool: { ...[...state.pools.values()][0]!, shared: false }, checkpoints } as StoragePool;
  const countStale = () =>
    Promise.all(cluster.nodeIds.map(async (nodeId) => (await findStaleCheckpoints({ nodeId, store }, storage)).length));
  t.same(await countStale(), [1, 1]);
  state.write({ table: "diskReplicas", key: vmId, row: { vmId, nodeId: null, disks: [], point: null, revision: 1 } });
  t.same(await countStale(), [0, 0]);
});

t.test("an agent that is killed after the commit neither loses nor repeats the backup", async (t) => {
  const { backUp, scan, faults, contents, restartAgent, settle, rows } = await setUp(t);
  faults.gate = async (operation, change) => {
    const result = change();
    return operation === "commit" ? await NEVER : result;
  };
  const task = await backUp("one");
  await scan();
  t.same([task().state, [...contents.manifests.keys()], rows()], ["running", ["one"], []], "a scan leaves it to its task");
  faults.gate = undefined;
  restartAgent();
  await settle();
  t.same([task().state, contents.writes.length, rows()], ["done", 1, ["one"]]);
});

t.test("an unreachable store fails a backup at once, and the finding lasts until the next one", async (t) => {
  const { backUp, faults, findings, state, store, vmId } = await setUp(t);
  faults.gate = () => Promise.reject(unavailable("injected", "the mount is gone", "mount it"));
  t.match((await backUp("one"))(), { state: "failed", error: { message: /the mount is gone/ } });
  t.same(findings(), ["backup-failed"]);
  t.match(backupFindings(state, store.nowMs, listPastTicks), [{ code: "backup-failed", do: /mount it/ }]);
  const vms = new Map([[vmId, { ...state.vms.get(vmId)!, state: "running" as const, stateSinceMs: store.nowMs + 1 }]]);
  const restarted = Object.create(state, { vms: { value: vms } }) as typeof state;
  t.notMatch(backupFindings(restarted, store.nowMs, listPastTicks)[0]!.do, /mount it/, "the hint may be outdated after a start");
  faults.gate = undefined;
  await backUp("two");
  t.same(findings(), []);
});

t.test("a scan imports other clusters' backups, and forgets those that one has deleted", async (t) => {
  const { backUp, scan, contents, state, rows, storeId, ask, createStore, findings } = await setUp(t);
  await backUp("own");
  await backUp("gone");
  const manifest = contents.manifests.get("own")!;
  await contents.open().delete("gone");
  contents.manifests.set("theirs", { ...manifest, id: "theirs", clusterId: "other", vmId: "x", description: "a".repeat(999) });
  const definition = { ...manifest.config.definition, name: "\u001b[2J" };
  contents.manifests.set("hostile", { ...manifest, id: "hostile", config: { definition } });
  t.match((await scan())().jobs[0]?.result, { added: 1, removed: 1, unreadable: 1 });
  t.same([rows(), findings()], [["own", "theirs"], ["backup-store"]]);
  t.match(state.vmBackups.get("theirs"), { foreign: true, vmName: "web", description: /^a{200}$/ });

  const own = state.vmBackups.get("own");
  await ask({ type: "resource.delete", kind: "backup-store", key: storeId });
  t.same([rows(), contents.manifests.size], [[], 3], "deleting the store deletes no data");
  const again = await createStore("again");
  t.same(state.vmBackups.get("own"), { ...own, storeId: again, isFound: true });
});

t.test("a scan gives a VM the backups of another vdc only if they are older than its last move", async (t) => {
  const { backUp, scan, contents, store, state, vmId, ask, run } = await setUp(t);
  for (const name of ["shop", "lab"]) await ask(createVdc(name));
  await backUp("own");
  const manifest = contents.manifests.get("own")!;
  const addManifest = (id: string, vdc: string): void => {
    const config = { ...manifest.config, definition: { ...manifest.config.definition, vdc } };
    contents.manifests.set(id, { ...manifest, id, config, vdcId: state.vdcs.get(vdc)!.id, atMs: store.nowMs });
  };
  addManifest("before", "lab");
  await run({ type: "vm.set", vmId, definition: { ...state.vms.get(vmId)!.definition, vdc: "shop" }, move: { userDataIds: {} } });
  store.nowMs += 1_000;
  // As after a restore of the state from before a second move.
  addManifest("after", "lab");
  await scan();
  t.same(
    ["before", "after"].map((id) => state.vmBackups.get(id)?.vdc),
    ["shop", "lab"],
  );
});

t.test("verification marks every affected backup, and the next backup has the marks checked again", async (t) => {
  const { backUp, run, contents, state, storeId, vmId, findings } = await setUp(t);
  await backUp("one");
  await backUp("two");
  contents.damage.set("one", ["vda"]).set("two", ["vda"]);
  const task = await run({ type: "backup.verify", storeId, backupIds: ["two"] });
  t.match(task(), { state: "failed", error: { message: "the data of backup two is damaged" } });
  t.same([findings(), getBackupTimes(state, vmId).backupAtMs], [["backup-damaged"], null]);
  contents.damage.delete("two");
  await backUp("three");
  t.same(
    ["one", "two"].map((id) => state.vmBackups.get(id)?.damaged),
    [["vda"], undefined],
  );
});

t.test("a deletion that fails is finished later, and the proof of a restore ends with its backup", async (t) => {
  const { backUp, run, faults, contents, store, state, vmId, lead, rows, scan, findings } = await setUp(t);
  await backUp("one");
  const tx = new Transaction(state, { requestId: "", origin: "", atMs: 0, actor: "test", term: 1 }, state);
  recordBackupTest(tx, "one", { passed: true, message: "" });
  for (const change of tx.changes()) state.write(change);
  faults.gate = () => Promise.reject(unavailable("injected", "the mount is gone"));
  await run({ type: "backup.delete", backupIds: ["one"], now: true });
  faults.gate = undefined;
  await scan();
  await lead();
  t.same([state.backupTrash.get("one")?.isPurging, findings()], [true, ["backup-store"]], "it is not retried at once, nor imported again");
  store.nowMs += 900_000;
  await lead();
  t.same([rows(), contents.manifests.size, contents.collections, findings()], [[], 0, 1, []]);
  t.same(getBackupTimes(state, vmId), { backupAtMs: null, provenAtMs: null });
});

t.test("a backup outlives its VM, and cannot be deleted while something reads it", async (t) => {
  const { backUp, run, ask, state, vmId, storeId, rows } = await setUp(t);
  await backUp("one");
  const vm = state.vms.get(vmId)!;
  state.write({ table: "vms", key: vmId, row: { ...vm, backupDisks: [{ backupId: "one", target: "vdz" } as never] } });
  t.match(await catchError(ask({ type: "backup.delete", backupIds: ["one"] })), {
    code: "backup-in-use",
    reason: mentions("one", "VM web"),
  });
  t.match(await catchError(ask({ type: "resource.delete", kind: "backup-store", key: storeId })), {
    code: "in-use",
    reason: mentions("VM web"),
  });
  state.write({ table: "trash", key: "old", row: { vm: { ...state.vms.get(vmId)!, id: "old" } } as never });
  t.match(await catchError(ask({ type: "backup.delete", backupIds: ["one"] })), { hint: mentions("roost trash delete old") });
  state.write({ table: "trash", key: "old", row: null });
  state.write({ table: "vms", key: vmId, row: vm });
  await run({ type: "vm.desire", vmId, action: "delete", nodeId: null });
  t.same([state.vms.size, rows()], [0, ["one"]]);
});

t.test("a store's task moves to another node when its own cannot reach the store", async (t) => {
  const { cluster, store, state, faults, scan, lead, storeId } = await setUp(t, 2);
  const [first = "", second = ""] = cluster.nodeIds;
  faults.gate = () => NEVER;
  const task = await scan();
  const info = { ...state.nodes.get(first)!.info!, backupStores: [{ storeId, problem: "it is not mounted" }] };
  await store.propose({ type: "node.info", nodeId: first, info }, { actor: "test" });
  await lead();
  t.match(task().jobs, [{ state: "sent", nodeId: second, attempt: 2 }]);
  const late = { type: "backup.index", taskId: task().id, attempt: 1, nodeId: first, removed: [] as string[] } as const;
  t.match(await catchError(store.propose(late, { actor: "test" })), { code: "job-not-running", reason: mentions("n1") });
  t.match(
    await catchError(store.propose({ ...late, attempt: 2, nodeId: second }, { actor: "test" })),
    {},
    "nor can it speak for the other",
  );
});

t.test("a scan does not give the backups of a deleted vdc to a new one with its name", async (t) => {
  const { cluster, store, state, faults, scan, backUp } = await setUp(t);
  await backUp("one");
  faults.gate = () => NEVER;
  const task = await scan();
  const { storeId: _, ...entry } = state.vmBackups.get("one")!;
  const find = async (id: string, atMs: number, vdcId?: string, vmId = "deleted") => {
    const added = [{ ...entry, id, vmId, vdc: "shop", atMs, ...(vdcId !== undefined && { vdcId }) }];
    await store.propose({ type: "backup.index", taskId: task().id, attempt: 1, nodeId: cluster.nodeIds[0]!, added }, { actor: "test" });
    return state.vmBackups.get(id)?.vdc;
  };
  const spec = { name: "shop", quota: {} };
  const createVdc = () => store.propose({ type: "resource.create", kind: "vdc", spec }, { actor: "test" });
  await createVdc();
  const first = state.vdcs.get("shop")!.id;
  await store.propose({ type: "resource.delete", kind: "vdc", key: "shop" }, { actor: "test" });
  t.equal(await find("unowned", store.nowMs + DAY_MS), "shop (deleted)");
  await createVdc();
  t.equal(await find("older", entry.atMs), "shop (deleted)");
  const second = state.vdcs.get("shop")!;
  t.equal(await find("misdated", store.nowMs + 1_000, first), "shop (deleted)");
  t.equal(await find("own", 1, second.id), "shop");
  t.equal(await find("moved", 1, second.id, entry.vmId), "default", "a VM that has moved has taken its backups along");
  t.equal(await find("unmarked", store.nowMs + 1_000), "shop (deleted)");
  state.write({ table: "vdcs", key: "shop", row: { ...second, ownsUnmarkedBackupsAfterMs: store.nowMs } });
  t.equal(await find("from-0-1-0", store.nowMs + 1_000), "shop");
});

t.test("a scan cannot grow the index without bound", async (t) => {
  const { cluster, store, state, faults, scan, backUp } = await setUp(t);
  await backUp("one");
  faults.gate = () => NEVER;
  const task = await scan();
  Object.defineProperty(state.vmBackups, "size", { value: MAX_INDEXED_BACKUPS, configurable: true });
  const { storeId: _, ...entry } = state.vmBackups.get("one")!;
  const nodeId = cluster.nodeIds[0]!;
  const more = { type: "backup.index" as const, taskId: task().id, attempt: 1, nodeId, added: [{ ...entry, id: "two" }] };
  t.match(await catchError(store.propose(more, { actor: "test" })), { kind: "exhausted" });
  Reflect.deleteProperty(state.vmBackups, "size");
});

t.test("a VM without a backup is a hint at first, and one warning for all of them after a day", async (t) => {
  const { store, state, createVm, backUp } = await setUp(t);
  await createVm("db");
  await createVm("scratch", { labels: { backup: "none" } });
  t.same(backupFindings(state, store.nowMs, listPastTicks), []);
  t.match(backupHints(state, []), [{ what: "there is no backup of 2 VMs (db, web)" }]);
  await backUp("one");
  const findings = backupFindings(state, store.nowMs + DAY_MS, listPastTicks);
  t.match(findings, [{ code: "no-backup", what: "there is no backup of VM db" }]);
  t.same(backupHints(state, findings), []);
});

t.test("a timeout inside a job keeps its cause", async (t) => {
  const { backUp, faults } = await setUp(t);
  faults.capture = new RoostError({ kind: "timeout", what: "a request to QEMU", afterMs: 14_000 }, "check QEMU");
  t.same((await backUp("one"))().error, { code: "timeout", message: "a request to QEMU timed out after 14s", hint: "check QEMU" });
});

const STALLS = {
  "says so": [new PoolStalledError({ kind: "timeout", what: "listing pool default", afterMs: 10_000 }), true],
  "interrupts the read": [new InterruptedError("the NBD server is not responding"), false],
} as const;

for (const [how, [error, available]] of Object.entries(STALLS))
  t.test(`a backup waits for a stalled pool that ${how}, until its own timeout`, async (t) => {
    const { backUp, faults, pools, rows, run, store } = await setUp(t);
    const pass = (delayMs: number) => ((store.nowMs += delayMs), run({ type: "setting.set", key: "backup.timeoutMs", value: 600_000 }));
    pools.set("default", { status: () => Promise.resolve({ available }) } as StoragePool);
    faults.capture = error;
    const task = await backUp("one");
    for (let i = 0; i < 7; i++) await pass(60_000);
    t.match(task(), { state: "running", jobs: [{ state: "waiting", stalls: 8, error: { code: "pool-stalled" } }] });
    faults.capture = undefined;
    await pass(60_000);
    t.same([task().state, rows()], ["done", ["one"]]);

    faults.capture = error;
    const late = await backUp("two");
    for (let i = 0; i < 10; i++) await pass(60_000);
    t.match(late(), { state: "failed", error: { message: error.message } });
  });

t.test("damage is recorded for a backup in the trash too", async (t) => {
  const { backUp, run, store, state, storeId, cluster } = await setUp(t);
  await backUp("one");
  await backUp("two");
  await run({ type: "backup.delete", backupIds: ["one"] });
  const damaged = [{ id: "one", targets: ["vda"] }];
  await store.propose({ type: "backup.report-damage", nodeId: cluster.nodeIds[0]!, storeId, damaged }, { actor: "test" });
  t.same(state.backupTrash.get("one")!.backup.damaged, ["vda"]);
});

t.test("the backup after a damaged one is verified, even if that is in the trash", async (t) => {
  const { backUp, run, contents, state, storeId } = await setUp(t);
  await backUp("one");
  contents.damage.set("one", ["vda"]);
  await run({ type: "backup.verify", storeId });
  await run({ type: "backup.delete", backupIds: ["one"] });
  contents.damage.set("two", ["vda"]);
  await backUp("two");
  t.same(state.vmBackups.get("two")?.damaged, ["vda"]);
});

t.test("a large VM is scrubbed in parts, shared data first, and a store that is not scrubbed gives a finding", async (t) => {
  const { backUp, contents, state, store, lead, findings, faults } = await setUp(t);
  await backUp("one");
  const { atMs } = state.vmBackups.get("one")!;
  state.write({ table: "vmBackups", key: "one", row: { ...state.vmBackups.get("one")!, sizeBytes: 150 * 2 ** 30, checkedAtMs: atMs } });
  const passDays = async (days: number): Promise<string[]> => {
    store.nowMs += days * DAY_MS;
    for (let i = 0; i < 4; i++) await lead().then(() => (store.nowMs += 60_000));
    return contents.scrubs.splice(0).map(({ ids, part, parts }) => `${ids.join()} ${part}/${parts}`);
  };
  t.same(await passDays(8), []);
  await backUp("two");
  t.same(await passDays(0), ["two,one 0/3", "two,one 1/3", "two,one 2/3"], "the new backup has checked only a sample");
  t.same(await passDays(20), []);
  faults.gate = async (operation, change) => (operation === "scrub" ? Promise.reject(unavailable("injected", "it is too slow")) : change());
  await passDays(11);
  t.same(findings(), ["backup-unchecked", "backup-store"]);
  faults.gate = undefined;
  await passDays(1);
  t.same(findings(), []);
});

t.test("garbage is not collected in a store that has never been scanned", async (t) => {
  const { run, state, storeId, contents } = await setUp(t);
  const { scannedAtMs: _, ...row } = state.backupStores.get(storeId)!;
  state.write({ table: "backupStores", key: storeId, row });
  const task = await run({ type: "backup-store.maintain", storeId, action: "collect-garbage" });
  t.same([task().state, contents.collections], ["failed", 0]);
});

t.test("a VM that a schedule covers is not told to get one", async (t) => {
  const { ask, state, storeId, vmId } = await setUp(t);
  t.match(backupHints(state, []), [{ do: /create a schedule/ }]);
  const keep = { last: 1, daily: 0, weekly: 0, monthly: 0 };
  const spec = { id: "s", name: "nightly", storeId, crons: { backup: "0 2 * * *" }, timeZone: "UTC", vmIds: [vmId], keep };
  await ask({ type: "resource.create", kind: "backup-schedule", spec });
  t.match(backupHints(state, []), [{ do: /next run of schedule nightly.*`roost backup create web`/ }]);
});

t.test("a manifest has the name of each standalone volume", async (t) => {
  const { backUp, contents, state, vmId } = await setUp(t);
  await backUp("one");
  const volume = state.volumes.get(state.vms.get(vmId)!.definition.disks[0]!.volumeId!)!;
  state.write({ table: "volumes", key: volume.id, row: { ...volume, name: "data", role: { kind: "standalone" } } });
  await backUp("two");
  t.same(
    contents.writes.map(([disk]) => disk?.standaloneName),
    [undefined, "data"],
  );
});

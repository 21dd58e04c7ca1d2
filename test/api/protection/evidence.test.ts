/** A check passes only on evidence, and stops passing when that is deleted or contradicted. */
import t, { type Test } from "tap";
import { createProtectionChecker } from "../../../src/api/protection/checks.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { DAY_MS } from "../../../src/base/units.ts";
import { getBackupTimes } from "../../../src/model/backup/evidence.ts";
import type { BackupStoreRow } from "../../../src/model/backup/store.ts";
import { restoreFindings } from "../../../src/model/health/restores.ts";
import type { ScopedProblem } from "../../../src/model/protection/impact.ts";
import { recordBackupTest } from "../../../src/state/backup/backups.ts";
import type { Command } from "../../../src/state/commands.ts";
import { Transaction } from "../../../src/state/transaction.ts";
import { create, LIMITS, openTestApi } from "../../support/api/users.ts";
import { reportHealthyNodes, startBackups } from "../../support/cluster/backups.ts";
import type { Alert } from "../../../src/model/health/alert.ts";
import { findingSubject } from "../../../src/model/health/finding.ts";

/** `web` has a schedule, and a backup in each of two stores. `db` has none. */
async function setUp(t: Test) {
  const api = await openTestApi(t);
  const { root, cluster } = api;
  const { store } = cluster;
  const { state } = store;
  const { createVm, createStore, ask, settle, faults } = await startBackups(t, cluster);
  reportHealthyNodes(cluster);
  const vmId = await createVm("web", { vdc: "web" });
  await createVm("db");
  const storeId = await createStore();
  const farId = await createStore("far");
  await root.call("ResourceService", "CreateBackupSchedule", { name: "nightly", cron: "@daily", store: "nas", vms: ["web"] }, LIMITS);
  const run = async (command: Command): Promise<void> => {
    store.nowMs += 1_000;
    await ask(command);
    await settle();
  };
  const backUp = (backupId: string, to = storeId) => run({ type: "backup.create", vmId, storeId: to, backupId, description: "" });
  await backUp("copy", farId);
  await backUp("good");
  const check = (problems: ScopedProblem[] = [], name = "web") => {
    const seenBy = new Map([...state.volumes.keys()].map((id) => [id, cluster.nodeIds[0]!]));
    const checkVm = createProtectionChecker(state, store.nowMs, { atMs: store.nowMs, revision: state.index, problems, seenBy });
    return checkVm(state.vms.get(state.vmIdByName.get(name)!)!);
  };
  let revision = state.index;
  const recordTest = (backupId: string, passed: boolean, atMs = ++store.nowMs): void => {
    const tx = new Transaction(state, { requestId: "", origin: "", atMs, actor: "test", term: 1 }, { index: ++revision, term: 1 });
    recordBackupTest(tx, backupId, { passed, message: "" });
    for (const change of tx.changes()) state.write(change);
  };
  const drop = (id: string) => state.write({ table: "vmBackups", key: id, row: null });
  const changeStore = (id: string, changes: Partial<BackupStoreRow>) =>
    state.write({ table: "backupStores", key: id, row: { ...state.backupStores.get(id)!, ...changes } });
  return { ...api, state, vmId, storeId, farId, faults, run, backUp, check, recordTest, drop, changeStore };
}

await t.test("a pass of an older backup does not hide a failure, and a proof ends with its backup", async (t) => {
  const { state, vmId, backUp, check, recordTest, drop } = await setUp(t);
  const judge = () => [check().test.label ?? "ok", restoreFindings(state).length, getBackupTimes(state, vmId).provenAtMs !== null];
  await backUp("bad");
  recordTest("bad", false);
  recordTest("good", true);
  t.same(judge(), ["failed", 1, false]);
  await backUp("next");
  drop("bad");
  recordTest("good", true);
  t.same(judge(), ["failed", 1, false], "nothing says that the next one boots");
  recordTest("next", true);
  t.same(judge(), ["ok", 0, true]);
  t.match(check().test, { evidence: { kind: "booted", backup: "next" } });
  drop("next");
  t.match(check().test, { evidence: { backup: "good" } });
  drop("good");
  t.same(judge(), ["none", 0, false]);
});

await t.test("the later of two restore tests counts, even if the clock was ahead during the first", async (t) => {
  const { cluster, state, backUp, recordTest } = await setUp(t);
  await backUp("next");
  recordTest("good", false, cluster.store.nowMs + 10 * DAY_MS);
  t.equal(restoreFindings(state).length, 1);
  recordTest("next", true);
  t.same(restoreFindings(state), []);
});

await t.test("each failure of a store stands until the same work succeeds", async (t) => {
  const { state, storeId, faults, run, check, backUp } = await setUp(t);
  await backUp("other");
  const work = {
    scan: { type: "backup-store.maintain", storeId, action: "scan-backups" },
    verify: { type: "backup.verify", storeId },
    gc: { type: "backup-store.maintain", storeId, action: "collect-garbage" },
  } as const;
  const listFailures = () => Object.keys(state.backupStores.get(storeId)!.failures ?? {}).toSorted();
  for (const [name, command] of Object.entries(work)) {
    faults.gate = () => Promise.reject(unavailable("injected", "the bucket is gone"));
    await run(command);
    faults.gate = undefined;
    for (const other of Object.values(work)) if (other !== command) await run(other);
    await run({ ...work.verify, backupIds: ["other"] });
    t.match(check().backup, { state: /error|warning/, findings: [{ code: "backup-store" }] }, name);
    await run(command);
    t.match(check().backup, { state: "ok" });
  }
  faults.gate = () => Promise.reject(unavailable("injected", "the bucket is gone"));
  for (const command of Object.values(work)) await run(command);
  t.same(listFailures(), ["collect-garbage", "scan-backups", "verify-backups"]);
});

await t.test("a store whose key only the cluster has is a gap, in the column that rests on it", async (t) => {
  const { storeId, farId, check, changeStore } = await setUp(t);
  t.match(check(), { backup: { state: "ok" }, copy: { state: "ok", evidence: { backup: "copy", store: "far" } } });
  changeStore(farId, { keyUnconfirmed: true });
  const gap = { state: "warning", label: "key not saved", remedies: [{ command: "backup store confirm-key" }] };
  t.match(check(), { backup: { state: "ok" }, copy: gap });
  changeStore(storeId, { keyUnconfirmed: true });
  t.match(check().backup, gap);
  changeStore(storeId, { failures: { read: { message: "gone", hint: "" } } });
  t.match(check().backup, { label: "unreachable", remedies: { length: 0 } }, "confirming the key would not bring it back");
});

await t.test("a recovered cluster proves nothing until it has scanned the store", async (t) => {
  const { state, storeId, check } = await setUp(t);
  const { scannedAtMs: _, ...row } = state.backupStores.get(storeId)!;
  state.write({ table: "backupStores", key: storeId, row });
  t.match(check(), { backup: { state: "warning", label: "not scanned" }, copy: { state: "ok" } });
});

await t.test("a finding shows in the rows of the VMs that depend on its subject", async (t) => {
  const { check } = await setUp(t);
  const listRows = (code: string, subject: string, about?: ScopedProblem["about"]): string[] => {
    const problem = { code, severity: "error", where: "cluster", subject, what: "", do: "", ...(about && { about }) } as const;
    return ["db", "web"].flatMap((name) =>
      Object.entries(check([problem], name)).flatMap(([aspect, cell]) => ("findings" in cell ? `${name} ${aspect}` : [])),
    );
  };
  t.same(listRows("detached-disk", "vm db", { kind: "vm", name: "db" }), ["db disks"]);
  t.same(listRows("pool-degraded", "pool default", { kind: "pool", name: "default" }), ["db disks", "web disks"]);
  t.same(listRows("pool-degraded", "pool other", { kind: "pool", name: "other" }), []);
  t.same(listRows("backup-store", "backup store nas", { kind: "backup-store", name: "nas" }), ["web backup"]);
  t.same(listRows("backup-store", "backup store far", { kind: "backup-store", name: "far" }), ["web copy"]);
  t.same(listRows("backup-overdue", "backup schedule nightly", { kind: "backup-schedule", name: "nightly" }), ["web backup"]);
  t.same(listRows("from-a-newer-node", "something"), ["db disks", "web disks"], "what is unknown concerns everybody");
  t.same(listRows("web", "node n1", { kind: "node", name: "n1" }), []);
});

await t.test("a disk that only QEMU holds ends the HA verdict, and a tenant learns no more than that", async (t) => {
  const { root, cluster, certified, vmId } = await setUp(t);
  const inspection = cluster.inspections.get(cluster.nodeIds[0]!)!;
  inspection.detachedDisks = [{ vmId, target: "vda", path: "/srv/secret", openAs: "/proc/1/fd/9", isUnreadable: false }];
  await create(root, "alice", "admin");
  await create(root, "olga", "", { web: "operator" });
  const own = await (await certified("olga")).call("ProtectionService", "ListProtection", {}, LIMITS);
  const [failover, , , , disks] = own.vms[0]!.checks;
  t.equal(own.summary, "The disks of web are at risk.");
  t.match(disks, { state: "error", label: "only in QEMU", evidence: null, findings: [{ code: "detached-disk" }] });
  t.notMatch(JSON.stringify(own), /secret|nas|far/);
  const { protection } = await root.call("HaService", "GetHa", { inspect: true }, LIMITS);
  t.match(
    protection?.unprotected.find(({ vm }) => vm === "web"),
    { code: "disk-lost", reason: failover!.detail },
  );
});

await t.test("a disk that no node has seen is not ok", async (t) => {
  const { root, cluster } = await setUp(t);
  cluster.server.subsystems.vms.inspect = () => Promise.reject(unavailable("injected", "the agent hangs"));
  const { vms } = await root.call("ProtectionService", "ListProtection", { search: "web" }, LIMITS);
  t.match(vms[0]!.checks.at(-1), { state: "warning", label: "not seen", findings: [{ code: "unasked" }] });
});

await t.test("no suggested schedule takes over existing backups", async (t) => {
  const { root, state, check, backUp, drop } = await setUp(t);
  const assign = (id: string, schedule: string) =>
    state.write({ table: "vmBackups", key: id, row: { ...state.vmBackups.get(id)!, schedule } });
  const copy = state.vmBackups.get("copy")!;
  drop("copy");
  t.match(check().copy, { remedies: [{ command: "backup schedule set" }] });
  state.write({ table: "vmBackups", key: "copy", row: { ...copy, vmId: "deleted", schedule: "nightly" } });
  t.match(check().copy, { remedies: [{ command: "backup copy" }] }, "the second store has copies from an earlier rule");

  await root.call("ResourceService", "SetBackupSchedule", { name: "nightly", enabled: false, keepLast: 1 }, LIMITS);
  t.match(check().backup, { remedies: [{ command: "backup schedule enable" }] });
  await backUp("second");
  for (const id of ["good", "second"]) assign(id, "nightly");
  t.match(check().backup, { remedies: [{ command: "backup schedule create", arguments: ["all-vms"] }] }, "enabling it would expire one");
  assign("copy", "all-vms");
  t.match(check().backup, { remedies: [{ arguments: ["all-vms-2"] }] });
});

await t.test("a failure stays mended when the backup that passed is deleted, and stands when the one that failed is", async (t) => {
  const { backUp, check, recordTest, drop } = await setUp(t);
  recordTest("good", false);
  await backUp("mended");
  recordTest("mended", true);
  drop("mended");
  t.equal(check().test.label, "none");
  await backUp("bad");
  recordTest("bad", false);
  drop("bad");
  recordTest("good", true);
  t.match(check().test, { label: "failed", remedies: [{ command: "backup create" }] });
});

await t.test("a backup does not protect a disk that it does not contain", async (t) => {
  const { state, vmId, check, backUp } = await setUp(t);
  const vm = state.vms.get(vmId)!;
  const volume = [...state.volumes.values()].find((one) => one.vmId === vmId)!;
  const disks = vm.definition.disks.map((disk) => ({ ...disk, volumeId: "other" }));
  state.write({ table: "volumes", key: "other", row: { ...volume, id: "other" } });
  state.write({ table: "vms", key: vmId, row: { ...vm, definition: { ...vm.definition, disks } } });
  t.match(check().backup, { state: "error", label: "vda not in it" }, "although it has a disk with that name");
  await backUp("next");
  t.match(check().backup, { state: "ok" });
});

await t.test("a scan does not clear a failure to read a backup's data", async (t) => {
  const { cluster, storeId, run, check } = await setUp(t);
  const nodeId = cluster.nodeIds[0]!;
  const report = { type: "backup-store.report-failure", nodeId, storeId, backupId: "good", message: "I/O error", hint: "" } as const;
  await cluster.store.propose(report, { actor: `node:${nodeId}` });
  await run({ type: "backup-store.maintain", storeId, action: "scan-backups" });
  t.match(check().backup, { state: "warning", findings: [{ code: "backup-store" }] });
  await run({ type: "backup.verify", storeId, backupIds: ["good"] });
  t.match(check().backup, { state: "ok" });
});

await t.test("a disk stays lost while its node cannot be inspected", async (t) => {
  const { root, cluster, state } = await setUp(t);
  const problem = { code: "detached-disk", severity: "error", where: "n1", ...findingSubject("vm", "web"), what: "", do: "" } as const;
  state.write({ table: "alerts", key: "a", row: { ...problem, id: "a" } as Alert });
  cluster.server.subsystems.vms.inspect = () => Promise.reject(unavailable("injected", "the agent hangs"));
  const { protection } = await root.call("HaService", "GetHa", { inspect: true }, LIMITS);
  t.match(
    protection?.unprotected.find(({ vm }) => vm === "web"),
    { code: "disk-lost" },
  );
});

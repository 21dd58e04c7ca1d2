/** Scheduled state backups: which node takes them, and how they are stored off the host. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { readStateBackup } from "../../../src/cluster/persistence/state-backup.ts";
import { openStateBackupTarget, deleteStagedBackup } from "../../../src/cluster/persistence/state-backup-target.ts";
import { snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { stateBackupProblems, isStateBackupDue } from "../../../src/model/cluster/state-backup.ts";
import { errorWith } from "../../support/messages.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { listExpiredBackups } from "../../../src/storage/backup/state-backup-names.ts";

const HOUR_MS = 3_600_000;

async function world() {
  const { store, nodeIds } = await testCluster(2);
  const { state } = store;
  for (const id of nodeIds) state.write({ table: "nodes", key: id, row: { ...state.nodes.get(id)!, role: "voter" } });
  const { id: clusterId, name, generation } = state.cluster!;
  const headAt = (createdAtMs: number) => ({
    clusterId,
    name,
    generation,
    level: PROGRAM_LEVEL,
    index: state.index,
    term: 1,
    createdAtMs,
    version: "1",
  });
  return { store, state, nodeIds, headAt };
}

t.test("one voter takes the state backup, another takes over if it does not, and then it is a finding", async (t) => {
  const { store, state, nodeIds } = await world();
  const [first = "", second = ""] = nodeIds;
  const dueAt = (ms: number) =>
    nodeIds.filter((nodeId) => isStateBackupDue(state, { nodeId, leading: nodeId === first }, store.nowMs + ms));
  t.strictSame(dueAt(0), nodeIds, "there is none yet");
  t.strictSame(stateBackupProblems(state, store.nowMs), [], "nobody has a place for them");
  const report = { type: "state-backup.report", nodeId: first, place: "/mnt/nas", problem: null } as const;
  await store.propose({ ...report, made: { bytes: 7, index: 3 } }, { actor: "test" });
  t.strictSame(dueAt(24 * HOUR_MS - 1), []);
  t.strictSame(dueAt(24 * HOUR_MS), [first], "the leader begins");
  t.strictSame(dueAt(25 * HOUR_MS), [first, second]);
  await store.propose({ ...report, made: null, problem: "no space" }, { actor: "test" });
  t.strictSame(stateBackupProblems(state, store.nowMs + 47 * HOUR_MS), [], "the last one is still good");
  t.match(stateBackupProblems(state, store.nowMs + 48 * HOUR_MS), [{ code: "backup", what: "the latest backup is 2d old; n1: no space" }]);
  await t.rejects(store.propose({ ...report, nodeId: second, made: null }, { actor: "test" }), errorWith("wrong-node"));
});

const EXPIRING = { mayExpire: true };

t.test("no state backup expires during a hold, or because of backups with dates in the future", async (t) => {
  const { state, headAt } = await world();
  const share = mkdtempSync("/dev/shm/roost-backup-");
  t.teardown(() => rmSync(share, { recursive: true }));
  const place = openStateBackupTarget(share, t.testdir({}));
  for (let minute = 0; minute < 30; minute++) await place.put(headAt(minute * 60_000), snapshotTables(state), { mayExpire: false });
  t.equal(readdirSync(share).length, 30);
  for (let month = 1; month <= 30; month++) await place.put(headAt(month * 31 * 24 * HOUR_MS), snapshotTables(state), { mayExpire: false });
  await place.put(headAt(HOUR_MS), snapshotTables(state), EXPIRING);
  t.equal(readdirSync(share).filter((name) => name.includes("1970-01-01")).length, 24);
});

t.test("a directory gets restorable backups, but only if a share is mounted there", async (t) => {
  const { state, headAt } = await world();
  const data = t.testdir({});
  await t.rejects(openStateBackupTarget(join(data, "none"), data).put(headAt(0), snapshotTables(state), EXPIRING), /ENOENT/);
  await t.rejects(openStateBackupTarget(data, data).put(headAt(0), snapshotTables(state), EXPIRING), /nothing is mounted there/);
  const share = mkdtempSync("/dev/shm/roost-backup-");
  t.teardown(() => rmSync(share, { recursive: true }));
  const place = openStateBackupTarget(share, data);
  writeFileSync(join(share, "roost-other-00000000-1.backup"), "of another cluster");
  for (let day = 0; day < 62; day++) await place.put(headAt(day * 24 * HOUR_MS), snapshotTables(state), EXPIRING);
  const files = readdirSync(share).toSorted();
  t.equal(files.length, 32, "those of 30 days, the last one of January, and what is not its own");
  const [oldest = ""] = files;
  t.match(oldest, /^roost-lab-[0-9a-f]{8}-1970-01-31T000000Z-\d+\.backup$/);
  t.equal(statSync(join(share, oldest)).mode & 0o777, 0o600);
  const { head, state: read } = await readStateBackup(join(share, oldest));
  t.equal(head.createdAtMs, 30 * 24 * HOUR_MS);
  t.strictSame([...read.nodes.keys()], [...state.nodes.keys()]);
});

t.test("retention keeps the newest backups, then one per day and one per month, however old they are", async (t) => {
  const time = (hours: number): string => `${new Date(hours * HOUR_MS).toISOString().slice(0, 19)}Z-7.backup`;
  const hourly = Array.from({ length: 3 * 365 * 24 }, (_, hour) => time(hour));
  const gone = new Set(listExpiredBackups(hourly));
  const kept = hourly.filter((one) => !gone.has(one));
  t.equal(kept.length, 24 + 29 + 11, "the newest one is also the last one of its day and of its month");
  t.equal(kept[0], "1972-01-31T23:00:00Z-7.backup");
  t.strictSame(listExpiredBackups(hourly.slice(0, 24)), [], "nothing goes because of its age alone");
});

t.test("only the leftovers of a killed agent are deleted", async (t) => {
  const { state, headAt } = await world();
  const data = t.testdir({
    "outgoing-backup": { "roost-lab-1.backup": "the state" },
    "backup-2026aa": { "roost-lab-1.backup": "an operator's copy" },
  });
  await deleteStagedBackup(data);
  t.strictSame(readdirSync(data), ["backup-2026aa"]);
  const share = mkdtempSync("/dev/shm/roost-backup-");
  t.teardown(() => rmSync(share, { recursive: true }));
  const place = openStateBackupTarget(share, data);
  await place.put(headAt(Date.now()), snapshotTables(state), EXPIRING);
  const [file = ""] = readdirSync(share);
  for (const name of [`${file}.partial`, "roost-other-00000000-1.backup.partial"]) writeFileSync(join(share, name), "half");
  await place.put(headAt(Date.now() + HOUR_MS), snapshotTables(state), EXPIRING);
  t.equal(readdirSync(share).length, 4, "another node may be writing it");
  await place.put(headAt(Date.now() + 25 * HOUR_MS), snapshotTables(state), EXPIRING);
  t.strictSame(
    readdirSync(share).filter((name) => name.endsWith(".partial")),
    ["roost-other-00000000-1.backup.partial"],
  );
});

t.test("a command target gets the backup file, and its failure is reported with its last output", async (t) => {
  const { state, headAt } = await world();
  const data = t.testdir({});
  const bytes = await openStateBackupTarget(`| cp "$ROOST_BACKUP" ${data}/copy`, data).put(headAt(0), snapshotTables(state), EXPIRING);
  t.equal(readFileSync(join(data, "copy")).length, bytes);
  await t.rejects(
    openStateBackupTarget("| echo no route >&2; exit 3", data).put(headAt(0), snapshotTables(state), EXPIRING),
    /exited with code 3: no route/,
  );
  t.strictSame(readdirSync(data), ["copy"], "nothing else is left");
});

t.test("a backup dated in the future stops neither the next one nor the alert", async (t) => {
  const {
    store,
    state,
    nodeIds: [nodeId = ""],
  } = await world();
  const last = { atMs: store.nowMs + 8_760 * HOUR_MS, bytes: 7, index: 3 };
  state.write({ table: "backups", key: nodeId, row: { nodeId, place: "/mnt/nas", last } });
  t.ok(isStateBackupDue(state, { nodeId, leading: true }, store.nowMs + 25 * HOUR_MS));
  t.match(stateBackupProblems(state, store.nowMs + 72 * HOUR_MS), [{ code: "backup" }]);
});

/** What the migration from format 2 makes of the fields whose meaning has changed. */
import t from "tap";
import { buildMigratedState } from "../../../src/cluster/persistence/migrate.ts";
import { getBackupEvidence } from "../../../src/model/backup/evidence.ts";
import { formatText } from "../../../src/model/messages/format.ts";
import { listRetainedSnapshots } from "../../../src/model/schedule/schedule.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { findSaveNodeId } from "../../../src/model/volume/save.ts";
import { findFormatOfLevel, requireMigrations } from "../../../src/state/migrations/migrations.ts";
import { unpackSample } from "../../support/releases/formats.ts";
import { addRareFieldsOfFormat2, readStoredTables } from "../../support/releases/stored-rows.ts";

using sample = unpackSample(2, "cluster");
const tables = addRareFieldsOfFormat2(readStoredTables(sample));
const state = buildMigratedState(tables, requireMigrations(2, "the sample"), []);
const getVm = (name: string): Vm => state.vms.get(state.vmIdByName.get(name)!)!;

t.test("the rows of a state backup at level 7 tell its format", async (t) => {
  using release = unpackSample(4, "single");
  t.equal(findFormatOfLevel(7, tables), 2);
  t.equal(findFormatOfLevel(7, readStoredTables(release)), 4);
});

t.test("what is known about a running guest moves into its claim", async (t) => {
  const web = getVm("web");
  t.same(web.claim?.guest, {
    addresses: [{ ip: "10.200.0.9", mac: "52:54:00:00:00:01" }],
    pendingUnplugs: ["vdb"],
    detachedDevices: ["vdc"],
    acceptedLosses: ["disk"],
    stopRefusedAtMs: 5,
    shutdownTimedOutAtMs: web.stateSinceMs,
  });
  t.match(web, { claim: { thawedAtMs: 7 }, restartsAfterStop: true, member: { hasRun: true } });
});

t.test("a disk is saved to the node that has its source, which its VM has left", async (t) => {
  const moved = getVm("moved");
  t.equal(moved.homeNodeId, state.nodeIdByName.get("h1"));
  t.equal(
    findSaveNodeId(state, moved, { ...moved.definition.disks[0]!, save: "default/base.raw", saveId: moved.definition.disks[0]!.sourceId! }),
    state.nodeIdByName.get("h2"),
  );
});

t.test("retention still applies to scheduled snapshots", async (t) => {
  const [schedule] = state.schedules.values();
  t.equal(listRetainedSnapshots(schedule!, [...state.snapshots.values()]).length, 1);
});

t.test("restore tests keep their verdicts", async (t) => {
  for (const [name, passed] of [
    ["web", true],
    ["pending", false],
  ] as const) {
    const { restorable, test } = getBackupEvidence(state, getVm(name).id);
    t.match(test, { passed, backupId: restorable[0]!.id }, name);
    const remembered = state.vmBackupStatus.get(getVm(name).id)?.[passed ? "passedTest" : "failedTest"];
    t.match(remembered, { passed, backupId: restorable[0]!.id, backupOrderMs: restorable[0]!.atMs }, "also once the backup is gone");
  }
});

t.test("a backup that was being deleted is still purged", async (t) => {
  t.notOk(state.vmBackups.has("deleting"));
  t.match(state.backupTrash.get("deleting"), { isPurging: true, backup: { id: "deleting" } });
});

t.test("a store keeps its failure, and no pool is taken over again", async (t) => {
  t.same([...state.backupStores.values()][0]?.failures, { "collect-garbage": { taskId: "t1", message: "no", hint: "retry" } });
  t.same(new Set([...state.pools.values()].map(({ takeOver }) => takeOver?.index)), new Set([0]));
});

t.test("messages that no longer exist keep their words", async (t) => {
  const causes = [...state.tasks.values()].map(({ cause }) => formatText(cause));
  t.match(causes.join("\n"), "retention of schedule nightly");
  t.notMatch(JSON.stringify([...state.rows()]), "by-retention");
});

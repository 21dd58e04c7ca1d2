/** A backup follows its VM through renames: in the index, after the VM is gone, and through its store into another cluster. */
import t, { type Test } from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import { chooseBackup, listBackupsOfName, listShadowed } from "../../../src/model/backup/choose.ts";
import { followRenamesInBackups } from "../../../src/state/migrations/backup-names.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { startBackups } from "../../support/cluster/backups.ts";
import type { MemoryBackupStore } from "../../support/fakes/backup-store.ts";

async function setUp(t: Test) {
  const cluster = await testCluster(1);
  const { store } = cluster;
  const { state } = store;
  const backups = await startBackups(t, cluster);
  const storeId = await backups.createStore();
  const run = async (command: Parameters<typeof backups.ask>[0]): Promise<void> => {
    store.nowMs += 1_000;
    await backups.ask(command);
    await backups.settle();
  };
  return {
    ...backups,
    store,
    state,
    storeId,
    run,
    /** The backup has the VM's first name as its ID. */
    async createBackedUp(name: string, backupId = name): Promise<string> {
      const vmId = await backups.createVm(name);
      await run({ type: "backup.create", vmId, storeId, backupId, description: "" });
      return vmId;
    },
    rename: (vmId: string, name: string) => run({ type: "vm.set", vmId, definition: { ...state.vms.get(vmId)!.definition, name } }),
    delete: (vmId: string, keepDisks = false) => run({ type: "vm.desire", vmId, action: "delete", nodeId: null, keepDisks }),
    scan: () => run({ type: "backup-store.maintain", storeId, action: "scan-backups" }),
    choose: (name: string) => chooseBackup(state, name, listBackupsOfName(state, name)).backup?.id,
  };
}

/** Another cluster, which has scanned the same store. */
async function openInNewCluster(t: Test, { manifests, names }: MemoryBackupStore) {
  const other = await setUp(t);
  for (const [id, manifest] of manifests) other.contents.manifests.set(id, { ...manifest, clusterId: "lost" });
  for (const [id, record] of names) other.contents.names.set(id, record);
  await other.scan();
  return other;
}

for (const keepDisks of [false, true])
  await t.test(`a replacement takes over a name, and both VMs are deleted ${keepDisks ? "to the trash" : "permanently"}`, async (t) => {
    const world = await setUp(t);
    const replacement = await world.createBackedUp("db-new");
    const retired = await world.createBackedUp("db");
    await world.rename(retired, "db-old");
    await world.rename(replacement, "db");
    for (const id of [replacement, retired]) await world.delete(id, keepDisks);
    for (const { choose } of [world, await openInNewCluster(t, world.contents)])
      t.same(["db", "db-old", "db-new"].map(choose), ["db-new", "db", undefined]);
  });

await t.test("a name stands for the last VM that had it, whichever has the newest backup", async (t) => {
  const world = await setUp(t);
  const replacement = await world.createBackedUp("db-new");
  await world.delete(await world.createBackedUp("db"));
  // Not even a clock that is far behind changes the order.
  world.store.nowMs -= 60_000;
  await world.rename(replacement, "db");
  await world.delete(replacement);
  for (const { choose, state } of [world, await openInNewCluster(t, world.contents)]) {
    t.equal(choose("db"), "db-new");
    t.match(listShadowed(state, "db", listBackupsOfName(state, "db"), {}), [{ id: "db" }]);
  }
});

await t.test("an undeleted VM has its name after the one that stood in for it", async (t) => {
  const world = await setUp(t);
  const first = await world.createBackedUp("db", "first");
  await world.delete(first, true);
  await world.delete(await world.createBackedUp("db", "second"));
  t.equal(world.choose("db"), "second");
  await world.run({ type: "vm.undelete", vmId: first, name: "db" });
  t.equal((await openInNewCluster(t, world.contents)).choose("db"), "first");
});

await t.test("a VM that is purged from the trash leaves its backups under its own name", async (t) => {
  const world = await setUp(t);
  const vmId = await world.createBackedUp("db");
  await world.delete(vmId, true);
  await world.run({ type: "trash.purge", vmIds: [vmId] });
  t.equal(world.state.vmBackups.get("db")!.vmName, "db");
  t.equal((await openInNewCluster(t, world.contents)).choose("db"), "db");
});

await t.test("a backup in the trash is renamed too", async (t) => {
  const world = await setUp(t);
  const vmId = await world.createBackedUp("a");
  await world.run({ type: "backup.delete", backupIds: ["a"] });
  await world.rename(vmId, "b");
  await world.delete(vmId);
  await world.run({ type: "backup.undelete", backupIds: ["a"] });
  t.equal(world.choose("b"), "a");
});

await t.test("a record is written again after a failure, and after it was lost", async (t) => {
  const world = await setUp(t);
  const vmId = await world.createBackedUp("a");
  world.faults.gate = () => Promise.reject(unavailable("store-unavailable", "HTTP 503"));
  await world.rename(vmId, "b");
  world.faults.gate = undefined;
  t.equal(world.contents.names.size, 0);
  world.store.nowMs += 3_600_000;
  await world.lead();
  t.equal(world.contents.names.get(vmId)?.name, "b");
  t.equal(world.state.backupStores.get(world.storeId)!.namesChangedRevision, undefined);
  world.contents.names.clear();
  await world.scan();
  t.equal(world.contents.names.get(vmId)?.name, "b");
});

await t.test("a record cannot rename the backups of a VM that exists, as after a state restore", async (t) => {
  const world = await setUp(t);
  const vmId = await world.createBackedUp("a");
  world.contents.names.set(vmId, { vmId, name: "b", atMs: world.store.nowMs + 60_000 });
  await world.scan();
  t.equal(world.state.vmBackups.get("a")!.vmName, "a");
  t.equal((await openInNewCluster(t, world.contents)).choose("a"), "a");
});

await t.test("without a record, a VM goes by the name in its newest manifest", async (t) => {
  const world = await setUp(t);
  const vmId = await world.createBackedUp("a");
  await world.rename(vmId, "b");
  await world.run({ type: "backup.create", vmId, storeId: world.storeId, backupId: "b", description: "" });
  world.contents.names.clear();
  const { state } = await openInNewCluster(t, world.contents);
  t.same([listBackupsOfName(state, "a").length, listBackupsOfName(state, "b").length], [0, 2]);
});

await t.test("the backups of 0.1.0 get the present names of their VMs", async (t) => {
  const backup = (id: string, vmId: string, vmName: string, atMs: number) => [id, { id, storeId: "s", vmId, vmName, atMs }] as const;
  const rows = [backup("1", "live", "db-new", 1), backup("2", "gone", "x", 2), backup("3", "gone", "db", 3)];
  const tables = new Map<string, Map<string, unknown>>([
    ["vms", new Map([["live", { definition: { name: "db" } }]])],
    ["vmBackups", new Map(rows)],
    ["backupStores", new Map([["s", {}]])],
  ]);
  const migrated = followRenamesInBackups(tables, { holders: [], open: () => null, seal: () => "" });
  const expected = [{ vmName: "db", formerName: "db-new", namedAtMs: 4 }, { vmName: "db", formerName: "x" }, rows[2]![1]];
  t.match([...migrated.get("vmBackups")!.values()], expected);
  t.same(migrated.get("backupStores")!.get("s"), { namesChangedRevision: 0 });
});

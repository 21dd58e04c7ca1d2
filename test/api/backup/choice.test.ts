/** Which backup a VM's name stands for, through the CLI, so that one VM and `--all` are seen to agree. */
import t, { type Test } from "tap";
import { notFound, unavailable } from "../../../src/base/errors.ts";
import type { VmBackup } from "../../../src/model/backup/backup.ts";
import type { BackupStoreRow } from "../../../src/model/backup/store.ts";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { transcript } from "../../support/api/golden.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";

const OLD = "aaaaaaaaaaaa";
const NEW = "bbbbbbbbbbbb";
const OTHER = "cccccccccccc";
const COPY = `${NEW}-f`;
const NAS = "store-1";

/** The deleted VM `db` has two backups in `nas`. The store `far` is empty. */
async function setUp(t: Test) {
  const host = await cliHost();
  const agents = startFakeAgents(host.cluster);
  t.teardown(async () => {
    agents();
    await host.close();
  });
  const { store, server } = host.cluster;
  const { state } = store;
  await store.propose(createPool({ id: "p", name: "default", path: "/p", shared: false }), { actor: "test" });
  await agents.quiet();
  await host.run("vm create web --disk 1GiB --cpus 1 --memory 128MiB --network none --wait".split(" "));
  const web = state.vms.get(state.vmIdByName.get("web")!)!;
  const manifests = new Map<string, BackupManifest>();
  const deadStores = new Set<string>();
  server.subsystems.backupStores.readManifest = async (id) => {
    if (deadStores.has(state.vmBackups.get(id)!.storeId)) throw unavailable("store-unavailable", "HTTP 503");
    if (!manifests.has(id)) throw notFound("backup", id);
    return manifests.get(id)!;
  };
  const backUp = (id: string, atMs: number, { vmId = "vm-db", vmName = "db", ...row }: Partial<VmBackup> = {}): void => {
    const vm = { ...web, id: vmId, definition: { ...web.definition, name: vmName } };
    manifests.set(id, storeBackup(state, vm, { id, atMs, ...row }));
  };
  const writeStore = (row: BackupStoreRow): void => state.write({ table: "backupStores", key: row.id, row });
  backUp(OLD, 1_000);
  backUp(NEW, 2_000);
  const nas = state.backupStores.get(NAS)!;
  writeStore({ ...nas, id: "far", name: "far", markerId: "f" });
  const unmountNas = (): void => {
    for (const node of state.nodes.values()) {
      const info = { ...node.info!, backupStores: [{ storeId: NAS, problem: "not mounted" }] };
      state.write({ table: "nodes", key: node.id, row: { ...node, info } });
    }
  };
  return {
    state,
    server,
    web,
    nas,
    manifests,
    deadStores,
    backUp,
    writeStore,
    unmountNas,
    host,
    stopAgents: agents,
    run: (line: string) => transcript(host, [line]),
  };
}

type World = Awaited<ReturnType<typeof setUp>>;

const foreign = (cluster: string): Partial<VmBackup> => ({ vmId: `vm-${cluster}`, foreign: true, foreignClusterId: cluster });

interface Case {
  change: (world: World) => void;
  flags?: string;
  /** Absent: it is refused. */
  takes?: string;
  says?: RegExp;
}

const CASES: Record<string, Case> = {
  "the original comes before its copy": { change: ({ backUp }) => backUp(COPY, 2_000, { storeId: "far" }), takes: NEW },
  "a later VM of that name is in the trash, and has no backup": {
    change: ({ state, web }) => {
      const vm = { ...web, id: "vm-later", instanceId: "vm-later", definition: { ...web.definition, name: "db" } };
      state.write({ table: "trash", key: vm.id, row: { vm, atMs: 3_000, policyIds: [], by: "test" } });
    },
    says: /is not of the last VM db, but of an earlier VM/,
  },
  "a damaged backup": { change: ({ backUp }) => backUp(NEW, 2_000, { damaged: ["vda"] }), takes: OLD, says: /b{12} in nas: damaged/ },
  "a backup that a scan has missed": { change: ({ backUp }) => backUp(NEW, 2_000, { missing: true }), takes: OLD, says: /no longer in/ },
  "a manifest that is gone": { change: ({ manifests }) => manifests.delete(NEW), takes: OLD, says: /no longer in the store/ },
  "an unreachable store, and a copy": {
    change: ({ backUp, unmountNas }) => (backUp(COPY, 2_000, { storeId: "far" }), unmountNas()),
    takes: COPY,
    says: /skipped backup b{12} in nas: no node can reach the store/,
  },
  "a store that fails only when it is read, and a copy": {
    change: ({ backUp, deadStores }) => (backUp(COPY, 2_000, { storeId: "far" }), deadStores.add(NAS)),
    takes: COPY,
    says: /the store cannot be read \(.*HTTP 503/,
  },
  "a dead store, and only an older copy": {
    change: ({ backUp, deadStores }) => (backUp(`${OLD}-f`, 1_000, { storeId: "far" }), deadStores.add(NAS)),
    says: /b{12}, is only in backup store nas, which cannot be read/,
  },
  "the same with --store": {
    change: ({ backUp, deadStores }) => (backUp(`${OLD}-f`, 1_000, { storeId: "far" }), deadStores.add(NAS)),
    flags: "--store far",
    takes: `${OLD}-f`,
    says: /b{12} in nas: another store was asked for/,
  },
  "another cluster's is newer": { change: ({ backUp }) => backUp(OTHER, 3_000, foreign("east")), says: /several clusters.*east/ },
  "--store does not change which VM is meant": {
    change: ({ backUp }) => backUp(OTHER, 1_500, { ...foreign("east"), storeId: "far" }),
    flags: "--store far",
    says: /no intact backup of VM db/,
  },
  "another cluster's is older": {
    change: ({ backUp }) => backUp(OTHER, 1_500, foreign("east")),
    takes: NEW,
    says: /c{12} in nas: of another cluster's VM/,
  },
  "a manifest that no scan could read": {
    change: ({ writeStore, nas }) => writeStore({ ...nas, unreadable: 1 }),
    takes: NEW,
    says: /1 backup in store nas cannot be read, and may be newer/,
  },
  "two other clusters": {
    change: ({ backUp }) => (backUp(OLD, 1_000, foreign("west")), backUp(NEW, 2_000, foreign("east"))),
    says: /several clusters[^]*--from-cluster/,
  },
  "the same with --from-cluster": {
    change: ({ backUp }) => (backUp(OLD, 1_000, foreign("west")), backUp(NEW, 2_000, foreign("east"))),
    flags: "--from-cluster west",
    takes: OLD,
    says: /of another cluster's VM/,
  },
  "an earlier VM does not stand in for a damaged one": {
    change: ({ backUp }) => backUp(OTHER, 3_000, { vmId: "vm-later", damaged: [] }),
    says: /no intact backup of VM db/,
  },
  "a VM that has had the name only for a while": {
    change: ({ backUp }) => backUp(OTHER, 3_000, { vmId: "vm-2", vmName: "web", formerName: "db", namedAtMs: 4_000 }),
    takes: NEW,
  },
  "a VM that got the name after its last backup": {
    change: ({ backUp }) => backUp(OTHER, 500, { vmId: "vm-2", formerName: "db-new", namedAtMs: 4_000 }),
    takes: OTHER,
    says: /of another VM that had this name/,
  },
  "a future date that may be the newest": {
    change: ({ backUp }) => backUp(OTHER, 9e12, { orderMs: 3_000 }),
    says: /c{12} of VM db was dated in the future/,
  },
  "a future date that has been overtaken": {
    change: ({ backUp }) => backUp(OTHER, 9e12, { orderMs: 1_500 }),
    takes: NEW,
    says: /c{12} in nas: dated in the future/,
  },
  "a store that has not been scanned": {
    change: ({ writeStore, nas: { scannedAtMs: _, ...nas } }) => writeStore(nas),
    says: /nas has not been scanned[^]*roost backup store scan nas/,
  },
};

for (const [name, { change, flags = "", takes, says }] of Object.entries(CASES))
  await t.test(name, async (t) => {
    const world = await setUp(t);
    change(world);
    for (const what of ["db", "--all"]) {
      const output = await world.run(`restore ${what} --dry-run ${flags}`.trim());
      t.equal(/would.* backup ([\w-]+)/i.exec(output)?.[1], takes, output);
      if (says !== undefined) t.match(output, says);
    }
  });

await t.test("--all names the VMs that it leaves out, and a former name leads to the new one", async (t) => {
  const { backUp, run } = await setUp(t);
  backUp(OTHER, 500, { vmId: "vm-2", formerName: "db-new" });
  backUp("dddddddddddd", 500, { vmId: "vm-3", vmName: "web" });
  const output = await run("restore --all --dry-run");
  t.match(output, /left out another VM that was named db .*`roost restore db --backup c{12} --name NEW_NAME`/);
  t.match(output, /left out another VM that was named web/);
  t.match(await run("restore db-new"), /was renamed to db/);
});

await t.test("the other commands choose in the same way, and an ID is never replaced", async (t) => {
  const { web, backUp, deadStores, run } = await setUp(t);
  const own = { vmId: web.id, vmName: "web" };
  backUp(OTHER, 3_000, own);
  backUp(`${OTHER}-f`, 3_000, { ...own, storeId: "far" });
  deadStores.add(NAS);
  for (const line of ["backup test web", "backup attach web --vm web"]) t.match(await run(line), /skipped backup c{12} in nas/);
  for (const line of ["backup test db", "backup attach db --vm web", "backup files db", "backup copy db --store far"])
    t.match(await run(line), /is only in backup store nas/);
  t.match(await run(`restore web --backup ${OTHER} --name other`), /HTTP 503[^]*far has the same data as backup c{12}-f/);
});

await t.test("--all names the VMs that only another store has", async (t) => {
  const { backUp, run } = await setUp(t);
  backUp(OTHER, 3_000, { vmId: "vm-mail", vmName: "mail", storeId: "far" });
  t.match(await run("restore --all --store far --dry-run"), /only other stores have their backups: db/);
});

await t.test("--all does not take an unfinished restore for a VM that exists", async (t) => {
  const { host, stopAgents, run } = await setUp(t);
  stopAgents();
  await run(`restore db --backup ${NEW} --yes`);
  const { err } = await host.run("restore --all --yes --timeout 2s".split(" "), { nowMs: Date.now });
  t.match(err, /timed out after 2s/);
});

await t.test("a scan that outlasts --timeout does not lead to a restore from the previous one", async (t) => {
  const { host, stopAgents } = await setUp(t);
  stopAgents();
  const { err } = await host.run("restore db --yes --timeout 2s".split(" "), { nowMs: Date.now });
  t.match(err, /scanning store \w+ timed out/);
});

await t.test("the target of a copy need not have been scanned", async (t) => {
  const { nas, writeStore, run } = await setUp(t);
  const { scannedAtMs: _, ...unscanned } = nas;
  writeStore({ ...unscanned, id: "new", name: "new", markerId: "n" });
  t.notMatch(await run("backup copy db --store new --dry-run"), /error/);
});

await t.test("a VM that does not exist may have been taken over, so its store is scanned first", async (t) => {
  const { state, web, backUp, run } = await setUp(t);
  const hasScanned = (): boolean => [...state.tasks.values()].some(({ action }) => action === "scan-backups");
  backUp(OTHER, 3_000, { vmId: web.id, vmName: "web" });
  await run("restore web --name other");
  t.equal(hasScanned(), false);
  await run("restore db");
  t.equal(hasScanned(), true);
});

await t.test("a node that may not have a store's secrets names the voters, and does not take the store for unreadable", async (t) => {
  const { state, server, nas, backUp, writeStore, run } = await setUp(t);
  backUp(COPY, 2_000, { storeId: "far" });
  writeStore({ ...nas, secrets: { key: "sealed" } });
  server.vault.canRead = () => false;
  state.write({ table: "nodes", key: server.nodeId, row: { ...state.nodes.get(server.nodeId)!, role: "non-voter" } });
  t.match(await run("restore db --dry-run"), /is not a voter: it cannot read backup store nas/);
});

await t.test("a takeover may be in any store", async (t) => {
  const { state, backUp, run } = await setUp(t);
  backUp(COPY, 2_000, { storeId: "far" });
  await run("restore db");
  const scanned = [...state.tasks.values()].filter(({ action }) => action === "scan-backups").map(({ object }) => object.name);
  t.same(scanned.toSorted(), ["far", "nas"]);
});

await t.test("show and verify say which backups they have skipped for a VM's name", async (t) => {
  const { backUp, run } = await setUp(t);
  backUp(NEW, 2_000, { damaged: ["vda"] });
  for (const verb of ["show", "verify"]) {
    t.match(await run(`backup ${verb} db`), /warning: skipped backup b{12} in nas: damaged/);
    t.notMatch(await run(`backup ${verb} ${OLD}`), /skipped/);
  }
});

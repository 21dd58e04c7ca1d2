/** From the development builds of December 29 to 31, 2026, to release 0.1.0. No table was renamed, and no prefix changed. */
import { resealSecrets } from "./from-2-secrets.ts";
import { chainSteps, getRows, mapRows, mapValues, type Migration, omitFields, setRows, type StoredTables } from "./migration.ts";

export const FROM_2_TO_4: Migration = {
  from: 2,
  to: 4,
  migrateTables: chainSteps(
    resealSecrets,
    dropSchedulerHistory,
    recordSourceNodes,
    migrateVms,
    dropMachineFlags,
    numberScheduledSnapshots,
    migrateRestoreTests,
    trashDeletedBackups,
    splitStoreFailures,
    migrateNodes,
    addRequiredFields,
    endTakeOvers,
    quoteRemovedMessages,
  ),
};

/** It holds old values of rows, in their old shapes. It is a ring buffer, so its readers expect decisions to be missing. */
function dropSchedulerHistory(tables: StoredTables): StoredTables {
  return setRows(tables, "history", []);
}

interface Vm {
  id: string;
  stateSinceMs: number;
  history: { state: string }[];
  claim: { generation: number; guest?: object } | null;
  member?: object;
  firstHomeNodeId?: string;
  guest?: object;
  frozen?: { generation: number; endedMs: number };
  mayStillObey?: true;
  renews?: true;
}

/** The node that has a disk's local source file was stored once per VM, and is now stored with each volume. */
function recordSourceNodes(tables: StoredTables): StoredTables {
  const trashed = [...getRows<{ vm: Vm }>(tables, "trash").values()].map(({ vm }) => vm);
  const firstHomes = new Map([...getRows<Vm>(tables, "vms").values(), ...trashed].map((vm) => [vm.id, vm.firstHomeNodeId]));
  const localPools = [...getRows<{ name: string; shared: boolean }>(tables, "pools").values()].filter(({ shared }) => !shared);
  return mapRows<{ vmId: string | null; source: unknown }>(tables, "volumes", (volume) => {
    const { vmId, source } = volume;
    const sourceNodeId = firstHomes.get(vmId ?? "");
    const hasLocalSource = typeof source === "string" && localPools.some(({ name }) => source.startsWith(`${name}/`));
    return sourceNodeId !== undefined && hasLocalSource ? { ...volume, sourceNodeId } : volume;
  });
}

function migrateVms(tables: StoredTables): StoredTables {
  return mapRows<{ vm: Vm }>(mapRows(tables, "vms", migrateVm), "trash", (row) => ({ ...row, vm: migrateVm(row.vm) }));
}

/** They are now derived: every VM has them, unless it was adopted. */
const MACHINE_FLAGS = ["singleSocket", "tuned"];
const GUEST_FIELDS = ["pendingUnplugs", "detachedDevices", "acceptedLosses", "stopRefusedAtMs"];

function migrateVm(vm: Vm): object {
  const { member, renews, history } = vm;
  return {
    ...omitFields(vm, [...MACHINE_FLAGS, ...GUEST_FIELDS, "guest", "frozen", "mayStillObey", "renews", "firstHomeNodeId"]),
    claim: migrateClaim(vm),
    ...(renews && { restartsAfterStop: true }),
    ...(member && history.some(({ state }) => state === "running") && { member: { ...member, hasRun: true } }),
  };
}

/** What ends with the claim has moved into it. */
function migrateClaim(vm: Vm): object | null {
  const { claim, frozen } = vm;
  if (claim === null) return null;
  const guest = {
    ...claim.guest,
    ...vm.guest,
    ...Object.fromEntries(Object.entries(vm).filter(([name]) => GUEST_FIELDS.includes(name))),
    // The VM went back to running when the shutdown timed out.
    ...(vm.mayStillObey && { shutdownTimedOutAtMs: vm.stateSinceMs }),
  };
  return {
    ...claim,
    ...(Object.keys(guest).length > 0 && { guest }),
    ...(frozen?.generation === claim.generation && { thawedAtMs: frozen.endedMs }),
  };
}

function dropMachineFlags(tables: StoredTables): StoredTables {
  const migrated = mapRows<{ config: object | null }>(tables, "snapshots", (row) => ({
    ...row,
    config: row.config && omitFields(row.config, MACHINE_FLAGS),
  }));
  return mapRows<{ copy?: { destination: { machine?: object } } }>(migrated, "tasks", (task) => {
    const { copy } = task;
    if (copy?.destination.machine === undefined) return task;
    return {
      ...task,
      copy: { ...copy, destination: { ...copy.destination, machine: omitFields(copy.destination.machine, MACHINE_FLAGS) } },
    };
  });
}

/** Retention went by date, and now applies only to snapshots with a sequence number. Later ones get a Raft index, which is higher than these. */
function numberScheduledSnapshots(tables: StoredTables): StoredTables {
  const rows = getRows<{ id: string; createdBy: string; createdAtMs: number; inTrash?: true }>(tables, "snapshots");
  const scheduled = [...rows.values()].filter(({ createdBy, inTrash }) => createdBy.startsWith("schedule:") && inTrash !== true);
  const sequences = new Map(scheduled.toSorted((a, b) => a.createdAtMs - b.createdAtMs).map(({ id }, i) => [id, i + 1]));
  return mapRows<{ id: string }>(tables, "snapshots", (row) => (sequences.has(row.id) ? { sequence: sequences.get(row.id), ...row } : row));
}

interface BackupTest {
  atMs: number;
  passed: boolean;
  message: unknown;
}

interface Backup {
  id: string;
  vmId: string;
  atMs: number;
  test?: BackupTest;
  deleting?: true;
}

/** Results now name their backup, and are ordered by revision. `failedTest` was always the VM's last test, so it gets the highest. */
function migrateRestoreTests(tables: StoredTables): StoredTables {
  const tested = [...getRows<Backup>(tables, "vmBackups").values()].filter(({ test }) => test !== undefined);
  const backupsByTest = new Map(tested.map((backup) => [`${backup.vmId} ${backup.test!.atMs}`, backup]));
  const toResult = (vmId: string, test: BackupTest, revision: number): object => {
    const backup = backupsByTest.get(`${vmId} ${test.atMs}`);
    return { revision, backupId: backup?.id ?? "", backupOrderMs: backup?.atMs ?? test.atMs, ...test, ...backup?.test };
  };
  const migrated = mapRows<{ provenAtMs?: number; failedTest?: BackupTest }>(tables, "vmBackupStatus", (row, vmId) => {
    const { provenAtMs, failedTest, ...status } = row;
    return {
      ...status,
      ...(provenAtMs !== undefined && { passedTest: toResult(vmId, { atMs: provenAtMs, passed: true, message: "" }, 0) }),
      ...(failedTest && { failedTest: toResult(vmId, failedTest, 1) }),
    };
  });
  return mapRows<Backup>(migrated, "vmBackups", (row) => (row.test ? { ...row, test: { revision: 0, ...row.test } } : row));
}

/** A backup that was waiting for garbage collection now does so in the trash. */
function trashDeletedBackups(tables: StoredTables): StoredTables {
  const deleted = [...getRows<Backup>(tables, "vmBackups")].filter(([, { deleting }]) => deleting === true);
  const trashed = deleted.map(
    ([id, row]) => [id, { backup: omitFields(row, ["deleting"]), atMs: row.atMs, by: "leader", isPurging: true }] as const,
  );
  const migrated = mapRows<Backup>(tables, "vmBackups", (row) => (row.deleting === true ? null : row));
  return setRows(migrated, "backupTrash", [...getRows(tables, "backupTrash"), ...trashed]);
}

function splitStoreFailures(tables: StoredTables): StoredTables {
  return mapRows<{ failure?: { action: string } }>(tables, "backupStores", ({ failure, ...store }) => ({
    ...store,
    ...(failure && { failures: { [failure.action]: omitFields(failure, ["action"]) } }),
  }));
}

function migrateNodes(tables: StoredTables): StoredTables {
  return mapRows<{ role: string; info: object | null; drain?: { restarting: string[] } }>(tables, "nodes", (node) => ({
    ...node,
    role: node.role === "follower" ? "non-voter" : node.role,
    // Problems were sentences, and now have codes. Each agent reports them again when it starts.
    info: node.info && omitFields(node.info, ["problems"]),
    ...(node.drain && { drain: { accepted: [], evicted: node.drain.restarting, ...node.drain } }),
  }));
}

function addRequiredFields(tables: StoredTables): StoredTables {
  let migrated = mapRows<{ reboot?: object }>(tables, "cluster", (cluster) => ({
    ...cluster,
    ...(cluster.reboot && { reboot: { accepted: [], cpuModels: [], cpuFeatures: [], evictedVmIds: [], ...cluster.reboot } }),
  }));
  migrated = mapRows<object>(migrated, "selfTests", (row) => ({ accepted: [], ...row }));
  return mapRows<object>(migrated, "users", (row) => ({ createdRevision: 0, ...row }));
}

/**
 * A node's own record of the take-overs that it has done changed its form, and now reads as none. The node would take the pool over again,
 * even if the directory has since become an empty mount point. Index 0 marks the request as done.
 */
function endTakeOvers(tables: StoredTables): StoredTables {
  return mapRows<{ takeOver?: object }>(tables, "pools", (pool) =>
    pool.takeOver ? { ...pool, takeOver: { ...pool.takeOver, index: 0 } } : pool,
  );
}

/** The words before the schedule's name, by message code. */
const REMOVED_MESSAGES = new Map([
  ["by-retention", "retention of schedule"],
  ["deleted-by-retention", "deleted by the retention of schedule"],
]);

function quoteRemovedMessages(tables: StoredTables): StoredTables {
  return ["tasks", "events", "activity", "audit"].reduce((migrated, table) => mapRows(migrated, table, quoteRemoved), tables);
}

/** Messages nest, so this visits every value. */
function quoteRemoved(value: unknown): unknown {
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map(quoteRemoved);
  const { code = "", values } = value as { code?: string; values?: { schedule?: string } };
  const words = REMOVED_MESSAGES.get(code);
  if (words !== undefined && values?.schedule !== undefined) return { code: "quote", values: { text: `${words} ${values.schedule}` } };
  return mapValues(value as Record<string, unknown>, quoteRemoved);
}

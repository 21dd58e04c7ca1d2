/**
 * Each table, declared once. Restarts, checkpoints, backups and digests use every table in this list. So does the history of the scheduler's inputs,
 * unless the table says otherwise. A transaction reads and writes all of them by name. What follows from a change to a row is in reactions.ts.
 */
import type { Ceph, CephDisk } from "../model/ceph/ceph.ts";
import type { Provider } from "../model/access/identity-provider.ts";
import type { RevokedSession, User } from "../model/access/user.ts";
import type { Alert } from "../model/health/alert.ts";
import type { StateBackupStatus } from "../model/cluster/state-backup.ts";
import { isCopy, type TrashedBackup, type VmBackup, type VmBackupStatus } from "../model/backup/backup.ts";
import type { Cluster, JoinToken } from "../model/cluster/cluster.ts";
import type { DigestRow } from "../model/cluster/digest.ts";
import type { Fencing } from "../model/ha/fencing.ts";
import type { Node } from "../model/node/node.ts";
import type { ZoneRole } from "../model/placement/policy.ts";
import type { RebalanceMove } from "../model/placement/rebalance.ts";
import { apiNames, getResourceVdc, type ResourceKind, type ResourceRow } from "../model/resource.ts";
import { RESOURCE_KINDS, type ResourceRows, type ResourceTable } from "../model/resources.ts";
import type { ScheduleRun } from "../model/schedule/run.ts";
import type { SelfTest } from "../model/self-test/self-test.ts";
import type { Service } from "../model/service/service.ts";
import type { StoredUserData } from "../model/vm/stored-user-data.ts";
import { getSourceId } from "../model/volume/sources.ts";
import { type Volume, volumeReference } from "../model/volume/volume.ts";
import { AuditRows } from "./access/audit-log.ts";
import { BenchRows } from "./cluster/bench.ts";
import { CallerResults } from "./requests/response-cache.ts";
import { EventRing } from "./events.ts";
import { HistoryRows } from "./history-rows.ts";
import { LeaseRows } from "./network/rows.ts";
import { NodeResults } from "./requests/deduplication.ts";
import { SnapshotRows } from "./snapshot/rows.ts";
import { Table, type TableRows } from "./table.ts";
import { TaskRows } from "./task/rows.ts";
import { indexReferences, TrashRows, VmRows } from "./vm/rows.ts";
import type { Edge } from "../model/edge/edge.ts";
import type { DiskReplica } from "../model/replica/replica.ts";
import type { Meter, MeteringClock, UsageRecord } from "../model/pricing/metering.ts";
import type { TrashClock, TrashTimer } from "../model/retention/trash.ts";
import type { UsageByVdc } from "../model/access/vdc.ts";
import { isCanary } from "../model/self-test/canaries.ts";
import type { NodeRemains } from "../model/node/remains.ts";
import type { Difference, Review } from "../model/recovery/review.ts";
import type { OnRecovery } from "../model/cluster/on-recovery.ts";
import {
  recoverCeph,
  recoverCephDisk,
  recoverCluster,
  recoverEdge,
  recoverReplica,
  recoverTrashedBackup,
  recoverVm,
  recoverVolume,
} from "./cluster/recovered-rows.ts";

interface TableSpec<Rows extends TableRows<unknown>> {
  /** Its key prefix on disk. Never reuse one. */
  prefix: string;
  /** What holds its rows in memory. */
  rows: () => Rows;
  /** True: its rows change with every command, so watchers of objects are not told about them. */
  bookkeeping?: boolean;
  /** What filters, scores and reasons read from it. The history stores these fields. */
  scheduler: SchedulerReads<keyof RowType<Rows> & string>;
  /** What a recovery or a state restore does to each row. What concerns several rows is in cluster/recovery.ts. */
  onRecovery: OnRecovery<RowType<Rows>>;
}

type RowType<Rows> = Rows extends TableRows<infer Row> ? Row : never;

export type SchedulerReads<Field extends string> =
  | "all"
  | "nothing"
  | { only: readonly Field[] }
  /** `unread`: placeholder values for the fields that are not stored. */
  | { allBut: readonly Field[]; unread?: { readonly [F in Field]?: unknown } };

function table<Rows extends TableRows<unknown>>(declaration: TableSpec<Rows>): TableSpec<Rows> {
  return declaration;
}

function resourceTable(kind: ResourceKind): TableSpec<Table<ResourceRow>> {
  const { readByScheduler, ...declaration } = kind.table;
  const { table: name } = apiNames(kind);
  const toVdc = (row: ResourceRow | null): string | null => row && getResourceVdc(kind, row);
  return {
    ...declaration,
    rows: () =>
      new Table<ResourceRow>({
        getName: (row) => row.name,
        count: (usage, before, after) => usage.replaceResource(name, toVdc(before), toVdc(after)),
      }),
    scheduler: readByScheduler === true ? "all" : "nothing",
    onRecovery: kind.onRecovery,
  };
}

/** Tenants do not decide on copies, so those do not count against their quota. */
function countBackup(usage: UsageByVdc, before: VmBackup | null, after: VmBackup | null): void {
  const backup = before ?? after;
  if (backup !== null && !isCopy(backup) && !isCanary(backup)) usage.replaceBackup(before, after);
}

const resources = Object.fromEntries(RESOURCE_KINDS.map((kind) => [apiNames(kind).table, resourceTable(kind)])) as unknown as {
  [T in ResourceTable]: TableSpec<Table<ResourceRows[T]>>;
};

/** Nodes compare their digests in this order. */
export const TABLES = {
  /** One row, `self`. */
  cluster: table({
    prefix: "10",
    rows: () => new Table<Cluster>(),
    scheduler: { only: ["settings", "vdcSettings"] },
    onRecovery: recoverCluster,
  }),
  nodes: table({
    prefix: "11",
    rows: () => new Table<Node>({ getName: (node) => node.name, isPast: (node) => node.state === "removed" }),
    scheduler: {
      allBut: [
        "stateSinceMs",
        "silence",
        "holds",
        "lapsed",
        "run",
        "formerRuns",
        "role",
        "joinedAtMs",
        "tokenId",
        "apiAddress",
        "peerAddress",
        "formerAddresses",
        "parkedMs",
        "parkedUntilMs",
        "parkRevision",
        "haPause",
        "haPauseRanOutMs",
        "claimRevision",
        "revision",
      ],
    },
    onRecovery: "keep",
  }),
  vms: table({
    prefix: "12",
    rows: () => new VmRows(),
    scheduler: {
      allBut: [
        "createdAtMs",
        "movedAtMs",
        "formerBootDisk",
        "revision",
        "stateSinceMs",
        "reason",
        "pendingReasons",
        "decisions",
        "generation",
        "warnings",
        "retryAtMs",
        "heldTries",
        "cloudFailures",
        "endedSoon",
        "history",
        "failover",
      ],
      unread: {
        createdAtMs: 0,
        revision: 0,
        stateSinceMs: 0,
        reason: null,
        pendingReasons: [],
        generation: 0,
        warnings: [],
        retryAtMs: 0,
        history: [],
        failover: null,
      },
    },
    onRecovery: recoverVm,
  }),
  /** A recovery ends the open ones (cluster/open-work.ts). */
  tasks: table({ prefix: "19", rows: () => new TaskRows(), scheduler: "nothing", onRecovery: "keep" }),
  /** By the zone's name. */
  zoneRoles: table({ prefix: "17", rows: () => new Table<ZoneRole>(), scheduler: "all", onRecovery: "keep" }),
  /** By number. */
  rebalanceMoves: table({ prefix: "52", rows: () => new Table<RebalanceMove>(), scheduler: "nothing", onRecovery: "keep" }),
  /** By the node's id. Has secrets. */
  fencing: table({ prefix: "18", rows: () => new Table<Fencing>(), scheduler: "nothing", onRecovery: "keep" }),
  tokens: table({ prefix: "14", rows: () => new Table<JoinToken>(), scheduler: "nothing", onRecovery: "keep" }),
  /** Outcomes of nodes' own proposals, stored in batches (src/state/codec.ts). */
  requests: table({ prefix: "15", rows: () => new NodeResults(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  /** Outcomes of callers' requests. */
  callers: table({ prefix: "81", rows: () => new CallerResults(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  /** The notable events, which outlast the others. */
  activity: table({ prefix: "89", rows: () => new EventRing(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  events: table({ prefix: "82", rows: () => new EventRing(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  /** The inputs of the scheduler before each command. */
  history: table({ prefix: "20", rows: () => new HistoryRows(), scheduler: "nothing", onRecovery: "keep" }),
  digests: table({ prefix: "83", rows: () => new Table<DigestRow>(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  bench: table({ prefix: "90", rows: () => new BenchRows(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  volumes: table({
    prefix: "21",
    rows: () =>
      new Table({
        indexes: {
          // Several nodes may have a file of the same name, each in its own local pool.
          byFile: (volume: Volume) => [volumeReference(volume)],
          bySourceId: (volume: Volume) => [getSourceId(volume)],
          byName: ({ name }: Volume) => (name === undefined ? [] : [name]),
          byOwner: ({ role }: Volume) => ("ownerId" in role ? [role.ownerId] : []),
        },
        count: (usage, before, after) => usage.replaceVolume(before, after),
      }),
    scheduler: "nothing",
    onRecovery: recoverVolume,
  }),
  /** By the VM's id. */
  trash: table({ prefix: "22", rows: () => new TrashRows(), scheduler: "nothing", onRecovery: "keep" }),
  /** One row, `self`. */
  trashClock: table({ prefix: "26", rows: () => new Table<TrashClock>(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  /** By `toTimerKey`. */
  trashTimers: table({ prefix: "29", rows: () => new Table<TrashTimer>(), bookkeeping: true, scheduler: "nothing", onRecovery: "drop" }),
  /** By the leased address. */
  leases: table({ prefix: "35", rows: () => new LeaseRows(), scheduler: "nothing", onRecovery: "keep" }),
  edges: table({ prefix: "69", rows: () => new Table<Edge>(), scheduler: "nothing", onRecovery: recoverEdge }),
  users: table({
    prefix: "23",
    rows: () => new Table<User>({ getName: (user) => user.name, isPast: (user) => user.deletedAtMs !== undefined }),
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  /** By session id. */
  endedSessions: table({ prefix: "57", rows: () => new Table<RevokedSession>(), scheduler: "nothing", onRecovery: "keep" }),
  /** One row, `self`. Has a secret. */
  provider: table({ prefix: "24", rows: () => new Table<Provider & { revision: number }>(), scheduler: "nothing", onRecovery: "keep" }),
  /** By revision. */
  audit: table({ prefix: "28", rows: () => new AuditRows(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  alerts: table({ prefix: "44", rows: () => new Table<Alert>(), scheduler: "nothing", onRecovery: "keep" }),
  /** By the id of the node that makes them, or `STORE_ROW`. */
  backups: table({ prefix: "46", rows: () => new Table<StateBackupStatus>(), scheduler: "nothing", onRecovery: "keep" }),
  /** One row, `self`. */
  selfTests: table({ prefix: "91", rows: () => new Table<SelfTest>(), scheduler: "nothing", onRecovery: "keep" }),
  snapshots: table({ prefix: "60", rows: () => new SnapshotRows(), scheduler: "nothing", onRecovery: "keep" }),
  nodeRemains: table({ prefix: "98", rows: () => new Table<NodeRemains>(), scheduler: "nothing", onRecovery: "keep" }),
  vmBackups: table({
    prefix: "61",
    rows: () =>
      new Table({
        indexes: {
          byVm: ({ vmId }: VmBackup) => [vmId],
          byVmName: ({ vmName }) => [vmName],
          byStore: ({ storeId }) => [storeId],
        },
        count: countBackup,
      }),
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  backupTrash: table({
    prefix: "25",
    rows: () =>
      new Table({
        indexes: {
          byVm: ({ backup }: TrashedBackup) => [backup.vmId],
          byStore: ({ backup }) => [backup.storeId],
          purgingByStore: ({ backup, isPurging }) => (isPurging === true ? [backup.storeId] : []),
        },
        count: (usage, before, after) => countBackup(usage, before?.backup ?? null, after?.backup ?? null),
      }),
    scheduler: "nothing",
    onRecovery: recoverTrashedBackup,
  }),
  /** By the VM's id. */
  vmBackupStatus: table({ prefix: "64", rows: () => new Table<VmBackupStatus>(), scheduler: "nothing", onRecovery: "keep" }),
  /** One row, `self`. Has a secret. */
  ceph: table({ prefix: "65", rows: () => new Table<Ceph>(), scheduler: "nothing", onRecovery: recoverCeph }),
  cephDisks: table({ prefix: "66", rows: () => new Table<CephDisk>(), scheduler: "nothing", onRecovery: recoverCephDisk }),
  /** By the VM's id. */
  diskReplicas: table({ prefix: "68", rows: () => new Table<DiskReplica>(), scheduler: "nothing", onRecovery: recoverReplica }),
  scheduleRuns: table({
    prefix: "97",
    rows: () => new Table({ indexes: { bySchedule: ({ scheduleId }: ScheduleRun) => [scheduleId] } }),
    bookkeeping: true,
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  services: table({
    prefix: "48",
    rows: () =>
      new Table({
        getName: ({ name }: Service) => name,
        indexes: indexReferences(({ roles }: Service) => roles.map(({ definition }) => definition)),
      }),
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  /** One row, `self`. */
  meteringClock: table({
    prefix: "54",
    rows: () => new Table<MeteringClock>(),
    bookkeeping: true,
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  meters: table({ prefix: "55", rows: () => new Table<Meter>(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  usageRecords: table({ prefix: "84", rows: () => new Table<UsageRecord>(), bookkeeping: true, scheduler: "nothing", onRecovery: "keep" }),
  userData: table({
    prefix: "33",
    rows: () => new Table<StoredUserData>({ count: (usage, before, after) => usage.replaceUserData(before, after) }),
    scheduler: "nothing",
    onRecovery: "keep",
  }),
  /** One row, `self`, while a review is open. A recovery replaces it. */
  review: table({ prefix: "92", rows: () => new Table<Review>(), scheduler: "nothing", onRecovery: "keep" }),
  /** By the name of the record. */
  differences: table({ prefix: "93", rows: () => new Table<Difference>(), scheduler: "nothing", onRecovery: "drop" }),
  ...resources,
};

export type TableName = keyof typeof TABLES;
export type Tables = { readonly [T in TableName]: ReturnType<(typeof TABLES)[T]["rows"]> };
export type Rows = { [T in TableName]: RowType<Tables[T]> };

export type IndexName<T extends TableName> = Tables[T] extends { indexes: infer Indexes } ? keyof Indexes & string : never;

export const TABLE_NAMES = Object.keys(TABLES) as readonly TableName[];

export function emptyTables(): Tables {
  return Object.fromEntries(TABLE_NAMES.map((name) => [name, TABLES[name].rows()])) as unknown as Tables;
}

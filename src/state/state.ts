/** The in-memory replicated state (tables.ts). Only apply.ts changes it. Nothing here blocks, reads a clock or uses randomness. */
import type { Cluster } from "../model/cluster/cluster.ts";
import type { Membership } from "../model/cluster/membership.ts";
import { sumUsage, type VdcUsage } from "../model/access/vdc.ts";
import type { View } from "../model/view.ts";
import { NODE_RESULT_REVISIONS } from "./requests/deduplication.ts";
import type { TableRows } from "./table.ts";
import { emptyTables, type Rows, TABLE_NAMES, type TableName, TABLES, type Tables } from "./tables.ts";
import { RoostError } from "../base/errors.ts";

/** A row that is written or, with null, deleted. It is stored, hashed, and sent to watchers. */
export type RowChange = { [T in TableName]: { table: T; key: string; row: Rows[T] | null } }[TableName];

/** Keys of the changed objects, for watchers of single objects. */
export function changedObjects(changes: readonly RowChange[]): Set<string> {
  return new Set(changes.filter(({ table }) => TABLES[table].bookkeeping !== true).map(({ key }) => key));
}

/** Raft's own data at an index. They are stored together with the rows in one atomic write. */
export interface Position {
  index: number;
  term: number;
  membership: Membership;
}

/** Has a field for each table. It is built this way because a class cannot take its fields from a type. */
const AllTables = class {
  constructor(tables = emptyTables()) {
    Object.assign(this, tables, { tables });
  }
} as new (tables?: Tables) => Omit<Tables, "cluster"> & { readonly tables: Tables };

export class State extends AllTables implements View {
  index = 0;
  term = 0;

  /** The one row of its table. */
  cluster: Cluster | null = null;
  readonly nodeIdByName = this.nodes.idByName;
  readonly vmIdByName = this.vms.idByName;
  readonly claimsByNode = this.vms.indexes.byNode;
  readonly bookingsByNode = this.vms.indexes.byBookedNode;
  readonly usage = this.vms.usage;
  readonly taskIndex = this.tasks.index;
  readonly tasksByObject = this.taskIndex.byObject;
  readonly tasksByUse = this.taskIndex.byUse;
  readonly tasksByNode = this.tasks.indexes.byNode;
  readonly tasksDue = this.taskIndex.due;
  readonly slots = this.taskIndex.slots;
  readonly poolIdByName = this.pools.idByName;
  readonly networkIdByName = this.networks.idByName;
  readonly userIdByName = this.users.idByName;
  readonly vmBackupsByVm = this.vmBackups.indexes.byVm;
  readonly vmBackupsByStore = this.vmBackups.indexes.byStore;
  readonly backupTrashByStore = this.backupTrash.indexes.byStore;
  readonly backupsPurging = this.backupTrash.indexes.purgingByStore;
  /** A vdc's current usage. */
  readonly vdcUsage = (vdc: string): VdcUsage =>
    sumUsage(...Object.values(this.tables).flatMap((rows) => ("used" in rows ? rows.used.get(vdc) : [])));
  readonly policyIdByName = this.policies.idByName;

  /** Sets the index and term of all tables. */
  setPosition(position: { index: number; term: number }): void {
    this.index = position.index;
    this.term = position.term;
    this.requests.evictUpTo(position.index - NODE_RESULT_REVISIONS);
  }

  /** The size of all VM definitions, including those in the trash. */
  definitionsBytes(): number {
    return this.vms.definitionsBytes + this.trash.definitionsBytes;
  }

  /** Any table, by its name. */
  table<T extends TableName>(name: T): TableRows<Rows[T]> {
    return this.tables[name] as unknown as TableRows<Rows[T]>;
  }

  /** Writes or deletes a row, and updates the indexes. */
  write(change: RowChange): void {
    if (change.table === "cluster") this.cluster = change.row;
    this.table(change.table).write(change.key, change.row);
  }

  /** All rows, table by table. Tables and rows have the same order on all nodes. */
  *rows(): Generator<RowChange> {
    for (const table of TABLE_NAMES) {
      const rows = this.table(table);
      for (const key of rows.orderedKeys()) yield { table, key, row: rows.get(key) ?? null } as RowChange;
    }
  }
}

/** Only the replicated state and copies of it have the history. */
export function asState(view: View): State {
  if (view instanceof State) return view;
  throw new RoostError({ kind: "internal", reason: "the view is not the replicated state" });
}

/** Runs the migrations of src/state/migrations on rows that were read from a database or a state backup. */
import { type KeyPair, openSealed, sealTo } from "../../base/crypto/sealed-box.ts";
import { parseTableName, readRows } from "../../state/codec.ts";
import type { Migration, MigrationKeys, StoredTables } from "../../state/migrations/migration.ts";
import { migrateTables } from "../../state/migrations/migrations.ts";
import { State } from "../../state/state.ts";

/** Collects rows of any format. */
export class StoredRows {
  readonly tables = new Map<string, Map<string, unknown>>();

  add(table: string, key: string, row: unknown): void {
    this.tables.set(table, (this.tables.get(table) ?? new Map<string, unknown>()).set(key, row));
  }
}

/**
 * @param holders the node key or recovery key, if they are at hand
 * @throws UnknownTableError
 */
export function buildMigratedState(stored: StoredTables, migrations: readonly Migration[], holders: readonly KeyPair[]): State {
  const state = new State();
  for (const [name, rows] of migrateTables(stored, migrations, createMigrationKeys(holders))) {
    const table = parseTableName(name);
    for (const [key, row] of rows) for (const change of readRows(table, key, row)) state.write(change);
  }
  return state;
}

function createMigrationKeys(holders: readonly KeyPair[]): MigrationKeys {
  return {
    open(publicKey, ciphertext, context) {
      const holder = holders.find((one) => one.publicKey === publicKey);
      return holder === undefined ? null : openSealed(holder, ciphertext, context);
    },
    seal: sealTo,
  };
}

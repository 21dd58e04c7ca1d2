/** Runs the migrations of src/state/migrations on rows that were read from a database or a state backup. */
import { openAnyCipher } from "../../base/crypto/hpke.ts";
import { type KeyPair, sealTo } from "../../base/crypto/sealed-box.ts";
import { ANY_ERROR, ignoring } from "../../base/failures.ts";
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

export function createMigrationKeys(holders: readonly KeyPair[]): MigrationKeys {
  return {
    holders,
    // A secret that does not open stays as it is, and whoever uses it gets the error.
    open: (holder, ciphertext, context) => ignoring(ANY_ERROR, () => openAnyCipher(holder, ciphertext, context)) ?? null,
    seal: sealTo,
  };
}

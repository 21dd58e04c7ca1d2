/** What a migration is, and helpers to write one (docs/development/migrations.md). */
import type { KeyPair, SealContext } from "../../base/crypto/sealed-box.ts";

/**
 * Stored rows by table name and key, in the order in which they are loaded. Names and shapes are those of the rows' own format, so a migration
 * declares the fields that it reads itself, and imports neither `TABLES` nor the model. An empty table may be absent.
 */
export type StoredTables = ReadonlyMap<string, ReadonlyMap<string, unknown>>;

export type StoredObject = Readonly<Record<string, unknown>>;

/** What a migration needs to encrypt secrets again. */
export interface MigrationKeys {
  /** The node key and the recovery key, as far as they are at hand. A migration must also work without any. */
  holders: readonly KeyPair[];
  /** Decrypts any cipher that roost has used. Null if the key does not open the ciphertext. */
  open: (holder: KeyPair, ciphertext: string, context: SealContext) => string | null;
  /** Encrypts with the current cipher. */
  seal: (publicKey: string, text: string, context: SealContext) => string;
}

export type MigrationStep = (tables: StoredTables, keys: MigrationKeys) => StoredTables;

/** A pure function from one data format to the next. It never throws, and never changes its input. */
export interface Migration {
  from: number;
  to: number;
  /** Each table's key prefix in the database of format `from`. Absent: the same as in format `to`. */
  prefixes?: Readonly<Record<string, string>>;
  /** The runner sets `cluster.level` afterward. */
  migrateTables: MigrationStep;
  /** For the content of identity.json, without its `format`. Absent: it did not change. */
  migrateIdentity?: (identity: StoredObject) => StoredObject;
}

/** Each step gets the result of the one before. */
export function chainSteps(...steps: MigrationStep[]): MigrationStep {
  return (tables, keys) => steps.reduce((migrated, step) => step(migrated, keys), tables);
}

/** @typeParam Row the fields that the caller reads */
export function getRows<Row>(tables: StoredTables, table: string): ReadonlyMap<string, Row> {
  return (tables.get(table) ?? new Map()) as ReadonlyMap<string, Row>;
}

/** Returns the tables with one of them added or replaced, or removed if it has no rows. */
export function setRows(tables: StoredTables, table: string, rows: Iterable<readonly [key: string, row: unknown]>): StoredTables {
  const next = new Map(tables);
  const replacement = new Map(rows);
  if (replacement.size === 0) next.delete(table);
  else next.set(table, replacement);
  return next;
}

/** Returns the tables with each row of one table replaced. Null deletes the row. */
export function mapRows<Row>(tables: StoredTables, table: string, replace: (row: Row, key: string) => unknown): StoredTables {
  const rows = [...getRows<Row>(tables, table)].map(([key, row]) => [key, replace(row, key)] as const);
  return setRows(
    tables,
    table,
    rows.filter(([, row]) => row !== null),
  );
}

export function omitFields(row: object, names: readonly string[]): StoredObject {
  return Object.fromEntries(Object.entries(row).filter(([name]) => !names.includes(name)));
}

export function mapValues<From, To>(
  record: Readonly<Record<string, From>>,
  replace: (value: From, name: string) => To,
): Record<string, To> {
  return Object.fromEntries(Object.entries(record).map(([name, value]) => [name, replace(value, name)]));
}

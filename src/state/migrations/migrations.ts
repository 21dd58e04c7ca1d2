/**
 * Brings stored data from each released format to the current one (docs/development/migrations.md). The current format is `PROGRAM_LEVEL`.
 * Only this directory knows older shapes.
 */
import { precondition, type RoostError } from "../../base/errors.ts";
import { newerVersionError, PROGRAM_LEVEL } from "../feature-levels.ts";
import { TABLE_NAMES, TABLES } from "../tables.ts";
import { usesHpke } from "./from-2-secrets.ts";
import { FROM_2_TO_4 } from "./from-2-to-4.ts";
import { FROM_4_TO_8 } from "./from-4-to-8.ts";
import { mapRows, type Migration, type MigrationKeys, type StoredObject, type StoredTables } from "./migration.ts";

export const MIGRATIONS: readonly Migration[] = [FROM_2_TO_4, FROM_4_TO_8];

/** The migrations that lead from a format to the current one, in order; null if there is no such chain. */
function findMigrations(format: number): Migration[] | null {
  if (format === PROGRAM_LEVEL) return [];
  const first = MIGRATIONS.find(({ from }) => from === format);
  const rest = first === undefined ? null : findMigrations(first.to);
  return first === undefined || rest === null ? null : [first, ...rest];
}

/**
 * @param what names the data in the error
 * @throws RoostError `precondition` if the format is too old, `unsupported` if it is newer
 */
export function requireMigrations(format: number, what: string): Migration[] {
  if (format > PROGRAM_LEVEL) throw newerVersionError(`${what} at feature level ${format}`);
  const migrations = findMigrations(format);
  if (migrations === null) throw olderBuildError(format, what);
  return migrations;
}

/**
 * For data that is used as it is, without a migration.
 * @throws RoostError `precondition` if its format is older, `unsupported` if it is newer
 */
export function requireCurrentFormat(format: number, what: string): void {
  if (requireMigrations(format, what).length === 0) return;
  throw precondition(
    "upgrade-required",
    `${what} was written by an earlier version of roost (data format ${format}), and has not been upgraded to format ${PROGRAM_LEVEL} yet`,
    "nothing was changed; on a single host, start the agent with `roost up`; in a cluster, run `roost upgrade --all`, or repeat this command with the earlier binary (upgrade/pinned in the data directory, if this release is staged)",
  );
}

/**
 * The format of a state at this level. Before level 8, formats had their own numbers, which only identity.json recorded.
 * @param tables tell the formats of level 7 apart
 */
export function findFormatOfLevel(level: number | undefined, tables: StoredTables = new Map()): number {
  if (level === 7) return usesHpke(tables) ? 2 : 4;
  return level !== undefined && level > 7 ? level : 0;
}

export function findLevelOfFormat(format: number): number {
  return Math.max(format, 7);
}

/**
 * Rejects a state, checkpoint or log of another level.
 * @throws RoostError as `requireCurrentFormat`
 */
export function requireSupportedLevel(data: { level: number } | null, what: string): void {
  if (data !== null && data.level !== PROGRAM_LEVEL) requireCurrentFormat(findFormatOfLevel(data.level), what);
}

/** Development builds all called themselves 0.1.0, so only their dates tell them apart. */
function olderBuildError(format: number, what: string): RoostError {
  const date = format === 3 ? "December 31, 2026 or January 1, 2027" : "December 29, 2026 or earlier";
  return precondition(
    "older-build",
    `${what} was written by an older build of roost (a development build of 0.1.0 from ${date}), and this version cannot read or upgrade it`,
    "nothing was changed; stop and back up your VMs with that build (`roost backup create`) to a store outside the data directory, " +
      "and keep the store's encryption key; then move the data directory aside on every host without deleting it, " +
      "create a new cluster with `roost up`, and restore the VMs from the store (`roost restore --all`)",
  );
}

/** Table names by their key prefix, in the format that these migrations start from. */
export function listTablesByPrefix(migrations: readonly Migration[]): Map<string, string> {
  const prefixes = migrations.find((migration) => migration.prefixes !== undefined)?.prefixes;
  if (prefixes === undefined) return new Map(TABLE_NAMES.map((table) => [TABLES[table].prefix, table]));
  return new Map(Object.entries(prefixes).map(([table, prefix]) => [prefix, table]));
}

export function migrateTables(tables: StoredTables, migrations: readonly Migration[], keys: MigrationKeys): StoredTables {
  let migrated = tables;
  for (const migration of migrations) {
    migrated = migration.migrateTables(migrated, keys);
    migrated = mapRows<object>(migrated, "cluster", (cluster) => ({ ...cluster, level: migration.to }));
  }
  return migrated;
}

export function migrateIdentity(identity: StoredObject, migrations: readonly Migration[]): StoredObject {
  return migrations.reduce((migrated, migration) => migration.migrateIdentity?.(migrated) ?? migrated, identity);
}

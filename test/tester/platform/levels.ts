/** Gives each simulated process the feature level of its binary. The loader wraps every use of `PROGRAM_LEVEL` and `MIGRATIONS` in these functions. */
import { mapRows, type Migration } from "../../../src/state/migrations/migration.ts";
import { migrateLabels } from "../test-migration.ts";
import { findProcess } from "./kernel.ts";

export function getProgramLevel(sourceLevel: number): number {
  return findProcess()?.program?.binary.level ?? sourceLevel;
}

/** Adds one test migration for each level beyond that of the source. */
export function listProgramMigrations(migrations: readonly Migration[]): readonly Migration[] {
  const sourceLevel = migrations.at(-1)!.to;
  const level = getProgramLevel(sourceLevel);
  const isBroken = findProcess()?.program?.binary.kind === "broken-migration";
  const added = Array.from({ length: level - sourceLevel }, (_, i): Migration => {
    const to = sourceLevel + i + 1;
    return {
      from: to - 1,
      to,
      migrateTables(tables) {
        if (isBroken && to === level) throw new Error("the migration has a bug");
        return mapRows(tables, "nodes", migrateLabels);
      },
    };
  });
  return [...migrations, ...added];
}

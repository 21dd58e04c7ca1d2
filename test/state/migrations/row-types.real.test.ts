/** The compiler checks migrated rows against today's types: no field is left over, and no required one is missing. */
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { tryRun } from "../../../scripts/lab/run.ts";
import { readIdentity } from "../../../src/cluster/joining/identity.ts";
import { buildMigratedState } from "../../../src/cluster/persistence/migrate.ts";
import { getSettings } from "../../../src/model/placement/constraints.ts";
import { requireMigrations } from "../../../src/state/migrations/migrations.ts";
import type { State } from "../../../src/state/state.ts";
import { listRecordedFormats, SAMPLE_KINDS, unpackSample } from "../../support/releases/formats.ts";
import { addRareFieldsOfFormat2, loadMigrated, readStoredTables } from "../../support/releases/stored-rows.ts";

const lines = [
  `import type { Identity } from "${CHECKOUT}/src/cluster/joining/identity.ts";`,
  `import type { Rows } from "${CHECKOUT}/src/state/tables.ts";`,
];
const declared = new Set<string>();

/** A literal is checked for excess properties at any depth. */
function declare(type: string, value: unknown): void {
  const literal = JSON.stringify(value, (_, field: unknown) => (field instanceof Uint8Array ? "<bytes>" : field));
  declared.add(`${type} = ${literal.replaceAll('"<bytes>"', "new Uint8Array()")};`);
}

/** Today's appliers also store a node's `level` and each resource's `createdAtMs`, and leave out most settings, although the types say otherwise. */
function declareRows(state: State): void {
  for (const { table, row } of state.rows()) {
    if (table === "cluster") declare('Rows["cluster"]', { ...row, settings: getSettings(state) });
    else declare(`Rows["${table}"] & { ${table === "nodes" ? "level" : "createdAtMs"}?: number }`, row);
  }
}

for (const format of listRecordedFormats())
  for (const kind of SAMPLE_KINDS) {
    using sample = unpackSample(format, kind);
    declare("Identity", (await readIdentity(sample.paths.data))!.identity);
    declareRows((await loadMigrated(sample)).state);
    if (format === 2)
      declareRows(buildMigratedState(addRareFieldsOfFormat2(readStoredTables(sample)), requireMigrations(2, "a sample"), []));
  }
lines.push(...[...declared].map((declaration, i) => `export const row${i}: ${declaration}`));

await using directory = await mkdtempDisposable(join(tmpdir(), "roost-row-types-"));
const compilerOptions = { typeRoots: [join(CHECKOUT, "node_modules/@types")], noUnusedLocals: false };
await writeFile(join(directory.path, "rows.mts"), lines.join("\n"));
await writeFile(
  join(directory.path, "tsconfig.json"),
  JSON.stringify({ extends: join(CHECKOUT, "tsconfig.json"), compilerOptions, include: ["rows.mts"] }),
);
const { code, stdout } = await tryRun([join(CHECKOUT, "node_modules/.bin/tsc"), "-p", directory.path], { timeoutMs: 120_000 });
t.same([...new Set(stdout.replaceAll(/^\S+\(\d+,\d+\): /gm, "").split("\n"))].filter(Boolean), []);
t.equal(code, 0);

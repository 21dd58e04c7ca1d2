/**
 * Logs that the level-4 program (commit 93cc3fa2) applied must give the same outcomes, events and rows with this one, apart from
 * their wording. Otherwise replicas diverge during a rolling upgrade.
 * Never record the fixture again to make this pass: gate the change with `LEVEL_5` instead.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { brotliDecompressSync } from "node:zlib";
import t from "tap";
import { MIN_LEVEL } from "../../src/model/cluster/feature-level.ts";
import { COMMANDS } from "../../src/state/commands.ts";
import { type TableName, TABLES } from "../../src/state/tables.ts";
import { blankWording } from "../../src/state/wording.ts";
import { fixturePath, loadProgram, type RecordedLog, replayEntry, tableDigests } from "../support/replay.ts";

const program = await loadProgram(join(import.meta.dirname, "..", ".."));
const logs = JSON.parse(brotliDecompressSync(readFileSync(fixturePath(MIN_LEVEL))).toString()) as RecordedLog[];

/** Describes the innermost values that differ. */
function differences(found: unknown, expected: unknown, path: string): string[] {
  if (isDeepStrictEqual(found, expected)) return [];
  if (typeof found !== "object" || typeof expected !== "object" || found === null || expected === null)
    return [`${path}: expected ${JSON.stringify(expected)?.slice(0, 300)}, found ${JSON.stringify(found)?.slice(0, 300)}`];
  const keys = new Set([...Object.keys(expected), ...Object.keys(found)]);
  return [...keys].flatMap((key) => differences(Reflect.get(found, key), Reflect.get(expected, key), `${path}.${key}`));
}

const isCompared = (table: string): boolean => TABLES[table as TableName].mayDiffer !== true;

function withoutWording({ rows, ...result }: RecordedLog["entries"][number]["expected"]): unknown {
  const compared = Object.entries(rows).filter(([path]) => isCompared(path.slice(0, path.indexOf("/"))));
  return JSON.parse(JSON.stringify({ ...result, rows: Object.fromEntries(compared) }, blankWording));
}

/** The recorded hashes cover the wording, so only the tables and their sizes can be compared. */
const rowCounts = (digests: RecordedLog["digests"]) =>
  digests.filter(({ table }) => isCompared(table)).map(({ table, rows }) => ({ table, rows }));

async function findFirstDifference({ name, entries, digests }: RecordedLog): Promise<string | null> {
  const state = new program.State();
  for (const entry of entries) {
    const { type } = entry.expected;
    const where = `entry ${entry.index} (${type}) of ${name}`;
    try {
      const found = differences(withoutWording(replayEntry(program, state, entry)), withoutWording(entry.expected), "result");
      if (found.length > 0) return [where, ...found.slice(0, 5), "data" in entry ? entry.data.slice(0, 400) : ""].join("\n");
    } catch (thrown) {
      return `${where} stops the replica: ${String(thrown)}`;
    }
  }
  const found = differences(rowCounts(await tableDigests(program, state)), rowCounts(digests), "digests");
  return found.length === 0 ? null : [`the end of ${name}`, ...found.slice(0, 5)].join("\n");
}

t.test("level-4 logs replay identically", async (t) => {
  const failures = (await Promise.all(logs.map(findFirstDifference))).filter((failure) => failure !== null);
  for (const failure of failures.slice(0, 20)) t.comment(`First difference at ${failure}`);
  t.equal(failures.length, 0, `none of ${logs.length} logs differs`);
});

t.test("the logs contain every level-4 command", async (t) => {
  const recorded = new Set(logs.flatMap(({ entries }) => entries.map(({ expected }) => expected.type)));
  const missing = Object.entries(COMMANDS).filter(([type, { level }]) => level === MIN_LEVEL && !recorded.has(type));
  t.same(
    missing.map(([type]) => type),
    [],
    "a new command needs `level: LEVEL_5`",
  );
});

/** Every declared table, including any new one, is part of checkpoints, backups and digests. */
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t, { type Test } from "tap";
import { systemClock } from "../../../src/base/clock.ts";
import { encodeStateBackup, readStateBackup } from "../../../src/cluster/persistence/state-backup.ts";
import { computeDigests, snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { initialMembership } from "../../../src/model/cluster/membership.ts";
import { decodeCheckpointRows } from "../../../src/state/codec.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { type RowChange, State } from "../../../src/state/state.ts";
import { TABLE_NAMES, type TableName, TABLES } from "../../../src/state/tables.ts";
import { CommandLog } from "../../state/log.ts";

const root = await mkdtemp(join(tmpdir(), "roost-tables-"));
t.teardown(() => rm(root, { recursive: true, force: true }));

/** A state with something in each table: what commands put there, and a made-up row where they put nothing. */
function full(): State {
  const log = CommandLog.withNodes(2);
  log.running("v", "n2");
  log.ok({ type: "vm.retry", vmId: "v" }, { requestId: "a@000001000000" });
  const { state } = log;
  for (const table of TABLE_NAMES) {
    if (state.table(table).size > 0) continue;
    const made = { id: "made-up", name: "made-up", text: "", vm: state.vms.get("v"), role: { kind: "disk" }, config: null, roles: [] };
    const row = table === "bench" ? { value: new Uint8Array([1, 2]), index: 1 } : { ...made, backup: made, source: made };
    state.write({ table, key: "made-up", row } as unknown as RowChange);
  }
  return state;
}

const state = full();
const position = { index: state.index, term: state.term, membership: initialMembership(1) };

function sameTables(test: Test, copy: State, where: string): void {
  for (const table of TABLE_NAMES) test.same(textOf(copy, table), textOf(state, table), `${where}: ${table}`);
}

function textOf(of: State, table: TableName): string[] {
  const { keys, row } = of.table(table).snapshot();
  return keys.map((key, at) => `${key} ${JSON.stringify(row(at))}`).toSorted();
}

t.test("every table survives a restart and a checkpoint", async (t) => {
  for (const table of TABLE_NAMES) t.ok(state.table(table).size > 0, table);
  const path = join(root, "state");
  const db = await StateDb.open(path);
  await db.load();
  db.write([...state.rows()], position);
  await db.sync(position);

  const frozen = await db.snapshot();
  const received = new State();
  for (let number = 1, chunk = await frozen.chunk(0); chunk !== null; number++) {
    if (number > 1) for (const row of decodeCheckpointRows(chunk.bytes)) received.write(row);
    chunk = await frozen.chunk(number);
  }
  received.setPosition(position);
  sameTables(t, received, "checkpoint");
  await frozen.close();
  await db.close();

  const again = await StateDb.open(path);
  sameTables(t, (await again.load()).state, "restart");
  await again.close();
});

t.test("a backup contains every table", async (t) => {
  const path = join(root, "backup");
  const head = { clusterId: "c", name: "lab", generation: 1, level: PROGRAM_LEVEL, createdAtMs: 1, version: "1", ...position };
  await writeFile(path, Buffer.concat([...encodeStateBackup(head, snapshotTables(state))]));
  sameTables(t, (await readStateBackup(path)).state, "backup");
});

t.test("the digest detects a change in any table", async (t) => {
  const digest = async () => (await computeDigests(snapshotTables(state), systemClock, new AbortController().signal)) ?? [];
  let before = await digest();
  for (const table of TABLE_NAMES) {
    const rows = state.table(table);
    const [first = ""] = rows.orderedKeys();
    rows.write(first, null);
    const after = await digest();
    const changed = after.filter(({ hash }, i) => hash !== before[i]?.hash);
    t.same(
      changed.map((one) => one.table),
      [table],
    );
    before = after;
  }
});

t.test("each table has its own key prefix", (t) => {
  t.equal(new Set(TABLE_NAMES.map((table) => TABLES[table].prefix)).size, TABLE_NAMES.length, "no prefix twice");
  t.end();
});

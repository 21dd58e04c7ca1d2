/**
 * A table is in the order of creation on one replica, and in the order of its keys on one that has restarted. If a command's effect depends on that
 * order, the replicas diverge.
 */
import { isDeepStrictEqual } from "node:util";
import { decodeValue, encodeValue } from "../../../src/base/value-codec.ts";
import { apply, type ApplyResult } from "../../../src/state/apply.ts";
import type { Envelope } from "../../../src/state/commands.ts";
import { type RowChange, State } from "../../../src/state/state.ts";
import { TABLE_NAMES, type TableName } from "../../../src/state/tables.ts";
import { applyStrict } from "../cluster/apply.ts";

/** They only grow at one end, so they have the same order everywhere. */
const LOGS: ReadonlySet<TableName> = new Set(["requests", "callers", "events", "activity", "history", "audit"]);
/** The check copies the state, which would make a test with many rows too slow. */
const MAX_ROWS = 400;

/**
 * Call this before the command is applied. It applies the command to a copy whose tables are reversed.
 *
 * @returns a function that takes the command's real result, and describes how the copy's differs. Null if it does not.
 */
export function applyReversed(
  state: State,
  envelope: Envelope,
  position: { index: number; term: number },
): (real: Pick<ApplyResult, "outcome" | "changes">) => string | null {
  const tables = TABLE_NAMES.filter((table) => !LOGS.has(table)).map((table) => state.table(table));
  if (tables.reduce((sum, table) => sum + table.size, 0) > MAX_ROWS) return () => null;
  const rows = tables.flatMap((table) => [...table.keys()].map((key) => table.get(key) as object));
  const reversed = apply(reverseTables(state), envelope, position);
  return (real) => {
    const expected = describe(real);
    const found = describe(reversed);
    const key = [...expected.keys(), ...found.keys()].find((one) => !isDeepStrictEqual(reload(expected.get(one)), reload(found.get(one))));
    if (key === undefined || forgetEditedRows(rows)) return null;
    return `${envelope.command.type} depends on the order of rows: ${key} is ${JSON.stringify(expected.get(key))} or ${JSON.stringify(found.get(key))}`;
  };
}

/** Like `applyStrict`, and also throws if the command's effect depends on the order of rows. */
export function applyInAnyOrder(...args: Parameters<typeof apply>): ApplyResult {
  const compare = applyReversed(...args);
  const applied = applyStrict(...args);
  const difference = compare(applied);
  if (difference !== null) throw new Error(difference);
  return applied;
}

/** The copy shares the logs, so it must not change any more. */
function reverseTables(state: State): State {
  const copy = new State();
  for (const table of TABLE_NAMES) {
    const rows = state.table(table);
    if (LOGS.has(table)) for (const owner of [copy, copy.tables]) Object.assign(owner, { [table]: rows });
    else for (const key of [...rows.keys()].toReversed()) copy.write({ table, key, row: reload(rows.get(key)) } as RowChange);
  }
  return Object.assign(copy, { write: () => {} });
}

const reloaded = new WeakMap<object, unknown>();

/** A row that has been read from disk shares no objects with another one. */
function reload(row: unknown): unknown {
  if (typeof row !== "object" || row === null) return row;
  if (!reloaded.has(row)) reloaded.set(row, decodeValue(encodeValue(row)));
  return reloaded.get(row);
}

/** A test may have edited a row in place since it was reloaded. The copy had the old row then, so a difference proves nothing. */
function forgetEditedRows(rows: readonly object[]): boolean {
  const edited = rows.filter((row) => !isDeepStrictEqual(reloaded.get(row), decodeValue(encodeValue(row))));
  for (const row of edited) reloaded.delete(row);
  return edited.length > 0;
}

function describe({ outcome, changes }: Pick<ApplyResult, "outcome" | "changes">): Map<string, unknown> {
  return new Map<string, unknown>([["the outcome", outcome], ...changes.map(({ table, key, row }) => [`${table} ${key}`, row] as const)]);
}

/**
 * Finds rows of a table without reading all of them. The index is built when it is first used, and later reads only the rows that have been written
 * since. Rows must not be changed in place.
 */

/** A table that knows its latest writes. Any other map is read whole each time. */
export interface WriteLog {
  readonly writeCount: number;
  /** The key of each write since `writeCount` had this value. Null if there were too many. */
  listWrittenSince(writeCount: number): readonly string[] | null;
}

export function hasWriteLog<Rows extends object>(rows: Rows): rows is Rows & WriteLog {
  return "listWrittenSince" in rows;
}

/** The rows with a value, in no particular order. Do not keep this function while the table changes. */
export type FindRows<Row> = (value: string) => Row[];

interface Index<Row> {
  writeCount: number;
  rowsByValue: Map<string, Map<string, Row>>;
  valuesByKey: Map<string, readonly string[]>;
}

/** @param listValues the values under which a row is found. They must depend on nothing but the row. */
export function defineIndex<Row>(listValues: (row: Row) => readonly string[]): (rows: ReadonlyMap<string, Row>) => FindRows<Row> {
  const indexes = new WeakMap<object, Index<Row>>();
  const put = ({ rowsByValue, valuesByKey }: Index<Row>, key: string, row: Row | undefined): void => {
    for (const value of valuesByKey.get(key) ?? []) {
      const found = rowsByValue.get(value);
      if (found?.delete(key) === true && found.size === 0) rowsByValue.delete(value);
    }
    const values = row === undefined ? [] : listValues(row);
    if (values.length === 0) valuesByKey.delete(key);
    else valuesByKey.set(key, values);
    for (const value of values) rowsByValue.set(value, (rowsByValue.get(value) ?? new Map<string, Row>()).set(key, row!));
  };
  return (rows) => {
    const log = hasWriteLog(rows) ? rows : undefined;
    const known = indexes.get(rows);
    const written = known && log?.listWrittenSince(known.writeCount);
    const index: Index<Row> = written ? known : { writeCount: 0, rowsByValue: new Map(), valuesByKey: new Map() };
    if (written) for (const key of written) put(index, key, rows.get(key));
    else for (const [key, row] of rows) put(index, key, row);
    if (log !== undefined) indexes.set(rows, Object.assign(index, { writeCount: log.writeCount }));
    return (value) => [...(index.rowsByValue.get(value)?.values() ?? [])];
  };
}

const MATCH = [""];
const NO_MATCH: readonly string[] = [];

/** Like `defineIndex`, for the rows that meet one condition. */
export function defineSubset<Row>(matches: (row: Row) => boolean): (rows: ReadonlyMap<string, Row>) => Row[] {
  const index = defineIndex<Row>((row) => (matches(row) ? MATCH : NO_MATCH));
  return (rows) => index(rows)("");
}

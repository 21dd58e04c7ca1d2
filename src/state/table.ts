/** How a table keeps its rows in memory. Rows are never changed in place. */

export interface TableRows<Row> {
  readonly size: number;
  get(key: string): Row | undefined;
  keys(): Iterable<string>;
  /** Writes or, with null, deletes a row, and updates everything that depends on the rows. */
  write(key: string, row: Row | null): void;
  /** Keys in an order that is the same on all replicas. In this order the rows can be written into an empty table. */
  orderedKeys(): Iterable<string>;
  /** The rows as they are now, unaffected by later changes. */
  snapshot(): RowsSnapshot<Row>;
}

export interface RowsSnapshot<Row> {
  keys: readonly string[];
  /** The row for the key at this index. */
  row: (at: number) => Row;
}

/** The usual table: a Map, with an index of names if the rows have names. */
export class Table<Row> extends Map<string, Row> implements TableRows<Row> {
  readonly idByName = new Map<string, string>();
  readonly #getName: ((row: Row) => string) | null;
  readonly #isPast: (row: Row) => boolean;

  /**
   * @param getName absent: rows are not looked up by name
   * @param isPast whether a row keeps its name only until another takes it
   */
  constructor(nameOf: ((row: Row) => string) | null = null, isPast: (row: Row) => boolean = () => false) {
    super();
    this.#getName = nameOf;
    this.#isPast = isPast;
  }

  write(key: string, row: Row | null): void {
    if (this.#getName !== null) this.#rename(this.#getName, key, row);
    if (row === null) this.delete(key);
    else this.set(key, row);
  }

  orderedKeys(): Iterable<string> {
    return [...this.keys()].toSorted();
  }

  snapshot(): RowsSnapshot<Row> {
    const rows = [...this.values()];
    return { keys: [...this.keys()], row: (at) => rows[at] as Row };
  }

  #rename(nameOf: (row: Row) => string, key: string, row: Row | null): void {
    const before = this.get(key);
    // Another row may have taken the name in the same command, so delete only the entry of this row.
    if (before !== undefined && this.idByName.get(nameOf(before)) === key) this.idByName.delete(nameOf(before));
    if (row === null) return;
    const name = nameOf(row);
    const holder = this.get(this.idByName.get(name) ?? "");
    if (holder === undefined || !this.#isPast(row) || this.#isPast(holder)) this.idByName.set(name, key);
  }
}

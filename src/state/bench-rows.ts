/**
 * Rows of roost.v1.BenchService. A value of a hundred bytes in an array of its own takes four hundred bytes more, and work of the garbage collector. So
 * short values are stored as text with one letter for each byte, which V8 stores as bytes (docs/design/008-speed.md).
 */
import { bytesOf, lettersOf } from "../base/letters.ts";
import type { BenchRow } from "../model/bench.ts";
import type { FrozenRows, TableRows } from "./table.ts";

/** For longer values the array costs little compared with its content. */
const SHORT_BYTES = 256;

interface ShortRow {
  letters: string;
  index: number;
}

/** Like a Map of rows, but each `get` makes the row again. */
export class BenchRows implements TableRows<BenchRow> {
  readonly #kept = new Map<string, ShortRow | BenchRow>();

  get size(): number {
    return this.#kept.size;
  }

  get(key: string): BenchRow | undefined {
    const kept = this.#kept.get(key);
    return kept === undefined ? undefined : rowOf(kept);
  }

  write(key: string, row: BenchRow | null): void {
    if (row === null) {
      this.#kept.delete(key);
      return;
    }
    const { value, index } = row;
    const isShort = value instanceof Uint8Array && value.length <= SHORT_BYTES;
    this.#kept.set(key, isShort ? { letters: lettersOf(value), index } : row);
  }

  keys(): MapIterator<string> {
    return this.#kept.keys();
  }

  inOrder(): Iterable<string> {
    return [...this.#kept.keys()].toSorted();
  }

  /** Each row is made when it is used, because making all at once takes long. */
  frozen(): FrozenRows<BenchRow> {
    const kept = [...this.#kept.values()];
    return { keys: [...this.#kept.keys()], row: (at) => rowOf(kept[at] as ShortRow | BenchRow) };
  }
}

function rowOf(kept: ShortRow | BenchRow): BenchRow {
  return "letters" in kept ? { value: bytesOf(kept.letters), index: kept.index } : kept;
}

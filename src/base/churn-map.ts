/** The Map is replaced after at least this many new entries. */
const MIN_INSERTS = 128;

/**
 * A Map for entries that come and go all the time, such as running calls. When V8's Map has no room left, it moves to a new table. The old table
 * keeps a pointer to the new one, for iterators. Once one table has become old for the garbage collector, it keeps the next one alive, and so all
 * later tables and everything that was ever in them, until the next full collection (docs/design/008-write-latency.md). So this class replaces the whole
 * Map now and then with one to which nothing old points.
 */
export class ChurnMap<Key, Value> {
  #map = new Map<Key, Value>();
  #insertsLeft = MIN_INSERTS;

  get size(): number {
    return this.#map.size;
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  set(key: Key, value: Value): void {
    if (--this.#insertsLeft < 0) {
      this.#map = new Map(this.#map);
      this.#insertsLeft = Math.max(MIN_INSERTS, this.#map.size);
    }
    this.#map.set(key, value);
  }

  delete(key: Key): boolean {
    return this.#map.delete(key);
  }

  clear(): void {
    this.#map = new Map();
  }

  values(): MapIterator<Value> {
    return this.#map.values();
  }

  [Symbol.iterator](): MapIterator<[Key, Value]> {
    return this.#map[Symbol.iterator]();
  }
}

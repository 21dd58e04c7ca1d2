/**
 * The form of rows in the state's database: keys, checksums, and a digest over all rows. The checksum shows a row that was changed; the
 * digest shows one that is missing, or is back although it was deleted.
 */
import { crc32 } from "node:zlib";
import { encodeValue } from "../../base/value-codec.ts";
import { UnknownTableError } from "../../state/codec.ts";
import { NODE_RESULT_REVISIONS, packResult, type PackedResult, packedRevision } from "../../state/requests/deduplication.ts";
import type { RowChange, State } from "../../state/state.ts";
import { TABLE_NAMES, type TableName, TABLES } from "../../state/tables.ts";
import type { KeyRange, Operation } from "./database.ts";

const TABLE_BY_PREFIX: ReadonlyMap<string, TableName> = new Map(TABLE_NAMES.map((table) => [TABLES[table].prefix, table]));
export const POSITION_KEY = "01";
/** Says which half is valid. Sorts before both halves. */
export const HALF_KEY = "00";

export type Half = "a" | "b";

/** Number of rows, and the sum of their checksums modulo 2^32. */
export interface Digest {
  rows: number;
  sum: number;
}

export function otherHalf(half: Half): Half {
  return half === "a" ? "b" : "a";
}

/** All keys of a half, which begin with its letter and `!`; `"` is the next character after `!`. */
export function halfRange(half: Half): KeyRange {
  return { gte: `${half}!`, lt: `${half}"` };
}

const CRC_BYTES = 4;

/** Prefixes the encoded value with a CRC-32 of key and value. Including the key detects a row stored under the wrong key. */
export function addChecksum(key: string, value: unknown): Uint8Array {
  const sealed = encodeValue(value, CRC_BYTES);
  const crc = crc32(sealed.subarray(CRC_BYTES), crc32(key));
  for (let i = 0; i < CRC_BYTES; i++) sealed[i] = crc >>> (24 - 8 * i);
  return sealed;
}

/**
 * Returns the value's bytes.
 * @throws Error that names the key if they are not what was sealed.
 */
export function stripChecksum(key: string, sealed: Uint8Array): Uint8Array {
  const value = sealed.subarray(CRC_BYTES);
  if (sealed.length < CRC_BYTES || crc32(value, crc32(key)) !== readCrc(sealed) >>> 0)
    throw new Error(`checksum mismatch for ${JSON.stringify(key)}`);
  return value;
}

/** Returns a signed number: V8 keeps those without a box. */
function readCrc(sealed: Uint8Array): number {
  return (sealed[0]! << 24) | (sealed[1]! << 16) | (sealed[2]! << 8) | sealed[3]!;
}

/** Adds a row to the digest. */
export function addToDigest({ rows, sum }: Digest, sealed: Uint8Array): Digest {
  return { rows: rows + 1, sum: (sum + readCrc(sealed)) >>> 0 };
}

/**
 * Returns table and id of a stored row.
 * @param key without the half.
 * @throws UnknownTableError
 */
export function parseRowKey(key: string): { table: TableName; id: string } {
  return splitRowKey(key, TABLE_BY_PREFIX);
}

/** Like `parseRowKey`, for the tables of any format. */
export function splitRowKey<Name>(key: string, tableByPrefix: ReadonlyMap<string, Name>): { table: Name; id: string } {
  const table = tableByPrefix.get(key.slice(0, 2));
  if (table === undefined) throw new UnknownTableError(JSON.stringify(key.slice(0, 2)));
  return { table, id: key.slice(3) };
}

/** Limit of the answers to nodes' own proposals in one row, to keep rows short. */
const RESULTS_PER_ROW = 1_000;

/** What must be known of a half's rows to write more of them. */
export class HalfRows {
  readonly half: Half;
  /** Checksum of each row. By table and id, whose strings the state's own tables already have, so that no further keys are kept in memory. */
  readonly #sums = Object.fromEntries(TABLE_NAMES.map((table) => [table, new Map<string, number>()])) as Record<
    TableName,
    Map<string, number>
  >;
  #rows = 0;
  #sum = 0;
  /** For each row of answers its last revision, oldest first. They are deleted in that order. */
  #resultRows: number[] = [];

  constructor(half: Half) {
    this.half = half;
  }

  get digest(): Digest {
    return { rows: this.#rows, sum: this.#sum };
  }

  /** Counts a row that is already stored. To be called in order of the keys, after checking the value. */
  addExisting(table: TableName, id: string, value: Uint8Array): void {
    this.#count(table, id, value);
    if (table === "requests") this.#resultRows.push(Number(id));
  }

  /** Yields the operations that store the changes. Answers among them must be in order of their revisions, and later than all before. */
  *operations(changes: Iterable<RowChange>): Generator<Operation> {
    const answers: PackedResult[] = [];
    for (const change of changes) {
      if (change.table !== "requests") yield this.#operation(change.table, change.key, change.row);
      else if (change.row !== null) answers.push(packResult(change.row));
    }
    yield* this.resultOperations(answers);
  }

  /** Yields the operations that store answers to nodes' own proposals. They must be in order of their revisions, and later than all before. */
  *resultOperations(answers: readonly PackedResult[]): Generator<Operation> {
    for (let at = 0; at < answers.length; at += RESULTS_PER_ROW) {
      const some = answers.slice(at, at + RESULTS_PER_ROW);
      const revision = packedRevision(some.at(-1)!);
      this.#resultRows.push(revision);
      yield this.#operation("requests", resultsRowId(revision), some);
    }
  }

  /** Returns the operations that delete answers which the state itself has forgotten at `index`. */
  evictResults(index: number): Operation[] {
    const upTo = index - NODE_RESULT_REVISIONS;
    let gone = 0;
    while (gone < this.#resultRows.length && (this.#resultRows[gone] as number) <= upTo) gone += 1;
    return this.#resultRows.splice(0, gone).map((revision) => this.#operation("requests", resultsRowId(revision), null));
  }

  #operation(table: TableName, id: string, row: unknown): Operation {
    const key = `${TABLES[table].prefix}!${id}`;
    const value = row === null ? null : addChecksum(key, row);
    this.#count(table, id, value);
    const stored = `${this.half}!${key}`;
    return value === null ? { type: "del", key: stored } : { type: "put", key: stored, value };
  }

  #count(table: TableName, id: string, value: Uint8Array | null): void {
    const sums = this.#sums[table];
    const before = sums.get(id);
    this.#rows += Number(value !== null) - Number(before !== undefined);
    this.#sum -= before ?? 0;
    if (value === null) sums.delete(id);
    else {
      const sum = readCrc(value);
      this.#sum += sum;
      sums.set(id, sum);
    }
    this.#sum >>>= 0;
  }
}

/** A row of answers is named by the last revision in it, because rows are forgotten in that order. */
function resultsRowId(revision: number): string {
  return String(revision).padStart(16, "0");
}

const ROWS_PER_SLICE = 1_000;

/** LevelDB would keep a single batch in its journal, and the agent would have to replay all of it in memory. */
export function* sliceRows(state: State): Generator<RowChange[]> {
  const rows = [...state.rows()];
  for (let at = 0; at < rows.length; at += ROWS_PER_SLICE) yield rows.slice(at, at + ROWS_PER_SLICE);
}

/**
 * The state's rows in LevelDB. Each applied batch is one atomic write, together with the position it leads to, so that rows and applied
 * index always match. These writes are not fsynced, but Raft's log is: what a power cut takes from here is applied again from
 * there. Only `sync` makes a position durable, so that the log may be cut there.
 *
 * The database has two halves, one of which is valid. A checkpoint is written into the other half in slices; then one synced batch makes
 * that half the valid one. So a crash at any moment leaves either the old state or the new one.
 */
import { Level } from "level";
import { asRoostError, precondition, RoostError, unavailable } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";
import { levelErrorCode, levelErrorMessage } from "../../base/files/leveldb.ts";
import { decodeValue } from "../../base/value-codec.ts";
import { EMPTY_MEMBERSHIP } from "../../model/cluster/membership.ts";
import { readRows, UnknownTableError } from "../../state/codec.ts";
import { newerVersionError } from "../../state/feature-levels.ts";
import { listTablesByPrefix, requireMigrations, requireSupportedLevel } from "../../state/migrations/migrations.ts";
import { packResult, type PackedResult } from "../../state/requests/deduplication.ts";
import { State, type Position, type RowChange } from "../../state/state.ts";
import { loadNodeKey } from "../secrets/node-key.ts";
import { StateSnapshot } from "./checkpoint.ts";
import {
  type Digest,
  type Half,
  HALF_KEY,
  HalfRows,
  otherHalf,
  POSITION_KEY,
  halfRange,
  parseRowKey,
  splitRowKey,
  addChecksum,
  addToDigest,
  stripChecksum,
} from "./state-rows.ts";
import { corruptStateError, type Operation, wrapLevelDb, type StateDatabase } from "./database.ts";
import { buildMigratedState, StoredRows } from "./migrate.ts";

/** Limit of unwritten data. Above it, the store stops reporting batches as applied until the disk catches up. */
const MAX_BACKLOG_BYTES = 64 * 2 ** 20;

/** Small, because rows are read once from start to end, at the agent's start and for checkpoints, and not again. */
const BLOCK_CACHE_BYTES = 256 * 1024;

/** Slices of a checkpoint, 256 KiB each, after which the disk is synced. */
const SLICES_PER_SYNC = 8;

const NO_POSITION: Position = { index: 0, term: 0, membership: EMPTY_MEMBERSHIP };

export class StateDb {
  readonly #db: StateDatabase;
  readonly #path: string;
  readonly #coalesce: (() => Promise<void>) | null;
  #flushWaits = false;
  #tail: Promise<void> = Promise.resolve();
  /** Callers that wait until everything is written. While there are any, writes are not delayed to gather more. */
  #waiters = 0;
  #endCoalescing: () => void = () => {};
  /** Resolves when the half that is not valid has been emptied. */
  #clearing: Promise<void> = Promise.resolve();
  /** The newest change of each row that is not written yet. Rows are encoded only when they are written. */
  #pending = new Map<string, RowChange>();
  /**
   * Answers to nodes' own proposals that are not written yet; answers never change. There is one for each proposal, and they live long
   * enough to burden the garbage collector, so they are kept packed.
   */
  #pendingResults: PackedResult[] = [];
  #pendingBytes = 0;
  #failure: unknown = null;
  #rows = new HalfRows("a");
  /** The database already says that this half is the valid one. */
  #marked = false;
  /** The newest position that was handed in. An older one must never be written with its rows. */
  #newest: Position | null = null;

  /**
   * @param db already open.
   * @param path for messages only.
   * @param gather waited for before each write, so that more changes join it; absent: written at once.
   */
  constructor(db: StateDatabase, path: string, gather: (() => Promise<void>) | null = null) {
    this.#db = db;
    this.#coalesce = gather;
    this.#path = path;
  }

  static async open(path: string, gather: (() => Promise<void>) | null = null): Promise<StateDb> {
    const db = new Level<string, Uint8Array>(path, { keyEncoding: "utf8", valueEncoding: "view", cacheSize: BLOCK_CACHE_BYTES });
    try {
      await db.open();
    } catch (thrown) {
      throw openError(path, thrown);
    }
    return new StateDb(wrapLevelDb(db), path, gather);
  }

  /**
   * Reads everything into a new state.
   * @throws RoostError `damaged` if a row is not what was written, is missing, or is there although it was deleted; `unsupported` if a
   *   newer program wrote it.
   */
  async load(): Promise<{ state: State; position: Position }> {
    const state = new State();
    return await this.#read(async () => {
      const half = await this.#activeHalf();
      if (half === null) {
        await this.#discardPartial();
        return { state, position: NO_POSITION };
      }
      this.#marked = true;
      this.#rows = new HalfRows(half);
      const position = await this.#readRows(half, (name, stored, value) => {
        const { table, id } = parseRowKey(name);
        // The cluster's row comes first. Rows of another level might not fit their tables.
        if (table === "cluster") requireSupportedLevel(stored as { level: number }, `the state in ${this.#path}`);
        this.#rows.addExisting(table, id, value);
        for (const row of readRows(table, id, stored)) state.write(row);
      });
      this.#clear(otherHalf(half));
      state.setPosition(position);
      return { state, position };
    });
  }

  /** The position of a database of any known format. Changes no row. @throws RoostError `damaged` */
  async readPosition(): Promise<Position> {
    return await this.#read(async () => {
      const half = await this.#activeHalf();
      return half === null ? NO_POSITION : (await this.#readPositionRow(half)).position;
    });
  }

  /**
   * Reads a database of an older format, and migrates it in memory. Changes no row, so write the result to another database.
   * `LevelLog` reads the log of every known format, but the commands in its entries must not be applied.
   * @param format from `readIdentity`
   * @param nodeId its node key is used, if this host has it, to encrypt secrets again
   * @throws RoostError as `load`, and as `loadNodeKey`
   */
  async loadMigrated(format: number, nodeId: string, env = process.env): Promise<{ state: State; position: Position }> {
    const migrations = requireMigrations(format, `the state in ${this.#path}`);
    const tableByPrefix = listTablesByPrefix(migrations);
    const stored = new StoredRows();
    const position = await this.#read(async () => {
      const half = await this.#activeHalf();
      if (half === null) return NO_POSITION;
      return await this.#readRows(half, (name, row) => {
        const { table, id } = splitRowKey(name, tableByPrefix);
        stored.add(table, id, row);
      });
    });
    const key = await loadNodeKey(nodeId, env);
    const state = buildMigratedState(stored.tables, migrations, key === null ? [] : [key]);
    state.setPosition(position);
    return { state, position };
  }

  /**
   * Queues one applied batch. Batches are joined while an earlier write is under way.
   * @param bytes approximate size of the changes.
   */
  write(changes: readonly RowChange[], position: Position, bytes = 0): void {
    for (const change of changes) {
      if (change.table !== "requests") this.#pending.set(`${change.table}/${change.key}`, change);
      else if (change.row !== null) this.#pendingResults.push(packResult(change.row));
    }
    this.#pendingBytes += bytes;
    this.#setPosition(position);
    if (this.#flushWaits) return;
    this.#flushWaits = true;
    this.#tail = this.#tail.then(async () => {
      if (this.#waiters === 0) await this.#waitForBatch();
      this.#flushWaits = false;
      await this.#flush(false);
    });
  }

  /** Resolves when the disk has caught up enough to take more; null if it has already. */
  waitForCapacity(): Promise<void> | null {
    return this.#pendingBytes > MAX_BACKLOG_BYTES ? this.#waitForWrites() : null;
  }

  /**
   * Replaces everything with a checkpoint, slice by slice. The old state stays as it is, and may be written to, until `take` is called. At
   * that moment the caller must change to the new state. Resolves when the new one survives a power cut.
   */
  async replace(
    position: Position,
    slices: AsyncIterable<readonly RowChange[]> | Iterable<readonly RowChange[]>,
    take: () => void,
  ): Promise<void> {
    await this.#clearing;
    const before = this.#rows.half;
    const rows = new HalfRows(otherHalf(before));
    let unsynced = 0;
    for await (const slice of slices) {
      // Sync often, in small pieces: a large amount in the kernel's cache would delay other fsyncs when it is written out.
      const sync = ++unsynced >= SLICES_PER_SYNC;
      if (sync) unsynced = 0;
      await this.#db.batch(rows.operations(slice), { sync });
    }
    take();
    this.#rows = rows;
    this.#marked = false;
    this.#newest = position;
    // These changes belonged to the old state.
    this.#pending.clear();
    this.#pendingResults = [];
    this.#pendingBytes = 0;
    this.#tail = this.#tail.then(() => this.#flush(true));
    await this.#waitForWrites();
    this.#throwIfFailed();
    this.#clear(before);
  }

  /** Takes a snapshot that can be read in slices while the live state moves on. It holds disk space until it is closed. */
  async snapshot(): Promise<StateSnapshot> {
    await this.#waitForWrites();
    this.#throwIfFailed();
    return await StateSnapshot.open(this.#db.snapshot(), this.#path);
  }

  /** Resolves when all that was written before survives a power cut. */
  async sync(position: Position): Promise<void> {
    this.#tail = this.#tail.then(() => {
      // `#setPosition` ignores an older position: a checkpoint may have been installed meanwhile.
      this.#setPosition(position);
      return this.#flush(true);
    });
    await this.#waitForWrites();
    this.#throwIfFailed();
  }

  async close(): Promise<void> {
    await this.#waitForWrites();
    await this.#clearing;
    await this.#db.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** The first write error, or null. After one, the process must exit. */
  get failure(): unknown {
    return this.#failure;
  }

  /** Resolves when everything handed in so far is written, and does not wait for more to gather. */
  async #waitForWrites(): Promise<void> {
    this.#waiters += 1;
    this.#endCoalescing();
    await this.#tail;
    this.#waiters -= 1;
  }

  #waitForBatch(): Promise<void> {
    return new Promise((resolve) => {
      this.#endCoalescing = resolve;
      runInBackground("coalescing writes", (this.#coalesce?.() ?? Promise.resolve()).then(resolve));
    });
  }

  async #activeHalf(): Promise<Half | null> {
    for await (const [key, value] of this.#db.iterator({})) {
      if (key !== HALF_KEY) break;
      const half = decodeValue(stripChecksum(HALF_KEY, value));
      if (half !== "a" && half !== "b") throw new Error(`unknown active half ${JSON.stringify(half)}`);
      return half;
    }
    for (const half of ["a", "b"] as const) {
      const position = `${half}!${POSITION_KEY}`;
      for await (const [key] of this.#db.iterator({ gte: position, lt: `${position}\0` }))
        throw new Error(`found key ${JSON.stringify(key)}, but no record of the active half`);
    }
    return null;
  }

  async #readPositionRow(half: Half): Promise<{ position: Position; digest: Digest }> {
    const key = `${half}!${POSITION_KEY}`;
    for await (const [, value] of this.#db.iterator({ gte: key, lt: `${key}\0` })) {
      const { rows, sum, ...position } = decodeValue(stripChecksum(POSITION_KEY, value)) as Position & Digest;
      return { position, digest: { rows, sum } };
    }
    throw new Error("its position is missing");
  }

  /** Visits each row in order of the keys, and checks that all of them are there. */
  async #readRows(half: Half, visit: (name: string, stored: unknown, value: Uint8Array) => void): Promise<Position> {
    const { position, digest } = await this.#readPositionRow(half);
    let found: Digest = { rows: 0, sum: 0 };
    for await (const [key, value] of this.#db.iterator(halfRange(half))) {
      const name = key.slice(2);
      if (name === POSITION_KEY) continue;
      visit(name, decodeValue(stripChecksum(name, value)), value);
      found = addToDigest(found, value);
    }
    // LevelDB silently skips what it cannot read in its journal, and does not check the checksums of its tables.
    if (digest.rows !== found.rows || digest.sum !== found.sum)
      throw new Error(
        `the row count or checksum does not match at index ${position.index}: found ${found.rows} rows, expected ${digest.rows}`,
      );
    return position;
  }

  /** Turns whatever `read` throws into an error that says what to do. */
  async #read<T>(read: () => Promise<T>): Promise<T> {
    try {
      return await read();
    } catch (thrown) {
      if (thrown instanceof UnknownTableError) throw newerVersionError(`the state in ${this.#path} (table ${thrown.message})`);
      if (thrown instanceof RoostError) throw thrown;
      throw levelErrorCode(thrown) === "LEVEL_IO_ERROR"
        ? openError(this.#path, thrown)
        : corruptStateError(this.#path, levelErrorMessage(thrown), thrown);
    }
  }

  /** Deletes rows without a valid half: slices of a new node's first checkpoint, whose install was interrupted. */
  async #discardPartial(): Promise<void> {
    for (const half of ["a", "b"] as const) {
      await this.#db.clear(halfRange(half)).catch((thrown: unknown) => {
        // This is not corruption: the disk may just be full.
        throw writeError(this.#path, thrown);
      });
    }
  }

  #clear(half: Half): void {
    this.#clearing = this.#db.clear(halfRange(half)).catch((thrown: unknown) => {
      this.#failure ??= thrown;
    });
  }

  #setPosition(position: Position): void {
    if (this.#newest === null || position.index >= this.#newest.index) this.#newest = position;
  }

  async #flush(sync: boolean): Promise<void> {
    if (this.#newest === null || this.#failure !== null) return;
    // Take the changes out now. Encoding goes on over several turns, and changes that come meanwhile belong to the next write, as does a
    // checkpoint.
    const operations = batchOperations(this.#rows, [...this.#pending.values()], this.#pendingResults, this.#newest, !this.#marked);
    this.#pending.clear();
    this.#pendingResults = [];
    this.#pendingBytes = 0;
    this.#marked = true;
    try {
      await this.#db.batch(operations, { sync });
    } catch (thrown) {
      this.#failure ??= thrown;
    }
  }

  #throwIfFailed(): void {
    if (this.#failure !== null) throw writeError(this.#path, this.#failure);
  }
}

/** Yields one write: the rows, and at the end the position that they lead to, with a digest of all rows. */
function* batchOperations(
  rows: HalfRows,
  changes: readonly RowChange[],
  answers: readonly PackedResult[],
  position: Position,
  isFirst: boolean,
): Generator<Operation> {
  yield* rows.operations(changes);
  yield* rows.resultOperations(answers);
  yield* rows.evictResults(position.index);
  const { half, digest } = rows;
  yield { type: "put", key: `${half}!${POSITION_KEY}`, value: addChecksum(POSITION_KEY, { ...position, ...digest }) };
  if (isFirst) yield { type: "put", key: HALF_KEY, value: addChecksum(HALF_KEY, half) };
}

/** The error for a write that did not reach the disk, or may not have. */
function writeError(path: string, thrown: unknown): RoostError {
  return unavailable(
    "write-failed",
    `cannot write the state in ${path}: ${asRoostError(thrown).message}`,
    "free up space or replace the disk, then restart the agent; no acknowledged writes were lost",
    { cause: thrown },
  );
}

function openError(path: string, thrown: unknown): RoostError {
  const code = levelErrorCode(thrown);
  if (code === "LEVEL_LOCKED") {
    return precondition(
      "data-directory-locked",
      `${path} is in use by another process`,
      "stop the agent that is using this data directory with `roost down`, or `roost down --no-park` if quorum is lost",
    );
  }
  if (code === "LEVEL_CORRUPTION") return corruptStateError(path, levelErrorMessage(thrown), thrown);
  return unavailable(
    "read-failed",
    `cannot open the state in ${path}: ${levelErrorMessage(thrown)}`,
    "check that the directory exists and is writable, and that the disk is not full",
    { cause: thrown },
  );
}

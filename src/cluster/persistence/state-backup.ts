/** A backup: the whole state at one index, as rows, in a checked file (framing in src/base/files/framed-file.ts). */
import { createReadStream } from "node:fs";
import type { KeyPair } from "../../base/crypto/sealed-box.ts";
import { asRoostError, damaged, precondition } from "../../base/errors.ts";
import { STATE_BACKUP_MAGIC, FrameReader, FrameWriter } from "../../base/files/framed-file.ts";
import { decodeValue, encodeValue } from "../../base/value-codec.ts";
import { decodeStoredRows, RowsWriter, UnknownTableError } from "../../state/codec.ts";
import { newerVersionError } from "../../state/feature-levels.ts";
import { findFormatOfLevel, requireMigrations } from "../../state/migrations/migrations.ts";
import { type AppliedRequest, packResult } from "../../state/requests/deduplication.ts";
import type { State } from "../../state/state.ts";
import type { TableSnapshot } from "./digest.ts";
import { buildMigratedState, StoredRows } from "./migrate.ts";
import { VERSION } from "../../base/version.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";

const FRAME_BYTES = 256 * 1024;
const READ_BYTES = 1 << 20;

export interface StateBackupHeader {
  clusterId: string;
  name: string;
  generation: number;
  /** The cluster's feature level, which is also the format of the rows. */
  level: number;
  index: number;
  term: number;
  createdAtMs: number;
  version: string;
}

export function describeState(cluster: Cluster, { index, term }: { index: number; term: number }, createdAtMs: number): StateBackupHeader {
  const { id: clusterId, name, generation, level } = cluster;
  return { clusterId, name, generation, level, index, term, createdAtMs, version: VERSION };
}

/** Yields the file's bytes piece by piece, as fast as the caller writes them. */
export function* encodeStateBackup(head: StateBackupHeader, tables: readonly TableSnapshot[]): Generator<Uint8Array> {
  const writer = new FrameWriter();
  yield writer.begin(STATE_BACKUP_MAGIC);
  yield writer.frame(encodeValue(head));
  const written = new RowsWriter();
  for (const { table, keys, row } of tables) {
    for (const [i, key] of keys.entries()) {
      const stored = encodeValue(table === "requests" ? [packResult(row(i) as AppliedRequest)] : row(i));
      if (written.bytes > 0 && written.bytes + stored.length > FRAME_BYTES) yield writer.frame(written.take());
      written.add(table, key, stored);
    }
  }
  if (written.bytes > 0) yield writer.frame(written.take());
  yield writer.end();
}

export interface StateBackup {
  /** As it was written, also if the state was migrated. */
  head: StateBackupHeader;
  state: State;
}

/** @throws RoostError `precondition` if the file cannot be read, or as `decodeStateBackup` */
export async function readStateBackup(path: string, holders: readonly KeyPair[] = []): Promise<StateBackup> {
  return await decodeStateBackup(readChunks(path), `backup ${path}`, holders);
}

async function* readChunks(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(path, { highWaterMark: READ_BYTES }) as AsyncIterable<Buffer>;
  } catch (thrown) {
    throw precondition("read-failed", `cannot read ${path}: ${asRoostError(thrown).message}`);
  }
}

/**
 * Decodes a backup of any known format, and migrates it in memory. Returns only after all of it was checked.
 * @param what names the backup in errors
 * @param holders the node key or recovery key, for a migration that encrypts secrets again
 * @throws RoostError `precondition` if it is too old, `damaged` with the place, `unsupported` if it is of a newer roost.
 */
export async function decodeStateBackup(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  what: string,
  holders: readonly KeyPair[] = [],
): Promise<StateBackup> {
  const reader = new FrameReader(what, STATE_BACKUP_MAGIC);
  const payloads: Uint8Array[] = [];
  for await (const chunk of chunks) payloads.push(...reader.push(chunk));
  reader.finish();
  const [first = new Uint8Array(), ...rest] = payloads;
  const head = decodeOrThrow(what, () => ({ ...(decodeValue(first) as StateBackupHeader) }));
  // A newer version may frame its rows differently, and they must not be called damaged.
  requireMigrations(findFormatOfLevel(head.level), what);
  const rows = new StoredRows();
  decodeOrThrow(what, () => {
    for (const payload of rest) for (const { table, key, stored } of decodeStoredRows(payload)) rows.add(table, key, stored);
  });
  const migrations = requireMigrations(findFormatOfLevel(head.level, rows.tables), what);
  const state = decodeOrThrow(what, () => buildMigratedState(rows.tables, migrations, holders));
  state.setPosition(head);
  return { head, state };
}

function decodeOrThrow<T>(what: string, decode: () => T): T {
  try {
    return decode();
  } catch (thrown) {
    if (thrown instanceof UnknownTableError) throw newerVersionError(`${what} (table ${thrown.message})`);
    throw damaged(what, undefined, { cause: thrown });
  }
}

/**
 * Encodes replicated and stored values (src/base/value-codec.ts) as JSON, which any tool can read and which tolerates new fields, plus raw byte
 * arrays (docs/design/state.md). Checksums are left to the log.
 */
import { damaged, invalid } from "../base/errors.ts";
import { decodeValue, encodeValue, exceedsDepth } from "../base/value-codec.ts";
import { formatBytes } from "../base/units.ts";
import { validateCommand, type Envelope } from "./commands.ts";
import { newerVersionError, PROGRAM_LEVEL } from "./feature-levels.ts";
import { requireSupportedLevel } from "./migrations/migrations.ts";
import { type PackedResult, unpackResult } from "./requests/deduplication.ts";
import type { Position, RowChange } from "./state.ts";
import { type TableName, TABLES } from "./tables.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true });

/** Every node replays logged commands, so one nested deeply enough to overflow the stack would crash them all. */
const MAX_COMMAND_DEPTH = 100;

/**
 * A longer command would not fit in a frame between peers (src/raft/transport/grpc.ts). The leader would resend it forever, blocking all later
 * commits. Requests are limited to 4 MiB, but grow when encoded as JSON.
 */
export const MAX_COMMAND_BYTES = 6 * 2 ** 20;

/** Parsing more lists and objects could fill the heap of the consensus thread. An ordinary command of the greatest size has far fewer. */
const MAX_CONTAINERS = 2 ** 19;
const [OPEN_BRACKET, OPEN_BRACE] = encoder.encode("[{");

/** It does not parse the command, so it also counts the brackets in strings. */
export function hasTooManyContainers(json: Uint8Array): boolean {
  if (json.length <= MAX_CONTAINERS) return false;
  let count = 0;
  for (const byte of json) if (byte === OPEN_BRACKET || byte === OPEN_BRACE) count++;
  return count > MAX_CONTAINERS;
}

/** @throws RoostError `invalid` for a command that does not match its type, or that no node could read or send */
export function encodeEnvelope(envelope: Envelope): Uint8Array {
  const violation = validateCommand(envelope.command);
  if (violation !== null) throw invalid("command", `malformed ${envelope.command.type}: ${violation}`);
  if (exceedsDepth(envelope, MAX_COMMAND_DEPTH)) throw invalid("command", `nested more than ${MAX_COMMAND_DEPTH} levels deep`);
  const bytes = encodeValue(envelope);
  if (bytes.length > MAX_COMMAND_BYTES)
    throw invalid(
      "command",
      `too large (${formatBytes(bytes.length)}; the limit is ${formatBytes(MAX_COMMAND_BYTES)})`,
      "split it into smaller requests",
    );
  if (hasTooManyContainers(bytes))
    throw invalid("command", `more than ${MAX_CONTAINERS} lists and objects`, "split it into smaller requests");
  return bytes;
}

/** @throws RoostError `damaged` for anything but an envelope. A peer can send anything, and a log entry is permanent. */
export function decodeEnvelope(bytes: Uint8Array): Envelope {
  let value: unknown;
  try {
    value = decodeValue(bytes);
    if (exceedsDepth(value, MAX_COMMAND_DEPTH)) throw new Error(`nested more than ${MAX_COMMAND_DEPTH} levels deep`);
  } catch (thrown) {
    throw damaged("a command in the log", undefined, { cause: thrown });
  }
  if (!isEnvelope(value)) throw damaged("a command in the log");
  return value;
}

/** The applier checks the content of the command. An unknown type stops the node (src/state/apply.ts). */
function isEnvelope(value: unknown): value is Envelope {
  if (typeof value !== "object" || value === null) return false;
  const {
    requestId,
    asked,
    via,
    origin,
    atMs,
    actor,
    term,
    command,
    acceptedLosses = [],
    authorizedAt = 0,
    readAt = 0,
  } = value as Record<string, unknown>;
  if (!Array.isArray(acceptedLosses) || acceptedLosses.some((id) => typeof id !== "string")) return false;
  if (typeof authorizedAt !== "number" || typeof readAt !== "number") return false;
  if (via !== undefined && typeof via !== "string") return false;
  if (asked !== undefined && typeof asked !== "string") return false;
  if (typeof requestId !== "string" || typeof origin !== "string" || typeof actor !== "string") return false;
  if (typeof atMs !== "number" || typeof term !== "number" || typeof command !== "object" || command === null) return false;
  return typeof (command as { type?: unknown }).type === "string";
}

/** A checkpoint's first chunk is its header. The others contain rows. */
export function encodeCheckpointHeader(position: Position): Uint8Array<ArrayBuffer> {
  // It is transferred between threads, so it must not share memory with other values.
  return new Uint8Array(encodeValue({ level: PROGRAM_LEVEL, ...position }));
}

/** @throws RoostError `damaged`, or as `requireSupportedLevel` */
export function decodeCheckpointHeader(bytes: Uint8Array): Position {
  const { level, ...position } = decodeOrThrow(() => ({ ...(decodeValue(bytes) as Position & { level: number }) }));
  if (typeof level !== "number" || typeof position.index !== "number" || typeof position.term !== "number") throw damaged("a checkpoint");
  requireSupportedLevel({ level }, "a checkpoint");
  return position;
}

/** Expands one stored row. Cached outcomes are stored in batches. */
export function readRows(table: TableName, key: string, stored: unknown): RowChange[] {
  if (table !== "requests") return [{ table, key, row: stored } as RowChange];
  return (stored as PackedResult[]).map((one) => {
    const row = unpackResult(one);
    return { table, key: row.requestId, row };
  });
}

/** Before each row: the lengths of its name and of the row, u32 each. */
const ROW_HEADER_BYTES = 8;

/** Writes rows one after another, each as `u32 length of the name · u32 length of the row · TABLE/KEY · row`. */
export class RowsWriter {
  readonly #parts: Uint8Array[] = [];
  bytes = 0;

  /** @param stored by `encodeValue`. */
  add(table: TableName, key: string, stored: Uint8Array): void {
    const name = encoder.encode(`${table}/${key}`);
    const head = new Uint8Array(ROW_HEADER_BYTES);
    const view = new DataView(head.buffer);
    view.setUint32(0, name.length);
    view.setUint32(4, stored.length);
    this.#parts.push(head, name, stored);
    this.bytes += ROW_HEADER_BYTES + name.length + stored.length;
  }

  /** All rows since the last call. */
  take(): Uint8Array<ArrayBuffer> {
    const bytes = new Uint8Array(this.bytes);
    let at = 0;
    for (const part of this.#parts) {
      bytes.set(part, at);
      at += part.length;
    }
    this.#parts.length = 0;
    this.bytes = 0;
    return bytes;
  }
}

/** Reads what `RowsWriter` wrote, in any format. */
export function* decodeStoredRows(bytes: Uint8Array): Generator<{ table: string; key: string; stored: unknown }> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let at = 0; at < bytes.length;) {
    const nameBegin = at + ROW_HEADER_BYTES;
    const begin = nameBegin + view.getUint32(at);
    const end = begin + view.getUint32(at + 4);
    if (end > bytes.length) throw new Error(`a row ends at byte ${end}, but there are only ${bytes.length} bytes`);
    const name = decoder.decode(bytes.subarray(nameBegin, begin));
    const slash = name.indexOf("/");
    yield { table: name.slice(0, Math.max(slash, 0)), key: name.slice(slash + 1), stored: decodeValue(bytes.subarray(begin, end)) };
    at = end;
  }
}

/** @throws UnknownTableError */
export function parseTableName(table: string): TableName {
  if (!Object.hasOwn(TABLES, table)) throw new UnknownTableError(table);
  return table as TableName;
}

/** Its message is the table's name. */
export class UnknownTableError extends Error {}

/**
 * The rows of any chunk but the first.
 * @throws RoostError `damaged`, or `unsupported` for rows of a newer program
 */
export function decodeCheckpointRows(bytes: Uint8Array): RowChange[] {
  return decodeOrThrow(() =>
    [...decodeStoredRows(bytes)].flatMap(({ table, key, stored }) => readRows(parseTableName(table), key, stored)),
  );
}

function decodeOrThrow<T>(read: () => T): T {
  try {
    return read();
  } catch (thrown) {
    if (thrown instanceof UnknownTableError) throw newerVersionError(`a checkpoint with table ${thrown.message}`);
    throw damaged("a checkpoint", undefined, { cause: thrown });
  }
}

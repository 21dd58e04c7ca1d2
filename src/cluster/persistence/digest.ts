/**
 * Hashes a node's tables as they were at one index, a slice at a time. Rows are never changed in place, so lists of them stay as
 * they are. Only making these lists holds up the main thread.
 */
import { hash } from "node:crypto";
import { type Clock, delay } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { TableDigest } from "../../model/cluster/digest.ts";
import { ERROR_TEXT } from "../../model/messages/message.ts";
import type { Store } from "../store.ts";
import type { State } from "../../state/state.ts";
import type { RowsSnapshot } from "../../state/table.ts";
import { TABLE_NAMES, type TableName } from "../../state/tables.ts";

/** Longest time that the main thread is held at once, ms. */
const SLICE_MS = 4;
/** Pause between two slices. */
const PAUSE_MS = 2;
/** Rows between clock checks. */
const CLOCK_CHECK_ROWS = 32;

export interface TableSnapshot extends RowsSnapshot<unknown> {
  table: TableName;
}

export function snapshotTables(state: State): TableSnapshot[] {
  return TABLE_NAMES.map((table) => ({ table, ...state.table(table).snapshot() }));
}

/** Answers `digest.ask` for this node. A newer request cancels an older one. */
export class DigestReporter {
  readonly #nodeId: string;
  readonly #effects: { store: Pick<Store, "propose">; clock: Clock; log: Logger };
  #work = new AbortController();

  constructor(nodeId: string, effects: { store: Pick<Store, "propose">; clock: Clock; log: Logger }) {
    this.#nodeId = nodeId;
    this.#effects = effects;
  }

  /** @param state exactly as it is at `index`. */
  report(state: State, index: number): void {
    this.stop();
    const { store, clock, log } = this.#effects;
    const { signal } = (this.#work = new AbortController());
    const frozen = snapshotTables(state);
    const run = async (): Promise<void> => {
      const tables = await computeDigests(frozen, clock, signal);
      if (tables === null) return;
      await store.propose({ type: "digest.report", nodeId: this.#nodeId, index, tables }, { actor: `node:${this.#nodeId}` });
    };
    run().catch((thrown: unknown) => log.warn("failed to report the state digest", { index, reason: asRoostError(thrown).message }));
  }

  stop(): void {
    this.#work.abort();
  }
}

/** Resolves with one digest for each table, or with null if `signal` aborts first. */
export async function computeDigests(frozen: readonly TableSnapshot[], clock: Clock, signal: AbortSignal): Promise<TableDigest[] | null> {
  const digests: TableDigest[] = [];
  let sliceMs = clock.monotonicMs();
  for (const { table, keys, row } of frozen) {
    const sums = new Map<string, { rows: number; lanes: Uint32Array }>();
    for (const [i, key] of keys.entries()) {
      const first = key.slice(0, 1);
      let sum = sums.get(first);
      if (sum === undefined) sums.set(first, (sum = { rows: 0, lanes: new Uint32Array(4) }));
      sum.rows += 1;
      addHash(sum.lanes, hash("sha256", `${table}/${key}\n${canonicalJson(row(i))}`, "buffer"));
      if (i % CLOCK_CHECK_ROWS !== 0 || clock.monotonicMs() - sliceMs < SLICE_MS) continue;
      await delay(clock, PAUSE_MS);
      if (signal.aborted) return null;
      sliceMs = clock.monotonicMs();
    }
    const whole = new Uint32Array(4);
    for (const { lanes } of sums.values()) for (const lane of [0, 1, 2, 3]) whole[lane] = (whole[lane] ?? 0) + (lanes[lane] ?? 0);
    digests.push({
      table,
      rows: keys.length,
      hash: toHex(whole),
      ranges: [...sums]
        .map(([first, sum]) => ({ first, rows: sum.rows, hash: toHex(sum.lanes) }))
        .toSorted((a, b) => (a.first < b.first ? -1 : 1)),
    });
  }
  return digests;
}

function addHash(lanes: Uint32Array, bytes: Buffer): void {
  for (const lane of [0, 1, 2, 3]) lanes[lane] = (lanes[lane] ?? 0) + bytes.readUInt32BE(lane * 4);
}

function toHex(lanes: Uint32Array): string {
  return [...lanes].map((lane) => lane.toString(16).padStart(8, "0")).join("");
}

/** Serializes equal rows identically: JSON-like, with sorted keys, no undefined fields, no text of errors, and a distinct form for byte arrays. */
export function canonicalJson(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value !== "object" || value === null) return JSON.stringify(value) ?? "null";
  if (value instanceof Uint8Array) return `<${Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64")}>`;
  if (Array.isArray(value)) return value.length === 0 ? "[]" : `[${value.map(canonicalJson).join()}]`;
  let text = "{";
  for (const name of sortedKeys(value)) {
    const field = (value as Record<string, unknown>)[name];
    if (field !== undefined && name !== ERROR_TEXT) text += `"${name}":${canonicalJson(field)},`;
  }
  return `${text}}`;
}

/** Sorted names by unsorted names: most rows of a table have the same names in the same order. */
const sortedKeysCache = new Map<string, string[]>();
const MAX_CACHED_KEYS = 256;

function sortedKeys(value: object): string[] {
  const names = Object.keys(value);
  const mark = names.join("\u0000");
  let known = sortedKeysCache.get(mark);
  if (known === undefined) {
    if (sortedKeysCache.size >= MAX_CACHED_KEYS) sortedKeysCache.clear();
    sortedKeysCache.set(mark, (known = names.toSorted()));
  }
  return known;
}

/** Replays recorded logs with the appliers of any source tree, so that scripts/record-replay.ts and its test compute results the same way. */
import { join } from "node:path";
import type { Clock } from "../../src/base/clock.ts";
import type * as digest from "../../src/cluster/persistence/digest.ts";
import type { TableDigest } from "../../src/model/cluster/digest.ts";
import type { Membership } from "../../src/model/cluster/membership.ts";
import type * as appliers from "../../src/state/apply.ts";
import type * as codec from "../../src/state/codec.ts";
import type * as levels from "../../src/state/feature-levels.ts";
import type { Event, Outcome } from "../../src/state/outcome.ts";
import type * as states from "../../src/state/state.ts";

type Program = typeof appliers & typeof codec & typeof digest & typeof levels & typeof states;

/** `data` holds the encoded envelope, one character per byte. */
export type Entry = { index: number; term: number } & ({ data: string } | { membership: Membership });

interface EntryResult {
  type: string;
  outcome: Outcome | null;
  events: Event[];
  /** The rows that the entry wrote, by `TABLE/KEY`; null if it deleted them. */
  rows: Record<string, object | null>;
}

export interface RecordedLog {
  name: string;
  entries: (Entry & { expected: EntryResult })[];
  digests: TableDigest[];
}

export function fixturePath(level: number): string {
  return join(import.meta.dirname, "..", "fixtures", "released", `level-${level}.logs.json.br`);
}

export async function loadProgram(tree: string): Promise<Program> {
  const paths = [
    "src/state/apply.ts",
    "src/state/codec.ts",
    "src/state/feature-levels.ts",
    "src/state/state.ts",
    "src/cluster/persistence/digest.ts",
  ];
  return Object.assign({}, ...(await Promise.all(paths.map((path) => import(join(tree, path)))))) as Program;
}

export function replayEntry(program: Program, state: states.State, entry: Entry): EntryResult {
  const position = { index: entry.index, term: entry.term };
  const applyEntry = () => {
    if ("membership" in entry) return { type: "membership", outcome: null, ...program.applyMembership(state, entry.membership, position) };
    const envelope = program.decodeEnvelope(Buffer.from(entry.data, "latin1"));
    return { type: envelope.command.type, ...program.apply(state, envelope, position) };
  };
  const { type, outcome, events, changes } = applyEntry();
  const rows = Object.fromEntries(changes.map(({ table, key, row }) => [`${table}/${key}`, row]));
  return JSON.parse(JSON.stringify({ type, outcome, events, rows })) as EntryResult;
}

/** The digests that `roost cluster verify` compares between replicas. */
export async function tableDigests(program: Program, state: states.State): Promise<TableDigest[]> {
  const stoppedClock = { monotonicMs: () => 0 } as Clock;
  return (await program.computeDigests(program.snapshotTables(state), stoppedClock, new AbortController().signal)) ?? [];
}

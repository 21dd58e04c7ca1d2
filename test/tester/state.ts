/** The tester's own replica of the cluster state. It is never behind a node's, and survives every fault. */
import { decodeEnvelope } from "../../src/state/envelope-codec.ts";
import { type Logger, silentLogger } from "../../src/base/log.ts";
import { type AppliedBatch, applyBatch } from "../../src/cluster/apply-batch.ts";
import { consensusPort } from "../../src/cluster/consensus/thread/port.ts";
import type { CommittedEntry } from "../../src/cluster/consensus/thread/protocol.ts";
import { rebuild } from "../../src/cluster/persistence/rebuild.ts";
import { initialMembership } from "../../src/model/cluster/membership.ts";
import { isDeepEqual } from "../../src/model/vm/validate.ts";
import { beginLevel, type LevelStart } from "../../src/state/begin-level.ts";
import type { Envelope } from "../../src/state/commands.ts";
import { EventRing } from "../../src/state/events.ts";
import { type Position, type RowChange, State } from "../../src/state/state.ts";
import { applyReversed } from "../support/checkers/row-order.ts";
import { migrateLabels } from "./test-migration.ts";

export interface Accepted extends Pick<AppliedBatch, "changes" | "events"> {
  /** The IDs that the command returned. */
  result: { ids: string[]; taskIds: string[] };
}

/** Is called before each command is applied. What it returns is called afterwards, if the command was accepted. */
export type Watcher = (envelope: Envelope) => ((accepted: Accepted) => void) | void;

/** The state that a restore or recovery continues from. It may be older than the tester's. */
interface Survivor {
  rows: readonly RowChange[];
  index: number;
  term: number;
}

export type Rebuild = Parameters<typeof rebuild> extends [State, ...infer Rest] ? [Survivor, ...Rest] : never;

/** The state from which a node means to begin a new feature level. */
export interface SwitchBase {
  level: number;
  start: LevelStart;
  rows: readonly RowChange[];
}

/** The check of the row order copies the whole state. So it takes every user's command, but only one in this many of the others. */
const ROW_ORDER_INTERVAL = 8;

export class WatchedState {
  readonly view = new State();
  readonly watchers: Watcher[] = [];
  readonly #fail: (violation: string) => void;
  #position: Position = { index: 1, term: 1, membership: initialMembership(1) };
  #receive: (message: unknown) => void = () => {};
  /** That of the message that is being received. */
  #senderLevel: number | undefined;
  /** That of the last entry that is not empty. */
  #lastChangeIndex = 0;
  #hasRewound = false;
  readonly #switchBases: SwitchBase[] = [];
  /** For each level that has ended, its last committed index. */
  readonly #lastIndexByLevel = new Map<number, number>();

  constructor(fail: (violation: string) => void) {
    this.#fail = fail;
    this.view.index = this.#position.index;
    const port = { postMessage: () => {}, on: (_event: string, listener: (message: unknown) => void) => (this.#receive = listener) };
    consensusPort(port as never).on("message", (message) => {
      if (message.kind === "apply") for (const entry of message.entries) this.#commit(entry);
    });
  }

  /** Takes what any consensus thread sends to its replica. */
  receive(message: unknown, senderLevel?: number): void {
    this.#senderLevel = senderLevel;
    this.#receive(message);
  }

  noteSwitchBase(base: SwitchBase): void {
    this.#switchBases.push(base);
  }

  #commit(entry: CommittedEntry): void {
    const level = this.#senderLevel ?? 0;
    const lastIndex = this.#lastIndexByLevel.get(level);
    if (lastIndex !== undefined) {
      if (entry.index > lastIndex) this.#fail(`two histories: level ${level} has committed entry ${entry.index} after the switch`);
      return;
    }
    if (level > (this.view.cluster?.level ?? Infinity)) this.#switchLevel(level, entry);
    if (entry.index !== this.#position.index + 1) return;
    if (entry.data !== null || entry.membership !== null) this.#lastChangeIndex = entry.index;
    const error = (message: string, fields?: object): void => this.#fail(`crash: ${message}: ${JSON.stringify(fields)}`);
    this.#apply(entry, { ...silentLogger, error }, true);
  }

  /** Migrates its own rows, which have every commit of the old level. The nodes must have begun from the same result. */
  #switchLevel(level: number, first: CommittedEntry): void {
    const { view } = this;
    const base = this.#switchBases.findLast((one) => one.level === level && one.start.index === first.index - 1);
    if (base === undefined) return this.#fail(`two histories: level ${level} begins with entry ${first.index}, which follows no migration`);
    const { index, term } = base.start;
    if (this.#lastChangeIndex >= index)
      return this.#fail(`lost write: entry ${this.#lastChangeIndex} was committed, but level ${level} continues from entry ${index - 1}`);
    this.#lastIndexByLevel.set(view.cluster!.level, this.#position.index);
    for (let reached = view.cluster!.level; reached < level; reached++)
      for (const node of view.nodes.values()) view.write({ table: "nodes", key: node.id, row: migrateLabels(node) });
    view.write({ table: "cluster", key: "self", row: { ...view.cluster!, level } });
    beginLevel(view, base.start);
    this.#position = { ...this.#position, index, term };
    // After a rewind, its rings still have the events of the abandoned history.
    const isComparable = ({ table }: RowChange): boolean => !this.#hasRewound || !(view.table(table) instanceof EventRing);
    const different = findDifferentRow([...view.rows()].filter(isComparable), base.rows.filter(isComparable));
    if (different !== undefined) this.#fail(`divergence: level ${level} begins with a row ${different} that no migration explains`);
  }

  rebuild(...[survivor, ...args]: Rebuild): void {
    this.#rewind(survivor);
    this.#position = rebuild(this.view, ...args).position;
  }

  /** Rows that stay keep their order, by which a script refers to them. */
  #rewind({ rows, index, term }: Survivor): void {
    const { view } = this;
    this.#hasRewound = true;
    // A ring of events cannot go back, and need not: only the newest are read.
    const canRewind = ({ table }: RowChange): boolean => !(view.table(table) instanceof EventRing);
    const kept = new Set(rows.map(({ table, key }) => `${table} ${key}`));
    for (const old of [...view.rows()].filter(canRewind)) if (!kept.has(`${old.table} ${old.key}`)) view.write({ ...old, row: null });
    for (const change of rows.filter(canRewind)) if (!isDeepEqual(view.table(change.table).get(change.key), change.row)) view.write(change);
    view.setPosition({ index, term });
  }

  /** For the fast tier. It has so many commands that it can sample the users' too. */
  apply(entry: CommittedEntry, log: Logger): AppliedBatch {
    return this.#apply(entry, log, false);
  }

  #apply(entry: CommittedEntry, log: Logger, checksAllUserCommands: boolean): AppliedBatch {
    const envelope = entry.data === null ? null : decodeEnvelope(entry.data);
    const listeners = envelope === null ? [] : this.watchers.map((watch) => watch(envelope));
    const isSampled = entry.index % ROW_ORDER_INTERVAL === 0 || (checksAllUserCommands && envelope?.actor.startsWith("user:") === true);
    const compare = isSampled && envelope !== null ? applyReversed(this.view, envelope, entry) : null;
    const batch = applyBatch(this.view, this.#position, [entry], { onDigestRequest: () => {}, log });
    const { position, changes, events, outcomes } = batch;
    this.#position = position;
    const outcome = outcomes[0]?.[1];
    const difference = outcome && compare?.({ outcome, changes });
    if (difference) this.#fail(`divergence: ${difference}`);
    // A retry changes nothing.
    if (outcome?.ok === true && changes.length > 0)
      for (const listener of listeners) listener?.({ changes, events, result: { ids: [], taskIds: [], ...outcome.result } });
    return batch;
  }
}

/** Leaves out the results of requests, which expire with the index. The nodes may have dropped empty entries that the tester has applied. */
function findDifferentRow(expected: readonly RowChange[], actual: readonly RowChange[]): string | undefined {
  const index = (rows: readonly RowChange[]): Map<string, unknown> =>
    new Map(rows.filter(({ table }) => table !== "requests").map(({ table, key, row }) => [`${table}/${key}`, row]));
  const a = index(expected);
  const b = index(actual);
  return [...a.keys(), ...b.keys()].find((name) => !isDeepEqual(a.get(name), b.get(name)));
}

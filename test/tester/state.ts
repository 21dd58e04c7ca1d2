/** The tester's own replica of the cluster state. It is never behind a node's, and survives every fault. */
import { decodeEnvelope } from "../../src/state/codec.ts";
import { type Logger, silentLogger } from "../../src/base/log.ts";
import { type AppliedBatch, applyBatch } from "../../src/cluster/apply-batch.ts";
import { consensusPort } from "../../src/cluster/consensus/thread/port.ts";
import type { CommittedEntry } from "../../src/cluster/consensus/thread/protocol.ts";
import { rebuild } from "../../src/cluster/persistence/rebuild.ts";
import { initialMembership } from "../../src/model/cluster/membership.ts";
import { isDeepEqual } from "../../src/model/vm/validate.ts";
import type { Envelope } from "../../src/state/commands.ts";
import { EventRing } from "../../src/state/events.ts";
import { type Position, type RowChange, State } from "../../src/state/state.ts";
import { applyReversed } from "../support/checkers/row-order.ts";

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

/** The check of the row order copies the whole state. So it takes every user's command, but only one in this many of the others. */
const ROW_ORDER_INTERVAL = 8;

export class WatchedState {
  readonly view = new State();
  readonly watchers: Watcher[] = [];
  readonly #fail: (violation: string) => void;
  #position: Position = { index: 1, term: 1, membership: initialMembership(1) };
  #receive: (message: unknown) => void = () => {};

  constructor(fail: (violation: string) => void) {
    this.#fail = fail;
    this.view.index = this.#position.index;
    const port = { postMessage: () => {}, on: (_event: string, listener: (message: unknown) => void) => (this.#receive = listener) };
    consensusPort(port as never).on("message", (message) => {
      if (message.kind === "apply")
        for (const entry of message.entries) if (entry.index === this.#position.index + 1) this.#apply(entry, silentLogger, true);
    });
  }

  /** Takes what any consensus thread sends to its replica. */
  receive(message: unknown): void {
    this.#receive(message);
  }

  rebuild(...[survivor, ...args]: Rebuild): void {
    this.#rewind(survivor);
    this.#position = rebuild(this.view, ...args).position;
  }

  /** Rows that stay keep their order, by which a script refers to them. */
  #rewind({ rows, index, term }: Survivor): void {
    const { view } = this;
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

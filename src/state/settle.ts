/**
 * Works out what follows from a command, so that no applier has to know who cares about the rows that it writes.
 *
 * Each write of a row puts the reactions of its table (reactions.ts) on a work list. So do the writes of reactions, until the list is empty. The
 * order follows from three rules:
 *
 * - A reaction comes after the write that causes it, and runs again if the row changes again.
 * - Reactions to tasks go first. So no other reaction sees a finished task whose result has not been put to use or cleaned up yet.
 * - The rows that one step has written are taken in order of their keys, which is the same on all nodes.
 *
 * A reaction is like a small command. It may run between any two others, so it reads all that it depends on, and leaves the rows consistent. If it
 * throws, its own writes are undone and an event reports the bug. The command and the other reactions stand: a fence must not fail because a
 * snapshot's cleanup does.
 */
import { assert } from "../base/errors.ts";
import { type Message, msg } from "../model/messages/message.ts";
import type { Command } from "./commands.ts";
import type { Rows, TableName } from "./tables.ts";
import type { Transaction } from "./transaction.ts";

export interface Change<Row> {
  key: string;
  /** The row when this reaction last ran for it, or else before the command. So a reaction sees each transition once. */
  before: Row | undefined;
  /** The row as it is now. */
  after: Row | undefined;
}

export type Reaction<Row> = (tx: Transaction, change: Change<Row>) => void;

/** By table, and by the name that is reported if one fails. */
export type Reactions = { readonly [T in TableName]?: Readonly<Record<string, Reaction<Rows[T]>>> };

/** Reactions to a command as a whole. Each keeps one row in step, and is reported under that row if it fails. */
export type FinalReactions = Readonly<Record<string, { table: TableName; key: string; react(tx: Transaction, command: Command): void }>>;

interface Step {
  table: TableName;
  key: string;
  before: unknown;
  name: string;
  react: Reaction<never>;
  /** How many reactions lie between the command and this one. */
  depth: number;
}

/** Real chains are a few reactions long. One that never ends would halt every node. */
const MAX_DEPTH = 32;

export function settle(tx: Transaction, reactions: Reactions): void {
  const taskSteps = new Set<Step>();
  const otherSteps = new Set<Step>();
  /** By table and key, the latest step of each reaction. */
  const latestSteps = new Map<string, Step[]>();

  function addSteps(depth: number): void {
    for (const { table, key, before } of tx.takeWrites().toSorted(compareRows)) {
      const steps = table === "tasks" ? taskSteps : otherSteps;
      const latest = latestSteps.getOrInsert(`${table}/${key}`, []);
      for (const [i, [name, react]] of Object.entries<Reaction<never>>(reactions[table] ?? {}).entries())
        if (!steps.has(latest[i]!)) steps.add((latest[i] = { table, key, before, name, react, depth }));
    }
  }

  // The iteration of a Set includes the entries that are added meanwhile.
  function runSteps(steps: Set<Step>): void {
    for (const step of steps) {
      steps.delete(step);
      const { writeCount } = tx;
      runStep(tx, step);
      if (tx.writeCount === writeCount) continue;
      addSteps(step.depth + 1);
      if (steps === otherSteps) runSteps(taskSteps);
    }
  }

  addSteps(0);
  runSteps(taskSteps);
  runSteps(otherSteps);
}

/** Runs each of these once, after all other reactions. Nothing reacts to their writes. */
export function conclude(tx: Transaction, command: Command, reactions: FinalReactions): void {
  for (const [name, reaction] of Object.entries(reactions))
    isolate(tx, { reaction: name, table: reaction.table, key: reaction.key }, () => reaction.react(tx, command));
}

/** Shorter keys come first, so that tasks are in order of their numbers. */
function compareRows(a: Pick<Step, "table" | "key">, b: Pick<Step, "table" | "key">): number {
  if (a.table !== b.table) return a.table < b.table ? -1 : 1;
  return a.key.length - b.key.length || Number(a.key > b.key) - Number(a.key < b.key);
}

function runStep(tx: Transaction, { table, key, before, name, react, depth }: Step): void {
  isolate(tx, { reaction: name, table, key }, () => {
    assert(depth < MAX_DEPTH, `the reactions to ${table} ${key} do not settle`);
    react(tx, { key, before, after: tx.get(table, key) } as Change<never>);
  });
}

/** Runs a reaction, or a part of one that is independent of the rest. Returns false if it has thrown, and was undone and reported. */
export function isolate(tx: Transaction, what: { reaction: string; table: TableName; key: string }, run: () => void): boolean {
  const rollBack = tx.savepoint();
  try {
    run();
    return true;
  } catch (thrown) {
    rollBack();
    tx.failures.push(recordBug(tx, thrown, (node) => msg("reaction-failed", { ...what, node })));
    return false;
  }
}

/**
 * Emits the event that `roost doctor` reports. It leaves out what was thrown, because the engine's wording could differ between nodes.
 * @throws what was thrown, if this process has run out of memory or stack. Other nodes may have had enough, so this one must stop.
 */
export function recordBug(tx: Transaction, thrown: unknown, describe: (node: string) => Message): Error {
  if (thrown instanceof RangeError && /call stack|allocation|out of memory/i.test(thrown.message)) throw thrown;
  const { origin } = tx.envelope;
  const name = tx.state.nodes.get(origin)?.name ?? origin;
  tx.emit("command.failed", origin, name, describe(name), origin);
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

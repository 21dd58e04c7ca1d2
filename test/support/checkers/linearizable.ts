/**
 * Is a history of concurrent operations linearizable? The search of Wing and Gong with Lowe's memory of states that were seen
 * (as in Horn and Kroening, "Faster linearizability checking via P-compositionality", 2015), one key at a time: a history is
 * linearizable if the history of each object is (Herlihy and Wing 1990).
 */

/** One operation of one client on one object. Times on one clock for all clients. */
export interface Operation<I, O> {
  /** The object; histories of different keys are checked apart. */
  readonly key: string;
  readonly client: number;
  readonly input: I;
  readonly calledMs: number;
  /** null: nobody knows. It may have taken effect at any time since its call, may yet do so, or never will. */
  readonly ended: { readonly atMs: number; readonly output: O } | null;
}

/** The sequential object. */
export interface Model<S, I, O> {
  readonly initial: S;
  /** The state after `input` answered `output`; undefined if it cannot answer that. `output` undefined: any answer will do. */
  step(state: S, input: I, output: O | undefined): S | undefined;
  /** Equal texts mean equal states. */
  text(state: S): string;
  /** True if taking effect can be told by nobody: such an operation without an end is left out. */
  isRead(input: I): boolean;
}

export interface Verdict<I, O> {
  readonly ok: boolean;
  /** Of the first key that is not linearizable: its history, and how many of its operations the best order explained. */
  readonly bad: { key: string; operations: Operation<I, O>[]; explained: number } | null;
}

export function checkLinearizable<S, I, O>(model: Model<S, I, O>, history: readonly Operation<I, O>[]): Verdict<I, O> {
  const byKey = new Map<string, Operation<I, O>[]>();
  for (const operation of history) {
    if (operation.ended === null && model.isRead(operation.input)) continue;
    const same = byKey.get(operation.key) ?? [];
    same.push(operation);
    byKey.set(operation.key, same);
  }
  for (const [key, operations] of byKey) {
    const explained = longestOrder(model, operations);
    if (explained !== null) return { ok: false, bad: { key, operations, explained } };
  }
  return { ok: true, bad: null };
}

/** A call or an end in the list of all of them by time. */
interface Mark {
  readonly id: number;
  readonly atMs: number;
  /** null for an end. */
  readonly end: Mark | null;
  previous: Mark | null;
  next: Mark | null;
}

/** The object as it may be, and which of the operations that never ended that took. */
interface Way<S> {
  readonly state: S;
  readonly used: Bits;
}

/** How far the search is after one of the operations that ended. */
interface Step<S> {
  /** Its call; null at the beginning. */
  readonly call: Mark | null;
  /** First as that operation left the object, then with what else may have happened since. */
  ways: Way<S>[];
  way: number;
  /** Where the next call to try is looked for. */
  mark: Mark;
}

/** null if there is an order that explains all; else how many operations the longest one found does. */
function longestOrder<S, I, O>(model: Model<S, I, O>, operations: readonly Operation<I, O>[]): number | null {
  const ended = operations.filter((operation) => operation.ended !== null);
  const open = operations.filter((operation) => operation.ended === null);
  if (ended.length === 0) return null;
  const head = marksOf(ended);
  const taken = new Bits(ended.length);
  const seen = new Map<string, Way<S>[]>();
  const stack: Step<S>[] = [{ call: null, ways: [{ state: model.initial, used: new Bits(open.length) }], way: 0, mark: head.next! }];
  let longest = 0;
  for (let step = stack.at(-1); step !== undefined; step = stack.at(-1)) {
    const { mark, ways } = step;
    const { state, used } = ways[step.way]!;
    if (mark.end !== null) {
      step.mark = mark.next!;
      const { input, ended: end } = ended[mark.id]!;
      const after = model.step(state, input, end?.output);
      if (after === undefined) continue;
      taken.flip(mark.id);
      const before = seen.get(taken.text) ?? [];
      const way = { state: after, used };
      if (isNeedless(model, before, way)) {
        taken.flip(mark.id);
        continue;
      }
      seen.set(taken.text, [...before, way]);
      longest = Math.max(longest, stack.length);
      if (longest === ended.length) return null;
      lift(mark);
      stack.push({ call: mark, ways: [way], way: 0, mark: head.next! });
      continue;
    }
    // An end whose call was not taken yet: something that never ended must have happened before.
    if (step.way === 0) step.ways = waysOn(model, ways[0]!, open, mark.atMs);
    step.way += 1;
    step.mark = head.next!;
    if (step.way < step.ways.length) continue;
    stack.pop();
    if (step.call === null) continue;
    taken.flip(step.call.id);
    unlift(step.call);
  }
  return longest;
}

/** Whatever can follow, can follow one of `ways` too: the same state, with no more used up. */
function isNeedless<S, I, O>(model: Model<S, I, O>, ways: readonly Way<S>[], { state, used }: Way<S>): boolean {
  return ways.some((way) => model.text(way.state) === model.text(state) && way.used.isWithin(used));
}

/** Where operations that never ended may have led by `untilMs`, those first that took fewer; the first is `from`. */
function waysOn<S, I, O>(model: Model<S, I, O>, from: Way<S>, open: readonly Operation<I, O>[], untilMs: number): Way<S>[] {
  const ways = [from];
  for (const { state, used } of ways) {
    for (const [id, { calledMs, input }] of open.entries()) {
      if (calledMs > untilMs || used.has(id)) continue;
      const after = model.step(state, input, undefined);
      if (after === undefined) continue;
      const way = { state: after, used: used.copy() };
      way.used.flip(id);
      if (!isNeedless(model, ways, way)) ways.push(way);
    }
  }
  return ways;
}

/** A set of small numbers. */
class Bits {
  readonly #words: Uint32Array;

  constructor(size: number | Uint32Array) {
    this.#words = typeof size === "number" ? new Uint32Array((size + 31) >> 5) : size;
  }

  has(id: number): boolean {
    return (this.#words[id >> 5]! & (1 << (id & 31))) !== 0;
  }

  flip(id: number): void {
    this.#words[id >> 5]! ^= 1 << (id & 31);
  }

  isWithin(other: Bits): boolean {
    return this.#words.every((word, i) => (word & ~other.#words[i]!) === 0);
  }

  copy(): Bits {
    return new Bits(this.#words.slice());
  }

  get text(): string {
    return this.#words.join();
  }
}

/** The head of the list; all of the operations have an end. */
function marksOf(operations: readonly Operation<unknown, unknown>[]): Mark {
  const events = operations.flatMap(({ calledMs, ended }, id) => [
    { id, atMs: calledMs, isCall: true },
    { id, atMs: ended?.atMs ?? Infinity, isCall: false },
  ]);
  // At one instant calls come first: such operations overlap.
  events.sort((a, b) => a.atMs - b.atMs || Number(b.isCall) - Number(a.isCall) || a.id - b.id);
  const ends = new Map<number, Mark>();
  const head: Mark = { id: -1, atMs: -Infinity, end: null, previous: null, next: null };
  let first: Mark | null = null;
  for (const { id, atMs, isCall } of events.toReversed()) {
    const mark: Mark = { id, atMs, end: isCall ? (ends.get(id) ?? null) : null, previous: null, next: first };
    if (first !== null) first.previous = mark;
    if (!isCall) ends.set(id, mark);
    first = mark;
  }
  head.next = first;
  if (first !== null) first.previous = head;
  return head;
}

function lift(call: Mark): void {
  unlink(call);
  unlink(call.end!);
}

function unlift(call: Mark): void {
  relink(call.end!);
  relink(call);
}

function unlink(mark: Mark): void {
  mark.previous!.next = mark.next;
  if (mark.next !== null) mark.next.previous = mark.previous;
}

function relink(mark: Mark): void {
  mark.previous!.next = mark;
  if (mark.next !== null) mark.next.previous = mark;
}

// ---- The object that the cluster's tests use -----------------------------------------------------------------------

/**
 * A register: null is empty. `make` sets it only if it is empty, `clear` empties it only if it is not; both answer whether they
 * did. Values are never written twice.
 */
export type RegisterInput = { kind: "get" } | { kind: "put"; value: string } | { kind: "make"; value: string } | { kind: "clear" };

/** What a get saw, true for done, false for refused. */
export type RegisterOutput = string | null | boolean;

export const REGISTER: Model<string | null, RegisterInput, RegisterOutput> = {
  initial: null,
  step(state, input, output) {
    switch (input.kind) {
      case "get":
        return output === undefined || output === state ? state : undefined;
      case "put":
        return input.value;
      case "make":
        if (output !== undefined && output !== (state === null)) return undefined;
        return state === null ? input.value : state;
      case "clear":
        if (output !== undefined && output !== (state !== null)) return undefined;
        return null;
    }
  },
  text: (state) => state ?? "",
  isRead: (input) => input.kind === "get",
};

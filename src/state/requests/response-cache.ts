/**
 * Answers to callers' requests. The newest are kept, by the time in their ids. If there is no room, the caller with the most answers
 * loses his oldest. So no caller can displace the others.
 */
import type { Outcome } from "../outcome.ts";
import { Table } from "../table.ts";

/** So many are kept. */
export const MAX_CALLER_RESULTS = 20_000;

/** A caller's request that was applied. */
export interface CallerRequest {
  requestId: string;
  /** The time in its id. */
  madeMs: number;
  /** Null, under a key of its own: the answers to `by` up to `madeMs` are forgotten. */
  outcome: Outcome | null;
  /** The caller, and a hash of his request; absent for requests that were applied below level 3. */
  by?: string;
  asked?: string;
}

interface RequestStamp {
  madeMs: number;
  requestId: string;
}

/** Answers, and marks of forgotten ones. */
export class CallerResults extends Table<CallerRequest> {
  /** The answers of each caller, oldest first. Those from before level 3 are under "". */
  readonly #byCaller = new Map<string, RequestStamp[]>();
  #resultCount = 0;

  /** Without the marks. */
  get resultCount(): number {
    return this.#resultCount;
  }

  override write(key: string, row: CallerRequest | null): void {
    const before = this.get(key);
    if (before !== undefined && before.outcome !== null) this.#removeFromIndex(before);
    super.write(key, row);
    if (row !== null && row.outcome !== null) this.#addToIndex(row);
  }

  /** True if the answer to a request of that time may have been forgotten. */
  mayBeEvicted(by: string, madeMs: number): boolean {
    const everybodys = this.get(evictionMarkKey(""));
    if ([this.get(evictionMarkKey(by)), everybodys].some((mark) => mark !== undefined && madeMs <= mark.madeMs)) return true;
    // Below level 3 there were no marks: everything older than the stored answers may be forgotten, if there was no room.
    const oldest = this.#byCaller.get("")?.[0];
    return this.#resultCount >= MAX_CALLER_RESULTS && everybodys === undefined && oldest !== undefined && madeMs <= oldest.madeMs;
  }

  /** What must be dropped for one more answer; null while there is room. */
  nextEviction(): CallerRequest | null {
    if (this.#resultCount < MAX_CALLER_RESULTS) return null;
    // Answers from before level 3 are dropped first. Their mark applies to all callers, so it must not be set late.
    let [whose, max] = ["", this.#byCaller.get("")?.length ?? 0];
    if (max === 0)
      for (const [by, { length }] of this.#byCaller) if (length > max || (length === max && by < whose)) [whose, max] = [by, length];
    return this.get(this.#byCaller.get(whose)?.[0]?.requestId ?? "") ?? null;
  }

  #addToIndex({ by = "", madeMs, requestId }: CallerRequest): void {
    this.#resultCount += 1;
    const made = this.#byCaller.get(by) ?? [];
    if (made.length === 0) this.#byCaller.set(by, made);
    insertSorted(made, { madeMs, requestId });
  }

  #removeFromIndex({ by = "", requestId }: CallerRequest): void {
    this.#resultCount -= 1;
    const made = this.#byCaller.get(by) ?? [];
    made.splice(made[0]?.requestId === requestId ? 0 : made.findIndex((one) => one.requestId === requestId), 1);
    if (made.length === 0) this.#byCaller.delete(by);
  }
}

/** No request can have such an id. */
export function evictionMarkKey(by: string): string {
  return `#forgotten ${by}`;
}

function isBefore(a: RequestStamp, b: RequestStamp): boolean {
  return a.madeMs < b.madeMs || (a.madeMs === b.madeMs && a.requestId < b.requestId);
}

/** Ids arrive almost in order, so search from the end. */
function insertSorted(made: RequestStamp[], entry: RequestStamp): void {
  let at = made.length;
  while (at > 0 && isBefore(entry, made[at - 1]!)) at -= 1;
  made.splice(at, 0, entry);
}

/**
 * Limits the memory that one known caller can hold at a port, with all his connections together. Without it any viewer, or a stolen worker,
 * could fill a voter with open calls and with answers that he does not read. connection-limits.ts limits callers who are not known.
 */
import { RoostError } from "../errors.ts";

/** Bytes. Except for the first they are estimates of what each thing takes: `npm run bench -- floods` shows the sum. */
export const CALLER_QUOTA = {
  most: 24 * 2 ** 20,
  connection: 96 * 1024,
  call: 16 * 1024,
  /** A call in which the caller can send ahead while nobody reads. */
  pipe: 256 * 1024,
} as const;

export const QUOTA_EXCEEDED_MESSAGE =
  "this client has too many open connections, calls or unread responses on this node; close some and retry";

export function quotaExceededError(): RoostError {
  return new RoostError({ kind: "exhausted", reason: QUOTA_EXCEEDED_MESSAGE });
}

/** A connection, a stream or an answer. */
interface Closable {
  once(event: "close", listener: () => void): unknown;
}

export class CallerQuotas {
  readonly #used = new Map<string, number>();

  /** @param caller null: there is no limit */
  get(caller: string | null): CallerQuota {
    return new CallerQuota(this.#used, caller);
  }
}

export class CallerQuota {
  readonly #used: Map<string, number>;
  readonly #caller: string | null;

  constructor(used: Map<string, number>, caller: string | null) {
    this.#used = used;
    this.#caller = caller;
  }

  /** False if nothing is left. The last thing may exceed the share, so that a single large answer is never refused. */
  acquire(bytes: number): boolean {
    if (this.#caller === null || bytes === 0) return true;
    const used = this.#used.get(this.#caller) ?? 0;
    if (used < CALLER_QUOTA.most) this.#used.set(this.#caller, used + bytes);
    return used < CALLER_QUOTA.most;
  }

  release(bytes: number): void {
    if (this.#caller === null) return;
    const used = (this.#used.get(this.#caller) ?? 0) - bytes;
    if (used > 0) this.#used.set(this.#caller, used);
    else this.#used.delete(this.#caller);
  }

  /** Takes until the thing closes. It must not have closed yet. */
  hold(thing: Closable, bytes: number): boolean {
    if (this.#caller === null) return true;
    if (!this.acquire(bytes)) return false;
    thing.once("close", () => this.release(bytes));
    return true;
  }
}

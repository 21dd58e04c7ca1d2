/**
 * Limits the memory of large requests, for each caller and in all. A request of several frames is read only when there is room for all of it.
 * Until then its caller has to wait, because HTTP/2 lets nobody send more than a window ahead. If too much waits already, the request is refused.
 */
export const REQUEST_MEMORY = {
  /** Requests that are read or answered, bytes. */
  most: 24 * 2 ** 20,
  mostOfOne: 8 * 2 ** 20,
  /** What has arrived of requests that wait, bytes. */
  waitingMost: 24 * 2 ** 20,
  waitingMostOfOne: 8 * 2 ** 20,
} as const;

export interface LargeRequest {
  caller: string;
  /** Length of the whole request. */
  bytes: number;
  /** How much of it the caller can send before it is read. */
  aheadBytes: number;
  /** Called once when there is room. */
  read: () => void;
}

export class RequestMemory {
  readonly #inUse = new ByteCounts();
  readonly #waits = new ByteCounts();
  /** The oldest first. */
  readonly #waiting = new Set<LargeRequest>();

  /** Calls `read` at once or later. Returns false if it never will. */
  acquire(request: LargeRequest): boolean {
    const { caller } = request;
    if (this.#hasCapacity(request)) {
      this.#read(request);
      return true;
    }
    const bytes = waitingBytes(request);
    if (this.#waits.get(caller) + bytes > REQUEST_MEMORY.waitingMostOfOne || this.#waits.all + bytes > REQUEST_MEMORY.waitingMost)
      return false;
    this.#waits.add(caller, bytes);
    this.#waiting.add(request);
    return true;
  }

  /** The call is over, or its caller has left while it waited. To be called once for each request that was taken. */
  release(request: LargeRequest): void {
    if (this.#waiting.delete(request)) return this.#waits.add(request.caller, -waitingBytes(request));
    this.#inUse.add(request.caller, -request.bytes);
    for (const next of this.#waiting) {
      if (!this.#hasCapacity(next)) continue;
      this.#waiting.delete(next);
      this.#waits.add(next.caller, -waitingBytes(next));
      this.#read(next);
    }
  }

  #hasCapacity({ caller, bytes }: LargeRequest): boolean {
    return this.#inUse.get(caller) + bytes <= REQUEST_MEMORY.mostOfOne && this.#inUse.all + bytes <= REQUEST_MEMORY.most;
  }

  #read(request: LargeRequest): void {
    this.#inUse.add(request.caller, request.bytes);
    request.read();
  }
}

function waitingBytes({ bytes, aheadBytes }: LargeRequest): number {
  return Math.min(bytes, aheadBytes);
}

/** Sums for each caller, and of all. */
class ByteCounts {
  readonly #byCaller = new Map<string, number>();
  all = 0;

  get(caller: string): number {
    return this.#byCaller.get(caller) ?? 0;
  }

  add(caller: string, bytes: number): void {
    this.all += bytes;
    const sum = this.get(caller) + bytes;
    if (sum === 0) this.#byCaller.delete(caller);
    else this.#byCaller.set(caller, sum);
  }
}

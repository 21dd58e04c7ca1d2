/**
 * Limits the memory used by large requests, per caller and in total. A multi-frame request is read only once there is memory for all of it. Until
 * then, HTTP/2 flow control blocks the caller. If too much is already queued, the request is rejected.
 */
export const REQUEST_MEMORY = {
  /** Bytes of requests that are being read or served. */
  most: 24 * 2 ** 20,
  mostOfOne: 8 * 2 ** 20,
  /** Bytes already received for queued requests. */
  waitingMost: 24 * 2 ** 20,
  waitingMostOfOne: 8 * 2 ** 20,
} as const;

export interface LargeRequest {
  caller: string;
  /** Length of the whole request. */
  bytes: number;
  /** How much of it the caller can send before it is read. */
  aheadBytes: number;
  /** Called once, when memory is available. */
  read: () => void;
}

export class RequestMemory {
  readonly #inUse = new ByteCounts();
  readonly #waits = new ByteCounts();
  /** The oldest first. */
  readonly #waiting = new Set<LargeRequest>();

  /** Calls `read` now or later. Returns false if the request is rejected. */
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

  /** Call once for each accepted request, when it finishes or its caller disconnects. */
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

/** Totals per caller and overall. */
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

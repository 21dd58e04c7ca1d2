/** Copies between sockets through reused buffers. `pipe` allocates a buffer for each read, which costs a third of the throughput. */
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { assert } from "../../base/errors.ts";
import type { SharedLimiter } from "./limiter.ts";

const SLAB_BYTES = 512 * 1024;
/** Many directions carry almost nothing. */
const FIRST_SLAB_BYTES = 16 * 1024;
/** Reading stops while this much waits to be written. */
const MAX_QUEUED_BYTES = 2 * SLAB_BYTES;
const MAX_FREE_SLABS = 16;
const NOTHING = Buffer.alloc(0);

const freeSlabs: Buffer[] = [];

/** Rewrites a stream. */
export interface Filter {
  /** Returns what to send for these bytes, which may be views of them. The pump takes the parts in order, as the sink has space for them. */
  push(input: Buffer): Iterable<Buffer>;
}

/** One direction of a connection: reads a socket, and writes to the sink that `splice` gives it. */
export class Pump {
  readonly source: Socket;
  readonly #limiter: SharedLimiter | null;
  readonly #filter: Filter | null;
  /** What is left to do with the sink, in order. Each pauses while the sink is full. */
  readonly #backlog: Iterator<void>[] = [];
  #sink: Socket | null = null;
  #slab: Buffer = Buffer.allocUnsafeSlow(FIRST_SLAB_BYTES);
  /** The part of the slab that was read but not yet written. */
  #start = 0;
  #end = 0;
  #isFlushDue = false;
  #isPaused = false;
  #throttle: NodeJS.Timeout | null = null;

  /** @param source must not have buffered any data */
  constructor(source: Socket, limiter: SharedLimiter | null = null, filter: Filter | null = null) {
    this.source = source;
    this.#limiter = limiter;
    this.#filter = filter;
    setOnRead(source, { buffer: () => this.#slab.subarray(this.#end), callback: (count) => this.#onRead(count) });
  }

  start(sink: Socket): void {
    const { source } = this;
    this.#sink = sink;
    // TLS would copy the writes that are waiting into one new buffer, and pay a page fault for every 4 KiB of it.
    if (sink instanceof TLSSocket) Object.assign(sink, { _writev: null });
    source.on("error", () => {}); // `close` follows
    source.once("end", () => {
      this.#flush();
      this.#enqueue(callLater(() => sink.end()));
    });
    // What was sent before an orderly end is still delivered.
    source.once("close", () => (source.readableEnded ? this.#enqueue(callLater(() => sink.destroySoon())) : sink.destroy()));
    source.resume();
  }

  #onRead(count: number): boolean {
    this.#end += count;
    if (this.#end === this.#slab.length) {
      this.#flush();
    } else if (!this.#isFlushDue) {
      // TLS delivers 16 KiB at a time. One write for all that arrives in this turn of the event loop saves most system calls.
      this.#isFlushDue = true;
      setImmediate(() => {
        this.#isFlushDue = false;
        this.#flush();
      });
    }
    this.#isPaused ||= !this.#mayRead();
    return !this.#isPaused;
  }

  #flush(): void {
    if (this.#sink === null || this.#end === this.#start) return;
    const slab = this.#slab;
    const isFull = this.#end === slab.length;
    const read = slab.subarray(this.#start, this.#end);
    if (isFull) [this.#slab, this.#end] = [freeSlabs.pop() ?? Buffer.allocUnsafeSlow(SLAB_BYTES), 0];
    this.#start = this.#end;
    this.#enqueue(this.#write(this.#sink, this.#filter?.push(read) ?? [read], isFull ? slab : null));
  }

  /** @param fullSlab can be reused afterwards */
  *#write(sink: Socket, parts: Iterable<Buffer>, fullSlab: Buffer | null): Generator<void> {
    let last: Buffer | null = null;
    let bytes = 0;
    for (const part of parts) {
      bytes += part.length;
      if (last !== null) {
        sink.write(last, () => this.#proceed());
        while (sink.writableLength >= MAX_QUEUED_BYTES) yield;
        if (!sink.writable) return;
      }
      last = part;
    }
    this.#charge(bytes);
    // Writes complete in order, so a slab is free once its last part is written.
    sink.write(last ?? NOTHING, (error) => {
      if (!error && fullSlab?.length === SLAB_BYTES && freeSlabs.length < MAX_FREE_SLABS) freeSlabs.push(fullSlab);
      this.#proceed();
    });
  }

  #enqueue(step: Iterator<void>): void {
    this.#backlog.push(step);
    this.#drain();
  }

  #drain(): void {
    while (this.#backlog[0]?.next().done === true) this.#backlog.shift();
  }

  #charge(bytes: number): void {
    const waitMs = this.#limiter?.charge(bytes) ?? 0;
    if (waitMs < 1) return;
    this.#throttle ??= setTimeout(() => {
      this.#throttle = null;
      this.#proceed();
    }, waitMs);
  }

  #mayRead(): boolean {
    return this.#throttle === null && this.#backlog.length === 0 && (this.#sink?.writableLength ?? 0) < MAX_QUEUED_BYTES;
  }

  #proceed(): void {
    this.#drain();
    if (!this.#isPaused || !this.#mayRead() || this.source.destroyed) return;
    this.#isPaused = false;
    this.source.resume();
  }
}

function callLater(action: () => void): Iterator<void> {
  return { next: () => ({ done: true, value: action() }) };
}

/** Copies in both directions until both have ended. An error on either socket destroys both. */
export function splice(a: Pump, b: Pump): void {
  a.start(b.source);
  b.start(a.source);
}

/**
 * Does what the `onread` option does. Node offers it only for outgoing connections, and silently ignores it on the server side of TLS. The
 * binary includes its version of Node, and the transport's tests fail if these internals change.
 */
function setOnRead(socket: Socket, { buffer, callback }: { buffer: () => Buffer; callback: (count: number) => boolean }): void {
  const first = buffer();
  for (const [name, value] of Object.entries({ kBuffer: first, kBufferGen: buffer, kBufferCb: callback })) {
    const key = Object.getOwnPropertySymbols(socket).find(({ description }) => description === name);
    assert(key !== undefined, `this version of Node has no ${name} in its sockets`);
    Reflect.set(socket, key, value);
  }
  (socket as Socket & { _handle: { useUserBuffer(buffer: Buffer): void } | null })._handle?.useUserBuffer(first);
}

/**
 * The migration protocol: JSON messages and hypervisor bytes share one ordered HTTP/2 stream on the API's TLS port. The end of
 * the stream tells each agent that its peer is gone.
 */
import { Duplex } from "node:stream";
import { asRoostError, type ErrorInfo, RoostError } from "../../base/errors.ts";
import { frameMessage, MessageReader } from "../../base/rpc/grpc-call.ts";
import { withTimeout } from "../../base/async/timeout.ts";

/** Looks like a gRPC method. Only nodes may call it. */
export const MIGRATION_METHOD = "/roost.agent.Migration/Immigrate";

/** Largest message: a definition and a cookie, or a console's last output, in base64. */
const MAX_MESSAGE_BYTES = 2 ** 20;
const CHUNK_BYTES = 256 * 1024;
const MAX_QUEUED_MESSAGES = 16;

const FRAME_KIND = { word: 0, bytes: 1, bytesEnd: 2 } as const;

/** The messages of each side, in order. `over` and `failed` may come at any time. */
export type WireMessage =
  | { say: "offer"; vmId: string; generation: number; offer: string }
  | { say: "ticket"; ticket: string }
  /** With the last output on its serial console. Versions before level 4 do not send it. */
  | { say: "receipt"; receipt: string; printed?: string }
  | { say: "complete" }
  | { say: "failed"; fault: ErrorInfo };

export class MigrationWire {
  /** The bytes between the two hypervisors. */
  readonly body: Duplex;
  /** Aborted when either side closes the connection. */
  readonly closed: AbortSignal;
  readonly #stream: Duplex;
  readonly #closed = new AbortController();
  readonly #inbox: WireMessage[] = [];
  #wake: () => void = () => {};

  constructor(stream: Duplex) {
    this.#stream = stream;
    this.closed = this.#closed.signal;
    const reader = new MessageReader(MAX_MESSAGE_BYTES);
    this.body = new Duplex({
      allowHalfOpen: true,
      read: () => void stream.resume(),
      write: (chunk: Uint8Array, _encoding, done) => this.#writeFrame(FRAME_KIND.bytes, chunk, done),
      final: (done) => this.#writeFrame(FRAME_KIND.bytesEnd, new Uint8Array(0), done),
    });
    this.body.on("error", () => {}); // readers and writers get the error
    const lost = (reason: string): void => {
      if (this.closed.aborted) return;
      this.#closed.abort(new RoostError({ kind: "unavailable", reason }));
      this.#wake();
      this.body.destroy(asRoostError(this.closed.reason));
    };
    stream.on("data", (chunk: Buffer) => {
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return this.close(`the other node sent an invalid migration stream: ${messages.details}`);
      for (const message of messages) {
        const error = this.#onFrame(message);
        if (error !== null) return this.close(error);
      }
    });
    stream.on("error", (error: Error) => lost(`lost the connection to the other node: ${error.message}`));
    stream.once("close", () => lost("the other node closed the connection"));
    // If one direction has ended, the connection is useless. Both sides keep theirs open until the end.
    stream.once("end", () => lost("the other node closed the connection"));
  }

  send(word: WireMessage): void {
    if (!this.closed.aborted) this.#writeFrame(FRAME_KIND.word, Buffer.from(JSON.stringify(word)), () => {});
  }

  /** Returns the next message, which must be `expected`. Throws the peer's error, `unavailable` if it is gone, or `timeout`. */
  async receive<S extends WireMessage["say"]>(expected: S, limitMs: number): Promise<Extract<WireMessage, { say: S }>> {
    const word = await withTimeout(this.#next(), limitMs, `waiting for "${expected}" from the other node`);
    if (word.say === "failed") throw new RoostError(word.fault);
    if (word.say !== expected)
      throw new RoostError({ kind: "internal", reason: `expected "${expected}" from the other node, got "${word.say}"` });
    return word as Extract<WireMessage, { say: S }>;
  }

  close(reason = "closed by this node"): void {
    if (!this.closed.aborted) this.#closed.abort(new RoostError({ kind: "unavailable", reason }));
    this.#wake();
    this.body.destroy();
    // Flush the last message. If the peer does not read it, the connection is destroyed.
    this.#stream.end();
    setTimeout(() => this.#stream.destroy(), 1_000).unref();
  }

  async #next(): Promise<WireMessage> {
    for (;;) {
      const word = this.#inbox.shift();
      if (word !== undefined) return word;
      if (this.closed.aborted) throw asRoostError(this.closed.reason);
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  #onFrame(message: Buffer): string | null {
    const rest = message.subarray(1);
    if (message[0] === FRAME_KIND.bytes) {
      if (!this.body.push(rest)) this.#stream.pause();
      return null;
    }
    if (message[0] === FRAME_KIND.bytesEnd) {
      this.body.push(null);
      return null;
    }
    if (this.#inbox.length >= MAX_QUEUED_MESSAGES) return "the other node sent a message that is too long";
    try {
      this.#inbox.push(JSON.parse(rest.toString()) as WireMessage);
    } catch {
      return "the other node sent a malformed message";
    }
    this.#wake();
    return null;
  }

  #writeFrame(kind: number, payload: Uint8Array, done: (error?: Error | null) => void): void {
    if (this.closed.aborted) return done(asRoostError(this.closed.reason));
    const parts = Math.max(1, Math.ceil(payload.length / CHUNK_BYTES));
    for (let i = 0; i < parts; i++) {
      const part = kind === FRAME_KIND.word ? payload : payload.subarray(i * CHUNK_BYTES, (i + 1) * CHUNK_BYTES);
      const message = Buffer.allocUnsafe(1 + part.length);
      message[0] = kind;
      message.set(part, 1);
      if (kind === FRAME_KIND.word || i === parts - 1) {
        this.#stream.write(frameMessage(message), (error) => done(error));
        return;
      }
      this.#stream.write(frameMessage(message));
    }
  }
}

/** Reads an NBD export. Requests are pipelined, and the kernel copies their data straight into the caller's buffers. */
import type { Socket } from "node:net";
import { asRoostError, type RoostError, unavailable } from "../../base/errors.ts";
import type { NbdAddress } from "../../model/volume/disk.ts";
import {
  COMMAND,
  type Extent,
  GREETING,
  HANDSHAKE,
  INFO,
  MAGIC,
  OPTION,
  OPTION_MAGIC,
  OPTION_REPLY,
  readU64,
  REPLY,
  REPLY_FLAG,
  u16,
  u32,
  u64,
} from "./nbd-protocol.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

/** Yields each buffer that it wants filled from the socket. */
type Parser<T = void> = Generator<Buffer, T, void>;

interface Request extends PromiseWithResolvers<void> {
  offset: number;
  /** Null for block status. */
  target: Buffer | null;
  filledBytes: number;
  /** The block status descriptors: a length and flags, 4 bytes each. */
  status: Buffer | null;
  error: string | null;
}

/** QEMU sends at most 1 MiB of block status in a reply. */
const MAX_METADATA_BYTES = 2 * 2 ** 20;
const MAX_STATUS_SPAN_BYTES = 2 ** 31;
const SILENCE_TIMEOUT_MS = 300_000;

export class NbdClient {
  sizeBytes = 0;
  readonly #socket: Socket;
  readonly #name: string;
  readonly #ready = Promise.withResolvers<void>();
  readonly #requests = new Map<number, Request>();
  #contextId: number | null = null;
  #nextCookie = 1;
  #failure: RoostError | null = null;

  /**
   * @param context the metadata context that `listExtents` reports
   * @param signal closes the connection
   * @throws RoostError `unavailable`, as do all other calls
   */
  static async connect(address: NbdAddress, context: string, signal?: AbortSignal): Promise<NbdClient> {
    const client = new NbdClient(address, context, signal);
    await client.#ready.promise;
    return client;
  }

  private constructor({ socketPath, exportName }: NbdAddress, context: string, signal: AbortSignal | undefined) {
    this.#name = exportName;
    const parser = this.#parse(context);
    let unfilled = parser.next().value!;
    const callback = (bytes: number): boolean => {
      try {
        let rest = unfilled.subarray(bytes);
        while (rest.length === 0) rest = parser.next().value!;
        unfilled = rest;
      } catch (error) {
        this.#fail(asRoostError(error).message);
      }
      return true;
    };
    this.#socket = connectSocket(socketPath, { onread: { buffer: () => unfilled, callback }, ...(signal && { signal }) });
    this.#socket.on("error", (error) => this.#fail(error.message));
    this.#socket.on("close", () => this.#fail("the server closed the connection"));
    this.#socket.setTimeout(SILENCE_TIMEOUT_MS).on("timeout", () => {
      if (this.#requests.size > 0 || this.#nextCookie === 1) this.#fail("the server is not responding");
    });
  }

  /** False if the server does not offer the context. */
  get hasContext(): boolean {
    return this.#contextId !== null;
  }

  /** Fills `target`, which may be up to 32 MiB long. */
  async read(offset: number, target: Buffer): Promise<void> {
    const { filledBytes } = await this.#send(COMMAND.read, offset, target.length, target);
    if (filledBytes !== target.length) throw this.#toError(`the server sent ${filledBytes} of ${target.length} bytes`);
  }

  /** Yields consecutive extents that cover exactly this range. */
  async *listExtents(offset: number, end: number): AsyncGenerator<Extent> {
    while (offset < end) {
      const { status } = await this.#send(COMMAND.blockStatus, offset, Math.min(end - offset, MAX_STATUS_SPAN_BYTES), null);
      if (status === null || status.length < 8) throw this.#toError("the server sent no block status");
      for (let at = 0; at + 8 <= status.length && offset < end; at += 8) {
        const length = Math.min(status.readUInt32BE(at), end - offset);
        if (length === 0) throw this.#toError("the server sent an empty extent");
        yield { offset, length, flags: status.readUInt32BE(at + 4) };
        offset += length;
      }
    }
  }

  [Symbol.dispose](): void {
    if (this.#failure === null) this.#socket.write(encodeRequest(COMMAND.disconnect, 0, 0, 0));
    this.#fail("the connection is closed");
  }

  async #send(command: number, offset: number, length: number, target: Buffer | null): Promise<Request> {
    if (this.#failure !== null) throw this.#failure;
    const cookie = this.#nextCookie++;
    const request: Request = { ...Promise.withResolvers<void>(), offset, target, filledBytes: 0, status: null, error: null };
    this.#requests.set(cookie, request);
    this.#socket.write(encodeRequest(command, cookie, offset, length));
    await request.promise;
    return request;
  }

  #toError(reason: string): RoostError {
    return unavailable("export-failed", `failed to read NBD export ${JSON.stringify(this.#name)}: ${reason}`);
  }

  #fail(reason: string): void {
    this.#failure ??= this.#toError(reason);
    this.#socket.destroy();
    for (const waiter of [this.#ready, ...this.#requests.values()]) waiter.reject(this.#failure);
    this.#requests.clear();
  }

  *#parse(context: string): Parser {
    yield* this.#negotiate(context);
    this.#ready.resolve();
    for (const header = Buffer.alloc(20); ;) {
      yield header;
      const cookie = readU64(header, 8);
      const request = this.#requests.get(cookie);
      if (header.readUInt32BE(0) !== MAGIC.structuredReply || request === undefined) throw new Error("unexpected reply");
      yield* this.#parsePayload(request, header.readUInt16BE(6), header.readUInt32BE(16));
      if ((header.readUInt16BE(4) & REPLY_FLAG.done) === 0) continue;
      this.#requests.delete(cookie);
      if (request.error === null) request.resolve();
      else request.reject(this.#toError(request.error));
    }
  }

  *#parsePayload(request: Request, type: number, length: number): Parser {
    if (type === REPLY.data) return yield claimRange(request, readU64(yield* take(8), 0), length - 8);
    const payload = yield* take(length);
    if (type === REPLY.hole) claimRange(request, readU64(payload, 0), payload.readUInt32BE(8)).fill(0);
    else if (type === REPLY.blockStatus && payload.readUInt32BE(0) === this.#contextId) request.status = payload.subarray(4);
    else if (type >= REPLY.error)
      request.error = `${payload.toString("utf8", 6, 6 + payload.readUInt16BE(4))} (error ${payload.readUInt32BE(0)})`;
    else if (type !== REPLY.none) throw new Error(`unexpected reply type ${type}`);
  }

  *#negotiate(context: string): Parser {
    const greeting = yield* take(18);
    if (!greeting.subarray(0, 16).equals(Buffer.concat([GREETING, OPTION_MAGIC]))) throw new Error("unsupported handshake");
    this.#socket.write(u32(HANDSHAKE.fixedNewstyle));
    yield* this.#sendOption(OPTION.structuredReply, []);
    const name = encodeString(this.#name);
    for (const reply of yield* this.#sendOption(OPTION.setContexts, [name, u32(1), encodeString(context)]))
      if (reply.toString("utf8", 4) === context) this.#contextId = reply.readUInt32BE(0);
    const info = (yield* this.#sendOption(OPTION.go, [name, u16(0)])).find((reply) => reply.readUInt16BE(0) === INFO.export);
    if (info === undefined) throw new Error("the server sent no size");
    this.sizeBytes = readU64(info, 2);
  }

  /** Returns the payloads of the replies before the acknowledgement. */
  *#sendOption(option: number, parts: Buffer[]): Parser<Buffer[]> {
    const data = Buffer.concat(parts);
    this.#socket.write(Buffer.concat([OPTION_MAGIC, u32(option), u32(data.length), data]));
    for (const replies: Buffer[] = []; replies.length < 16;) {
      const header = yield* take(20);
      const payload = yield* take(header.readUInt32BE(16));
      const type = header.readUInt32BE(12);
      if (type === OPTION_REPLY.ack) return replies;
      if (type >= OPTION_REPLY.unsupported) throw new Error(payload.toString("utf8", 0, 200) || `option ${option} was rejected`);
      replies.push(payload);
    }
    throw new Error("too many replies to an option");
  }
}

function* take(length: number): Parser<Buffer> {
  if (length > MAX_METADATA_BYTES) throw new Error("a reply is too long");
  const bytes = Buffer.allocUnsafe(length);
  yield bytes;
  return bytes;
}

/** Returns the part of a read's buffer that a reply is for. */
function claimRange(request: Request, offset: number, length: number): Buffer {
  const start = offset - request.offset;
  if (request.target === null || start < 0 || length < 0 || start + length > request.target.length)
    throw new Error("a reply is outside the requested range");
  request.filledBytes += length;
  return request.target.subarray(start, start + length);
}

function encodeString(text: string): Buffer {
  return Buffer.concat([u32(Buffer.byteLength(text)), Buffer.from(text)]);
}

function encodeRequest(command: number, cookie: number, offset: number, length: number): Buffer {
  return Buffer.concat([u32(MAGIC.request), u16(0), u16(command), u64(cookie), u64(offset), u32(length)]);
}

/**
 * The API's gRPC server: `@grpc/grpc-js` behind our admission control (call-listener.ts) and request limits. grpc-js has no options for limits per
 * caller, so this file takes the HTTP/2 server out of it and passes on only what was admitted (docs/design/api.md).
 */
import type { Http2SecureServer, Http2Server, IncomingHttpHeaders, SecureServerOptions, ServerHttp2Stream } from "node:http2";
import grpc from "@grpc/grpc-js";
import { asRoostError, assert, exhausted, invalid, RoostError } from "../errors.ts";
import { CallListener, LINGER_MS, MAX_SESSION_MIB, STREAM_WINDOW_BYTES } from "./call-listener.ts";
import {
  type Call,
  type CallInfo,
  CODE,
  frameMessage,
  MAX_REQUEST_BYTES,
  MAX_RESPONSE_BYTES,
  MessageReader,
  QUOTA_EXCEEDED,
  sendError,
  type Status,
  writeWithinQuota,
} from "./grpc-call.ts";
import { type LargeRequest, RequestMemory } from "./request-memory.ts";
import { CALLER_QUOTA } from "./caller-memory-quota.ts";
import { formatBytes } from "../units.ts";
import { runInBackground } from "../failures.ts";
import { toLossTrailers } from "./loss-trailer.ts";

export type Method = { decode(bytes: Buffer): unknown; encode(value: unknown): Buffer } & (
  | { kind: "unary"; call(request: unknown, info: CallInfo): Promise<unknown> }
  | { kind: "stream"; call(request: unknown, info: CallInfo): AsyncIterable<unknown> }
  /** `check` is called every second, and throws if the caller may not continue. */
  | { kind: "duplex"; call(requests: AsyncIterable<unknown>, info: CallInfo): { answers: AsyncIterable<unknown>; check: () => void } }
);

type ResponseStream = grpc.ServerWritableStream<Buffer, Buffer> | grpc.ServerDuplexStream<Buffer, Buffer>;

/** An admitted call, while its HTTP/2 stream is open. */
interface OpenCall {
  call: Call;
  stream: ServerHttp2Stream;
  /** Settles when the method has returned. Absent until it begins. */
  done?: Promise<void>;
  /** Duplex calls: the bytes that grpc-js has buffered for the method. They count toward the caller's quota. */
  bufferedBytes: number;
  /** Ends the call with an error. */
  fail(status: Status): void;
}

const GRPC_TYPE = { unary: "unary", stream: "serverStream", duplex: "bidi" } as const;
/** The metadata key by which a grpc-js handler finds its `OpenCall`. Clients cannot set it. */
const CALL_ID = "roost-call-id";
const MAX_DUPLEX_MESSAGE_BYTES = 256 * 1024;
/** How soon a duplex call ends after its caller has lost permission. */
const REAUTH_INTERVAL_MS = 1_000;
/** Time for the rest of a request to arrive. */
const REQUEST_TIMEOUT_MS = 30_000;
/** grpc-js ends a call at once if its deadline does not fit a timer. */
const MAX_DEADLINE_MS = 2 ** 30;

const TOO_MANY_LARGE: Status = {
  code: CODE.resourceExhausted,
  details: "too many large requests are in progress; retry when some have finished",
};

/** `createSsl` can only require a client certificate or not ask for one, but joining nodes and token users have none. */
class TlsCredentials extends grpc.ServerCredentials {
  constructor(options: SecureServerOptions) {
    super(options, options);
  }

  _equals(other: grpc.ServerCredentials): boolean {
    return other === this;
  }
}

export class GrpcServer extends CallListener {
  readonly #server = new grpc.Server({
    "grpc.enable_channelz": 0,
    "grpc.max_receive_message_length": MAX_REQUEST_BYTES,
    "grpc.max_send_message_length": MAX_RESPONSE_BYTES,
    "grpc-node.max_session_memory": MAX_SESSION_MIB,
  });
  readonly #memory = new RequestMemory();
  readonly #open = new Map<string, OpenCall>();
  #lastCallId = 0;
  #passToGrpc: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void = () => {};

  add(path: string, method: Method): void {
    const handle = (grpcCall: ResponseStream, respond: grpc.sendUnaryData<Buffer>): void => {
      const open = this.#open.get(String(grpcCall.metadata.get(CALL_ID)[0]));
      if (open === undefined) return;
      grpcCall.once("cancelled", () => open.call.cancel());
      open.done =
        method.kind === "unary"
          ? this.#handleUnary(open, method, readRequest(grpcCall), respond)
          : this.#handleStream(open, method, grpcCall);
    };
    // The handlers decode and encode, because grpc-js would report a malformed request as an internal error.
    const unchanged = (bytes: Buffer): Buffer => bytes;
    this.#server.register(path, handle as grpc.handleUnaryCall<Buffer, Buffer>, unchanged, unchanged, GRPC_TYPE[method.kind]);
    this.route(path, method.kind === "duplex" ? CALLER_QUOTA.pipe : CALLER_QUOTA.call, (stream, call, headers) => {
      const id = String(++this.#lastCallId);
      // At the end of the request, grpc-js would respond a second time.
      const fail = (status: Status): void => sendError(stream.removeAllListeners("end"), status);
      const open: OpenCall = { call, stream, bufferedBytes: 0, fail };
      this.#open.set(id, open);
      stream.once("close", () => this.#open.delete(id));
      // grpc-js leaves a finished call open for as long as the client does.
      stream.once("finish", () => stream.readableEnded || setTimeout(() => stream.destroy(), LINGER_MS).unref());
      // Other headers are withheld: grpc-js would write invalid ones to the log.
      const timeout = call.deadlineMs - Date.now() < MAX_DEADLINE_MS ? { "grpc-timeout": headers["grpc-timeout"] } : {};
      this.#passToGrpc(stream, { ":path": path, "content-type": "application/grpc", [CALL_ID]: id, ...timeout });
      const pass = takeListener(stream, "data");
      if (method.kind === "duplex") limitDuplexInput(open, pass);
      else this.#limitRequest(open, pass);
    });
  }

  protected override createHttp2Server(tls: SecureServerOptions | null): Http2Server | Http2SecureServer {
    this.#server.createConnectionInjector(tls === null ? grpc.ServerCredentials.createInsecure() : new TlsCredentials(tls));
    const { http2Servers } = this.#server as unknown as { http2Servers?: Map<Http2Server, unknown> };
    const server = [...(http2Servers?.keys() ?? [])].at(-1);
    assert(server !== undefined, "this version of grpc-js does not keep its HTTP/2 servers in `http2Servers`");
    this.#passToGrpc = takeListener(server, "stream");
    return server;
  }

  /** Passes the call's only message to grpc-js. A message of several frames is read only when there is memory for all of it. */
  #limitRequest(open: OpenCall, pass: (bytes: Buffer) => void): void {
    const { call, stream } = open;
    const reader = new MessageReader(call.maxRequestBytes);
    let count = 0;
    let late: NodeJS.Timeout | undefined;
    let large: LargeRequest | undefined;
    stream.on("data", (chunk: Buffer) => {
      if (stream.closed || stream.writableEnded) return;
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return open.fail(messages);
      count += messages.length;
      if (count > (reader.empty ? 1 : 0))
        return open.fail({ code: CODE.unimplemented, details: `${call.path} accepts only one request message` });
      if (messages[0] !== undefined) return pass(frameMessage(messages[0]));
      if (late === undefined) {
        const incomplete = { code: CODE.deadlineExceeded, details: "the request is incomplete" };
        late = setTimeout(() => open.fail(stream.isPaused() ? TOO_MANY_LARGE : incomplete), REQUEST_TIMEOUT_MS);
        for (const event of ["end", "close"]) stream.once(event, () => clearTimeout(late));
      }
      if (large !== undefined || reader.pendingBytes === 0) return;
      stream.pause();
      const read = (): void => {
        late?.refresh();
        stream.resume();
      };
      const caller = call.token ?? call.certificate?.name ?? call.from;
      const request = (large = { caller, bytes: reader.pendingBytes, aheadBytes: STREAM_WINDOW_BYTES, read });
      if (!this.#memory.acquire(request)) return open.fail(TOO_MANY_LARGE);
      // grpc-js keeps the request until the stream closes, and the method keeps it until it returns.
      stream.once("close", () =>
        runInBackground(
          "releasing a request",
          Promise.resolve(open.done).then(() => this.#memory.release(request)),
        ),
      );
    });
  }

  async #handleUnary(
    { call, stream }: OpenCall,
    method: Method & { kind: "unary" },
    bytes: Buffer,
    respond: grpc.sendUnaryData<Buffer>,
  ): Promise<void> {
    try {
      const value = await method.call(decode(method, bytes), call);
      if (stream.destroyed || stream.closed) return;
      const message = encode(method, value);
      if (message.length > CALLER_QUOTA.call && !call.quota.hold(stream, message.length)) return respond(toGrpcStatus(QUOTA_EXCEEDED));
      respond(null, message, toLossTrailers(call.protectionLosses));
    } catch (thrown) {
      respond(toGrpcStatus(this.options.toStatus(asRoostError(thrown), call)));
    }
  }

  async #handleStream(open: OpenCall, method: Exclude<Method, { kind: "unary" }>, out: ResponseStream): Promise<void> {
    const { call } = open;
    let checks: NodeJS.Timeout | undefined;
    const end = (status: Status | null): void => {
      clearInterval(checks);
      call.cancel();
      if (out.writableEnded || out.destroyed) return;
      if (status === null) out.end();
      else out.emit("error", toGrpcStatus(status));
    };
    const endWithError = (thrown: unknown): void => end(this.options.toStatus(asRoostError(thrown), call));
    const start = (): AsyncIterable<unknown> => {
      if (method.kind === "stream") return method.call(decode(method, readRequest(out)), call);
      const { answers, check } = method.call(readRequests(open, out as grpc.ServerDuplexStream<Buffer, Buffer>, method), call);
      checks = setInterval(() => {
        try {
          check();
        } catch (thrown) {
          endWithError(thrown);
        }
      }, REAUTH_INTERVAL_MS);
      return answers;
    };
    open.fail = end;
    out.sendMetadata(new grpc.Metadata());
    try {
      for await (const value of start()) {
        if (call.signal.aborted) break;
        await writeWithinQuota(out, encode(method, value), call);
      }
      end(null);
    } catch (thrown) {
      endWithError(thrown);
    }
  }
}

/** Removes the only listener of an event, which grpc-js has added, and returns it. */
function takeListener(emitter: NodeJS.EventEmitter, event: string): (...args: unknown[]) => void {
  const listeners = emitter.listeners(event);
  assert(listeners.length === 1, `this version of grpc-js does not add exactly one "${event}" listener`);
  emitter.removeAllListeners(event);
  return listeners[0] as (...args: unknown[]) => void;
}

function limitDuplexInput(open: OpenCall, pass: (bytes: Buffer) => void): void {
  const { call, stream } = open;
  const reader = new MessageReader(Math.min(call.maxRequestBytes, MAX_DUPLEX_MESSAGE_BYTES));
  stream.once("close", () => call.quota.release(open.bufferedBytes));
  stream.on("data", (chunk: Buffer) => {
    if (call.signal.aborted) return;
    const messages = reader.push(chunk);
    if (!Array.isArray(messages)) return open.fail(messages);
    for (const message of messages) {
      if (!call.quota.acquire(message.length)) return open.fail(QUOTA_EXCEEDED);
      open.bufferedBytes += message.length;
      pass(frameMessage(message));
    }
  });
}

/** Yields the caller's messages until it ends its side or the call is cancelled. */
async function* readRequests(open: OpenCall, input: grpc.ServerDuplexStream<Buffer, Buffer>, method: Method): AsyncGenerator<unknown> {
  const { call } = open;
  try {
    for await (const message of input.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      if (call.signal.aborted) return;
      open.bufferedBytes -= message.length;
      call.quota.release(message.length);
      yield decode(method, message);
    }
  } catch (thrown) {
    if (!call.signal.aborted) throw thrown;
  }
}

function readRequest(grpcCall: ResponseStream): Buffer {
  return (grpcCall as grpc.ServerWritableStream<Buffer, Buffer>).request;
}

/** @throws RoostError `invalid`: malformed bytes from a caller are not a bug in this program */
function decode(method: Method, bytes: Buffer): unknown {
  try {
    return method.decode(bytes);
  } catch (thrown) {
    throw thrown instanceof RoostError ? thrown : invalid("", `cannot decode the request: ${asRoostError(thrown).message}`);
  }
}

function encode(method: Method, value: unknown): Buffer {
  const message = method.encode(value);
  if (message.length <= MAX_RESPONSE_BYTES) return message;
  throw exhausted("response-too-large", `the response is too large (${formatBytes(message.length)})`, "request it in pages");
}

function toGrpcStatus({ code, details, trailers = {} }: Status): Partial<grpc.StatusObject> {
  // grpc-js throws on a lone surrogate, which truncated text can end with.
  return { code, details: details.toWellFormed(), metadata: grpc.Metadata.fromHttp2Headers(trailers) };
}

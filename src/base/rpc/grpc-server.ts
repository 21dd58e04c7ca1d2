/**
 * The gRPC server, over node:http2, for the API and for peers. A unary call costs a third of the CPU that it costs with grpc-js's server
 * (docs/design/008-speed.md), because work is done once for each connection, or once in all, instead of for each call. Supports unary calls,
 * streams of answers, streams of requests, and conversations (one answer to each message, for reflection). Messages are not compressed.
 */
import http2 from "node:http2";
import type { IncomingHttpHeaders, Http2SecureServer, Http2Server, ServerHttp2Session, ServerHttp2Stream } from "node:http2";
import { createServer as createNetServer, type Server, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { systemClock } from "../clock.ts";
import { splitListen } from "../config.ts";
import { asRoostError, RoostError } from "../errors.ts";
import {
  answer,
  begin,
  Call,
  type CallInfo,
  type ClientCertificate,
  CODE,
  drained,
  frame,
  isGrpc,
  limited,
  MAX_REQUEST_BYTES,
  MAX_RESPONSE_BYTES,
  MessageReader,
  refuse,
  type Status,
} from "./grpc-call.ts";
import { certificateOf, nodeCertificateOf } from "./client-certificate.ts";
import { certificatesIn, isSignedBy } from "./node-certificate.ts";
import { type LargeRequest, RequestMemory } from "./request-memory.ts";
import { listenUnix } from "./rpc-listen.ts";
import type { TlsIdentity } from "./rpc.ts";
import { SHARE, type Share, SHARE_USED, Shares } from "./shares.ts";
import { UNAUTHENTICATED, ConnectionLimits } from "./connection-limits.ts";

export type Method =
  | {
      kind: "unary";
      decode(bytes: Buffer): unknown;
      encode(value: unknown): Uint8Array;
      call(request: unknown, info: CallInfo): Promise<unknown>;
    }
  | {
      kind: "stream";
      decode(bytes: Buffer): unknown;
      encode(value: unknown): Uint8Array;
      call(request: unknown, info: CallInfo): AsyncIterable<unknown>;
      /** A caller that reads nothing for this long is cut off, ms. If absent, there is no limit. */
      takeLimitMs?: number;
    }
  | {
      kind: "duplex";
      decode(bytes: Buffer): unknown;
      encode(value: unknown): Uint8Array;
      /** Both sides send when they like. `check` is called each second, and throws if the caller may not go on. */
      call(requests: AsyncIterable<unknown>, info: CallInfo): { answers: AsyncIterable<unknown>; check: () => void };
    }
  | {
      kind: "intake";
      maxBytes: number;
      /** Called when the stream begins; returns the function that receives its messages. If that function returns a status, the stream ends. */
      open(info: CallInfo): (message: Buffer) => Status | null;
    }
  /** Hands over the raw stream, for a handler that frames its messages itself. Both sides may send at any time. */
  | { kind: "tunnel"; open(stream: ServerHttp2Stream, info: CallInfo): void }
  | { kind: "conversation"; decode(bytes: Buffer): unknown; encode(value: unknown): Uint8Array; answer(request: unknown): unknown };

export interface GrpcServerOptions {
  /** Called before any of the request is read. A status, or a RoostError thrown, refuses the call; null accepts it. */
  admit: (info: CallInfo, headers: IncomingHttpHeaders) => Status | null;
  statusOf: (error: RoostError, info: CallInfo) => Status;
  /** Whose share a connection with this call takes; null: nobody's, it has no limit; undefined: a stranger's. Absent: the certificate says it. */
  callerOf?: (info: CallInfo) => string | null | undefined;
  /** Whether a node of the cluster has this IP address. Members have connection slots that nobody else can use up. */
  isMember?: (address: string) => boolean;
  /** How much a caller may send ahead on one stream, bytes; default 1 MiB. */
  streamWindowBytes?: number;
}

const MAX_STREAMS = 256;
/** Of one message in a conversation, which may stay incomplete for as long as the caller likes. */
const MAX_QUESTION_BYTES = 16 * 1024;
/** Of one message while both sides send. */
const MAX_PIECE_BYTES = 256 * 1024;
/** How soon a caller who has lost his rights is cut off. */
const CHECK_EVERY_MS = 1_000;
/** Time for the rest of a request to arrive. */
const REQUEST_LIMIT_MS = 30_000;
/** Each connection is pinged with the first period. If no answer comes within the second, it is closed. */
const PING_EVERY_MS = 10_000;
const PING_ANSWER_MS = 5_000;
/** How long a peer that is alive needs at most to close its side. */
const GOODBYE_MS = 500;
/** Large enough that requests of many callers on one connection do not wait for each other. */
const STREAM_WINDOW_BYTES = 2 ** 20;
const SESSION_WINDOW_BYTES = 8 * 2 ** 20;

/** `door` accepts connections. `server` gets a connection when it is its turn (connection-limits.ts). */
interface SecureListener {
  door: Server;
  server: Http2SecureServer;
}

export class GrpcServer {
  readonly #options: GrpcServerOptions;
  readonly #methods = new Map<string, Method>();
  readonly #servers: Server[] = [];
  readonly #limits: ConnectionLimits;
  readonly #memory = new RequestMemory();
  readonly #shares = new Shares();
  readonly #sessions = new Set<ServerHttp2Session>();
  readonly #sockets = new Set<Socket>();
  readonly #unlistenUnix: (() => Promise<void>)[] = [];
  /** By listening address. */
  readonly #secure = new Map<string, SecureListener>();
  #pings: NodeJS.Timeout | null = null;
  /** The CAs whose certificates are accepted, PEM. */
  #cas = "";

  constructor(options: GrpcServerOptions) {
    this.#options = options;
    this.#limits = new ConnectionLimits(systemClock, options.isMember);
  }

  add(path: string, method: Method): void {
    this.#methods.set(path, method);
  }

  /**
   * Listens at these addresses, and no longer at any others. Open connections go on. Returns the port of the first address, for callers that asked
   * for port 0. If one address cannot be used, nothing changes.
   * @param addresses `host:port` each
   * @param clients `asked`: the client is asked for a certificate but may have none, because `Join` is called before there is one. `nodes`: only
   *   clients with a node's certificate may connect; whether it has expired does not matter (node-certificate.ts).
   * @throws RoostError `precondition`
   */
  async listenTls(addresses: readonly string[], identity: TlsIdentity, clients: "asked" | "nodes"): Promise<number> {
    const made: string[] = [];
    try {
      for (const address of addresses) {
        if (this.#secure.has(address)) continue;
        this.#secure.set(address, await this.#listenAt(address, identity, clients));
        made.push(address);
      }
    } catch (thrown) {
      for (const address of made) this.#unlisten(address);
      throw thrown;
    }
    for (const address of this.#secure.keys()) if (!addresses.includes(address)) this.#unlisten(address);
    const bound = this.#secure.get(addresses[0] ?? "")?.door.address();
    return typeof bound === "object" && bound !== null ? bound.port : 0;
  }

  #unlisten(address: string): void {
    this.#secure.get(address)?.door.close();
    this.#secure.delete(address);
  }

  async #listenAt(address: string, identity: TlsIdentity, clients: "asked" | "nodes"): Promise<SecureListener> {
    const { host, port } = splitListen(address);
    const server = http2.createSecureServer({
      ...identity,
      requestCert: true,
      rejectUnauthorized: false,
      minVersion: "TLSv1.2",
      settings: this.#settings,
      maxSessionMemory: MAX_SESSION_MIB,
      handshakeTimeout: UNAUTHENTICATED.handshakeMs,
    });
    this.#cas = identity.ca;
    this.#take(server, clients === "asked" ? certificateOf : (session) => nodeCertificateOf(session, this.#cas), clients);
    const door = createNetServer({ pauseOnConnect: true, noDelay: true }, (socket) =>
      this.#limits.take(socket, () => {
        server.emit("connection", socket);
        socket.resume();
      }),
    );
    this.#servers.push(door);
    await new Promise<void>((resolve, reject) => {
      door.once("error", (error) => reject(cannotListen(address, error)));
      door.listen(port, host, resolve);
    });
    return { door, server };
  }

  /** Listens without TLS: every process that can open the socket may call. */
  async listenUnix(path: string): Promise<void> {
    const server = http2.createServer({ settings: this.#settings, maxSessionMemory: MAX_SESSION_MIB });
    this.#servers.push(server);
    this.#take(server, () => null, "local");
    this.#unlistenUnix.push(await listenUnix(server, path));
  }

  /** New connections get the new certificate. Open ones go on, unless the client's certificate is of a CA that is not accepted any more. */
  updateIdentity(identity: TlsIdentity): void {
    for (const { server } of this.#secure.values()) server.setSecureContext({ ...identity, minVersion: "TLSv1.2" });
    const isLess = certificatesIn(this.#cas).some((ca) => !identity.ca.includes(ca));
    this.#cas = identity.ca;
    for (const session of isLess ? this.#sessions : []) {
      const certificate = "getPeerX509Certificate" in session.socket ? (session.socket as TLSSocket).getPeerX509Certificate() : undefined;
      if (certificate !== undefined && !isSignedBy(certificate, identity.ca)) session.destroy();
    }
  }

  get #settings(): http2.Settings {
    return { maxConcurrentStreams: MAX_STREAMS, initialWindowSize: this.#options.streamWindowBytes ?? STREAM_WINDOW_BYTES };
  }

  /** Gives running calls `drainMs` to finish, then ends them. Does not wait for peers to close, because a peer whose address is gone never does. */
  async close(drainMs: number): Promise<void> {
    if (this.#pings !== null) clearInterval(this.#pings);
    const gone = Promise.all(this.#unlistenUnix.map((unlisten) => unlisten()));
    const closed = this.#servers.map((server) => new Promise<void>((resolve) => void server.close(() => resolve())));
    this.#limits.close();
    for (const session of this.#sessions) session.close();
    const force = setTimeout(() => {
      for (const session of this.#sessions) session.destroy();
    }, drainMs);
    const leave = setTimeout(() => {
      for (const socket of this.#sockets) socket.destroy();
    }, drainMs + GOODBYE_MS);
    await Promise.all(closed);
    clearTimeout(force);
    clearTimeout(leave);
    await gone;
  }

  #take(
    server: Http2Server | Http2SecureServer,
    certificateOf: (session: ServerHttp2Session) => ClientCertificate | null,
    clients: "local" | "asked" | "nodes",
  ): void {
    server.on("connection", (socket: Socket) => {
      this.#sockets.add(socket);
      socket.once("close", () => this.#sockets.delete(socket));
    });
    server.on("session", (session: ServerHttp2Session) => {
      this.#sessions.add(session);
      session.once("close", () => this.#sessions.delete(session));
      const certificate = certificateOf(session);
      if (clients === "nodes" && certificate === null) return session.destroy();
      this.#serve(session, certificate, clients === "local");
    });
    // Ignore errors of a broken connection: its calls learn of it from their streams.
    server.on("sessionError", () => {});
    this.#pings ??= setInterval(() => this.#ping(), PING_EVERY_MS).unref();
  }

  /** Until a client shows a good certificate or another proof, it may only ask to join or to log in, which takes few and short calls. */
  #serve(session: ServerHttp2Session, certificate: ClientCertificate | null, isLocal: boolean): void {
    const from = session.socket.remoteAddress ?? "";
    const { callerOf = () => certificate?.name } = this.#options;
    const welcome = (call: Call): Share | null => {
      const caller = isLocal ? null : callerOf(call);
      if (caller === undefined) return null;
      const share = this.#shares.of(caller);
      if (!share.hold(session, SHARE.connection)) return null;
      this.#limits.authenticated(session.socket);
      session.setLocalWindowSize(SESSION_WINDOW_BYTES);
      return share;
    };
    let share = welcome(new Call({}, certificate, from));
    let [calls, open] = [0, 0];
    session.on("stream", (stream, headers) => {
      // An error on a stream also closes it, so nothing is to be done here.
      stream.on("error", () => {});
      const call = new Call(headers, certificate, from);
      share ??= welcome(call);
      if (share !== null) return this.#onStream(stream, headers, call.within(share), MAX_REQUEST_BYTES);
      if (++calls > UNAUTHENTICATED.calls || ++open > UNAUTHENTICATED.callsAtOnce) return session.destroy();
      stream.once("close", () => (open -= 1));
      if (callerOf(call) !== undefined) return refuse(stream, NO_SHARE);
      this.#onStream(stream, headers, call, UNAUTHENTICATED.requestBytes);
    });
  }

  #ping(): void {
    for (const session of this.#sessions) {
      if (session.destroyed) continue;
      const late = setTimeout(() => session.destroy(), PING_ANSWER_MS).unref();
      session.ping(() => clearTimeout(late));
    }
  }

  #onStream(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, call: Call, maxBytes: number): void {
    if (!isGrpc(headers[":method"], headers["content-type"])) return stream.respond({ ":status": 415 }, { endStream: true });
    const { path } = call;
    const refused = this.#whyNot(call, headers);
    if (refused !== null) return refuse(stream, refused);
    const method = this.#methods.get(path);
    if (method === undefined) return refuse(stream, { code: CODE.unimplemented, details: `there is no method ${path}` });
    if (!call.share.hold(stream, method.kind === "tunnel" || method.kind === "duplex" ? SHARE.pipe : SHARE.call))
      return refuse(stream, NO_SHARE);
    if (method.kind === "tunnel") return this.#tunnel(stream, method, call);
    if (method.kind === "conversation") return this.#converse(stream, method, call);
    if (method.kind === "intake") return this.#receive(stream, method, call);
    if (method.kind === "duplex") return void this.#exchange(stream, method, call);
    stream.once("close", () => call.cancel());
    let request: Buffer | null = null;
    let late: NodeJS.Timeout | undefined;
    let large: LargeRequest | null = null;
    let isCalled = false;
    const free = (): void => {
      if (large !== null) this.#memory.free(large);
    };
    const reader = new MessageReader(maxBytes);
    stream.on("data", (chunk: Buffer) => {
      if (stream.closed) return;
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return refuse(stream, messages);
      for (const message of messages) {
        if (request !== null) return refuse(stream, { code: CODE.unimplemented, details: `${path} takes one request` });
        request = message;
      }
      // Most requests arrive whole. Only the others need a timer, and room in memory.
      if (request !== null) return;
      if (late === undefined) {
        const end = (): void =>
          refuse(stream, stream.isPaused() ? TOO_MANY_LARGE : { code: CODE.deadlineExceeded, details: "the request is incomplete" });
        late = setTimeout(end, REQUEST_LIMIT_MS);
        stream.once("close", () => clearTimeout(late));
      }
      if (large !== null || reader.coming === 0) return;
      stream.pause();
      const read = (): void => {
        late?.refresh();
        stream.resume();
      };
      const wanted = { caller: senderOf(call), bytes: reader.coming, aheadBytes: this.#settings.initialWindowSize ?? 0, read };
      if (!this.#memory.take(wanted)) return refuse(stream, TOO_MANY_LARGE);
      large = wanted;
      // A call that has begun needs its request until it ends, even if the caller has left.
      stream.once("close", () => isCalled || free());
    });
    stream.once("end", () => {
      clearTimeout(late);
      if (stream.destroyed || stream.headersSent) return;
      if (request === null || !reader.empty) return refuse(stream, { code: CODE.internal, details: "the request is incomplete" });
      isCalled = true;
      const done = method.kind === "unary" ? this.#unary(stream, method, request, call) : this.#stream(stream, method, request, call);
      if (large !== null) void done.finally(free);
    });
  }

  #whyNot(call: Call, headers: IncomingHttpHeaders): Status | null {
    try {
      return this.#options.admit(call, headers);
    } catch (thrown) {
      return this.#options.statusOf(asRoostError(thrown), call);
    }
  }

  /** Resolves when the method has ended, even if its caller has left before. */
  #unary(stream: ServerHttp2Stream, method: Method & { kind: "unary" }, bytes: Buffer, call: Call): Promise<void> {
    const fail = (thrown: unknown): void => refuse(stream, this.#options.statusOf(asRoostError(thrown), call));
    let called: Promise<unknown>;
    try {
      called = method.call(decoded(method, bytes), call);
    } catch (thrown) {
      fail(thrown);
      return DONE;
    }
    return called
      .then((value) => {
        if (stream.destroyed || stream.closed) return;
        const message = method.encode(value);
        if (message.length > MAX_RESPONSE_BYTES) return refuse(stream, tooLarge(message.length));
        if (message.length > SHARE.call && !call.share.hold(stream, message.length)) return refuse(stream, NO_SHARE);
        answer(stream, message);
      })
      .catch(fail);
  }

  #stream(stream: ServerHttp2Stream, method: Method & { kind: "stream" }, bytes: Buffer, call: Call): Promise<void> {
    return this.#sendAll(stream, method, () => method.call(decoded(method, bytes), call), call);
  }

  /** Neither side can send more than the other one takes: HTTP/2 holds it back. */
  async #exchange(stream: ServerHttp2Stream, method: Method & { kind: "duplex" }, call: Call): Promise<void> {
    stream.once("close", () => call.cancel());
    // The caller may go on talking. Nobody listens any more.
    stream.once("finish", () => setTimeout(() => stream.destroy(), GOODBYE_MS).unref());
    let status: Status | null = null;
    let checks: NodeJS.Timeout | undefined;
    const begun = (): AsyncIterable<unknown> => {
      const { answers, check } = method.call(messagesOf(stream, method), call);
      checks = setInterval(() => {
        try {
          check();
        } catch (thrown) {
          status = this.#options.statusOf(asRoostError(thrown), call);
          clearInterval(checks);
          call.cancel();
          stream.end();
        }
      }, CHECK_EVERY_MS);
      return answers;
    };
    await this.#sendAll(stream, method, begun, call, () => status);
    clearInterval(checks);
    call.cancel();
  }

  /** @param whyEnded the status of a call that was cancelled here */
  async #sendAll(
    stream: ServerHttp2Stream,
    method: { encode(value: unknown): Uint8Array; takeLimitMs?: number },
    open: () => AsyncIterable<unknown>,
    call: Call,
    whyEnded: () => Status | null = () => null,
  ): Promise<void> {
    // Nothing would end a call whose caller has left before it began.
    if (stream.destroyed || stream.closed) return call.cancel();
    let status: Status | null = null;
    const late = limited(call, () => {
      status = { code: CODE.deadlineExceeded, details: "the call's deadline has passed" };
      call.cancel();
    });
    begin(stream, () => status ?? whyEnded());
    try {
      for await (const value of open()) {
        if (call.signal.aborted) break;
        const message = method.encode(value);
        if (message.length > MAX_RESPONSE_BYTES) {
          status = tooLarge(message.length);
          break;
        }
        if (stream.write(frame(message)) || (await drained(stream, call, method.takeLimitMs))) continue;
        // Cancel at once, because a stream that is being written to may take long to close.
        call.cancel();
        stream.destroy();
        break;
      }
    } catch (thrown) {
      status ??= this.#options.statusOf(asRoostError(thrown), call);
    } finally {
      clearTimeout(late);
      if (!stream.destroyed) stream.end();
    }
  }

  #receive(stream: ServerHttp2Stream, method: Method & { kind: "intake" }, call: Call): void {
    const take = method.open(call);
    const reader = new MessageReader(method.maxBytes);
    let held = 0;
    stream.once("close", () => call.share.free(held));
    stream.on("data", (chunk: Buffer) => {
      if (stream.closed) return;
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return refuse(stream, messages);
      if (reader.coming !== held) {
        call.share.free(held);
        held = call.share.take(reader.coming) ? reader.coming : 0;
        if (held !== reader.coming) return refuse(stream, NO_SHARE);
      }
      for (const message of messages) {
        const end = take(message);
        if (end !== null) return refuse(stream, end);
      }
    });
    stream.once("end", () => refuse(stream, { code: CODE.ok, details: "" }));
    stream.once("close", () => call.cancel());
  }

  #tunnel(stream: ServerHttp2Stream, method: Method & { kind: "tunnel" }, call: Call): void {
    stream.once("close", () => call.cancel());
    try {
      method.open(stream, call);
      begin(stream, () => null);
    } catch (thrown) {
      refuse(stream, this.#options.statusOf(asRoostError(thrown), call));
    }
  }

  #converse(stream: ServerHttp2Stream, method: Method & { kind: "conversation" }, call: Call): void {
    let status: Status | null = null;
    const late = limited(call, () => end({ code: CODE.deadlineExceeded, details: "the call's deadline has passed" }));
    const end = (with_: Status | null): void => {
      status ??= with_;
      clearTimeout(late);
      if (!stream.destroyed) stream.end();
    };
    begin(stream, () => status);
    const reader = new MessageReader(MAX_QUESTION_BYTES);
    stream.on("data", (chunk: Buffer) => {
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return end(messages);
      try {
        for (const message of messages) {
          // A caller that sends faster than it reads has to wait.
          if (!stream.write(frame(method.encode(method.answer(method.decode(message)))))) {
            stream.pause();
            stream.once("drain", () => stream.resume());
          }
        }
      } catch (thrown) {
        end(this.#options.statusOf(asRoostError(thrown), call));
      }
    });
    stream.once("end", () => end(null));
    stream.once("close", () => clearTimeout(late));
  }
}

/** What the caller sends, until he has said all or is gone. Nothing is read before it is asked for. */
async function* messagesOf(stream: ServerHttp2Stream, method: { decode: (bytes: Buffer) => unknown }): AsyncGenerator<unknown> {
  const reader = new MessageReader(MAX_PIECE_BYTES);
  try {
    for await (const chunk of stream.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) throw new RoostError({ kind: "exhausted", reason: messages.details });
      for (const message of messages) yield decoded(method, message);
    }
  } catch (thrown) {
    if (!stream.destroyed) throw thrown;
  }
}

/** @throws RoostError `invalid`: bad bytes from a caller are not a bug of this program */
function decoded<T>({ decode }: { decode: (bytes: Buffer) => T }, bytes: Buffer): T {
  try {
    return decode(bytes);
  } catch (thrown) {
    if (thrown instanceof RoostError) throw thrown;
    throw new RoostError({
      kind: "invalid",
      violations: [{ field: "", message: `the request is no message of this call: ${asRoostError(thrown).message}` }],
    });
  }
}

export function cannotListen(address: string, error: Error & { code?: string }): RoostError {
  return new RoostError(
    { kind: "precondition", reason: `cannot listen on ${address}: ${error.message}` },
    error.code === "EADDRNOTAVAIL"
      ? "this host does not have that address (see: ip address); if the node has a new one: roost node readdress NODE=ADDRESS"
      : "stop the program that listens there (see: ss -ltnp), or give a new node another address with --listen",
  );
}

/** Most memory that nghttp2 may use for one connection, MiB: for its windows, and for answers that the other side does not read. */
const MAX_SESSION_MIB = 256;

function tooLarge(bytes: number): Status {
  return { code: CODE.resourceExhausted, details: `the answer of ${bytes} bytes is too large: ask for less, by pages for example` };
}

const TOO_MANY_LARGE: Status = {
  code: CODE.resourceExhausted,
  details: "too many large requests are under way: send fewer at the same time, and this one again when others have been answered",
};

const NO_SHARE: Status = { code: CODE.resourceExhausted, details: SHARE_USED };
const DONE = Promise.resolve();

/** Who shares one limit: everything that shows the same name or token, over whatever connections. */
function senderOf({ certificate, token, from }: Call): string {
  return token ?? certificate?.name ?? from;
}

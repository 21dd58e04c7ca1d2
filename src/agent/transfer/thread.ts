/**
 * A transfer thread: carries connections between Unix sockets and other nodes over mutual TLS (docs/design/migration.md).
 *
 * The TLS server name selects the offer: `KEY.data` for each carried connection, and `KEY.control` for the one that exchanges heartbeats
 * and whose end closes the tunnel on both nodes. The key is no secret. The peer's certificate is what grants access.
 */
import { once } from "node:events";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext, TLSSocket } from "node:tls";
import { parentPort, workerData } from "node:worker_threads";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { systemClock } from "../../base/clock.ts";
import { asRoostError, assert } from "../../base/errors.ts";
import { markHandled, runInBackground } from "../../base/failures.ts";
import { joinHostPort } from "../../base/host-port.ts";
import { ConnectionLimits, UNAUTHENTICATED } from "../../base/rpc/connection-limits.ts";
import { certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import { readParts } from "../../storage/dir/atomic-files.ts";
import { createFileServer } from "./file-server.ts";
import { SharedLimiter } from "./limiter.ts";
import type { FromThread, Peer, Role, ThreadData, ToThread } from "./protocol.ts";
import { Pump, splice } from "./pump.ts";
import { BlankDisks, ZeroFilter } from "./zero-filter.ts";
import { encodeZeroRuns, ZERO_RUNS_PROTOCOL, ZeroRunDecoder } from "./zero-runs.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

const HEARTBEAT_MS = 1_000;
/** Counted in ticks rather than in time, so that a stall of this thread is not blamed on the peer. */
const MAX_MISSED_HEARTBEATS = 6;
/** A heartbeat or an acknowledgement. */
const SIGNAL = Buffer.of(0);
/** Each carried connection has two. This bounds the memory that a peer can tie up. */
const MAX_SOCKETS = 64;

type RoleOf<Kind extends Role["kind"]> = Extract<Role, { kind: Kind }>;

/** Everything that one role has open. */
class Scope {
  readonly #cleanups = new Set<() => void>();
  readonly #sockets = new Set<Socket>();
  readonly #onClose: (reason: string) => void;
  isClosed = false;

  constructor(onClose: (reason: string) => void) {
    this.#onClose = onClose;
  }

  get isFull(): boolean {
    return this.#sockets.size >= MAX_SOCKETS;
  }

  own(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on("error", () => {}); // `close` follows
    socket.once("close", () => this.#sockets.delete(socket));
    if (this.isClosed) socket.destroy();
  }

  defer(cleanup: () => void): void {
    if (this.isClosed) cleanup();
    else this.#cleanups.add(cleanup);
  }

  close(reason: string): void {
    if (this.isClosed) return;
    this.isClosed = true;
    for (const cleanup of this.#cleanups) cleanup();
    for (const socket of this.#sockets) socket.destroy();
    this.#onClose(reason);
  }
}

interface Offer extends RoleOf<"serve"> {
  scope: Scope;
  context: SecureContext;
  isClaimed: boolean;
}

interface Listener {
  server: Promise<Server>;
  offers: Map<string, Offer>;
}

const limiter = new SharedLimiter((workerData as ThreadData).limiter);
const limits = new ConnectionLimits(systemClock);
/** By address. A port is open only while there is an offer on it. */
const listeners = new Map<string, Listener>();
const scopes = new Map<number, Scope>();

/** Returns the port. */
async function serve(role: RoleOf<"serve">, scope: Scope): Promise<number> {
  const address = joinHostPort(role.host, role.port);
  const offer = { ...role, scope, context: createContext(role), isClaimed: false };
  const { server, offers } = listeners.get(address) ?? openListener(role);
  listeners.set(address, { server, offers });
  offers.set(role.key, offer);
  scope.defer(() => {
    offers.delete(role.key);
    if (offers.size > 0) return;
    listeners.delete(address);
    markHandled(server.then((open) => open.close())); // reported below
  });
  return ((await server).address() as AddressInfo).port;
}

function openListener({ host, port }: { host: string; port: number }): Listener {
  const offers = new Map<string, Offer>();
  const server = createServer({ pauseOnConnect: true, noDelay: true, allowHalfOpen: true }, (socket) =>
    limits.accept(socket, () => accept(socket, offers)),
  );
  const listen = async (at: number): Promise<Server> => {
    await once(server.listen({ host, port: at }), "listening");
    // A failed accept must not end the thread.
    return server.on("error", () => {});
  };
  // If another program has the usual port, any other will do, unless a host firewall blocks it. The ticket names it.
  const listening = listen(port).catch((error: NodeJS.ErrnoException) => (error.code === "EADDRINUSE" ? listen(0) : Promise.reject(error)));
  return { server: listening, offers };
}

function accept(raw: Socket, offers: ReadonlyMap<string, Offer>): void {
  const remote = { remoteAddress: raw.remoteAddress, remotePort: raw.remotePort };
  const findOffer = (name: unknown): Offer | undefined => offers.get(String(name).split(".")[0] ?? "");
  const options = {
    isServer: true,
    requestCert: true,
    ALPNProtocols: [ZERO_RUNS_PROTOCOL],
    rejectUnauthorized: false,
    // Without a key there is no certificate, so the handshake fails before it costs a signature.
    SNICallback: (name: string, done: (error: Error | null, context?: SecureContext) => void) => done(null, findOffer(name)?.context),
  };
  const socket = new TLSSocket(raw, options);
  const late = setTimeout(() => socket.destroy(), UNAUTHENTICATED.handshakeMs);
  socket.on("error", () => socket.destroy());
  socket.once("close", () => clearTimeout(late));
  socket.once("secure", () => {
    clearTimeout(late);
    const offer = findOffer(socket.servername);
    if (offer === undefined || !isPeer(socket, offer) || offer.scope.isFull) return void socket.destroy();
    limits.markAuthenticated(remote);
    offer.scope.own(socket);
    if (socket.servername === `${offer.key}.control` && !offer.isClaimed) {
      offer.isClaimed = true;
      exchangeHeartbeats(socket, offer.scope);
    } else if (socket.servername === `${offer.key}.data` && offer.isClaimed) {
      const local = connectLocal(offer.socketPath, offer.scope);
      const encoder = socket.alpnProtocol === ZERO_RUNS_PROTOCOL ? { push: encodeZeroRuns } : null;
      if (offer.acknowledges) local.once("connect", () => socket.write(Buffer.concat([...(encoder?.push(SIGNAL) ?? [SIGNAL])])));
      splice(new Pump(socket), new Pump(local, limiter, encoder));
    } else {
      socket.destroy();
    }
  });
}

async function dial(role: RoleOf<"dial">, scope: Scope): Promise<void> {
  const { host, port, key } = role;
  const secureContext = createContext(role);
  const open = (purpose: "control" | "data", onSecure: (socket: TLSSocket) => void): TLSSocket => {
    const options = { host, port, servername: `${key}.${purpose}`, secureContext, rejectUnauthorized: false, allowHalfOpen: true };
    const socket = connectTls({ ...options, ALPNProtocols: [ZERO_RUNS_PROTOCOL] });
    const late = setTimeout(() => socket.destroy(new Error("the connection timed out")), UNAUTHENTICATED.handshakeMs);
    scope.own(socket.setNoDelay());
    socket.once("close", () => clearTimeout(late));
    socket.once("secureConnect", () => {
      clearTimeout(late);
      if (isPeer(socket, role)) onSecure(socket);
      else socket.destroy(new Error("it presented another node's certificate"));
    });
    return socket;
  };
  const control = open("control", (socket) => exchangeHeartbeats(socket, scope));
  // In TLS 1.3 the client's handshake ends before the server has checked its certificate. The first heartbeat says that it has.
  await once(control, "data");
  const disks = role.isBlank ? new BlankDisks() : null;
  await listenLocal(role.socketPath, scope, (local) => {
    const abandon = (): void => void local.destroy();
    open("data", (remote) => {
      remote.off("close", abandon);
      const decoder = remote.alpnProtocol === ZERO_RUNS_PROTOCOL ? new ZeroRunDecoder() : null;
      if (local.destroyed) remote.destroy();
      else splice(new Pump(local, limiter, disks && new ZeroFilter(disks)), new Pump(remote, null, decoder));
    }).once("close", abandon);
  });
}

/** Connections arrive in the order in which they were opened, because QEMU before 8.0 takes the first one for its main channel. */
async function spread({ socketPath, targets }: RoleOf<"spread">, scope: Scope): Promise<void> {
  let count = 0;
  const queue = new SerialQueue();
  const forward = (local: Socket, done: () => void): void => {
    const lane = connectLocal(targets[count++ % targets.length] ?? "", scope);
    const abandon = (): void => {
      for (const socket of [local, lane]) socket.destroy();
      done();
    };
    lane.once("end", abandon).once("close", abandon);
    lane.once("data", (first: Buffer) => {
      if (local.destroyed) return abandon();
      lane.off("end", abandon).off("close", abandon);
      local.write(first.subarray(SIGNAL.length));
      splice(new Pump(local), new Pump(lane));
      done();
    });
  };
  await listenLocal(socketPath, scope, (local) =>
    runInBackground(
      "forwarding a connection",
      queue.run(() => new Promise<void>((done) => forward(local, done))),
    ),
  );
}

function exchangeHeartbeats(socket: Socket, scope: Scope): void {
  let missed = 0;
  let seenBytes = 0;
  const tick = (): void => {
    missed = socket.bytesRead > seenBytes ? 0 : missed + 1;
    seenBytes = socket.bytesRead;
    if (missed > MAX_MISSED_HEARTBEATS) scope.close("the other node stopped responding");
    else socket.write(SIGNAL);
  };
  const timer = setInterval(tick, HEARTBEAT_MS);
  scope.defer(() => clearInterval(timer));
  for (const event of ["end", "close"]) socket.once(event, () => scope.close("the other node closed the connection"));
  socket.resume();
  tick();
}

async function listenLocal(path: string, scope: Scope, onConnection: (paused: Socket) => void): Promise<void> {
  const server = createServer({ pauseOnConnect: true, allowHalfOpen: true }, (accepted) => {
    if (scope.isFull) return void accepted.destroy();
    scope.own(accepted);
    onConnection(accepted);
  });
  await once(server.listen(path), "listening");
  server.on("error", () => {}); // the client sees a failed accept
  scope.defer(() => server.close());
}

function connectLocal(path: string, scope: Scope): Socket {
  const socket = connectSocket(path, { allowHalfOpen: true });
  scope.own(socket);
  return socket;
}

function createContext({ identity }: Peer): SecureContext {
  // AES-128 is the fastest cipher on processors with AES instructions, which all hosts with hardware virtualization have.
  return createSecureContext({ ...identity, minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256" });
}

function isPeer(socket: TLSSocket, { peerId, identity }: Peer): boolean {
  return certificateNodeId(socket.getPeerX509Certificate(), identity.ca) === peerId;
}

async function serveFile({ socketPath, path }: RoleOf<"file">, scope: Scope): Promise<void> {
  const server = createFileServer((from, signal) => readParts(path, from, signal));
  await listenLocal(socketPath, scope, (socket) => server.emit("connection", socket.resume()));
}

/** Only `serve` has a port to return. */
function start(role: Role, scope: Scope): Promise<number | void> {
  switch (role.kind) {
    case "serve":
      return serve(role, scope);
    case "dial":
      return dial(role, scope);
    case "spread":
      return spread(role, scope);
    case "file":
      return serveFile(role, scope);
  }
}

assert(parentPort !== null, "a transfer thread is started by the agent only");
const main = parentPort;
const post = (message: FromThread): void => main.postMessage(message);
main.on("message", ({ id, role }: ToThread) => {
  if (role === null) return scopes.get(id)?.close("closed by this node");
  const scope = new Scope((reason) => {
    scopes.delete(id);
    post({ id, kind: "closed", reason });
  });
  scopes.set(id, scope);
  start(role, scope).then(
    (port) => scope.isClosed || post({ id, kind: "ready", port: port ?? 0 }),
    (thrown: unknown) => scope.close(asRoostError(thrown).message),
  );
});

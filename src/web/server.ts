/**
 * The HTTPS listener for browsers and non-gRPC clients: REST, the event stream, sessions and the web UI, over HTTP/1.1 and HTTP/2. It never
 * requests a client certificate.
 */
import http2, { type ServerHttp2Session, type ServerHttp2Stream } from "node:http2";
import type { IncomingMessage, ServerResponse } from "node:http";
import { connect, type Socket } from "node:net";
import type { SecureContext } from "node:tls";
import type { ApiDispatcher } from "../api/server.ts";
import { systemClock } from "../base/clock.ts";
import { asRoostError, denied, exhausted, notFound } from "../base/errors.ts";
import { runInBackground } from "../base/failures.ts";
import { RequestMemory } from "../base/rpc/request-memory.ts";
import { TcpListeners } from "../base/rpc/unix-socket.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { CALLER_QUOTA, type CallerQuota, CallerQuotas, quotaExceededError } from "../base/rpc/caller-memory-quota.ts";
import { addressNetwork, UNAUTHENTICATED, ConnectionLimits } from "../base/rpc/connection-limits.ts";
import { CONSOLE_PATH, serveConsole } from "./console.ts";
import { DATACENTER_PARAM, openDatacenter } from "./datacenter.ts";
import { type Exchange, toCallInfo, sendJson } from "./exchange.ts";
import { handleMetrics, METRICS_PATH } from "./metrics.ts";
import { sendUiAsset } from "./ui-assets.ts";
import { type ProblemDetails, toProblemDetails, MethodNotAllowedError } from "./problem-details.ts";
import { handleRest } from "./rest.ts";
import { API_PREFIX } from "./routes.ts";
import {
  handleLogin,
  handleSession,
  handleSessionTicket,
  LOGIN_PREFIX,
  PROVIDER_PATH,
  SESSION_PATH,
  SESSION_TICKETS_PATH,
  extractToken,
} from "./session.ts";
import { handleUpload, UPLOADS_PATH } from "./tus.ts";
import { acceptXmlRpcCall, sendXml, XMLRPC_PATH, type XmlRpcGateway } from "./xmlrpc.ts";
import { parseAddress } from "../base/host-port.ts";
import { SESSION_TICKET_PARAM } from "../model/access/session-key.ts";

/** Concurrent streams per connection. */
const MAX_STREAMS = 128;
const MAX_SESSION_MIB = 64;
/** A connection on which nothing happens for this long is closed. */
const IDLE_TIMEOUT_MS = 5 * 60_000;

const contentSecurityPolicy = (styles: string): string =>
  `default-src 'none'; script-src 'self'; style-src ${styles}; img-src 'self' data:; connect-src 'self'; font-src 'self'; ` +
  "base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

const HEADERS = {
  "content-security-policy": contentSecurityPolicy("'self'"),
  "x-content-type-options": "nosniff",
  "referrer-policy": "no-referrer",
  "cross-origin-opener-policy": "same-origin",
  "cross-origin-resource-policy": "same-origin",
} as const;

export interface WebServer {
  /**
   * Listens on exactly these `host:port` addresses, and returns the port of the first.
   * @throws RoostError `precondition` if one cannot be used
   */
  listenAt(addresses: readonly string[]): Promise<number>;
  /** New connections use the renewed certificate. */
  updateIdentity(identity: TlsIdentity): void;
  close(): void;
}

export interface WebOptions {
  identity: TlsIdentity;
  /** Returns the certificate for a server name, if that has its own. */
  findContext?: (serverName: string) => SecureContext | undefined;
  /** Called for each connection. On a non-voter it returns the voters' web addresses as `host:port`; otherwise null. */
  proxyTargets: () => readonly string[] | null;
  /** Called for each XML-RPC request. Returns null while that endpoint is turned off. */
  loadXmlRpc?: () => Promise<XmlRpcGateway | null>;
}

export function createWebServer(calls: ApiDispatcher, { identity, findContext, proxyTargets, loadXmlRpc }: WebOptions): WebServer {
  const limits = new ConnectionLimits(systemClock);
  const sockets = new Set<Socket>();
  const server = http2.createSecureServer({
    cert: identity.cert,
    key: identity.key,
    SNICallback: (name, done) => done(null, findContext?.(name.toLowerCase())),
    allowHTTP1: true,
    minVersion: "TLSv1.2",
    settings: { maxConcurrentStreams: MAX_STREAMS },
    maxSessionMemory: MAX_SESSION_MIB,
    handshakeTimeout: UNAUTHENTICATED.handshakeMs,
  });
  const shared: ServerState = {
    limits,
    asked: new WeakMap(),
    running: new Map(),
    memory: new RequestMemory(),
    shares: new CallerQuotas(),
    admitted: new WeakSet(),
    ca: identity.ca,
    loadXmlRpc,
  };
  server.on("request", (request, response) => {
    // Its compatibility API is that of node:http, but the types do not say so.
    const plain = request as unknown as IncomingMessage;
    const answer = response as unknown as ServerResponse;
    runInBackground("serving a request", serve(calls, plain, answer, shared));
  });
  server.on("upgrade", (request: unknown, socket: Socket, head: Buffer) => {
    socket.on("error", () => {});
    upgrade(calls, request as IncomingMessage, { socket, head }, shared).catch((thrown: unknown) => {
      const { status, detail } = toProblemDetails(asRoostError(thrown), false);
      socket.end(`HTTP/1.1 ${status} Refused\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n${detail}\n`);
      // Nothing reads this socket from here on, so it would never notice the client closing its side.
      socket.destroySoon();
    });
  });
  server.on("session", (session: ServerHttp2Session) => session.setTimeout(IDLE_TIMEOUT_MS, () => session.close()));
  // The requests on a broken connection get their own errors.
  server.on("sessionError", () => {});
  const listeners = new TcpListeners((socket) => {
    sockets.add(socket);
    socket.once("close", () => sockets.delete(socket));
    limits.accept(socket, () => {
      const voters = proxyTargets();
      if (voters === null) {
        server.emit("connection", socket);
        socket.resume();
      } else {
        // The voter enforces the same limits. Until it responds, this may be a loop: after a membership change, two nodes can each take the
        // other for a voter. The looping connections then hit the anonymous limits here, which breaks the loop.
        proxyToVoter(socket, voters, () => limits.release(socket));
      }
    });
  });
  return {
    listenAt: (addresses) => listeners.listenAt(addresses),
    updateIdentity({ ca, cert, key }) {
      shared.ca = ca;
      server.setSecureContext({ cert, key, minVersion: "TLSv1.2" });
    },
    close() {
      listeners.close();
      limits.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}

/** State shared by all requests. */
interface ServerState {
  /** The CA certificate in PEM, for clients that want to trust this listener. */
  ca: string;
  limits: ConnectionLimits;
  /** Number of anonymous requests in a row, by connection. */
  asked: WeakMap<object, number>;
  /** Anonymous calls in progress, by network. */
  running: Map<string, number>;
  memory: RequestMemory;
  shares: CallerQuotas;
  /** Connections that count against a user's quota. */
  admitted: WeakSet<object>;
  loadXmlRpc: WebOptions["loadXmlRpc"];
}

async function serve(calls: ApiDispatcher, request: IncomingMessage, response: ServerResponse, shared: ServerState): Promise<void> {
  const { socket } = request;
  const gone = new AbortController();
  response.once("close", () => gone.abort());
  response.on("error", () => {});
  for (const [name, value] of Object.entries(HEADERS)) response.setHeader(name, value);
  const token = extractToken(request);
  const from = socket.remoteAddress ?? "";
  const user = token === null ? null : calls.identifyUser(toCallInfo({ token, from, signal: gone.signal }, ""));
  const isKnown = user !== null;
  const share = shared.shares.get(user);
  const isAdmitted = isKnown && admit(request, share, shared) && share.hold(response, 2 * CALLER_QUOTA.call);
  // A browser asks for each page's files without the session's key.
  if (isAdmitted) shared.asked.delete(getConnection(request));
  else if (exceedsAnonymousLimit(request, shared.asked)) return;
  // HTTP/2 has a pseudo-header in place of `host`.
  const origin = `https://${String(request.headers[":authority"] ?? request.headers.host)}`;
  try {
    if (isKnown && !isAdmitted) throw quotaExceededError();
    const url = parseTarget(request, origin);
    if (url.searchParams.has(SESSION_TICKET_PARAM)) url.searchParams.delete(SESSION_TICKET_PARAM);
    const exchange: Exchange = { request, response, url, from, isKnown, token, signal: gone.signal, memory: shared.memory, share };
    await dispatch(calls, exchange, shared);
  } catch (thrown) {
    if (thrown instanceof MethodNotAllowedError) response.setHeader("allow", thrown.allow);
    const problem = toProblemDetails(asRoostError(thrown), isKnown);
    // A person will read this in a browser window.
    if (request.headers.accept?.includes("text/html") === true) sendText(response, problem);
    else sendJson({ request, response }, problem.status, problem, "application/problem+json");
  }
}

/** A target such as `//example.org/v1` names an origin of its own, which `rejectCrossOrigin` would take for this server's. */
function parseTarget({ url: target = "" }: IncomingMessage, origin: string): URL {
  const url = URL.parse(target, origin);
  if (url === null || url.origin !== URL.parse(origin)?.origin) throw notFound("address", target);
  return url;
}

function getConnection(request: IncomingMessage): http2.Http2Session | Socket {
  return (request as IncomingMessage & { stream?: ServerHttp2Stream }).stream?.session ?? request.socket;
}

/** Counts the connection against a user's quota instead of the anonymous one. Returns false if that quota is exhausted. */
function admit(request: IncomingMessage, share: CallerQuota, { admitted, limits }: ServerState): boolean {
  const connection = getConnection(request);
  if (admitted.has(connection)) return true;
  if (!share.hold(connection, CALLER_QUOTA.connection)) return false;
  admitted.add(connection);
  limits.markAuthenticated(request.socket);
  return true;
}

/** Closes an anonymous connection that makes more requests than a login needs. */
function exceedsAnonymousLimit(request: IncomingMessage, requestCounts: ServerState["asked"]): boolean {
  const connection = getConnection(request);
  const count = (requestCounts.get(connection) ?? 0) + 1;
  requestCounts.set(connection, count);
  if (count > UNAUTHENTICATED.calls) connection.destroy();
  return count > UNAUTHENTICATED.calls;
}

function sendText(response: ServerResponse, { status, title, detail, hint = "" }: ProblemDetails): void {
  if (response.headersSent || response.destroyed) return;
  response.writeHead(status, { "content-type": "text/plain; charset=utf-8", "cache-control": "no-store" });
  response.end(`${title}\n\n${detail}\n${String(hint)}\n`);
}

/** Opens a console. Other sites can open WebSockets too, and only the `origin` header reveals that. */
async function upgrade(
  calls: ApiDispatcher,
  request: IncomingMessage,
  { socket, head }: { socket: Socket; head: Buffer },
  { limits, shares }: ServerState,
): Promise<void> {
  const url = parseTarget(request, `https://${request.headers.host}`);
  rejectCrossOrigin({ request, url });
  if (url.pathname !== CONSOLE_PATH) throw notFound("address", url.pathname);
  const token = extractToken(request);
  const info = toCallInfo({ token, from: socket.remoteAddress ?? "", signal: new AbortController().signal }, "");
  const user = calls.identifyUser(info);
  if (user === null) throw denied("unauthenticated", "log in first");
  if (!shares.get(user).hold(socket, CALLER_QUOTA.pipe)) throw quotaExceededError();
  limits.markAuthenticated(socket);
  const name = url.searchParams.get(DATACENTER_PARAM);
  const target = name === null ? { calls, token } : await openDatacenter(calls, info, request, name);
  await serveConsole(target.calls, request, { socket, head, token: target.token, ticket: url.searchParams.get("ticket") ?? "" });
}

type Handler = (calls: ApiDispatcher, exchange: Exchange) => Promise<void>;

/** Null for paths of the web UI. */
function findHandler(pathname: string): Handler | null {
  if (pathname === SESSION_PATH) return handleSession;
  if (pathname === SESSION_TICKETS_PATH) return handleSessionTicket;
  if (pathname === UPLOADS_PATH || pathname.startsWith(`${UPLOADS_PATH}/`)) return handleUpload;
  if (pathname.startsWith(`${API_PREFIX}/`)) return handleRest;
  if (pathname === METRICS_PATH || pathname.startsWith(`${METRICS_PATH}/`)) return handleMetrics;
  return pathname.startsWith(LOGIN_PREFIX) ? handleLogin : null;
}

async function dispatch(calls: ApiDispatcher, exchange: Exchange, shared: ServerState): Promise<void> {
  const { pathname } = exchange.url;
  if (pathname === XMLRPC_PATH) return await serveXmlRpc(calls, exchange, shared);
  if (pathname === "/ca.pem") return void exchange.response.writeHead(200, { "content-type": "application/x-pem-file" }).end(shared.ca);
  const answering = findHandler(pathname);
  // The web UI's files hold no cluster data, so anyone may load them, even through a link on another site.
  if (answering === null) {
    // The terminal injects inline styles. No other document may.
    if (pathname === "/console.html")
      exchange.response.setHeader("content-security-policy", contentSecurityPolicy("'self' 'unsafe-inline'"));
    return sendUiAsset(exchange);
  }
  // The identity provider redirects the browser there. The callback is verified against the ticket.
  if (pathname !== PROVIDER_PATH) rejectCrossOrigin(exchange);
  const name = exchange.url.searchParams.get(DATACENTER_PARAM);
  if (name === null) return await limitAnonymous(exchange, shared, () => answering(calls, exchange));
  if (!pathname.startsWith(`${API_PREFIX}/`)) throw notFound("address", pathname, "only the API is forwarded to other datacenters");
  exchange.url.searchParams.delete(DATACENTER_PARAM);
  const { calls: remote, ...credentials } = await openDatacenter(calls, exchange, exchange.request, name);
  await answering(remote, { ...exchange, ...credentials });
}

/** The request is anonymous until its body has been read, and then counts against its user's quota. */
async function serveXmlRpc(calls: ApiDispatcher, exchange: Exchange, shared: ServerState): Promise<void> {
  const { request, response } = exchange;
  rejectCrossOrigin(exchange);
  const { token, respond } = await limitAnonymous(exchange, shared, async () => {
    const gateway = await shared.loadXmlRpc?.();
    if (!gateway) throw notFound("address", XMLRPC_PATH, "turn on XML-RPC with `roost settings set opennebula.xmlrpc on`");
    return await acceptXmlRpcCall(calls, exchange, gateway);
  });
  // A quota that is taken after the caller has disconnected would never be released.
  if (exchange.signal.aborted) return;
  const user = token === null ? null : calls.identifyUser(toCallInfo({ ...exchange, token }, ""));
  const share = shared.shares.get(user);
  if (user !== null) {
    if (!admit(request, share, shared) || !share.hold(response, 2 * CALLER_QUOTA.call)) throw quotaExceededError();
    shared.asked.delete(getConnection(request));
  }
  sendXml({ ...exchange, share }, await respond());
}

async function limitAnonymous<T>(exchange: Exchange, { running }: ServerState, work: () => Promise<T>): Promise<T> {
  if (exchange.isKnown) return await work();
  const network = addressNetwork(exchange.from);
  const count = running.get(network) ?? 0;
  if (count >= UNAUTHENTICATED.callsAtOnce)
    throw exhausted("overloaded", "too many concurrent unauthenticated requests from your network", "try again in a moment");
  running.set(network, count + 1);
  try {
    return await work();
  } finally {
    const left = (running.get(network) ?? 1) - 1;
    if (left > 0) running.set(network, left);
    else running.delete(network);
  }
}

/**
 * Rejects cross-origin calls. Another port on the same host is a different origin, although browsers send it the cookie too.
 * @throws RoostError `denied`
 */
function rejectCrossOrigin({ request: { headers }, url }: Pick<Exchange, "request" | "url">): void {
  const { origin, "sec-fetch-site": site = "none" } = headers;
  if ((origin === undefined || origin === url.origin) && (site === "none" || site === "same-origin")) return;
  throw denied("cross-origin", `cross-origin requests from ${origin ?? "other sites"} are not allowed`);
}

const CONNECT_TIMEOUT_MS = 2_000;

/**
 * Proxies a browser connection to a voter, which can verify sessions. TLS is end to end, so this node never sees a session.
 * @param addresses `host:port` each, tried in this order
 * @param answered called when a node has sent its first bytes
 */
export function proxyToVoter(socket: Socket, [address, ...others]: readonly string[], answered: () => void): void {
  if (address === undefined) return void socket.destroy();
  const target = parseAddress(address);
  if (target === null) return proxyToVoter(socket, others, answered);
  const voter = connect({ host: target.host, port: target.port, noDelay: true });
  voter.setTimeout(CONNECT_TIMEOUT_MS, () => voter.destroy(new Error("connection timed out")));
  const next = (): void => proxyToVoter(socket, others, answered);
  voter.once("error", next);
  socket.once("close", () => voter.destroy());
  voter.once("connect", () => {
    voter.setTimeout(0);
    voter.off("error", next);
    voter.on("error", () => {});
    voter.once("close", () => socket.destroy());
    voter.once("data", answered);
    socket.pipe(voter).pipe(socket);
  });
}

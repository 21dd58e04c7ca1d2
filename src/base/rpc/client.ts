/** The gRPC client: fails over between endpoints, sets a deadline on every call, and converts errors back into RoostErrors. */
import { isIP } from "node:net";
import { checkServerIdentity, createSecureContext, type PeerCertificate, type SecureContext } from "node:tls";
import grpc from "@grpc/grpc-js";
import { asRoostError, canTryOtherNode, denied, RoostError, unavailable } from "../errors.ts";
import { markHandled } from "../failures.ts";
import { formatCauses } from "../text/words.ts";
import { formatDuration } from "../units.ts";
import { splitHostPort } from "../host-port.ts";
import { fromServiceError } from "./error-details.ts";
import { ACCEPT_LOSS_HEADER, MAX_REQUEST_BYTES, MAX_RESPONSE_BYTES } from "./grpc-call.ts";
import { KEEPALIVE, SERVER_NAME, serviceDefinition, VOTER_NAME } from "./rpc.ts";
import type { DuplexMethod, MethodName, Request, ResponseOut, ServiceName, StreamMethod, UnaryMethod } from "./rpc.ts";
import { waitForDrain } from "../async/drain.ts";
import { asksForOnePage, completeList } from "../pagination.ts";
import { readLossTrailers } from "./loss-trailer.ts";
import type { ProtectionLoss } from "./protection-losses.ts";

export interface ClientOptions {
  /** `host:port`, or for a unix socket a path that begins with `/` or `.`. They are tried in order. */
  endpoints: string[];
  /** The endpoints are addresses of one server. So a call that has reached it is not repeated at another. */
  isOneServer?: boolean;
  /** Certificate of the cluster's CA, and certificate and key of the caller if it has them. Not needed for unix sockets. */
  tls?: { ca: string; cert?: string; key?: string } | undefined;
  /** With `tls`, the only socket that `endpoints` may contain. The others can come from a server, which must not direct calls to this host's agent. */
  localSocket?: string | undefined;
  /** An API token, sent with each call. */
  token?: string;
  /** The name that the server's certificate must carry. By default any node will do, or with a token any voter; with a node's id only that node. */
  serverName?: string;
  /** Ids of the nodes to accept; any by default. A removed node still has a valid certificate. */
  nodes?: readonly string[];
  /** Time to connect to one endpoint before the next one is tried, ms. */
  connectMs?: number;
}

export interface CallLimits {
  /** Deadline of the whole call with all endpoints, ms. */
  timeoutMs: number;
  signal?: AbortSignal;
  /** The codes of the data losses that the user accepts. */
  acceptLoss?: readonly string[];
  /** Receives what the call has cost the protection of VMs. */
  protectionLosses?: ProtectionLoss[];
  /** The call is not idempotent across nodes, so it is not retried at another one after a failure in which it may have run. */
  isOnce?: boolean;
}

export interface RpcClient extends Disposable {
  /**
   * Tries each endpoint, last working one first, until one does not return UNAVAILABLE. Unresponsive endpoints time out early.
   * It returns all pages of a list, unless the request has a `pageSize` or a `pageToken`.
   */
  call<S extends ServiceName, M extends UnaryMethod<S>>(
    service: S,
    method: M,
    request: Request<S, M>,
    limits: CallLimits,
  ): Promise<ResponseOut<S, M>>;
  /** Opens a stream from one endpoint. It ends when the server ends it, when the signal aborts, or when the caller leaves the loop. */
  watch<S extends ServiceName, M extends StreamMethod<S>>(
    service: S,
    method: M,
    request: Request<S, M>,
    limits: { signal?: AbortSignal; timeoutMs?: number },
  ): AsyncIterable<ResponseOut<S, M>>;
  /**
   * Opens a bidirectional stream to one endpoint. `more` is only read after the first response, so an endpoint that rejects `first` receives nothing
   * else. When `more` ends, the stream is half-closed and the server may still respond.
   */
  connect<S extends ServiceName, M extends DuplexMethod<S>>(
    service: S,
    method: M,
    requests: { first: Request<S, M>; more: AsyncIterable<Request<S, M>> },
    limits: { signal?: AbortSignal },
  ): AsyncIterable<ResponseOut<S, M>>;
  close(): void;
}

const CONNECT_TIMEOUT_MS = 3_000;
/** After this long without a connection, the next endpoint is tried in parallel. Connecting takes a few ms, or 200 ms across an ocean. */
const HEDGE_DELAY_MS = 250;

export function isSocketPath(endpoint: string): boolean {
  return endpoint.startsWith("/") || endpoint.startsWith(".");
}

/** @param refused called with the reason if the server is not an accepted node */
function openChannel(endpoint: string, options: ClientOptions, refused: (why: string) => void): grpc.Client {
  const channelOptions: grpc.ChannelOptions = {
    // A socket closes when its agent ends. Pings would only drop the calls to a slow agent, with no other node to try.
    ...(options.tls !== undefined && KEEPALIVE),
    "grpc.max_receive_message_length": MAX_RESPONSE_BYTES,
    "grpc.max_send_message_length": MAX_REQUEST_BYTES,
    // Do not use a proxy from the environment: it must not see calls to the cluster.
    "grpc.enable_http_proxy": 0,
    "grpc.service_config_disable_resolution": 1,
    "grpc.initial_reconnect_backoff_ms": 200,
    "grpc.max_reconnect_backoff_ms": 2_000,
    "grpc.use_local_subchannel_pool": 1,
    "grpc.enable_channelz": 0,
  };
  if (isSocketPath(endpoint)) {
    if (options.tls !== undefined && endpoint !== options.localSocket)
      throw denied("not-a-roost-node", `${endpoint} is not a HOST:PORT address`);
    return new grpc.Client(`unix:${endpoint}`, grpc.credentials.createInsecure(), channelOptions);
  }
  if (options.tls === undefined) throw denied("ca-required", `connecting to ${endpoint} requires the cluster's CA certificate`);
  const credentials = grpc.credentials.createFromSecureContext(getSecureContext(options.tls), {
    checkServerIdentity: (name, certificate) => {
      const error = checkServerIdentity(name, certificate) ?? checkServerNode(options.nodes, certificate);
      if (error !== undefined) refused(error.message);
      return error;
    },
  });
  const { serverName = options.token === undefined ? SERVER_NAME : VOTER_NAME } = options;
  // Without a scheme, grpc-js gives each channel a DNS resolver, whose native memory only a full garbage collection frees.
  const ipVersion = isIP(splitHostPort(endpoint).host);
  const target = ipVersion === 0 ? endpoint : `ipv${ipVersion}:${endpoint}`;
  return new grpc.Client(target, credentials, { ...channelOptions, "grpc.ssl_target_name_override": serverName });
}

let latest: { identity: string; context: SecureContext } | undefined;

/** A context costs milliseconds, and memory that only a full garbage collection frees. An agent calls all nodes with the same one. */
function getSecureContext({ ca, cert, key }: NonNullable<ClientOptions["tls"]>): SecureContext {
  const identity = [ca, cert, key].join();
  // As text, an empty CA would stand for the public ones.
  if (latest?.identity !== identity) latest = { identity, context: createSecureContext({ ca: Buffer.from(ca), cert, key }) };
  return latest.context;
}

function checkServerNode(nodes: readonly string[] | undefined, { subject }: PeerCertificate): Error | undefined {
  return nodes === undefined || nodes.some((id) => subject.CN === `node:${id}`)
    ? undefined
    : new Error(`the server identifies as ${String(subject.CN)}, which is not a known node of this cluster`);
}

function buildMetadata({ token }: ClientOptions, acceptLoss?: readonly string[]): grpc.Metadata {
  const metadata = new grpc.Metadata();
  if (acceptLoss !== undefined) metadata.set(ACCEPT_LOSS_HEADER, acceptLoss.join(","));
  if (token !== undefined) metadata.set("authorization", `Bearer ${token}`);
  return metadata;
}

export function createClient(options: ClientOptions): RpcClient {
  if (options.endpoints.length === 0) throw unavailable("no-endpoint", "no endpoint is configured");
  const clients = new Map<string, grpc.Client>();
  /** Why each endpoint's server was rejected. */
  const refusals = new Map<string, string>();
  let first = 0;
  const clientOf = (endpoint: string): grpc.Client => {
    let client = clients.get(endpoint);
    if (client === undefined) clients.set(endpoint, (client = openChannel(endpoint, options, (why) => refusals.set(endpoint, why))));
    return client;
  };
  const order = (): string[] => [...options.endpoints.slice(first), ...options.endpoints.slice(0, first)];

  /**
   * Finds the first endpoint that accepts a connection, or returns null with the reasons in `failures`. The next endpoint is tried as soon as one
   * fails or is slow, because a dead machine does not refuse connections.
   */
  const connected = (endpoints: readonly string[], deadlineMs: number, failures: Map<string, RoostError>): Promise<string | null> =>
    new Promise((resolve) => {
      let next = 0;
      let over = false;
      let timer: NodeJS.Timeout | undefined;
      const finish = (endpoint: string | null): void => {
        over = true;
        clearTimeout(timer);
        resolve(endpoint);
      };
      const begin = (): void => {
        clearTimeout(timer);
        const endpoint = endpoints[next++];
        if (over || endpoint === undefined) return;
        timer = setTimeout(begin, HEDGE_DELAY_MS);
        // A socket that nobody listens on refuses at once. So a silent one has a busy agent, and there may be no other to turn to.
        const usualMs = options.endpoints.length === 1 && isSocketPath(endpoint) ? Infinity : CONNECT_TIMEOUT_MS;
        const untilMs = Math.min(deadlineMs, Date.now() + (options.connectMs ?? usualMs));
        // grpc-js throws for an endpoint that it cannot parse, and this may run in a timer.
        const dial = async (): Promise<void> => await waitForReady(clientOf(endpoint), endpoint, untilMs, () => refusals.get(endpoint));
        dial().then(
          () => finish(endpoint),
          (error: unknown) => {
            failures.set(endpoint, asRoostError(error));
            if (endpoints.every((one) => failures.has(one))) finish(null);
            else if (Date.now() < deadlineMs) begin();
            else if (!over) finish(null);
          },
        );
      };
      begin();
    });

  /** Calls `attempt` on each endpoint in turn, until one is reachable and does not defer to another node. */
  const tryEach = async <T>(
    deadlineMs: number,
    attempt: (client: grpc.Client, endpoint: string) => Promise<T>,
    isOnce = false,
  ): Promise<T> => {
    const failures = new Map<string, RoostError>();
    const all = order();
    while (failures.size < all.length) {
      const endpoint = await connected(
        all.filter((one) => !failures.has(one)),
        deadlineMs,
        failures,
      );
      if (endpoint === null) break;
      const client = clientOf(endpoint);
      try {
        const answer = await attempt(client, endpoint);
        first = options.endpoints.indexOf(endpoint);
        return answer;
      } catch (error) {
        // After an HTTP/2 protocol error, grpc-js keeps sending calls to the destroyed session.
        if (asRoostError(error).message.includes("triggered by internal client error") && clients.get(endpoint) === client) {
          clients.delete(endpoint);
          client.close();
        }
        if (options.isOneServer === true || !(error instanceof RoostError) || !canTryOtherNode(error.fault)) throw error;
        if (isOnce && error.fault.kind === "unavailable")
          throw new RoostError(error.fault, error.hint ?? "it may have begun; check before you repeat it");
        failures.set(endpoint, error);
        if (Date.now() >= deadlineMs) break;
      }
    }
    const errors = all.flatMap((endpoint) => failures.get(endpoint) ?? []);
    const last = errors.at(-1);
    if (errors.length === 1 && last !== undefined) throw last;
    const reason = formatCauses(all.filter((one) => failures.has(one)).map((one) => toCause(one, failures.get(one)!)));
    // If all nodes refused permanently, for example because they were removed, report `precondition` so that callers stop retrying.
    const isFinal = errors.length > 0 && errors.every((error) => error.fault.kind === "precondition");
    throw new RoostError(
      isFinal
        ? { kind: "precondition", code: "no-node-accepts", reason, elsewhere: true }
        : { kind: "unavailable", code: "unreachable", reason },
      last?.hint,
    );
  };

  /** Only the first message shows whether an endpoint can serve the stream. `begun` is called with it. */
  async function* streamOf<T>(
    deadlineMs: number,
    open: (client: grpc.Client, endpoint: string) => { call: grpc.ClientReadableStream<T>; begun?: () => void },
    signal: AbortSignal | undefined,
  ): AsyncGenerator<T, void> {
    const { stream, head, begun } = await tryEach(Math.min(deadlineMs, Date.now() + 60_000), async (client, endpoint) => {
      const opened = open(client, endpoint);
      const answers = readResponses(opened.call, endpoint, signal);
      return { stream: answers, head: await answers.next(), begun: opened.begun };
    });
    if (head.done === true) return;
    begun?.();
    try {
      yield head.value;
      yield* stream;
    } finally {
      await stream.return(undefined);
    }
  }

  return {
    async call(service, method, request, limits) {
      const deadlineMs = Date.now() + limits.timeoutMs;
      const send = (message: typeof request) =>
        tryEach(
          deadlineMs,
          (client, endpoint) =>
            unary(client, endpoint, service, method, message, {
              ...limits,
              deadlineMs,
              metadata: buildMetadata(options, limits.acceptLoss),
            }),
          limits.isOnce,
        );
      const answer = await send(request);
      return asksForOnePage(request as object)
        ? answer
        : await completeList(answer, (pageToken) => send({ ...(request as object), pageToken } as typeof request));
    },
    watch(service, method, request, { signal, timeoutMs }) {
      const deadline = timeoutMs === undefined ? Infinity : Date.now() + timeoutMs;
      const { path, requestSerialize, responseDeserialize } = getMethodCodec(service, method);
      const open = (client: grpc.Client): { call: grpc.ClientReadableStream<object> } => ({
        call: client.makeServerStreamRequest(path, requestSerialize, responseDeserialize, request as object, buildMetadata(options), {
          deadline,
        }),
      });
      return streamOf(deadline, open, signal) as AsyncIterable<never>;
    },
    connect(service, method, { first: greeting, more }, { signal }) {
      const { path, requestSerialize, responseDeserialize } = getMethodCodec(service, method);
      const open = (client: grpc.Client): { call: grpc.ClientReadableStream<object>; begun: () => void } => {
        const call = client.makeBidiStreamRequest<object, object>(path, requestSerialize, responseDeserialize, buildMetadata(options));
        call.write(greeting as object);
        return { call, begun: () => markHandled(sendAll(more as AsyncIterable<object>, call)) };
      };
      return streamOf(Infinity, open, signal) as AsyncIterable<never>;
    },
    [Symbol.dispose]() {
      this.close();
    },
    close() {
      for (const client of clients.values()) client.close();
      clients.clear();
    },
  };
}

/** The hint when nothing is listening on the local socket. */
export const NO_AGENT_HINT = "start the agent on this host with `roost up`, or check `--socket` and ROOST_SOCKET";

function waitForReady(client: grpc.Client, endpoint: string, untilMs: number, refusal: () => string | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const channel = client.getChannel();
    const fail = (reason: string): void =>
      reject(unavailable("unreachable", `${endpoint}: ${reason}`, isSocketPath(endpoint) ? NO_AGENT_HINT : undefined));
    const limit = formatDuration(Math.max(0, untilMs - Date.now()));
    const giveUp = (): void => {
      if (!isSocketPath(endpoint)) return fail("connection timed out");
      const hint = "the host may be overloaded; try again with a longer `--timeout`";
      reject(unavailable("agent-busy", `the agent on ${endpoint} is running, but did not respond within ${limit}`, hint));
    };
    // Fail as soon as the connection is refused; waiting for the deadline would delay failover to the next endpoint.
    const step = (): void => {
      const state = channel.getConnectivityState(true);
      if (state === grpc.connectivityState.READY) return resolve();
      if (state === grpc.connectivityState.TRANSIENT_FAILURE) return fail(refusal() ?? "cannot connect");
      if (state === grpc.connectivityState.SHUTDOWN) return fail("the client is closed");
      channel.watchConnectivityState(state, untilMs, (error?: Error) => (error === undefined ? step() : giveUp()));
    };
    step();
  });
}

/** A connection error begins with its endpoint, because it may stand alone. */
function toCause(endpoint: string, { fault, message }: RoostError): { node: string; cause: string } {
  const reason = fault.kind === "unavailable" ? fault.reason : message;
  return { node: endpoint, cause: reason.replace(`${endpoint}: `, "") };
}

interface MethodCodec {
  path: string;
  requestSerialize: (value: object) => Buffer;
  responseDeserialize: (bytes: Buffer) => object;
}

/** The only untyped step: grpc-js needs codecs, and the mapped types above have already checked that they match. */
function getMethodCodec<S extends ServiceName>(service: S, method: MethodName<S>): MethodCodec {
  const definition = serviceDefinition(`roost.v1.${service}`) as unknown as Record<string, MethodCodec | undefined>;
  const found = definition[method];
  if (found === undefined) throw new RoostError({ kind: "internal", reason: `${service} has no method ${method}` });
  return found;
}

function unary<S extends ServiceName, M extends UnaryMethod<S>>(
  client: grpc.Client,
  endpoint: string,
  service: S,
  method: M,
  request: Request<S, M>,
  limits: CallLimits & { deadlineMs: number; metadata: grpc.Metadata },
): Promise<ResponseOut<S, M>> {
  const { path, requestSerialize, responseDeserialize } = getMethodCodec(service, method);
  return new Promise((resolve, reject) => {
    const call = client.makeUnaryRequest<object, object>(
      path,
      requestSerialize,
      responseDeserialize,
      request as object,
      limits.metadata,
      { deadline: limits.deadlineMs },
      (error, answer) => {
        limits.signal?.removeEventListener("abort", cancel);
        if (error === null) resolve(answer as ResponseOut<S, M>);
        else if (error.code === grpc.status.CANCELLED && limits.signal?.aborted === true) reject(asRoostError(limits.signal.reason));
        else reject(fromServiceError(error, { endpoint, timeoutMs: limits.timeoutMs }));
      },
    );
    // grpc-js emits it right after the callback, so before the promise's reactions run.
    call.on("status", ({ metadata }) => limits.protectionLosses?.push(...readLossTrailers(metadata)));
    const cancel = (): void => call.cancel();
    limits.signal?.addEventListener("abort", cancel, { once: true });
    if (limits.signal?.aborted === true) cancel();
  });
}

/** The messages of a stream. Its call is cancelled by the signal, and when the caller leaves the loop. */
async function* readResponses<T>(
  call: grpc.ClientReadableStream<T>,
  endpoint: string,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, void> {
  const startedMs = Date.now();
  const cancel = (): void => call.cancel();
  signal?.addEventListener("abort", cancel, { once: true });
  if (signal?.aborted === true) cancel();
  try {
    for await (const message of call) yield message as T;
  } catch (error) {
    const failed = error as grpc.ServiceError;
    if (failed.code === grpc.status.CANCELLED && signal?.aborted === true) return;
    throw fromServiceError(failed, { endpoint, timeoutMs: Date.now() - startedMs });
  } finally {
    signal?.removeEventListener("abort", cancel);
    call.cancel();
  }
}

/** Respects backpressure. A failure cancels the call, which its reader then reports. */
async function sendAll(requests: AsyncIterable<object>, call: grpc.ClientDuplexStream<object, object>): Promise<void> {
  let isOver = false;
  call.once("close", () => (isOver = true));
  try {
    for await (const request of requests) {
      if (isOver) return;
      if (!call.write(request)) await waitForDrain(call);
    }
    call.end();
  } catch (error) {
    call.cancel();
    throw error;
  }
}

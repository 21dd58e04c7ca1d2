/**
 * The CLI's client for the local agent's socket. Loading grpc-js costs more CPU time than the rest of a command such as `roost vm list`, so
 * unary reads use node:http2 directly. Everything else goes through the full client, which is loaded on demand.
 */
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import { createConnection } from "node:net";
import { RoostError } from "../errors.ts";
import type { CallLimits, RpcClient } from "./client.ts";
import { CODE, frameMessage, HEADER_BYTES } from "./grpc-call.ts";
import { isReadMethod } from "./method-rules.ts";
import { serviceDefinition } from "./rpc.ts";

/** After this time the full client takes over. */
const HANDSHAKE_TIMEOUT_MS = 500;

interface RawResponse {
  /** Headers and trailers. There is no `grpc-status` if the call was cut off. */
  headers: IncomingHttpHeaders;
  body: Buffer;
}

export function createLocalClient(socketPath: string): RpcClient {
  let session: ClientHttp2Session | undefined;
  let fullClient: RpcClient | undefined;
  const getFullClient = async (): Promise<RpcClient> => {
    const { createClient } = await import("./client.ts");
    return (fullClient ??= createClient({ endpoints: [socketPath] }));
  };
  const getSession = (): ClientHttp2Session => {
    if (session === undefined || session.closed || session.destroyed) {
      const opened = connect("http://localhost", { createConnection: () => createConnection(socketPath) });
      // A hung agent accepts connections, but never completes the handshake.
      const timer = setTimeout(() => opened.destroy(), HANDSHAKE_TIMEOUT_MS).unref();
      // Session errors also close the streams, where they are handled.
      session = opened.once("remoteSettings", () => clearTimeout(timer)).on("error", () => {});
    }
    return session;
  };
  return {
    async call(service, method, request, limits) {
      const codec = serviceDefinition(`roost.v1.${service}`)[method];
      if (codec !== undefined && isReadMethod(method) && limits.acceptLoss === undefined && limits.signal?.aborted !== true) {
        const context = { endpoint: socketPath, timeoutMs: limits.timeoutMs };
        const response = await post(getSession(), codec.path, codec.requestSerialize(request), limits);
        if (response === null) throw new RoostError({ kind: "timeout", what: `the call to ${socketPath}`, afterMs: limits.timeoutMs });
        const { headers, body } = response;
        if (headers["grpc-status"] === String(CODE.ok)) return codec.responseDeserialize(body.subarray(HEADER_BYTES)) as never;
        if (headers["grpc-status"] !== undefined) throw (await import("./error-details.ts")).fromTrailers(headers, context);
        // The connection failed. A read is safe to repeat, and the full client explains what is wrong.
      }
      return await (await getFullClient()).call(service, method, request, limits);
    },
    async *watch(service, method, request, limits) {
      yield* (await getFullClient()).watch(service, method, request, limits);
    },
    async *connect(service, method, requests, limits) {
      yield* (await getFullClient()).connect(service, method, requests, limits);
    },
    [Symbol.dispose]() {
      this.close();
    },
    close() {
      session?.destroy();
      fullClient?.close();
    },
  };
}

/** Resolves to null on timeout. */
function post(session: ClientHttp2Session, path: string, message: Buffer, { timeoutMs, signal }: CallLimits): Promise<RawResponse | null> {
  const requestHeaders = {
    ":method": "POST",
    ":path": path,
    "content-type": "application/grpc",
    te: "trailers",
    "grpc-timeout": `${Math.ceil(timeoutMs)}m`,
  };
  const stream = session.request(requestHeaders, signal === undefined ? {} : { signal });
  const headers: IncomingHttpHeaders = {};
  const chunks: Buffer[] = [];
  return new Promise((resolve) => {
    const timer = setTimeout(() => {
      resolve(null);
      stream.destroy();
    }, timeoutMs);
    stream
      .on("response", (received) => Object.assign(headers, received))
      .on("trailers", (received) => Object.assign(headers, received))
      .on("data", (chunk: Buffer) => chunks.push(chunk))
      .on("error", () => {})
      .on("close", () => {
        clearTimeout(timer);
        resolve({ headers, body: Buffer.concat(chunks) });
      })
      .end(frameMessage(message));
  });
}

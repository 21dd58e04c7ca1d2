/** Turns a service of plain functions into methods of a gRPC server. */
import type grpc from "@grpc/grpc-js";
import type { RoostError } from "../errors.ts";
import type { CallListenerOptions } from "./call-listener.ts";
import type { CallInfo } from "./grpc-call.ts";
import { GrpcServer } from "./grpc-server.ts";
import { withPartLimit } from "./message-complexity.ts";

export interface Adapter<C> {
  /** Throws RoostError to refuse the call. */
  createContext: (info: CallInfo, request: unknown) => C;
  /** Queues unary calls before they start. If absent, all start immediately. */
  throttle?<T>(context: C, info: CallInfo, begin: () => Promise<T>): Promise<T>;
  /** Wraps each unary call, to measure it. */
  measure?<T>(info: CallInfo, run: () => Promise<T>): Promise<T>;
  /** Called before each streamed response, and every second on a duplex stream. Throw to end the stream. */
  recheck?(context: C, info: CallInfo): void;
  /** The gRPC status and trailers for an error. */
  toStatus: (error: RoostError, info: CallInfo) => { code: grpc.status; details: string; metadata: grpc.Metadata };
}

/** Creates a server that reports errors through the adapter. */
export function createServer(
  adapter: Pick<Adapter<unknown>, "toStatus">,
  { admit = () => null, ...options }: Partial<Pick<CallListenerOptions, "admit" | "quotaKey" | "isMember">> = {},
): GrpcServer {
  return new GrpcServer({
    ...options,
    admit,
    toStatus: (error, info) => {
      const { code, details, metadata } = adapter.toStatus(error, info);
      return { code, details, trailers: metadata.toHttp2Headers() as Record<string, string[]> };
    },
  });
}

type UnaryFunction<C> = (request: unknown, context: C) => Promise<unknown>;
type StreamFunction<C> = (request: unknown, context: C) => AsyncIterable<unknown>;
type DuplexFunction<C> = (requests: AsyncIterable<unknown>, context: C) => AsyncIterable<unknown>;

/** Registers plain functions as methods of a gRPC service. `ServiceMethods` gives callers their types. */
export function serve<C>(server: Pick<GrpcServer, "add">, definition: grpc.ServiceDefinition, methods: object, adapter: Adapter<C>): void {
  const inTurn = <T>(context: C, info: CallInfo, begin: () => Promise<T>): Promise<T> =>
    adapter.throttle?.(context, info, begin) ?? begin();
  for (const [name, method] of Object.entries(definition)) {
    const implementation = (methods as Record<string, unknown>)[name];
    if (typeof implementation !== "function") throw new Error(`no implementation of ${method.path}`);
    const codec = { decode: withPartLimit<unknown>(method.requestDeserialize), encode: method.responseSerialize };
    if (method.requestStream) {
      const run = implementation as DuplexFunction<C>;
      server.add(method.path, {
        kind: "duplex",
        ...codec,
        call(requests, info) {
          const context = adapter.createContext(info, null);
          return { answers: run(requests, context), check: () => adapter.recheck?.(context, info) };
        },
      });
    } else if (method.responseStream) {
      const run = implementation as StreamFunction<C>;
      server.add(method.path, {
        kind: "stream",
        ...codec,
        call(request, info) {
          const context = adapter.createContext(info, request);
          const turn = (): Promise<void> => inTurn(context, info, () => Promise.resolve());
          return withRecheck(run(request, context), turn, () => adapter.recheck?.(context, info));
        },
      });
    } else {
      const run = implementation as UnaryFunction<C>;
      server.add(method.path, {
        kind: "unary",
        ...codec,
        call(request, info) {
          const context = adapter.createContext(info, request);
          const answer = (): Promise<unknown> => inTurn(context, info, () => run(request, context));
          return adapter.measure?.(info, answer) ?? answer();
        },
      });
    }
  }
}

/** A stream may last for weeks, and its caller's permissions may be revoked in that time. */
async function* withRecheck(answers: AsyncIterable<unknown>, turn: () => Promise<void>, check: () => void): AsyncGenerator<unknown> {
  await turn();
  for await (const answer of answers) {
    check();
    yield answer;
  }
}

/** One HTTP request with its answer, whether it came by HTTP/1.1 or HTTP/2. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { gzip } from "node:zlib";
import type protobuf from "protobufjs";
import type { ApiDispatcher } from "../api/server.ts";
import { invalid, RoostError, unavailable } from "../base/errors.ts";
import { CALLER_QUOTA, type CallerQuota, quotaExceededError } from "../base/rpc/caller-memory-quota.ts";
import { UNAUTHENTICATED } from "../base/rpc/connection-limits.ts";
import { type CallInfo, MAX_REQUEST_BYTES } from "../base/rpc/grpc-call.ts";
import type { RequestMemory } from "../base/rpc/request-memory.ts";
import { formatBytes } from "../base/units.ts";

const BODY_TIMEOUT_MS = 30_000;
/** What a client can send before anybody reads it. */
const SMALL_BYTES = 64 * 1024;

export interface Exchange {
  request: IncomingMessage;
  response: ServerResponse;
  url: URL;
  /** The caller's IP address. */
  from: string;
  /** He has shown a token or session that is valid. */
  isKnown: boolean;
  /** What he has shown; null: nothing. */
  token: string | null;
  /** Aborted when the caller is gone. */
  signal: AbortSignal;
  /** For large requests. */
  memory: RequestMemory;
  /** For large answers, until they are read. */
  share: CallerQuota;
}

/**
 * Reads a large body only when there is memory for it.
 * @throws RoostError `invalid` if the body is larger than this caller may send, `exhausted` if he sends too many, `timeout` if it does not arrive
 */
export async function readBody(exchange: Exchange): Promise<Buffer> {
  const { request, isKnown } = exchange;
  const maxBytes = isKnown ? MAX_REQUEST_BYTES : UNAUTHENTICATED.requestBytes;
  const declaredBytes = Number(request.headers["content-length"] ?? maxBytes);
  if (declaredBytes > maxBytes) throw tooLargeError(maxBytes);
  if (declaredBytes > SMALL_BYTES) await reserveMemory(exchange, declaredBytes);
  const late = setTimeout(
    () => request.destroy(new RoostError({ kind: "timeout", what: "the request", afterMs: BODY_TIMEOUT_MS })),
    BODY_TIMEOUT_MS,
  );
  const parts: Buffer[] = [];
  let bytes = 0;
  try {
    for await (const part of request as AsyncIterable<Buffer>) {
      bytes += part.length;
      if (bytes > maxBytes) throw tooLargeError(maxBytes);
      parts.push(part);
    }
  } finally {
    clearTimeout(late);
  }
  return Buffer.concat(parts);
}

/**
 * Reads a body of any length, in pieces of about this size. The sender waits while a piece is used. One who sends nothing for a while is cut off.
 * @throws RoostError `exhausted` if he sends too many bodies, `unavailable` if this one breaks off
 */
export async function* readChunks(exchange: Exchange, pieceBytes: number): AsyncGenerator<Buffer> {
  const { request } = exchange;
  await reserveMemory(exchange, 2 * pieceBytes);
  const late = setTimeout(() => request.destroy(), BODY_TIMEOUT_MS);
  const parts: Buffer[] = [];
  let bytes = 0;
  try {
    // The connection has to stay if a piece is refused, so that the sender hears why.
    for await (const part of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      late.refresh();
      parts.push(part);
      bytes += part.length;
      if (bytes < pieceBytes) continue;
      bytes = 0;
      yield Buffer.concat(parts.splice(0));
    }
  } catch {
    throw unavailable("the request was aborted");
  } finally {
    clearTimeout(late);
    request.resume();
  }
  if (bytes > 0) yield Buffer.concat(parts);
}

function tooLargeError(maxBytes: number): RoostError {
  return invalid("", `the request body is larger than ${formatBytes(maxBytes)}`);
}

/** Resolves when there is room. It is free again when the answer has ended. */
async function reserveMemory({ response, token, from, memory, signal }: Exchange, bytes: number): Promise<void> {
  // Its answer has ended already, so nothing would free the room.
  if (signal.aborted) throw unavailable("the request was aborted");
  await new Promise<void>((read, refuse) => {
    const request = { caller: token ?? from, bytes, aheadBytes: SMALL_BYTES, read };
    if (memory.acquire(request)) response.once("close", () => memory.release(request));
    else refuse(new RoostError({ kind: "exhausted", reason: "too many large requests are in progress" }, "send fewer requests at a time"));
  });
}

/** From this size on, an answer is compressed. */
const MIN_COMPRESS_BYTES = 4_096;

/** Does nothing if an answer has begun. Throws `exhausted` if the caller has too much unread already. */
export function sendJson(
  { request, response, share, signal }: Pick<Exchange, "request" | "response"> & Partial<Exchange>,
  status: number,
  value: object,
  type = "application/json",
): void {
  const send = (body: Buffer, encoding: Record<string, string> = {}): void => {
    if (response.headersSent || response.destroyed) return;
    response.writeHead(status, { "content-type": type, "content-length": body.length, "cache-control": "no-store", ...encoding });
    response.end(body);
  };
  const body = Buffer.from(JSON.stringify(value));
  if (body.length > CALLER_QUOTA.call && signal?.aborted === false && share?.hold(response, body.length) === false)
    throw quotaExceededError();
  if (body.length < MIN_COMPRESS_BYTES || !/\bgzip\b/.test(String(request.headers["accept-encoding"]))) return send(body);
  // In another thread. The first level saves nearly as much as the others, in a third of the time.
  gzip(body, { level: 1 }, (error, zipped) => (error === null ? send(zipped, { "content-encoding": "gzip" }) : send(body)));
}

/** The same for the functions that answer gRPC. */
export function toCallInfo({ token, from, signal }: Pick<Exchange, "token" | "from" | "signal">, path: string): CallInfo {
  return { path, certificate: null, token, from, deadlineMs: Infinity, signal };
}

/** Calls a method of the API with the rights of whoever sent the request. */
export async function callMethod<T>(calls: ApiDispatcher, exchange: Exchange, path: string, request: object): Promise<T> {
  const method = calls.methods.get(path);
  const info = toCallInfo(exchange, path);
  if (method?.kind !== "unary") throw new Error(`${path} is not a unary method`);
  try {
    // An empty message has the defaults of all fields.
    return (await method.call({ ...(method.decode(Buffer.alloc(0)) as object), ...request }, info)) as T;
  } catch (thrown) {
    throw calls.toCallerError(thrown, info);
  }
}

/** True if the messages of the stream are pieces of a file. */
export function isFileStream({ fieldsArray: [first, ...others] }: protobuf.Type): boolean {
  return first?.name === "data" && first.type === "bytes" && others.length === 0;
}

/** The type of bytes as they are. */
export const OCTET_STREAM = "application/octet-stream";

/** The client sees by the end of the connection if the file is not complete. */
export async function sendFile({ response }: Exchange, pieces: AsyncIterable<unknown>): Promise<void> {
  const iterator = (pieces as AsyncIterable<{ data: Uint8Array }>)[Symbol.asyncIterator]();
  // What is refused is refused before anything is sent, with its own status.
  const first = await iterator.next();
  response.writeHead(200, { "content-type": OCTET_STREAM, "cache-control": "no-store" });
  const bytes = async function* (): AsyncGenerator<Uint8Array> {
    for (let next = first; next.done !== true; next = await iterator.next()) yield next.value.data;
  };
  await pipeline(Readable.from(bytes()), response);
}

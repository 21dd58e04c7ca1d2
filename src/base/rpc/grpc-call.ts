/** What is known about a call, and gRPC's message framing for the streams that bypass grpc-js: Raft and live migration. */
import type { IncomingHttpHeaders, ServerHttp2Stream } from "node:http2";
import type { Writable } from "node:stream";
import { UNAUTHENTICATED } from "./connection-limits.ts";
import { CALLER_QUOTA, type CallerQuota, QUOTA_EXCEEDED_MESSAGE, CallerQuotas, quotaExceededError } from "./caller-memory-quota.ts";
import { formatBytes } from "../units.ts";
import type { ProtectionLoss } from "./protection-losses.ts";

/** The contents of a client certificate that TLS has verified. */
export interface ClientCertificate {
  /** Its common name. */
  name: string;
  /** Its organizational unit; empty: none. */
  unit: string;
  /** As `serialOf` writes it. Absent: it does not matter at this port. */
  serial?: string;
  /** Wall clock, ms. */
  endsMs: number;
}

/** What every handler receives: the caller, the deadline and a cancellation signal. */
export interface CallInfo {
  /** `/roost.v1.VmService/ListVms` */
  path: string;
  certificate: ClientCertificate | null;
  /** The unverified bearer token, or null if there is none. */
  token: string | null;
  /** The caller's IP address; empty for the local socket. */
  from: string;
  /** Wall clock time at which the caller gives up, ms; Infinity if it set no deadline. */
  deadlineMs: number;
  /** The codes of the data losses that the caller accepts. */
  acceptLoss?: readonly string[];
  /** The method adds to it, and the listener sends it with the response. Absent if the listener cannot. */
  protectionLosses?: ProtectionLoss[];
  /** Aborted when the caller disconnects or the deadline passes. */
  readonly signal: AbortSignal;
}

/** Its value is a comma-separated list of codes (model/volume/data-loss.ts). */
export const ACCEPT_LOSS_HEADER = "roost-accept-loss";

export function parseAcceptLoss(headers: IncomingHttpHeaders): string[] {
  return headers[ACCEPT_LOSS_HEADER]?.toString().match(/\w+/g) ?? [];
}

/** The final status of a call. `trailers` holds extra trailers: strings, or base64 if the name ends in -bin. */
export interface Status {
  code: number;
  details: string;
  trailers?: Record<string, string | string[]>;
}

/** https://grpc.io/docs/guides/status-codes/ */
export const CODE = {
  ok: 0,
  deadlineExceeded: 4,
  notFound: 5,
  permissionDenied: 7,
  resourceExhausted: 8,
  failedPrecondition: 9,
  unimplemented: 12,
  internal: 13,
  unavailable: 14,
  dataLoss: 15,
  unauthenticated: 16,
} as const;

export const QUOTA_EXCEEDED: Status = { code: CODE.resourceExhausted, details: QUOTA_EXCEEDED_MESSAGE };

/** Size limit of a request on the server and of a response on the client. Lists of 10,000 VMs are paginated far below it. */
export const MAX_REQUEST_BYTES = 4 * 2 ** 20;
export const MAX_RESPONSE_BYTES = 64 * 2 ** 20;

const UNIT_MS: Record<string, number> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 };
const CONTENT_TYPE = "application/grpc";
/** Each message starts with a one-byte compression flag and a four-byte length. */
export const HEADER_BYTES = 5;
const UNLIMITED = new CallerQuotas().get(null);

/** The abort signal is created lazily, because most calls finish before they could be cancelled. */
export class Call implements CallInfo {
  readonly path: string;
  readonly certificate: ClientCertificate | null;
  readonly token: string | null;
  readonly from: string;
  readonly deadlineMs: number;
  readonly acceptLoss: readonly string[];
  readonly protectionLosses: ProtectionLoss[] = [];
  #abort: AbortController | null = null;
  #done = false;
  /** Charged for the memory that this call holds. */
  quota = UNLIMITED;
  maxRequestBytes: number = UNAUTHENTICATED.requestBytes;

  constructor(headers: IncomingHttpHeaders, certificate: ClientCertificate | null, from: string) {
    this.from = from;
    this.path = headers[":path"] ?? "";
    this.certificate = certificate;
    this.token = /^bearer +(\S{1,512})$/i.exec(headers.authorization ?? "")?.[1] ?? null;
    this.acceptLoss = parseAcceptLoss(headers);
    const timeout = headers["grpc-timeout"];
    this.deadlineMs = typeof timeout === "string" ? Date.now() + parseTimeoutMs(timeout) : Infinity;
  }

  get signal(): AbortSignal {
    this.#abort ??= new AbortController();
    if (this.#done) this.#abort.abort();
    return this.#abort.signal;
  }

  /** Marks the call's connection as authenticated. */
  withQuota(share: CallerQuota): this {
    this.maxRequestBytes = MAX_REQUEST_BYTES;
    this.quota = share;
    return this;
  }

  cancel(): void {
    this.#done = true;
    this.#abort?.abort();
  }
}

/** https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md: at most eight digits and a unit. Anything else counts as no limit. */
function parseTimeoutMs(text: string): number {
  const match = /^(\d{1,8})([HMSmun])$/.exec(text);
  return match === null ? Infinity : Number(match[1]) * (UNIT_MS[match[2] ?? ""] ?? Infinity);
}

/** Splits incoming bytes into messages. A large message's chunks are concatenated only once, when it is complete. */
export class MessageReader {
  readonly #maxBytes: number;
  #parts: Buffer[] = [];
  #bytes = 0;
  /** Bytes needed before the next message can be extracted. */
  #neededBytes = HEADER_BYTES;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** True if no message is incomplete. */
  get empty(): boolean {
    return this.#bytes === 0;
  }

  /** Length of the incomplete message including its header; 0 while unknown. */
  get pendingBytes(): number {
    return this.#neededBytes > HEADER_BYTES ? this.#neededBytes : 0;
  }

  /** Returns the messages that this chunk completes, or an error status. The messages may be views of larger buffers. */
  push(chunk: Buffer): Buffer[] | Status {
    const messages = this.#split(chunk);
    if (this.#bytes > 0) this.#compact();
    return messages;
  }

  /**
   * Copies an incomplete message to release the buffers behind it. Each chunk is a view of a read buffer of up to 64 KiB, and there may be
   * thousands of one-byte chunks.
   */
  #compact(): void {
    const last = this.#parts.pop()!;
    const before = this.#parts.at(-1);
    if (before !== undefined && before.length + last.length <= SMALL_BYTES) this.#parts[this.#parts.length - 1] = concatCopy(before, last);
    else this.#parts.push(2 * last.length < last.buffer.byteLength ? concatCopy(last) : last);
  }

  #split(chunk: Buffer): Buffer[] | Status {
    this.#parts.push(chunk);
    this.#bytes += chunk.length;
    const messages: Buffer[] = [];
    while (this.#bytes >= this.#neededBytes) {
      const bytes = this.#parts.length === 1 ? this.#parts[0]! : Buffer.concat(this.#parts, this.#bytes);
      this.#parts = [bytes];
      if (bytes[0] !== 0)
        return {
          code: CODE.unimplemented,
          details: "compressed messages are not supported",
          trailers: { "grpc-accept-encoding": "identity" },
        };
      const length = bytes.readUInt32BE(1);
      if (length > this.#maxBytes)
        return {
          code: CODE.resourceExhausted,
          details: `the message is too large (${formatBytes(length)}; the limit is ${formatBytes(this.#maxBytes)})`,
        };
      this.#neededBytes = HEADER_BYTES + length;
      if (this.#bytes < this.#neededBytes) break;
      messages.push(bytes.subarray(HEADER_BYTES, this.#neededBytes));
      this.#bytes -= this.#neededBytes;
      this.#parts = this.#bytes === 0 ? [] : [bytes.subarray(this.#neededBytes)];
      this.#neededBytes = HEADER_BYTES;
    }
    return messages;
  }
}

const SMALL_BYTES = 4_096;

/** Concatenates into a new, unpooled buffer. */
function concatCopy(...parts: readonly Buffer[]): Buffer {
  const whole = Buffer.allocUnsafeSlow(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) at += part.copy(whole, at);
  return whole;
}

export function frameMessage(message: Uint8Array): Buffer {
  const out = Buffer.allocUnsafe(HEADER_BYTES + message.length);
  out[0] = 0;
  out.writeUInt32BE(message.length, 1);
  out.set(message, HEADER_BYTES);
  return out;
}

const HEADERS = { ":status": 200, "content-type": CONTENT_TYPE };
const OK_TRAILERS = { "grpc-status": "0" };

/** Sends the headers. The status follows after the last message. */
export function beginResponse(stream: ServerHttp2Stream, statusOf: () => Status | null): void {
  stream.once("wantTrailers", () => {
    const status = statusOf();
    stream.sendTrailers(status === null ? OK_TRAILERS : toTrailers(status));
  });
  // Responding on a closed stream would throw.
  if (!stream.destroyed && !stream.closed) stream.respond(HEADERS, { waitForTrailers: true });
}

/** Fails a call before any response was sent. Further input is discarded. */
export function sendError(stream: ServerHttp2Stream, status: Status): void {
  // A stream that is paused would never close.
  if (stream.isPaused()) stream.resume();
  if (stream.destroyed || stream.closed || stream.headersSent) return;
  stream.respond({ ...HEADERS, ...toTrailers(status) }, { endStream: true });
  // Within the same turn, the reset would overtake the status.
  if (!stream.readableEnded) setImmediate(() => stream.close());
}

function toTrailers({ code, details, trailers }: Status): Record<string, string | string[]> {
  return { ...trailers, "grpc-status": String(code), ...(details === "" ? {} : { "grpc-message": percentEncode(details) }) };
}

/** Percent-encodes `%` and all UTF-8 bytes outside printable ASCII. */
function percentEncode(text: string): string {
  return text.toWellFormed().replaceAll(/[^\u0020-\u007e]+|%/gu, (part) => encodeURIComponent(part));
}

/** Only a POST with gRPC's content type is a call. Anything else gets a plain HTTP response. */
export function isGrpc(method: unknown, contentType: unknown): boolean {
  return method === "POST" && typeof contentType === "string" && contentType.startsWith(CONTENT_TYPE);
}

/**
 * Resolves when the message has been sent or the call is cancelled. Until then a large message counts toward the caller's quota.
 * @throws RoostError `exhausted` if the quota is used up
 */
export async function writeWithinQuota(out: Writable, message: Buffer, { signal, quota }: Call): Promise<void> {
  const bytes = message.length > CALLER_QUOTA.call ? message.length : 0;
  if (!quota.acquire(bytes)) throw quotaExceededError();
  const { promise, resolve } = Promise.withResolvers<unknown>();
  signal.addEventListener("abort", resolve);
  out.write(message, resolve);
  await promise;
  signal.removeEventListener("abort", resolve);
  quota.release(bytes);
}

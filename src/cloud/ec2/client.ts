/** Sends signed requests to the AWS APIs, and translates their errors. It never looks for credentials on the host. */
import type { IncomingMessage } from "node:http";
import aws4 from "aws4";
import { XMLParser } from "fast-xml-parser";
import { withTimeout } from "../../base/async/timeout.ts";
import { denied, exhausted, invalid, RoostError, unavailable } from "../../base/errors.ts";
import { ANY_ERROR, ignoring, tryParseJson } from "../../base/failures.ts";
import { describeHttpFailure, HttpClient, readBody } from "../../base/http.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import type { CloudContext } from "../driver.ts";

/** The dialects of the Query API. */
const APIS = {
  ec2: { Version: "2016-11-15", separator: ".", hasResult: false, tokenParameter: "NextToken", tokenField: "nextToken" },
  elasticloadbalancing: {
    Version: "2015-12-01",
    separator: ".member.",
    hasResult: true,
    tokenParameter: "Marker",
    tokenField: "NextMarker",
  },
} as const;
const REQUEST_TIMEOUT_MS = 30_000;
const MAX_RESPONSE_BYTES = 16 * 2 ** 20;
/** For all pages together. An instance takes about 6 KiB. */
const MAX_LISTING_BYTES = 2 * MAX_RESPONSE_BYTES;
const MAX_PAGES = 1_000;
/** AWS accepts a signature for 5 minutes. */
const MAX_SKEW_MS = 240_000;

const THROTTLED = /^(?:RequestLimitExceeded|Throttling|RequestThrottled|TooManyRequests)/;
const DENIED =
  /^(?:AuthFailure|Unauthorized|AccessDenied|ExpiredToken|InvalidClientTokenId|InvalidSignature|SignatureDoesNotMatch|OptInRequired|Blocked)/;
const EXHAUSTED = /^(?:Insufficient|TooMany)|(?:Limit|Quota)Exceeded/;
/** What one request has created may be unknown to the next one for a while. Images are not created right before their use. */
const TRANSIENT = /^(?!InvalidAMI).*NotFound|^(?:Incorrect|DependencyViolation|ResourceInUse|IdempotentParameterMismatch|RequestExpired)/;

const parser = new XMLParser({ parseTagValue: false, ignoreDeclaration: true, isArray: (name) => name === "item" || name === "member" });

/** An element of a response. Whatever is missing or has an unexpected shape reads as empty. */
export class Element {
  readonly #value: unknown;

  constructor(value: unknown) {
    this.#value = value;
  }

  get(...path: string[]): Element {
    const descend = (value: unknown, name: string): unknown => (value as Record<string, unknown> | undefined)?.[name] ?? undefined;
    return new Element(path.reduce(descend, this.#value ?? undefined));
  }

  text(...path: string[]): string {
    const value = this.get(...path).#value;
    return typeof value === "string" ? value : "";
  }

  /** For identifiers, which end up in the state and in messages. */
  id(...path: string[]): string {
    const text = this.text(...path);
    if (/^[\w:/.-]{1,256}$/.test(text)) return text;
    const hint = "check that the endpoint serves the EC2 API";
    throw unavailable("cloud-invalid-response", `the cloud sent a response without a valid ${path.join(".")}`, hint);
  }

  list(name: string): Element[] {
    const items = this.get(name, "item").#value ?? this.get(name, "member").#value;
    return Array.isArray(items) ? items.map((item) => new Element(item)) : [];
  }

  get exists(): boolean {
    return this.#value !== undefined;
  }
}

type Parameter = string | number | boolean | undefined | readonly Parameter[] | Parameters;
export interface Parameters {
  [name: string]: Parameter;
}

class AwsError extends RoostError {
  readonly code: string;

  constructor({ fault, hint }: RoostError, code: string) {
    super(fault, hint);
    this.code = code;
  }
}

/** Returns a rejection handler that turns these error codes into null. */
export function ignore(codes: RegExp): (error: unknown) => null {
  return (error) => {
    if (error instanceof AwsError && codes.test(error.code)) return null;
    throw error;
  };
}

export interface HttpRequest {
  method: string;
  path: string;
  headers?: Record<string, string>;
  body: string | Buffer;
}

export class AwsClient {
  readonly #context: CloudContext;
  /** A request on a connection that the server has just closed would have an unknown outcome, so idle ones are closed first. */
  readonly #http = new HttpClient({ route: "outbound", keepAliveMs: 4_000 });
  #clockOffsetMs = 0;
  #isClosed = false;

  constructor(context: CloudContext) {
    this.#context = context;
  }

  /** Calls an action of the Query API. */
  async call(action: string, parameters: Parameters = {}, service: keyof typeof APIS = "ec2"): Promise<Element> {
    return (await this.#query(action, parameters, service)).result;
  }

  async #query(action: string, parameters: Parameters, service: keyof typeof APIS): Promise<{ result: Element; bytes: number }> {
    const { Version, separator, hasResult } = APIS[service];
    const pairs = flatten({ Action: action, Version, ...parameters }, "", separator);
    const text = await this.send(service, action, { method: "POST", path: "/", body: new URLSearchParams(pairs).toString() });
    const response = parseXml(text).get(`${action}Response`);
    // A truncated listing must not pass for an empty one.
    if (!response.exists) {
      const hint = "check that the endpoint serves the EC2 API";
      throw unavailable("cloud-invalid-response", `the cloud sent an invalid response to ${action}`, hint);
    }
    return { result: hasResult ? response.get(`${action}Result`) : response, bytes: text.length };
  }

  /** Returns the items of the list `name` from all pages. */
  async list(action: string, name: string, parameters: Parameters = {}, service: keyof typeof APIS = "ec2"): Promise<Element[]> {
    const { tokenParameter, tokenField } = APIS[service];
    const items: Element[] = [];
    for (let page = 0, total = 0, token = ""; page < MAX_PAGES && total < MAX_LISTING_BYTES; page++) {
      const { result, bytes } = await this.#query(action, { ...parameters, [tokenParameter]: token || undefined }, service);
      items.push(...result.list(name));
      total += bytes;
      token = result.text(tokenField);
      if (token === "") return items;
    }
    throw unavailable("cloud-invalid-response", `the cloud's response to ${action} is too large`);
  }

  /** Returns the body of a successful response. */
  async send(service: string, action: string, http: HttpRequest): Promise<string> {
    const signedOffsetMs = this.#clockOffsetMs;
    let reply = await this.#exchange(service, action, http);
    // A request with an expired signature was not executed, so it is safe to send it again.
    if (this.#correctClock(reply.message, signedOffsetMs)) reply = await this.#exchange(service, action, http);
    if ((reply.message.statusCode ?? 0) < 300) return reply.text;
    throw toError(action, reply.message, reply.text);
  }

  /** The wall time of the cloud, within a few minutes. */
  get nowMs(): number {
    return this.#context.clock.wallMs() + this.#clockOffsetMs;
  }

  close(): void {
    this.#isClosed = true;
    this.#http.close();
  }

  /** @param signedOffsetMs what the request was signed with; another response may have corrected the offset since */
  #correctClock({ statusCode = 0, headers }: IncomingMessage, signedOffsetMs: number): boolean {
    const offsetMs = Date.parse(headers.date ?? "") - this.#context.clock.wallMs();
    const isSkewed = [400, 401, 403].includes(statusCode) && Math.abs(offsetMs - signedOffsetMs) > MAX_SKEW_MS;
    if (isSkewed) this.#clockOffsetMs = offsetMs;
    return isSkewed;
  }

  async #exchange(service: string, action: string, { method, path, body, headers }: HttpRequest) {
    // A deposed leader must not continue a sequence of requests.
    if (this.#isClosed) throw unavailable("cloud-unreachable", "the connection to the cloud was closed");
    const { cloud, clock } = this.#context;
    const { region } = cloud;
    const url = new URL(path, cloud.endpoint || `https://${service}.${region}.amazonaws.com${region.startsWith("cn-") ? ".cn" : ""}`);
    const date = new Date(this.nowMs).toISOString().replace(/[:-]|\.\d{3}/g, "");
    const signed = aws4.sign(
      { host: url.host, service, region, method, path, body, headers: { ...headers, "X-Amz-Date": date } },
      { accessKeyId: cloud.accessKeyId, secretAccessKey: cloud.secret, ...(cloud.sessionToken && { sessionToken: cloud.sessionToken }) },
    );
    const abandoned = new AbortController();
    const receive = async (): Promise<{ message: IncomingMessage; text: string }> => {
      const message = await this.#http.send({ method, url, headers: signed.headers, body, signal: abandoned.signal });
      const content = await readBody(message, MAX_RESPONSE_BYTES);
      if (content === null) throw new Error("the response is too large");
      return { message, text: content.toString() };
    };
    try {
      return await withTimeout(receive(), REQUEST_TIMEOUT_MS, `the request ${action} to ${url.host}`, clock);
    } catch (error) {
      abandoned.abort();
      if (error instanceof RoostError) throw error;
      const hint = "check the endpoint, and that the voters can reach it";
      throw unavailable("cloud-unreachable", `no response to ${action} from ${url.host}: ${describeHttpFailure(error)}`, hint);
    }
  }
}

/** `{ A: [{ B: 1 }] }` becomes `A.1.B=1` for EC2, and `A.member.1.B=1` for the other services. */
function flatten(value: Parameter, path: string, separator: string): [string, string][] {
  if (value === undefined) return [];
  if (typeof value !== "object") return [[path, String(value)]];
  if (Array.isArray(value)) return value.flatMap((item: Parameter, i) => flatten(item, `${path}${separator}${i + 1}`, separator));
  return Object.entries(value).flatMap(([key, item]) => flatten(item, path === "" ? key : `${path}.${key}`, separator));
}

function parseXml(text: string): Element {
  return new Element(text.includes("<!DOCTYPE") ? undefined : ignoring(ANY_ERROR, (): unknown => parser.parse(text.trimStart(), true)));
}

export function parseJson(text: string): Element {
  return new Element(tryParseJson(text));
}

function toError(action: string, { statusCode: status = 0, headers }: IncomingMessage, text: string): AwsError {
  const xml = parseXml(text);
  const shapes = [xml.get("Response", "Errors", "Error"), xml.get("ErrorResponse", "Error"), parseJson(text)];
  const error = shapes.find((shape) => shape.exists) ?? xml;
  const code = /^[\w.]{1,64}/.exec(error.text("Code") || String(headers["x-amzn-errortype"] ?? ""))?.[0] ?? `HTTP ${status}`;
  const message = sanitizeForeign((error.text("Message") || error.text("message")).slice(0, 300)).replace(/\.$/, "");
  return new AwsError(classify(code, status, `${action} failed with ${code}${message === "" ? "" : `: ${message}`}`), code);
}

function classify(code: string, status: number, reason: string): RoostError {
  if (THROTTLED.test(code) || status === 429) return unavailable("cloud-throttled", `the cloud is throttling requests: ${reason}`);
  if (DENIED.test(code) || status === 401 || status === 403)
    return denied("cloud-denied", reason, "check the access key, the secret key and their IAM policy; see `roost docs ec2`");
  if (EXHAUSTED.test(code)) return exhausted("cloud-full", `the cloud has no capacity: ${reason}`);
  return TRANSIENT.test(code) || status !== 400 ? unavailable("cloud-failed", reason) : invalid("", reason);
}

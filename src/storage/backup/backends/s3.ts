/** A backup store in an S3 bucket, addressed by path. */
import { backoffMs } from "../../../base/backoff.ts";
import { createHash } from "node:crypto";
import type { IncomingMessage } from "node:http";
import aws4 from "aws4";
import { XMLParser } from "fast-xml-parser";
import { sleep } from "../../../base/async/timeout.ts";
import { damaged, denied, exhausted, invalid, RoostError, unavailable } from "../../../base/errors.ts";
import { ANY_ERROR, ignore, ignoring } from "../../../base/failures.ts";
import { isHousekeeping } from "../../../base/housekeeping.ts";
import { describeHttpFailure, HttpClient, readBody } from "../../../base/http.ts";
import { sanitizeForeign } from "../../../base/text/sanitize.ts";
import { guessRegion, toRegionalHost } from "../../../model/backup/s3-region.ts";
import type { StoreLocation } from "../contract.ts";
import { PREFIX } from "../format.ts";
import { type Backend, type Content, HEADER_KEY, type ObjectInfo } from "./backend.ts";

export type S3Location = StoreLocation & { kind: "s3" };

const DEFAULT_TUNING = {
  /** How long a connection may be silent. A whole request may take ten times as long. */
  silenceMs: 30_000,
  /** How long to keep retrying a server that has responded before. It is enough for a restart. */
  retryMs: 60_000,
  pageKeys: 1_000,
};
/** A mistyped endpoint should fail quickly. */
const FIRST_CONTACT_ATTEMPTS = 3;
/** Enough for a page of the longest keys, in which each byte is escaped. */
const MAX_XML_BYTES = 8 * 2 ** 20;
/** The MD5 of what roost has sent, to compare with the ETag, which the server computes from what it has stored. */
const MD5_HEADER = "x-amz-meta-roost-md5";
/** From an initialization that was interrupted. */
const LEFTOVER = /^tmp\/[0-9a-f-]{36}$/;
const FULL_CODES = /^(?:QuotaExceeded|InsufficientCapacity|XMinioStorageFull|XMinioAdminBucketQuotaExceeded)$/;
/** Backblaze B2 and Garage use the code `AccessDenied` for this. */
const FULL_MESSAGES = /storage cap exceeded|quota is reached/i;
const TOKEN_CODES = /^(?:ExpiredToken|InvalidToken|TokenRefreshRequired)$/;
/** Amazon may first name the region of the endpoint, and then that of the bucket. */
const MAX_REGION_CHANGES = 2;
const HINTS = new Map([
  ["NoSuchBucket", "create the bucket first"],
  ["ObjectLockConfigurationNotFoundError", "use a bucket that was created with object lock"],
]);

const xml = new XMLParser({
  parseTagValue: false,
  htmlEntities: true,
  isArray: (name) => ["Contents", "Version", "DeleteMarker"].includes(name),
});

/** For each kind of listing: its query, and the elements of a page that become the parameters for the next one. */
const LISTINGS = {
  ListBucketResult: { query: "list-type=2", next: { NextContinuationToken: "continuation-token" } },
  ListVersionsResult: { query: "versions=", next: { NextKeyMarker: "key-marker", NextVersionIdMarker: "version-id-marker" } },
};

type Entry = Partial<Record<"Key" | "Size" | "LastModified" | "ETag" | "VersionId", unknown>>;
type Listing = Record<string, unknown> & Partial<Record<"Contents" | "Version" | "DeleteMarker", Entry[]>>;

interface ObjectVersion extends ObjectInfo {
  etag: string;
  versionId: string;
  isDeleteMarker: boolean;
}

interface RequestOptions {
  content?: Content;
  maxBytes?: number;
  headers?: Record<string, string>;
  /** Returns a refusal instead of throwing it. */
  mayRefuse?: boolean;
}

interface Reply {
  status: number;
  message: IncomingMessage;
  /** Null if it is too long. */
  body: Buffer | null;
  /** S3's name for the error, such as `NoSuchKey`. */
  code: string;
  /** The server's own explanation. */
  explanation: string;
  /** The region in which the server says that the bucket is. */
  region: string;
}

/** Where requests go, and for which region they are signed. */
interface Target {
  hostname: string;
  region: string;
}

export class S3Backend implements Backend {
  readonly description: string;
  readonly #location: S3Location;
  readonly #tuning: typeof DEFAULT_TUNING;
  protected readonly bucketUrl: string;
  readonly #prefix: string;
  readonly #http: HttpClient;
  #target: Target;
  #hasResponded = false;
  #clockOffsetMs = 0;

  constructor(location: S3Location, tuning: Partial<typeof DEFAULT_TUNING> = {}) {
    const endpoint = URL.parse(location.endpoint);
    if (endpoint === null || !/^https?:$/.test(endpoint.protocol)) throw invalid("endpoint", "must be an http or https URL");
    const segments = location.prefix.split("/").filter((segment) => segment !== "");
    if ([location.bucket, ...segments].some((segment) => /^\.{0,2}$/.test(segment))) throw invalid("", "invalid bucket or prefix");
    this.#location = location;
    this.#target = { hostname: endpoint.hostname, region: location.region || guessRegion(endpoint.hostname) };
    this.#tuning = { ...DEFAULT_TUNING, ...tuning };
    this.#prefix = segments.map((segment) => `${segment}/`).join("");
    this.bucketUrl = `${endpoint.origin}${endpoint.pathname.replace(/\/$/, "")}/${encodeSegment(location.bucket)}`;
    this.description = `backup store ${[this.bucketUrl, ...segments].join("/")}`;
    const { silenceMs } = this.#tuning;
    this.#http = new HttpClient({ route: "outbound", keepAliveMs: silenceMs, silenceMs, timeoutMs: 10 * silenceMs });
  }

  async prepare(): Promise<boolean> {
    return (await this.sampleContent()).length === 0;
  }

  async sampleContent(): Promise<string[]> {
    // A key that ends with a slash is how S3 consoles create a directory. A NAS may serve a share as a bucket.
    const isIgnored = (key: string): boolean => key === "" || key.endsWith("/") || key.split("/").some(isHousekeeping);
    for await (const { key } of this.list("")) if (!isIgnored(key) && !LEFTOVER.test(key)) return [key];
    return [];
  }

  async get(key: string, maxBytes: number): Promise<Buffer | null> {
    const { status, body } = await this.request("GET", this.toUrl(key), { maxBytes });
    if (status === 404) return null;
    if (body === null) throw damaged(`${key} in ${this.description}`);
    return body;
  }

  async has(key: string): Promise<boolean> {
    const { status, message } = await this.request("HEAD", this.toUrl(key));
    return status !== 404 && message.headers["content-length"] !== "0";
  }

  async compareChecksum(key: string): Promise<"matches" | "differs" | "unknown" | "missing"> {
    const { status, message } = await this.request("HEAD", this.toUrl(key), { mayRefuse: true });
    const { etag, [MD5_HEADER]: written, "content-length": length } = message.headers;
    if (status >= 300 || length === "0") return "missing";
    if (etag === undefined || written === undefined) return "unknown";
    return etag.replaceAll('"', "").toLowerCase() === written ? "matches" : "differs";
  }

  async put(key: string, content: Content): Promise<void> {
    await this.request("PUT", this.toUrl(key), { content });
  }

  async remove(key: string): Promise<{ mayRecur: boolean }> {
    const { mayRecur } = await this.request("DELETE", this.toUrl(key));
    return { mayRecur };
  }

  list(prefix: string): AsyncIterable<ObjectInfo> {
    return this.listEntries("ListBucketResult", prefix);
  }

  async hasHiddenStore(): Promise<boolean> {
    // First, so that an outage is an error. Later failures are taken for a lack of the feature or the permission.
    const hasHeader = (await this.get(HEADER_KEY, MAX_XML_BYTES)) !== null;
    const all = await Array.fromAsync(this.listEntries("ListVersionsResult", HEADER_KEY)).catch(ignore("RoostError", []));
    const versions = all.filter(({ key, isDeleteMarker }) => key === HEADER_KEY && !isDeleteMarker);
    if (versions.length === 0) return false;
    if (!hasHeader) return true;
    // Without a lock, the bucket's owner may have emptied and reused it.
    if ((await this.#readConfiguration("object-lock", "ObjectLockConfiguration"))?.["ObjectLockEnabled"] !== "Enabled") return false;
    return new Set(versions.map(({ etag }) => etag)).size > 1 || (await this.#hasOnlyHiddenBackups());
  }

  /** roost leaves a tombstone when it deletes a backup. */
  async #hasOnlyHiddenBackups(): Promise<boolean> {
    const isEmpty = async (entries: AsyncGenerator): Promise<boolean> => (await entries.next()).done === true;
    if (!(await isEmpty(this.listEntries("ListBucketResult", PREFIX.backups)))) return false;
    if (!(await isEmpty(this.listEntries("ListBucketResult", PREFIX.tombstones)))) return false;
    return !(await isEmpty(this.listEntries("ListVersionsResult", PREFIX.backups)));
  }

  async keepsDeletedData(): Promise<boolean> {
    if ((await this.#readConfiguration("versioning", "VersioningConfiguration"))?.["Status"] !== "Enabled") return false;
    const lifecycle = await this.#readConfiguration("lifecycle", "LifecycleConfiguration");
    return !expiresOldVersions(lifecycle?.["Rule"], this.#prefix + PREFIX.chunks);
  }

  /** Undefined if the bucket has none, the server lacks the feature, or the credentials may not read it. */
  async #readConfiguration(query: string, root: string): Promise<Record<string, unknown> | undefined> {
    const reply = await this.request("GET", `${this.bucketUrl}?${query}=`).catch(ignore("RoostError", null));
    return parseXml(reply?.body ?? null, root);
  }

  protected async *listEntries(kind: keyof typeof LISTINGS, prefix: string): AsyncGenerator<ObjectVersion> {
    const { query, next } = LISTINGS[kind];
    const url = `${this.bucketUrl}?${query}&max-keys=${this.#tuning.pageKeys}&prefix=${encodeURIComponent(this.#prefix + prefix)}`;
    // Taking a broken listing for a complete one would make garbage collection delete chunks that are in use.
    const toError = (): RoostError =>
      unavailable("store-invalid-response", `${this.description} sent an invalid listing`, "check that the endpoint is an S3 server");
    for (let position = ""; ;) {
      const listing = parseXml<Listing>((await this.request("GET", url + position)).body, kind) ?? {};
      for (const element of ["Contents", "Version", "DeleteMarker"] as const)
        for (const { Key, Size, LastModified, ETag, VersionId } of listing[element] ?? []) {
          const isDeleteMarker = element === "DeleteMarker";
          const sizeBytes = isDeleteMarker ? 0 : Number(Size);
          const modifiedMs = Date.parse(String(LastModified));
          if (typeof Key !== "string" || !Key.startsWith(this.#prefix + prefix) || Number.isNaN(sizeBytes + modifiedMs)) throw toError();
          const version = `${String(ETag)}-${modifiedMs}`;
          const ids = { version, etag: String(ETag), versionId: String(VersionId) };
          yield { key: Key.slice(this.#prefix.length), sizeBytes, modifiedMs, ...ids, isDeleteMarker };
        }
      if (listing["IsTruncated"] === "false") return;
      const parameters = Object.entries(next).map(([element, name]) => {
        const value = listing[element];
        return typeof value === "string" && value !== "" ? `&${name}=${encodeURIComponent(value)}` : "";
      });
      if (["", position].includes(parameters.join(""))) throw toError();
      position = parameters.join("");
    }
  }

  /** S3 responds only when a write is durable. */
  async sync(): Promise<void> {}

  close(): void {
    this.#http.close();
  }

  protected toUrl(key: string): string {
    return `${this.bucketUrl}/${(this.#prefix + key).split("/").map(encodeSegment).join("/")}`;
  }

  /** Returns a success, or a 404 that is about the object. */
  protected async request(method: string, url: string, { content = [], ...options }: RequestOptions = {}) {
    const deadlineMs = performance.now() + this.#tuning.retryMs;
    let mayRecur = false;
    let regionChanges = 0;
    for (let attempt = 1; ; attempt++) {
      let failure: string;
      try {
        const signedOffsetMs = this.#clockOffsetMs;
        const target = this.#target;
        const reply = await this.#send(method, url, typeof content === "function" ? content() : content, options);
        const isMissing = reply.status === 404 && (method === "HEAD" || (/^NoSuch(?:Key|Version)$/.test(reply.code) && method !== "PUT"));
        if (reply.status < 300 || isMissing) {
          this.#hasResponded = true;
          return { ...reply, mayRecur, refusal: null };
        }
        if (regionChanges < MAX_REGION_CHANGES && this.#correctRegion(reply, target)) {
          regionChanges++;
          continue;
        }
        failure = describeReply(reply);
        const refusal = this.#correctClock(reply, signedOffsetMs) ? null : this.#checkPermanent(reply, failure);
        if (refusal !== null && options.mayRefuse === true) return { ...reply, mayRecur, refusal };
        if (refusal !== null) throw refusal;
        // A proxy may have given up on a server that is still working.
        mayRecur ||= reply.status >= 500 && reply.code !== "SlowDown";
      } catch (error) {
        if (error instanceof RoostError) throw error;
        failure = describeHttpFailure(error);
        mayRecur ||= (error as NodeJS.ErrnoException).code !== "ECONNREFUSED";
      }
      if (performance.now() > deadlineMs || (!this.#hasResponded && attempt >= FIRST_CONTACT_ATTEMPTS)) {
        const hint = "check the endpoint, and the server's log and free space";
        throw unavailable("store-unavailable", `${this.description} is unavailable: ${failure}`, hint);
      }
      await sleep(backoffMs(attempt, 50, 5_000) * (0.5 + Math.random() / 2));
    }
  }

  /** A signature is valid only near the server's time. Returns true if the request should be signed again. */
  #correctClock({ status, message }: Reply, signedOffsetMs: number): boolean {
    const offsetMs = Date.parse(message.headers.date ?? "") - Date.now();
    const isSkewed = (status === 400 || status === 403) && Math.abs(offsetMs - signedOffsetMs) > 240_000;
    if (isSkewed) this.#clockOffsetMs = offsetMs;
    return isSkewed;
  }

  /** Returns true if the request should be sent again. It never follows a `Location`, which could lead anywhere. */
  #correctRegion({ status, region }: Reply, used: Target): boolean {
    if (region === "" || ![301, 307, 400, 403].includes(status)) return false;
    const hostname = toRegionalHost(used.hostname, region);
    if (region === used.region && (hostname === used.hostname || status >= 400)) return false;
    this.#target = { hostname, region };
    return true;
  }

  /** Null if the request is worth repeating. */
  #checkPermanent({ status, code, explanation, region }: Reply, failure: string): RoostError | null {
    if (status === 507 || FULL_CODES.test(code) || FULL_MESSAGES.test(explanation))
      return exhausted("store-full", `${this.description} is full: ${failure}`, "raise the bucket's quota, or delete backups");
    // 501 is a feature that the server lacks.
    if ((status >= 500 && status !== 501) || status === 408 || status === 429 || code === "RequestTimeout") return null;
    // Another request was changing the same object.
    if (status === 409 && code !== "InvalidBucketState") return null;
    if (status === 401 || status === 403 || TOKEN_CODES.test(code)) {
      const hint = TOKEN_CODES.test(code)
        ? "give the store new credentials with `roost backup store set`"
        : "check the access key, the secret key and the bucket's policy; see `roost docs backups`";
      return denied("store-denied", `${this.description} denied access: ${failure}`, hint);
    }
    const isElsewhere = region !== "" && (status < 400 || code === "AuthorizationHeaderMalformed");
    const hint = isElsewhere
      ? `the bucket is in the region ${region}; use that region's endpoint`
      : (HINTS.get(code) ?? "check the endpoint, the region and the bucket");
    return unavailable("store-unavailable", `${this.description} rejected a request: ${failure}`, hint);
  }

  async #send(
    method: string,
    address: string,
    parts: readonly Buffer[],
    { maxBytes = MAX_XML_BYTES, headers }: RequestOptions,
  ): Promise<Reply> {
    const { accessKeyId, secretAccessKey, sessionToken } = this.#location;
    const { hostname, region } = this.#target;
    const digest = (algorithm: string): Buffer => parts.reduce((hash, part) => hash.update(part), createHash(algorithm)).digest();
    const url = Object.assign(new URL(address), { hostname });
    const { host, pathname, search } = url;
    const md5 = method === "PUT" ? digest("md5") : null;
    const toSign = {
      ...headers,
      ...(md5 !== null && search === "" && { [MD5_HEADER]: md5.toString("hex") }),
      // S3 demands it of every write that involves a lock, including a bucket's default retention.
      ...(md5 !== null && { "Content-MD5": md5.toString("base64") }),
      "X-Amz-Date": new Date(Date.now() + this.#clockOffsetMs).toISOString().replace(/[:-]|\.\d{3}/g, ""),
      // With the hash, the server rejects a body that was damaged on the way.
      "X-Amz-Content-Sha256": digest("sha256").toString("hex"),
    };
    const signed = aws4.sign(
      { method, host, path: pathname + search, service: "s3", region, headers: toSign },
      { accessKeyId, secretAccessKey, ...(sessionToken && { sessionToken }) },
    );
    const message = await this.#http.send({ method, url, headers: signed.headers, body: parts });
    const status = message.statusCode!;
    const body = await readBody(message, status < 300 ? maxBytes : MAX_XML_BYTES);
    const error = status < 300 ? undefined : parseXml<Record<string, unknown>>(body, "Error");
    const toName = (value: unknown): string => (typeof value === "string" && /^[\w.-]{1,64}$/.test(value) ? value : "");
    const explanation = typeof error?.["Message"] === "string" ? sanitizeForeign(error["Message"].slice(0, 500)).replace(/\.$/, "") : "";
    const named = toName(message.headers["x-amz-bucket-region"] ?? error?.["Region"]);
    return { status, message, body, code: toName(error?.["Code"]), explanation, region: named };
  }
}

/** Exactly as it is signed, because some servers check the signature against the path that they receive. */
function encodeSegment(segment: string): string {
  return encodeURIComponent(segment).replaceAll(/[!'()*]/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
}

function describeReply({ status, code, explanation }: Reply): string {
  return `HTTP ${status} ${code}`.trim() + (explanation === "" ? "" : `: ${explanation}`);
}

interface LifecycleRule {
  Status?: unknown;
  Prefix?: unknown;
  Filter?: "" | Record<string, unknown>;
  NoncurrentVersionExpiration?: { NewerNoncurrentVersions?: unknown };
}

/** A rule that selects by tag or size, or keeps some versions of each object, would leave chunks behind: each has only one version. */
function expiresOldVersions(rules: unknown, prefix: string): boolean {
  return ([rules ?? []].flat() as LifecycleRule[]).some(({ Status, Prefix, Filter, NoncurrentVersionExpiration: expiration }) => {
    const { Prefix: selected = Prefix ?? "", ...conditions } = Filter || {};
    const isComplete = expiration !== undefined && !Number(expiration.NewerNoncurrentVersions) && Object.keys(conditions).length === 0;
    return Status === "Enabled" && isComplete && typeof selected === "string" && prefix.startsWith(selected);
  });
}

/** Undefined unless the body is a complete document with this root element. */
export function parseXml<T>(body: Buffer | null, root: string): T | undefined {
  const text = body?.toString() ?? "";
  if (text.includes("<!DOCTYPE")) return undefined;
  return ignoring(ANY_ERROR, () => (xml.parse(text, true) as Record<string, T | undefined>)[root]);
}

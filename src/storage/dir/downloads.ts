/**
 * Downloads images into a pool's directory. Partial data is stored in a per-node file, so a download resumes even after the agent was
 * killed. curl does the I/O, because a dead storage server would block the few threads that all of this process's file calls share.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { deferAsync } from "../../base/defer.ts";
import { lstat, readFile, unlinkIfExists, writeFile } from "../../base/files/no-follow.ts";
import { backoffMs } from "../../base/backoff.ts";
import { asRoostError, isRetryable, RoostError, precondition, unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import { ProgramError } from "../../base/process/run.ts";
import { formatBytes, formatDuration } from "../../base/units.ts";
import { cutUrls } from "../../model/export/redact.ts";
import { formatCount } from "../../base/text/words.ts";
import { findPluginScheme } from "../../model/volume/volume.ts";
import { verifyChecksum } from "../images/checksum.ts";
import { CURL_EXIT, curlToFile, describeCurlError } from "../images/curl.ts";
import { errorCode } from "./errors.ts";
import { writeAtomically } from "./atomic-files.ts";
import { identifyImage, inspectImage, verifyImage } from "../images/header.ts";
import type { Downloads, ProgressOptions, ForeignFile, VolumeLocation } from "../pool.ts";

/** The pool, as far as its parts need it. */
export interface PoolDir {
  /** Links resolved, as of the last check. */
  readonly path: string;
  nodeId: string;
  /** The resolved path of a name, which need not exist. Throws `denied` if a link leads out of the pool. */
  locate(name: string): Promise<string>;
  /** Call it before a hypervisor gets a path (see `protectMount`). */
  protect(): Promise<void>;
  /** Runs file operations after checking that the directory is the pool. */
  withPool<T>(work: string, act: () => Promise<T>): Promise<T>;
  /** Throws `exhausted` if this much more would leave too little space. */
  requireSpace(bytes: number, work: string): Promise<void>;
}

/** How often progress and free space are checked. */
const POLL_MS = 500;
/** A connection that stalls for this long is replaced. */
const STALL_SECONDS = 30;
const PLUGIN_STALL_MS = 120_000;
const RETRY_MIN_MS = 250;
const RETRY_MAX_MS = 30_000;
/** Consecutive attempts without progress. A URL that never worked is probably wrong; one that did may be down for a few minutes. */
const MAX_EMPTY_ATTEMPTS = { atFirst: 3, later: 30 };

/** How often a download may start over because the server cannot resume it. */
const MAX_RESTARTS = 3;

const CHECKSUM_HINT =
  "nothing was imported; compare the checksum with the list published with the image (checksums change with each release)";

const URL_HINT = "check the URL, and that the node can reach it";
const OTHER_NODE_HINT = "check the nodes that have the image with `roost image list` and `roost node list`";
const CORRUPT_COPY_HINT = "delete the image and import it again; the copy on the other node may be corrupt";

/** Placeholder if the server sends no validator. A download with a checksum can still resume, because that would reveal a change. */
const NO_VERSION = "unnamed";

/** Cannot resolve or connect, cut off, too slow, no TLS, nothing sent, cannot send or receive, HTTP/2 stream broken. */
const TRANSIENT_EXIT_CODES: readonly unknown[] = [5, 6, 7, 16, 18, 28, 35, 52, 55, 56, 92];
const RANGE_NOT_SATISFIABLE = 416;
const TRANSIENT_STATUSES = [408, 425, 429, 500, 502, 503, 504];

interface Attempt {
  url: string;
  /** Connect here instead of to the URL's host. */
  socketPath?: string;
  checksum: string | null;
  isForeign?: boolean;
  /** Its size says nothing about the space that it needs. */
  isSparse?: boolean;
  /** The validator and size of what earlier attempts downloaded. */
  version: string | null;
  before: number;
}

export class DirDownloads implements Downloads {
  readonly #dir: PoolDir;

  constructor(dir: PoolDir) {
    this.#dir = dir;
  }

  async get(
    key: string,
    { transfer, ...from }: Parameters<Downloads["get"]>[1],
    options?: ProgressOptions,
  ): Promise<VolumeLocation | ForeignFile> {
    // Viewers can read errors, but must not get the link to a VM's archive.
    const name = from.isForeign === true ? cutUrls(from.url) : from.url;
    const work = `downloading ${name}`;
    const path = this.#path(key);
    if (transfer !== undefined && findPluginScheme(from.url) !== null)
      await this.#transfer(path, work, (signal) => transfer(from.url, path, signal), options);
    else await this.#retryUntilComplete(path, work, options, (soFar) => this.#attempt(path, { ...from, ...soFar }, work, options));
    if (from.checksum !== null) await verifyChecksum(path, { name, checksum: from.checksum, hint: CHECKSUM_HINT }, options);
    if (from.isForeign === true) return { kind: "foreign", path };
    return await verifyImage(await this.#dir.withPool(work, () => identifyImage(path, from.url)), from.url, {
      ...options,
      isVerified: from.checksum !== null,
    });
  }

  async receive(
    key: string,
    { name, checksum, open, isRaw = false }: Parameters<Downloads["receive"]>[1],
    options?: ProgressOptions,
  ): Promise<VolumeLocation> {
    const work = `copying ${name} from another node`;
    const path = this.#path(key);
    await this.#retryUntilComplete(path, work, options, async (soFar) => {
      const remote = await open().catch((thrown: unknown) => {
        const { fault, message, hint } = asRoostError(thrown);
        throw isRetryable(fault) ? new InterruptedError(`${work}: ${message}`, false, hint ?? OTHER_NODE_HINT) : thrown;
      });
      const from = { url: "http://localhost/", socketPath: remote.socketPath, checksum, isSparse: isRaw, ...soFar };
      await using _ = deferAsync(() => remote.close());
      await this.#attempt(path, from, work, options);
    });
    if (checksum !== null) await verifyChecksum(path, { name, checksum, hint: CORRUPT_COPY_HINT }, options);
    return isRaw ? { kind: "file", path, format: "raw" } : await this.#dir.withPool(work, () => inspectImage(path, name));
  }

  async drop(key: string): Promise<void> {
    await this.#clear(this.#path(key), "deleting a download");
  }

  async #clear(path: string, work: string): Promise<void> {
    await this.#dir.withPool(work, async () => {
      await unlinkIfExists(path);
      await unlinkIfExists(versionPath(path));
    });
  }

  /** The leading dot keeps it from being a volume. The prefix differs from that of temporary copies, which the next process deletes. */
  #path(key: string): string {
    const name = createHash("sha256").update(key).digest("hex").slice(0, 32);
    return join(this.#dir.path, `.roost-download.${this.#dir.nodeId}.${name}`);
  }

  /** Creates the file if it is missing. Another program then writes to it, in a jail that has no other. */
  #createOutput(path: string, work: string): Promise<void> {
    return this.#dir.withPool(work, () => writeFile(path, "", "a"));
  }

  /** A plugin cannot resume, so it always starts with an empty file. It is stopped if the file stops growing, or fills the pool. */
  async #transfer(path: string, work: string, write: (signal: AbortSignal) => Promise<void>, options?: ProgressOptions): Promise<void> {
    await this.#clear(path, work);
    await this.#createOutput(path, work);
    const stop = new AbortController();
    let last = { mtimeMs: 0, seenMs: performance.now() };
    const look = async (): Promise<void> => {
      const { mtimeMs } = await this.#dir.withPool(work, () => lstat(path));
      if (mtimeMs !== last.mtimeMs) last = { mtimeMs, seenMs: performance.now() };
      if (performance.now() - last.seenMs > PLUGIN_STALL_MS)
        stop.abort(precondition("download-failed", `${work}: the plugin wrote nothing for ${formatDuration(PLUGIN_STALL_MS)}`));
      await this.#dir.requireSpace(0, work);
    };
    const stopLooking = startPolling(look, (thrown) => {
      if (thrown instanceof RoostError && thrown.fault.kind === "exhausted") stop.abort(thrown);
    });
    await write(AbortSignal.any([stop.signal, options?.signal ?? stop.signal])).finally(stopLooking);
  }

  /** Repeats `attempt`, which appends to the file, as long as it makes progress. */
  async #retryUntilComplete(
    path: string,
    work: string,
    options: ProgressOptions | undefined,
    attempt: (soFar: { before: number; version: string | null }) => Promise<void>,
  ): Promise<void> {
    let fruitless = 0;
    let restarts = 0;
    for (;;) {
      const { bytes: before, version } = await this.#dir.withPool(work, () => readPartial(path));
      try {
        return await attempt({ before, version });
      } catch (thrown) {
        if (options?.signal?.aborted === true || !(thrown instanceof InterruptedError)) throw thrown;
        if (thrown.isOther) await this.#clear(path, work);
        // Every restart receives bytes again, so it would count as progress forever.
        if (thrown.isOther && ++restarts > MAX_RESTARTS)
          throw precondition(
            "download-incomplete",
            `${work}: the connection dropped ${formatCount(restarts, "time")}, and the server does not support resuming`,
            "use another mirror, or download the image yourself and upload it with `roost image import NAME FILE`",
          );
        const { bytes } = await this.#dir.withPool(work, () => readPartial(path));
        fruitless = bytes > before ? 0 : fruitless + 1;
        if (fruitless >= (bytes > 0 ? MAX_EMPTY_ATTEMPTS.later : MAX_EMPTY_ATTEMPTS.atFirst)) throw thrown;
        await sleep(backoffMs(fruitless, RETRY_MIN_MS, RETRY_MAX_MS), undefined, { signal: options?.signal });
      }
    }
  }

  /** One connection. Throws InterruptedError if another attempt may fetch the rest. */
  async #attempt(
    path: string,
    { url, socketPath, checksum, isForeign, isSparse, version, before }: Attempt,
    work: string,
    options: ProgressOptions | undefined,
  ): Promise<void> {
    await this.#createOutput(path, work);
    const answer = new ResponseHeaders();
    const stop = new AbortController();
    const signal = options?.signal === undefined ? stop.signal : AbortSignal.any([options.signal, stop.signal]);
    const look = async (): Promise<void> => {
      const { size } = await this.#dir.withPool(work, () => lstat(path));
      const total = answer.totalBytes ?? answer.bytes;
      await this.#dir.requireSpace(isSparse === true ? 0 : Math.max(0, (total ?? size) - size), work);
      if (total !== null) options?.progress?.(size, total);
    };
    const stopLooking = startPolling(look, (thrown) => {
      if (thrown instanceof RoostError && thrown.fault.kind === "exhausted") stop.abort(thrown);
    });
    const resume =
      before === 0 ? [] : ["--continue-at", String(before), ...(version === NO_VERSION ? [] : ["--header", `If-Range: ${version}`])];
    const hint = socketPath === undefined ? URL_HINT : OTHER_NODE_HINT;
    let kept = version;
    let keeping = Promise.resolve();
    const keep = (now: string): void => {
      kept = now;
      // If the validator cannot be saved, the next attempt starts over.
      const save = async (): Promise<void> => void (await writeAtomically(versionPath(path), now, this.#dir.nodeId, { replace: true }));
      keeping = keeping.then(() => this.#dir.withPool(work, save)).catch(ignore(ANY_OPERATIONAL));
    };
    try {
      await curlToFile(
        url,
        { path, offset: before, socketPath },
        ["--speed-limit", "1", "--speed-time", String(STALL_SECONDS), ...resume],
        {
          what: work,
          signal,
          onOutput: (part) => {
            answer.add(part);
            if (!answer.isComplete) return;
            // Some servers ignore If-Range, and send the rest of the new file.
            if (before > 0 && version !== NO_VERSION && (answer.version ?? version) !== version)
              return stop.abort(new InterruptedError(`${work}: the file has changed on the server`, true, hint));
            const now = answer.version ?? (answer.status === 200 && checksum !== null ? NO_VERSION : null);
            if (now !== null && now !== kept) keep(now);
          },
        },
      );
    } catch (thrown) {
      if (!(thrown instanceof ProgramError) || thrown.exit === null) throw thrown;
      // There is nothing after the bytes that are here already.
      if (answer.status === RANGE_NOT_SATISFIABLE && answer.totalBytes === before) return;
      const isPassing =
        thrown.exit === CURL_EXIT.httpError ? TRANSIENT_STATUSES.includes(answer.status) : TRANSIENT_EXIT_CODES.includes(thrown.exit);
      const isOther = thrown.exit === CURL_EXIT.cannotResume || answer.status === RANGE_NOT_SATISFIABLE;
      const reason = `${work}: ${describeCurlError(thrown)}`;
      if (isPassing || isOther) throw new InterruptedError(reason, isOther, hint);
      if (thrown.exit === CURL_EXIT.cannotWrite) throw unavailable("download-failed", reason, "check the pool with `roost pool list`");
      throw precondition(
        "download-failed",
        reason,
        socketPath === undefined ? "check the URL by running `curl -LI URL` on the node" : hint,
      );
    } finally {
      stopLooking();
      await keeping;
    }
    // curl also succeeds if the server sends only a part of the range, or closes a response that has no length.
    const { size } = await this.#dir.withPool(work, () => lstat(path));
    if (size < (answer.totalBytes ?? 0))
      throw new InterruptedError(
        `${work}: the transfer stopped after ${formatBytes(size)} of ${formatBytes(answer.totalBytes ?? 0)}`,
        false,
        hint,
      );
    if (!answer.endsOnClose || checksum !== null || isForeign === true || size % 512 === 0) return;
    // Other formats may have any length, and are checked later.
    const image = await this.#dir.withPool(work, () => identifyImage(path, url));
    if (image.kind !== "foreign" && image.format === "raw")
      throw precondition(
        "download-incomplete",
        `${work}: the file is truncated or is not a disk image (the server did not report a file size, and the download ended after ${formatCount(size, "byte")}, which is not a whole number of sectors)`,
        "try again, or pass the image's checksum with `--checksum`",
      );
  }
}

/** The connection dropped, or the file changed on the server. */
class InterruptedError extends RoostError {
  readonly isOther: boolean;

  constructor(reason: string, isOther: boolean, hint: string) {
    super({ kind: "unavailable", code: "download-failed", reason }, hint);
    this.isOther = isOther;
  }
}

/** The response headers. After redirects, only the last response counts. */
class ResponseHeaders {
  status = 0;
  /** The length of the response body. */
  bytes: number | null = null;
  /** The length of the whole file, for a range response. */
  totalBytes: number | null = null;
  /** The validator for If-Range. The server resumes only if the file is unchanged. */
  version: string | null = null;
  /** The response has neither a length nor chunks, so a broken connection looks like its end. */
  endsOnClose = false;
  /** No more headers of this response will follow. */
  isComplete = false;
  #text = "";

  add(part: string): void {
    this.#text += part;
    const lines = this.#text.split("\r\n");
    this.#text = lines.pop() ?? "";
    for (const line of lines) this.#read(line);
  }

  #read(line: string): void {
    this.isComplete = line === "";
    const status = /^HTTP\/\S+ (\d{3})/.exec(line)?.[1];
    if (status !== undefined) {
      this.status = Number(status);
      this.bytes = null;
      this.totalBytes = null;
      this.version = null;
      this.endsOnClose = line.startsWith("HTTP/1");
      return;
    }
    const [name = ""] = line.split(":", 1);
    const value = line.slice(name.length + 1).trim();
    if (name.toLowerCase() === "content-range") this.totalBytes = Number(value.split("/")[1]);
    if (this.status !== 200 && this.status !== 206) return;
    if (name.toLowerCase() === "content-length") this.bytes = Number(value);
    if (/^(content-length|content-range|transfer-encoding)$/i.test(name)) this.endsOnClose = false;
    // A weak ETag does not guarantee identical bytes.
    if (name.toLowerCase() === "etag" && !value.startsWith("W/")) this.version = value;
    if (name.toLowerCase() === "last-modified") this.version ??= value;
  }
}

function versionPath(path: string): string {
  return `${path}.version`;
}

/** What earlier attempts downloaded. It cannot be resumed without knowing its version. */
async function readPartial(path: string): Promise<{ bytes: number; version: string | null }> {
  try {
    const { size } = await lstat(path);
    const version = (await readFile(versionPath(path))).toString();
    // It becomes a request header.
    return /^[ -~]+$/.test(version) ? { bytes: size, version } : { bytes: 0, version: null };
  } catch (error) {
    if (errorCode(error) !== "ENOENT") throw error;
    return { bytes: 0, version: null };
  }
}

/** Polls until it is stopped. A failed poll does not stop it. */
function startPolling(look: () => Promise<void>, failed: (thrown: unknown) => void): () => void {
  let asking = false;
  const timer = setInterval(() => {
    if (asking) return;
    asking = true;
    void look()
      .catch(failed)
      .finally(() => (asking = false));
  }, POLL_MS);
  return () => clearInterval(timer);
}
